//! An operator's signature over an order.

use std::fmt;
use std::str::FromStr;

use crate::id::{hex_into, unhex};
use crate::name::CallerName;

/// An operator's signature over an order. Written `<operator>:<128 lower-case hex digits>`.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Approval {
    /// Who signed.
    #[n(0)]
    pub operator: CallerName,
    /// Ed25519 (RFC 8032) over [`crate::admission::AdmissionOrder::message`] or
    /// [`crate::recovery::RecoveryOrder::message`].
    #[cbor(n(1), with = "minicbor::bytes")]
    pub signature: [u8; 64],
}

/// The text is no approval.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "an approval is written `<operator>:<128 lower-case hex digits>`, as `twinkeep operator \
     approve` prints it"
)]
pub struct InvalidApproval;

impl fmt::Display for Approval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::with_capacity(CallerName::LEN_MAX + 1 + 128);
        text.push_str(self.operator.as_str());
        text.push(':');
        hex_into(&mut text, &self.signature);
        f.write_str(&text)
    }
}

impl FromStr for Approval {
    type Err = InvalidApproval;

    fn from_str(text: &str) -> Result<Self, InvalidApproval> {
        let (operator, digits) = text.split_once(':').ok_or(InvalidApproval)?;
        let operator = CallerName::parse(operator).map_err(|_| InvalidApproval)?;
        let signature = unhex(digits).ok_or(InvalidApproval)?;
        Ok(Self { operator, signature })
    }
}

//! An operator's key: one secret for both decryption and signing.
//!
//! The secret is an age identity (X25519), so the standard `age` tool can decrypt the operator's
//! share of the recovery bundle. The key that signs approvals (Ed25519, RFC 8032) is derived from
//! the same 32 bytes under its own label ([`crate::label`]). An operator therefore keeps one file,
//! and neither use reveals anything about the other key.
//!
//! The public key is written `<age recipient>:<64 lower-case hex digits>`, where the digits are the
//! Ed25519 public key.

use std::fmt;
use std::str::FromStr;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use twinkeep_core::admin_recovery::AdminOrder;
use twinkeep_core::admission::{AdmissionOrder, Approval};
use twinkeep_core::approvals::Statement;
use twinkeep_core::name::CallerName;
use twinkeep_core::record::Operator;
use twinkeep_core::recovery::RecoveryOrder;
use twinkeep_core::root::{Handout, RootOrder};
use twinkeep_envelope::kdf::derive;

use crate::label;
use crate::recovery::Identity;
use crate::signing::{has_small_order, pair_of};

/// An operator's public key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperatorKey {
    recipient: String,
    signing: [u8; 32],
}

/// The text is not a valid operator public key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "an operator's public key is written `<age recipient>:<64 lower-case hex digits>`, as \
     `twinkeepd operator-key` prints it: {0}"
)]
pub struct InvalidOperatorKey(&'static str);

impl OperatorKey {
    /// Returns the Ed25519 public key.
    #[must_use]
    pub const fn signing_key(&self) -> [u8; 32] {
        self.signing
    }

    /// Returns the cluster's record of an operator with this key.
    #[must_use]
    pub fn operator(self, name: CallerName) -> Operator {
        Operator { name, recipient: self.recipient, signing_key: self.signing }
    }
}

impl fmt::Display for OperatorKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.recipient, hex::encode(self.signing))
    }
}

impl FromStr for OperatorKey {
    type Err = InvalidOperatorKey;

    fn from_str(text: &str) -> Result<Self, InvalidOperatorKey> {
        let (recipient, digits) =
            text.split_once(':').ok_or(InvalidOperatorKey("it has no colon"))?;
        let parsed = crate::recovery::Recipient::from_str(recipient).map_err(InvalidOperatorKey)?;
        let mut signing = [0; 32];
        hex::decode_to_slice(digits, &mut signing)
            .map_err(|_| InvalidOperatorKey("the colon is not followed by 64 hex digits"))?;
        if has_small_order(&signing) {
            return Err(InvalidOperatorKey("the digits are not a valid public key"));
        }
        let key = Self { recipient: parsed.to_string(), signing };
        // Accept only the canonical encoding, so that two operators with the same key are detected.
        if key.to_string() == text {
            Ok(key)
        } else {
            Err(InvalidOperatorKey("it contains upper-case letters"))
        }
    }
}

impl Identity {
    /// Returns the public key, to be registered with the cluster.
    #[must_use]
    pub fn public_key(&self) -> OperatorKey {
        let signing = self.signing_pair().public_key().as_ref().try_into();
        let signing = signing.expect("Ed25519 public keys have 32 bytes");
        OperatorKey { recipient: self.recipient(), signing }
    }

    /// Signs an order to admit a node, as the named operator.
    #[must_use]
    pub fn approve(&self, operator: CallerName, order: &AdmissionOrder) -> Approval {
        self.approve_message(operator, &order.message())
    }

    /// Signs an order to recover the cluster, as the named operator.
    #[must_use]
    pub fn approve_recovery(&self, operator: CallerName, order: &RecoveryOrder) -> Approval {
        self.approve_message(operator, &order.message())
    }

    /// Signs an order to recover admin access, as the named operator.
    #[must_use]
    pub fn approve_admin(&self, operator: CallerName, order: &AdminOrder) -> Approval {
        self.approve_message(operator, &order.message())
    }

    /// Signs an order to rotate the root key, as the named operator.
    #[must_use]
    pub fn approve_root(&self, operator: CallerName, order: &RootOrder) -> Approval {
        self.approve_message(operator, &order.message())
    }

    /// Signs the cancellation of an order that the named operator approved.
    #[must_use]
    pub fn cancel_root(&self, operator: CallerName, order: &RootOrder) -> Approval {
        self.approve_message(operator, &order.cancellation())
    }

    /// Signs that the named person has a handout's files. Call it only after [`Self::receive`] has
    /// succeeded and the files are stored.
    #[must_use]
    pub fn confirm(&self, name: CallerName, handout: &Handout) -> Approval {
        self.approve_message(name, &handout.order.confirmation(&handout.keys))
    }

    /// Signs a change that an approval rule has stopped.
    #[must_use]
    pub fn approve_change(&self, statement: &Statement) -> [u8; 64] {
        self.sign(&statement.message())
    }

    fn approve_message(&self, operator: CallerName, message: &[u8]) -> Approval {
        Approval { operator, signature: self.sign(message) }
    }

    fn sign(&self, message: &[u8]) -> [u8; 64] {
        let signature = self.signing_pair().sign(message);
        signature.as_ref().try_into().expect("Ed25519 signatures have 64 bytes")
    }

    /// Derives the signing key. It is never stored, so each use derives it again.
    fn signing_pair(&self) -> Ed25519KeyPair {
        pair_of(&derive(&self.secret(), label::OPERATOR, &[]))
    }
}

#[cfg(test)]
mod tests {
    use twinkeep_core::id::{ClusterId, Incarnation};
    use twinkeep_core::signing::SignatureVerifier as _;
    use twinkeep_core::topology::NodeRole;

    use super::*;
    use crate::CommandVerifier;

    /// The secret 00, 01, … 1f. The derived values were computed with Python's `cryptography`.
    const IDENTITY: &str =
        "AGE-SECRET-KEY-1QQQSYQCYQ5RQWZQFPG9SCRGWPUGPZYSNZS23V9CCRYDPK8QARC0SWRYDWG";
    const RECIPIENT: &str = "age13aqvttdk3ujkyjh9kg2w5an6dmy5mq5a84a4uxk3hfhnugfc9p0sy5p2wh";
    const SIGNING: &str = "5957986b5ad25a973bbd4027270d0537ebb9d554428b2bd4e54a54cc3fb69d8e";
    /// The signature of the order in `crates/base/state/tests/golden/admission-order.hex`.
    const SIGNATURE: &str = "c0f668d8aa54a55875f966718ba1389010f4b231a6b576b664a118e42e9a6caf\
                             a1cf87585459cadbcb2f49bb695e4c01546f5072ff0a15a7db406f952b61f805";

    fn identity() -> Identity {
        Identity::parse(IDENTITY).unwrap()
    }

    fn order() -> AdmissionOrder {
        AdmissionOrder {
            cluster: ClusterId::from_bytes([0x10; 16]),
            incarnation: Incarnation::new(2).unwrap(),
            spki_sha256: [0x30; 32],
            role: NodeRole::Witness,
            zone: "zone-w".parse().unwrap(),
            expires_ms: 1_800_000_540_000,
        }
    }

    #[test]
    fn public_key_of_an_identity_is_stable() {
        assert_eq!(identity().public_key().to_string(), format!("{RECIPIENT}:{SIGNING}"));
    }

    #[test]
    fn approval_matches_the_published_vector_and_verifies() {
        let approval = identity().approve("ann".parse().unwrap(), &order());
        assert_eq!(approval.to_string(), format!("ann:{SIGNATURE}"));
        let key = identity().public_key().signing;
        assert!(CommandVerifier.verify(&key, &order().message(), &approval.signature));
        let other = Identity::generate().public_key().signing;
        assert!(!CommandVerifier.verify(&other, &order().message(), &approval.signature));
    }

    #[test]
    fn signing_key_is_independent_of_the_age_key() {
        let identity = identity();
        let signing = identity.public_key().signing;
        let raw = pair_of(&identity.secret());
        assert_ne!(signing, raw.public_key().as_ref());
        let (_, recipient) = bech32::decode(&identity.recipient()).unwrap();
        assert_ne!(signing.as_slice(), recipient);
    }

    #[test]
    fn public_key_starts_with_a_usable_age_recipient() {
        let text = identity().public_key().to_string();
        let (recipient, _) = text.split_once(':').unwrap();
        let recipient: crate::recovery::Recipient = recipient.parse().unwrap();
        let sealed = age::encrypt(&recipient, b"share").unwrap();
        let plain: age::x25519::Identity = IDENTITY.parse().unwrap();
        assert_eq!(age::decrypt(&plain, &sealed).unwrap(), b"share");
    }

    #[test]
    fn only_the_canonical_public_key_parses() {
        let key = identity().public_key();
        let text = key.to_string();
        assert_eq!(text.parse(), Ok(key));
        let neutral = format!("01{}", "00".repeat(31));
        for wrong in [
            String::new(),
            RECIPIENT.to_owned(),
            SIGNING.to_owned(),
            format!("{SIGNING}:{RECIPIENT}"),
            format!("{RECIPIENT}:{}", &SIGNING[2..]),
            format!("{RECIPIENT}:{SIGNING}00"),
            format!("{RECIPIENT}:{}", SIGNING.to_uppercase()),
            format!("{}:{SIGNING}", RECIPIENT.to_uppercase()),
            format!("{}:{SIGNING}", RECIPIENT.replace('q', "p")),
            format!("{RECIPIENT}:{neutral}"),
            format!(" {text}"),
            format!("{text}\n"),
            format!("{IDENTITY}:{SIGNING}"),
        ] {
            assert!(wrong.parse::<OperatorKey>().is_err(), "{wrong:?}");
        }
    }
}

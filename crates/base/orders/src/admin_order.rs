//! The order to recover admin access, as the TOML file that operators review and approve.
//!
//! | field         | holds                                                             |
//! |---------------|-------------------------------------------------------------------|
//! | `order`       | `admin-recovery`                                                  |
//! | `cluster`     | `clu-` and 32 hex digits                                          |
//! | `incarnation` | the cluster's incarnation                                         |
//! | `caller`      | the name that gets the certificate and the admin role             |
//! | `spki-sha256` | SHA-256 of the new administrator's public key (SPKI DER), in hex  |
//! | `expires`     | date and time in UTC                                              |
//! | `csr`         | the certificate signing request, PEM; it must match `spki-sha256` |

use std::fmt;

use serde::{Deserialize, Serialize};
use toml::value::Datetime;
use twinkeep_core::admin_recovery::AdminOrder;
use twinkeep_core::id::Incarnation;
use twinkeep_files::text::from_toml;

use crate::order::{OrderError, OrderFile, date_time, requested_key, unix_ms, wrong};

const KIND: &str = "admin-recovery";

/// An [`AdminOrder`] with the signing request that it is for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdminOrderFile {
    order: AdminOrder,
    csr_pem: String,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Fields {
    order: String,
    cluster: String,
    incarnation: u64,
    caller: String,
    spki_sha256: String,
    expires: Datetime,
    csr: String,
}

impl AdminOrderFile {
    /// Pairs an order with its signing request.
    ///
    /// # Errors
    /// [`OrderError`] when the request is for another key, or the expiry is beyond the year 9999.
    pub fn new(order: AdminOrder, csr_pem: String) -> Result<Self, OrderError> {
        date_time(order.expires_ms)?;
        if requested_key(&csr_pem)?.sha256() != order.spki_sha256 {
            return Err(OrderError::OtherKey);
        }
        Ok(Self { order, csr_pem })
    }

    /// Tells whether a text says that it is this kind of order.
    #[must_use]
    pub fn is_one(text: &str) -> bool {
        let table = from_toml::<toml::Table>(text);
        table.is_ok_and(|table| table.get("order").and_then(toml::Value::as_str) == Some(KIND))
    }

    /// Parses an order.
    ///
    /// # Errors
    /// [`OrderError`] with the first thing that is wrong.
    pub fn parse(text: &str) -> Result<Self, OrderError> {
        if text.len() > OrderFile::BYTES_MAX {
            return Err(OrderError::TooLong);
        }
        if !Self::is_one(text) {
            return Err(wrong(
                "order",
                "expected the file that `twinkeep recover admin-order` wrote",
            ));
        }
        let fields: Fields = from_toml(text)?;
        let mut spki_sha256 = [0; 32];
        hex::decode_to_slice(&fields.spki_sha256, &mut spki_sha256)
            .map_err(|_| wrong("spki-sha256", "not 64 hex digits"))?;
        let order = AdminOrder {
            cluster: fields.cluster.parse().map_err(|e| wrong("cluster", e))?,
            incarnation: Incarnation::new(fields.incarnation)
                .map_err(|e| wrong("incarnation", e))?,
            caller: fields.caller.parse().map_err(|e| wrong("caller", e))?,
            spki_sha256,
            expires_ms: unix_ms(&fields.expires)?,
        };
        Self::new(order, fields.csr)
    }

    /// Returns the file's text.
    #[must_use]
    pub fn to_text(&self) -> String {
        let fields = Fields {
            order: KIND.to_owned(),
            cluster: self.order.cluster.to_string(),
            incarnation: self.order.incarnation.get(),
            caller: self.order.caller.to_string(),
            spki_sha256: hex::encode(self.order.spki_sha256),
            expires: date_time(self.order.expires_ms).expect("`new` has checked it"),
            csr: self.csr_pem.clone(),
        };
        let fields =
            toml::to_string_pretty(&fields).expect("strings, a number and a date are TOML");
        format!(
            "# Makes the holder of one private key an administrator of the cluster. Operators: \
             confirm spki-sha256 with\n# that person, then run `twinkeep operator approve --key \
             FILE --name YOU THIS-FILE`.\n{fields}"
        )
    }

    /// Returns what the operators sign.
    #[must_use]
    pub fn order(&self) -> &AdminOrder {
        &self.order
    }

    /// Returns the signing request, PEM.
    #[must_use]
    pub fn csr_pem(&self) -> &str {
        &self.csr_pem
    }
}

/// Shows every signed field.
impl fmt::Display for AdminOrderFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AdminOrder { cluster, incarnation, caller, spki_sha256, expires_ms } = &self.order;
        writeln!(f, "cluster      {cluster}, incarnation {incarnation}")?;
        writeln!(f, "caller       {caller}")?;
        writeln!(f, "public key   {}", hex::encode(spki_sha256))?;
        write!(f, "expires      {}", date_time(*expires_ms).map_err(|_| fmt::Error)?)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use twinkeep_core::id::ClusterId;
    use twinkeep_pki::{PrivateKey, pem};

    use super::*;

    fn file() -> AdminOrderFile {
        let key = PrivateKey::generate().unwrap();
        let order = AdminOrder {
            cluster: ClusterId::from_bytes([0x10; 16]),
            incarnation: Incarnation::FIRST,
            caller: "ann".parse().unwrap(),
            spki_sha256: key.public_key().sha256(),
            expires_ms: 1_800_000_000_000,
        };
        AdminOrderFile::new(order, pem::certificate_request(&key.certificate_request().unwrap()))
            .unwrap()
    }

    #[test]
    fn request_for_another_key_is_refused() {
        let swapped = AdminOrderFile { csr_pem: file().csr_pem, ..file() };
        assert!(matches!(AdminOrderFile::parse(&swapped.to_text()), Err(OrderError::OtherKey)));
    }

    #[test]
    fn it_is_not_taken_for_another_kind_of_order() {
        let text = file().to_text();
        assert!(!crate::order::is_recovery(&text));
        assert!(OrderFile::parse(&text).is_err());
        assert!(AdminOrderFile::parse(&text.replace(KIND, "recovery")).is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 64,
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn order_round_trips(
            caller in "[a-z][a-z0-9._-]{0,60}[a-z]",
            expires_ms in 0..253_402_300_799_999_u64,
        ) {
            let mut file = file();
            (file.order.caller, file.order.expires_ms) = (caller.parse().unwrap(), expires_ms);
            prop_assert_eq!(AdminOrderFile::parse(&file.to_text()).unwrap(), file);
        }
    }
}

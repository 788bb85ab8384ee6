//! Buckets and their credentials, for audit delivery and scheduled snapshots.

use std::time::Duration;

use twinkeep_delivery::{Access, BucketUrl};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::parse::field;
use zeroize::Zeroizing;

const ACCESS_KEY_ID_BYTES_MAX: usize = 128;
const SECRET_BYTES_MAX: usize = 256;
const CA_BYTES_MAX: usize = 16 << 10;
/// Longest wait for the test write.
pub(super) const TEST_MAX: Duration = Duration::from_secs(8);

/// The fields of a request that name a bucket.
pub(super) struct Requested<'a> {
    pub(super) url: &'a str,
    pub(super) access_key_id: &'a str,
    pub(super) secret: &'a str,
    pub(super) ca_pem: &'a str,
}

impl Requested<'_> {
    /// Validates the fields. Without a credential, `in_use` looks up the one stored for the
    /// canonical URL.
    pub(super) fn access(
        self,
        in_use: impl FnOnce(&str) -> Result<Option<Access>, CallError>,
    ) -> Result<Access, CallError> {
        let Self { url, access_key_id, secret, ca_pem } = self;
        let url: BucketUrl = field::parse("bucket", url)?;
        check(
            "access_key_id",
            access_key_id.len(),
            ACCESS_KEY_ID_BYTES_MAX,
            "give the access key's id",
        )?;
        check("secret_access_key", secret.len(), SECRET_BYTES_MAX, "give the access key's secret")?;
        check("ca_pem", ca_pem.len(), CA_BYTES_MAX, "give only the endpoint's CA")?;
        let given = Access {
            url,
            access_key_id: access_key_id.to_owned(),
            secret: Zeroizing::new(secret.to_owned()),
            session_token: None,
            ca_pem: ca_pem.to_owned(),
        };
        let has_any = !(access_key_id.is_empty() && secret.is_empty() && ca_pem.is_empty());
        let missing = |field| Invalid::Missing {
            field,
            hint: "give the access key's id and secret; they can be left out only for a URL that \
                   is already in use",
        };
        match given.url {
            BucketUrl::Directory(_) if has_any => Err(Invalid::Both {
                one: "a file:// bucket",
                other: "a credential or CA",
                hint: "leave those out",
            }
            .into()),
            BucketUrl::Directory(_) => Ok(given),
            // Only for the same URL, so that nobody can send a stored credential to another
            // endpoint.
            _ if !has_any => Ok(in_use(&given.url.to_string())?.ok_or(missing("access_key_id"))?),
            _ if access_key_id.is_empty() => Err(missing("access_key_id").into()),
            _ if secret.is_empty() => Err(missing("secret_access_key").into()),
            _ => {
                field::check_certificates("ca_pem", ca_pem)?;
                Ok(given)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ca_on_one_line_is_refused_by_its_form() {
        let requested = Requested {
            url: "s3://logs?endpoint=https://127.0.0.1:1",
            access_key_id: "id",
            secret: "secret",
            ca_pem: "-----BEGIN CERTIFICATE----- AAAA -----END CERTIFICATE-----",
        };
        let error = requested.access(|_| Ok(None)).map(drop).unwrap_err().to_string();
        assert!(error.contains("ca_pem: the PEM text is on one line"), "{error}");
    }
}

//! The signature of a request. It covers the body's hash, the content type, the date and all
//! `x-kms-` headers.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use ring::digest::{SHA256, digest};
use time::PrimitiveDateTime;
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;
use twinkeep_api::{ClientKeyError, Operations};
use twinkeep_pipeline::Principal;

use super::error::{Code, Error};
use super::protocol::header;

/// The protocol spells it with three c's.
const KEY_ID: &str = "x-kms-acccesskeyid";
const SKEW_MAX_S: u64 = 15 * 60;
const RFC_1123: &[BorrowedFormatItem<'_>] = format_description!(
    "[weekday repr:short], [day padding:none] [month repr:short] [year] [hour]:[minute]:[second] \
     GMT"
);

/// A signature that is well-formed and recent, but not verified.
pub(super) struct Claim<'a> {
    key_id: &'a str,
    pub(super) message: Vec<u8>,
    signature: Vec<u8>,
}

/// The SDKs match on this wording.
fn invalid(param: &str) -> Error {
    Code::InvalidParam.because(format!("The Param {param} is invalid."))
}

/// Checks the body against the hash that was signed.
pub(super) fn check_body(headers: &HeaderMap, body: &[u8]) -> Result<(), Error> {
    let mut claimed = [0; 32];
    match hex::decode_to_slice(header(headers, "content-sha256"), &mut claimed) {
        Ok(()) if claimed == digest(&SHA256, body).as_ref() => Ok(()),
        _ => Err(invalid("Content-SHA256")),
    }
}

impl<'a> Claim<'a> {
    pub(super) fn of(headers: &'a HeaderMap, now_ms: u64) -> Result<Self, Error> {
        let [key_id, hash, date] =
            [KEY_ID, "content-sha256", "date"].map(|name| header(headers, name));
        if key_id.is_empty() {
            return Err(Code::MissingParameter
                .because(format!("Parameter {KEY_ID} does not exist in http header or body.")));
        }
        if header(headers, "x-kms-signaturemethod") != "RSA_PKCS1_SHA_256" {
            return Err(invalid("x-kms-signaturemethod"));
        }
        // The SDKs send `Bearer`, and the vendor's documentation says `TOKEN`.
        let signature = header(headers, "authorization")
            .split_once(' ')
            .filter(|(scheme, _)| {
                ["Bearer", "TOKEN"].iter().any(|known| known.eq_ignore_ascii_case(scheme))
            })
            .and_then(|(_, text)| STANDARD.decode(text.trim()).ok())
            .ok_or_else(|| invalid("Authorization"))?;
        let signed_at = PrimitiveDateTime::parse(date, RFC_1123).map_err(|_| invalid("Date"))?;
        if signed_at.assume_utc().unix_timestamp().abs_diff((now_ms / 1000).cast_signed())
            > SKEW_MAX_S
        {
            return Err(Code::TimeTooSkewed
                .because("Request time exceeds server time more than 15 minutes."));
        }

        let mut message = Vec::with_capacity(512);
        let mut append =
            |parts: &[&[u8]]| parts.iter().for_each(|part| message.extend_from_slice(part));
        for line in ["POST", hash, header(headers, "content-type"), date] {
            append(&[line.as_bytes(), b"\n"]);
        }
        let mut signed: Vec<_> =
            headers.iter().filter(|(name, _)| name.as_str().starts_with("x-kms-")).collect();
        signed.sort_by_key(|(name, _)| name.as_str());
        for (name, value) in signed {
            append(&[name.as_ref(), b":", value.as_bytes().trim_ascii(), b"\n"]);
        }
        append(&[b"/"]);
        Ok(Self { key_id, message, signature })
    }

    pub(super) fn verify(&self, operations: &Operations) -> Result<Principal, Error> {
        let id = self
            .key_id
            .parse()
            .map_err(|problem| Code::Unauthorized.because(format!("{KEY_ID}: {problem}")))?;
        operations.directory().authenticate_client_key(id, &self.message, &self.signature).map_err(
            |error| match error {
                ClientKeyError::Unknown => Code::Unauthorized
                    .because(format!("The AccessKey ID \"{id}\" does not exist in our records.")),
                ClientKeyError::NotValidNow => Code::Unauthorized.because(format!(
                    "client key {id} has expired or is not valid yet; see `twinkeep access-point \
                     list-client-keys`"
                )),
                ClientKeyError::Mismatch => {
                    Code::SignatureNotMatch.because("Signature is not matched.")
                }
                ClientKeyError::Unverifiable => Code::Unavailable.because(
                    "this node does not know the client key and has no leader; call another node",
                ),
            },
        )
    }
}

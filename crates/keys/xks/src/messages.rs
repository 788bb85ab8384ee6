//! Request and response bodies. Unknown fields are ignored, as the specification demands.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::StatusCode;
use ring::digest;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use zeroize::Zeroizing;

/// The one encryption algorithm.
pub const AES_GCM: &str = "AES_GCM";
/// The one algorithm of integrity values.
pub const SHA_256: &str = "SHA_256";
/// The one key spec.
pub const AES_256: &str = "AES_256";
/// The usages that a key needs.
pub const USAGES: [&str; 2] = ["ENCRYPT", "DECRYPT"];
/// The status of a key that can be used.
pub const ENABLED: &str = "ENABLED";
/// The status of a key manager that cannot be used.
pub const UNAVAILABLE: &str = "UNAVAILABLE";

/// Bytes that are Base64 on the wire. Wiped on drop.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Blob(pub Zeroizing<Vec<u8>>);

impl From<&[u8]> for Blob {
    fn from(bytes: &[u8]) -> Self {
        Self(bytes.to_vec().into())
    }
}

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&Zeroizing::new(STANDARD.encode(&*self.0)))
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = Zeroizing::new(String::deserialize(deserializer)?);
        STANDARD
            .decode(&*text)
            .map(|bytes| Self(bytes.into()))
            .map_err(|_| serde::de::Error::custom("invalid Base64"))
    }
}

/// Returns the bytes of an optional field; none if it is absent.
#[must_use]
pub fn bytes_of(field: Option<&Blob>) -> &[u8] {
    field.map_or(&[], |blob| &blob.0)
}

/// Declares messages with the wire's field names. Absent optional fields are left out.
macro_rules! messages {
    ($(
        $(#[$doc:meta])*
        $name:ident { $($field:ident: $type:ty,)* $(; $($optional:ident: $inner:ty,)*)? }
    )*) => {$(
        $(#[$doc])*
        #[derive(Clone, Serialize, Deserialize)]
        #[serde(rename_all = "camelCase")]
        #[expect(missing_docs, reason = "the specification describes the fields")]
        pub struct $name {
            $(pub $field: $type,)*
            $($(#[serde(
                default,
                skip_serializing_if = "Option::is_none"
            )] pub $optional: Option<$inner>,)*)?
        }
    )*};
}

messages! {
    /// Why a request is made, for the proxy's log and policy.
    RequestMetadata {
        kms_operation: String,
        kms_request_id: String,;
        aws_principal_arn: String,
        kms_key_arn: String,
        kms_via_service: String,
        aws_source_vpc: String,
    }
    /// The request of `health` and of `metadata`.
    PlainRequest {
        request_metadata: RequestMetadata,
    }
    /// The response of `metadata`.
    KeyMetadata {
        key_spec: String,
        key_usage: Vec<String>,
        key_status: String,
    }
    /// The request of `encrypt`.
    EncryptRequest {
        request_metadata: RequestMetadata,
        plaintext: Blob,
        encryption_algorithm: String,;
        additional_authenticated_data: Blob,
        ciphertext_data_integrity_value_algorithm: String,
    }
    /// The response of `encrypt`.
    EncryptResponse {
        ciphertext: Blob,
        initialization_vector: Blob,
        authentication_tag: Blob,;
        ciphertext_metadata: Blob,
        ciphertext_data_integrity_value: Blob,
    }
    /// The request of `decrypt`.
    DecryptRequest {
        request_metadata: RequestMetadata,
        ciphertext: Blob,
        encryption_algorithm: String,
        initialization_vector: Blob,
        authentication_tag: Blob,;
        additional_authenticated_data: Blob,
        ciphertext_metadata: Blob,
    }
    /// The response of `decrypt`.
    DecryptResponse {
        plaintext: Blob,
    }
    /// The response of `health`.
    Health {
        xks_proxy_fleet_size: u32,
        xks_proxy_vendor: String,
        xks_proxy_model: String,
        ekm_vendor: String,
        ekm_fleet_details: Vec<KeyManager>,
    }
    /// One key manager behind a proxy.
    KeyManager {
        id: String,
        model: String,
        health_status: String,
    }
    /// The body of every error.
    ErrorBody {
        error_name: String,;
        error_message: String,
    }
}

impl EncryptResponse {
    /// Computes the ciphertext data integrity value.
    #[must_use]
    pub fn integrity_value(&self, aad: &[u8]) -> Blob {
        let mut hash = digest::Context::new(&digest::SHA256);
        for part in [
            aad,
            bytes_of(self.ciphertext_metadata.as_ref()),
            &self.initialization_vector.0,
            &self.ciphertext.0,
            &self.authentication_tag.0,
        ] {
            hash.update(part);
        }
        hash.finish().as_ref().into()
    }
}

/// Parses a body. The error never quotes it, since a value may be a plaintext.
///
/// # Errors
/// What is wrong, for people.
pub fn parse<'de, T: Deserialize<'de>>(body: &'de [u8]) -> Result<T, String> {
    serde_json::from_slice(body).map_err(|error| {
        let text = error.to_string();
        if ["missing field", "duplicate field", "invalid Base64"]
            .iter()
            .any(|start| text.starts_with(start))
        {
            return text;
        }
        let what = if error.is_data() { "a value has the wrong type" } else { "invalid JSON" };
        format!("{what} at line {} column {}", error.line(), error.column())
    })
}

/// Returns the start of a text from the other side, with everything but printable ASCII replaced.
#[must_use]
pub fn printable(text: &str, len_max: usize) -> String {
    text.chars().take(len_max).map(|c| if matches!(c, ' '..='~') { c } else { '?' }).collect()
}

macro_rules! errors {
    ($($name:ident $status:ident,)*) => {
        /// The errors of the specification, without the suffix `Exception`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[expect(missing_docs, reason = "the specification describes them")]
        pub enum ErrorName { $($name,)* }

        impl ErrorName {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// Returns the name on the wire.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$name => concat!(stringify!($name), "Exception"),)* }
            }

            /// Returns the HTTP status that goes with it.
            #[must_use]
            pub const fn status(self) -> StatusCode {
                match self { $(Self::$name => StatusCode::$status,)* }
            }
        }
    };
}

errors! {
    Validation BAD_REQUEST,
    InvalidState BAD_REQUEST,
    InvalidCiphertext BAD_REQUEST,
    InvalidKeyUsage BAD_REQUEST,
    AuthenticationFailed UNAUTHORIZED,
    AccessDenied FORBIDDEN,
    KeyNotFound NOT_FOUND,
    InvalidUriPath NOT_FOUND,
    Throttling TOO_MANY_REQUESTS,
    Internal INTERNAL_SERVER_ERROR,
    UnsupportedOperation NOT_IMPLEMENTED,
    DependencyTimeout SERVICE_UNAVAILABLE,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integrity_value_is_that_of_the_specification() {
        let json = concat!(
            r#"{"authenticationTag":"vBxN2ncH1oEkR8WVXpmyYQ==","ciphertext":"ghxkK1txeDNn3q8Y","#,
            r#""ciphertextMetadata":"a2V5X3ZlcnNpb249MQ==","#,
            r#""initializationVector":"HMrlRw85cAJUd5Ax"}"#,
        );
        let response: EncryptResponse = parse(json.as_bytes()).unwrap();
        let value = response.integrity_value(b"project=nile,department=marketing");
        assert_eq!(STANDARD.encode(&*value.0), "qHA/ImC9h5HsLRXqCyPmWgYx7tzyoTplzILbP0fPXsc=");
    }

    #[test]
    fn errors_name_missing_fields_and_quote_no_value() {
        let error = |body: &str| parse::<DecryptResponse>(body.as_bytes()).err().unwrap();
        assert!(error("{}").contains("missing field `plaintext`"));
        for body in [
            r#"{"plaintext":"canary!"}"#,
            r#""canary""#,
            r#"{"plaintext":["canary"]}"#,
            "canary",
            &"[".repeat(10_000),
        ] {
            assert!(!error(body).contains("canary"), "{body}");
        }
    }
}

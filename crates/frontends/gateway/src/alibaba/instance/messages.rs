//! The protobuf messages. An `Advance` call shares the message of its plain form where the field
//! numbers agree.
//!
//! They have no `Debug`, since most of them carry plaintext.

use bytes::Bytes;

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(super) struct Error {
    #[prost(int32, tag = "1")]
    pub(super) status_code: i32,
    #[prost(string, tag = "2")]
    pub(super) error_code: String,
    #[prost(string, tag = "3")]
    pub(super) error_message: String,
    #[prost(string, tag = "4")]
    pub(super) request_id: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(super) struct EncryptRequest {
    #[prost(string, tag = "1")]
    pub(super) key_id: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) plaintext: Bytes,
    #[prost(string, tag = "3")]
    pub(super) algorithm: String,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) aad: Bytes,
    #[prost(bytes = "bytes", tag = "5")]
    pub(super) iv: Bytes,
    #[prost(string, tag = "6")]
    pub(super) padding_mode: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(super) struct EncryptResponse {
    #[prost(string, tag = "1")]
    pub(super) key_id: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) ciphertext_blob: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) iv: Bytes,
    #[prost(string, tag = "4")]
    pub(super) request_id: String,
    #[prost(string, tag = "5")]
    pub(super) algorithm: String,
    #[prost(string, tag = "6")]
    pub(super) padding_mode: String,
    #[prost(string, tag = "7")]
    pub(super) key_version_id: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(super) struct DecryptRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) ciphertext_blob: Bytes,
    #[prost(string, tag = "2")]
    pub(super) key_id: String,
    #[prost(string, tag = "3")]
    pub(super) algorithm: String,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) aad: Bytes,
    #[prost(bytes = "bytes", tag = "5")]
    pub(super) iv: Bytes,
    #[prost(string, tag = "6")]
    pub(super) padding_mode: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(super) struct DecryptResponse {
    #[prost(string, tag = "1")]
    pub(super) key_id: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) plaintext: Bytes,
    #[prost(string, tag = "3")]
    pub(super) request_id: String,
    #[prost(string, tag = "4")]
    pub(super) algorithm: String,
    #[prost(string, tag = "5")]
    pub(super) padding_mode: String,
    #[prost(string, tag = "6")]
    pub(super) key_version_id: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(super) struct SignRequest {
    #[prost(string, tag = "1")]
    pub(super) key_id: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) digest: Bytes,
    #[prost(string, tag = "3")]
    pub(super) algorithm: String,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) message: Bytes,
    #[prost(string, tag = "5")]
    pub(super) message_type: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(super) struct SignResponse {
    #[prost(string, tag = "1")]
    pub(super) key_id: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) signature: Bytes,
    #[prost(string, tag = "3")]
    pub(super) request_id: String,
    #[prost(string, tag = "4")]
    pub(super) algorithm: String,
    #[prost(string, tag = "5")]
    pub(super) message_type: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(super) struct VerifyRequest {
    #[prost(string, tag = "1")]
    pub(super) key_id: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) digest: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) signature: Bytes,
    #[prost(string, tag = "4")]
    pub(super) algorithm: String,
    #[prost(bytes = "bytes", tag = "5")]
    pub(super) message: Bytes,
    #[prost(string, tag = "6")]
    pub(super) message_type: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(super) struct VerifyResponse {
    #[prost(string, tag = "1")]
    pub(super) key_id: String,
    #[prost(bool, tag = "2")]
    pub(super) value: bool,
    #[prost(string, tag = "3")]
    pub(super) request_id: String,
    #[prost(string, tag = "4")]
    pub(super) algorithm: String,
    #[prost(string, tag = "5")]
    pub(super) message_type: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(super) struct GetPublicKeyRequest {
    #[prost(string, tag = "1")]
    pub(super) key_id: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(super) struct GetPublicKeyResponse {
    #[prost(string, tag = "1")]
    pub(super) key_id: String,
    #[prost(string, tag = "2")]
    pub(super) public_key: String,
    #[prost(string, tag = "3")]
    pub(super) request_id: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(super) struct GenerateRandomRequest {
    #[prost(int32, tag = "1")]
    pub(super) length: i32,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(super) struct GenerateRandomResponse {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) random: Bytes,
    #[prost(string, tag = "2")]
    pub(super) request_id: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(super) struct GenerateDataKeyRequest {
    #[prost(string, tag = "1")]
    pub(super) key_id: String,
    #[prost(string, tag = "2")]
    pub(super) algorithm: String,
    #[prost(int32, tag = "3")]
    pub(super) number_of_bytes: i32,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) aad: Bytes,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(super) struct AdvanceGenerateDataKeyRequest {
    #[prost(string, tag = "1")]
    pub(super) key_id: String,
    #[prost(int32, tag = "2")]
    pub(super) number_of_bytes: i32,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) aad: Bytes,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(super) struct GenerateDataKeyResponse {
    #[prost(string, tag = "1")]
    pub(super) key_id: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) iv: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) plaintext: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) ciphertext_blob: Bytes,
    #[prost(string, tag = "5")]
    pub(super) request_id: String,
    #[prost(string, tag = "6")]
    pub(super) algorithm: String,
    #[prost(string, tag = "7")]
    pub(super) key_version_id: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(super) struct GenerateDataKeyPairRequest {
    #[prost(string, tag = "1")]
    pub(super) key_id: String,
    #[prost(string, tag = "2")]
    pub(super) algorithm: String,
    #[prost(string, tag = "3")]
    pub(super) key_pair_spec: String,
    #[prost(string, tag = "4")]
    pub(super) key_format: String,
    #[prost(bytes = "bytes", tag = "5")]
    pub(super) aad: Bytes,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(super) struct AdvanceGenerateDataKeyPairRequest {
    #[prost(string, tag = "1")]
    pub(super) key_id: String,
    #[prost(string, tag = "2")]
    pub(super) key_pair_spec: String,
    #[prost(string, tag = "3")]
    pub(super) key_format: String,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) aad: Bytes,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(super) struct GenerateDataKeyPairResponse {
    #[prost(string, tag = "1")]
    pub(super) key_id: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) iv: Bytes,
    #[prost(string, tag = "3")]
    pub(super) key_pair_spec: String,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) private_key_plaintext: Bytes,
    #[prost(bytes = "bytes", tag = "5")]
    pub(super) private_key_ciphertext_blob: Bytes,
    #[prost(bytes = "bytes", tag = "6")]
    pub(super) public_key: Bytes,
    #[prost(string, tag = "7")]
    pub(super) request_id: String,
    #[prost(string, tag = "8")]
    pub(super) algorithm: String,
    #[prost(string, tag = "9")]
    pub(super) key_version_id: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(super) struct GenerateDataKeyPairWithoutPlaintextResponse {
    #[prost(string, tag = "1")]
    pub(super) key_id: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) iv: Bytes,
    #[prost(string, tag = "3")]
    pub(super) key_pair_spec: String,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) private_key_ciphertext_blob: Bytes,
    #[prost(bytes = "bytes", tag = "5")]
    pub(super) public_key: Bytes,
    #[prost(string, tag = "6")]
    pub(super) request_id: String,
    #[prost(string, tag = "7")]
    pub(super) algorithm: String,
    #[prost(string, tag = "8")]
    pub(super) key_version_id: String,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(super) struct GetSecretValueRequest {
    #[prost(string, tag = "1")]
    pub(super) secret_name: String,
    #[prost(string, tag = "2")]
    pub(super) version_stage: String,
    #[prost(string, tag = "3")]
    pub(super) version_id: String,
    #[prost(bool, tag = "4")]
    pub(super) fetch_extended_config: bool,
}

#[derive(prost::Message)]
#[prost(skip_debug)]
pub(super) struct GetSecretValueResponse {
    #[prost(string, tag = "1")]
    pub(super) secret_name: String,
    #[prost(string, tag = "2")]
    pub(super) secret_type: String,
    #[prost(string, tag = "3")]
    pub(super) secret_data: String,
    #[prost(string, tag = "4")]
    pub(super) secret_data_type: String,
    #[prost(string, repeated, tag = "5")]
    pub(super) version_stages: Vec<String>,
    #[prost(string, tag = "6")]
    pub(super) version_id: String,
    #[prost(string, tag = "7")]
    pub(super) create_time: String,
    #[prost(string, tag = "8")]
    pub(super) request_id: String,
    #[prost(string, tag = "9")]
    pub(super) last_rotation_date: String,
    #[prost(string, tag = "10")]
    pub(super) next_rotation_date: String,
    #[prost(string, tag = "11")]
    pub(super) extended_config: String,
    #[prost(string, tag = "12")]
    pub(super) automatic_rotation: String,
    #[prost(string, tag = "13")]
    pub(super) rotation_interval: String,
}

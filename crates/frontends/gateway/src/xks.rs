//! Twinkeep as an XKS proxy, at `/{instance id}/kms/xks/v1`. Each request becomes one DescribeKey,
//! Encrypt or Decrypt of the caller whose AccessKey signed it, confined to that instance.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use http::request::Parts;
use http::{Method, StatusCode};
use ring::digest;
use serde::Serialize;
use twinkeep_api::{Operations, Rpc, XksStatus};
use twinkeep_core::external::ProxyPath;
use twinkeep_core::id::{InstanceId, KeyId};
use twinkeep_crypto::gcm::{IV_LEN, TAG_LEN};
use twinkeep_net::ConnectInfo;
use twinkeep_pipeline::{EncryptMode, Failure, Peer, Principal, SignatureError, Unauthenticated};
use twinkeep_proto::v1::{self, ErrorReason};
use twinkeep_xks::messages::{
    self, AES_256, AES_GCM, ENABLED, ErrorName, RequestMetadata, SHA_256, USAGES, bytes_of,
    printable,
};
use zeroize::Zeroizing;

use crate::audit;
use crate::client::LocalClient;
use crate::http::{BodyError, check_repeated_headers, json_response, read_body};
use crate::limits::{KEEP_SIGNED_CONNECTION, XKS_BODY_BYTES_MAX};
use crate::sigv4::Claim;

/// The sizes that every proxy must support.
const TEXT_BYTES_MAX: usize = 4300;
const AAD_BYTES_MAX: usize = 8192;
/// The longest `aad` of an Encrypt call.
const GCM_AAD_BYTES_MAX: usize = 8187;
/// Clients give up long before.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

struct Error(ErrorName, String);

fn error(name: ErrorName, message: impl Into<String>) -> Error {
    Error(name, message.into())
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        use ErrorReason as R;
        let name = match (failure.reason, Failure::code_of(failure.reason)) {
            (R::InvalidCiphertext | R::KeyVersionLost, _) => ErrorName::InvalidCiphertext,
            // All fields were checked here, so the key must be of another spec.
            (R::WrongKeyUsage | R::InvalidField, _) => {
                return error(
                    ErrorName::InvalidKeyUsage,
                    "only keys of the spec AES_256_GCM can be used",
                );
            }
            (R::KeyDestroyed | R::NotFound, _) => ErrorName::KeyNotFound,
            (R::Throttled | R::RateLimited, _) => ErrorName::Throttling,
            (R::RequestTooLarge, _) => ErrorName::UnsupportedOperation,
            (_, tonic::Code::Unauthenticated) => ErrorName::AuthenticationFailed,
            (_, tonic::Code::PermissionDenied) => ErrorName::AccessDenied,
            (_, tonic::Code::FailedPrecondition) => ErrorName::InvalidState,
            (
                _,
                tonic::Code::Unavailable | tonic::Code::DeadlineExceeded | tonic::Code::Aborted,
            ) => ErrorName::DependencyTimeout,
            _ => ErrorName::Internal,
        };
        Self(name, failure.message)
    }
}

fn respond(status: StatusCode, body: &impl Serialize) -> Response {
    json_response(
        status,
        Bytes::from_owner(Zeroizing::new(
            serde_json::to_vec(body).expect("messages have only text keys"),
        )),
    )
}

fn refuse(status: StatusCode, Error(name, message): Error) -> Response {
    respond(
        status,
        &messages::ErrorBody {
            error_name: name.as_str().to_owned(),
            error_message: Some(printable(&message, 511)),
        },
    )
}

/// Responds to a request whose path contains `/kms/xks/v1`.
pub(crate) async fn serve(operations: &Operations, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let outcome = match Target::of(operations, &head) {
        Ok(_) if head.method != Method::POST => {
            return refuse(
                StatusCode::METHOD_NOT_ALLOWED,
                error(ErrorName::UnsupportedOperation, "use POST"),
            );
        }
        Ok(target) => match read_body(body, XKS_BODY_BYTES_MAX).await {
            Ok(whole) => target.call(operations, &head, &whole).await,
            Err(BodyError::TooLarge | BodyError::Incomplete) => Err(error(
                ErrorName::UnsupportedOperation,
                format!("the body is incomplete or over {XKS_BODY_BYTES_MAX} bytes"),
            )),
            Err(BodyError::TimedOut) => {
                return refuse(
                    StatusCode::REQUEST_TIMEOUT,
                    error(ErrorName::Validation, "the body did not arrive in time"),
                );
            }
        },
        Err(error) => Err(error),
    };
    outcome.unwrap_or_else(|error| refuse(error.0.status(), error))
}

#[derive(Clone, Copy)]
enum Action {
    Health,
    Metadata,
    Encrypt,
    Decrypt,
}

impl Action {
    /// Returns the operation of its audit record.
    const fn operation(self) -> &'static str {
        match self {
            Self::Health => "XksHealthCheck",
            Self::Metadata => "DescribeKey",
            Self::Encrypt => "Encrypt",
            Self::Decrypt => "Decrypt",
        }
    }
}

struct Target<'a> {
    peer: Peer,
    status: XksStatus,
    action: Action,
    key: &'a str,
}

impl<'a> Target<'a> {
    fn of(operations: &Operations, head: &'a Parts) -> Result<Self, Error> {
        let connection = head.extensions.get::<Arc<Peer>>().cloned().unwrap_or_default();
        let read = || {
            let (prefix, rest) = head.uri.path().split_once(ProxyPath::SUFFIX)?;
            let instance: InstanceId = prefix
                .strip_prefix('/')?
                .parse()
                .ok()
                .filter(|id| connection.instance.is_none_or(|named| named == *id))?;
            audit::note(head, |notes| notes.instance = Some(instance));
            let (action, key) = match rest.splitn(4, '/').collect::<Vec<_>>()[..] {
                ["", "health"] => (Action::Health, ""),
                ["", "keys", key, "metadata"] => (Action::Metadata, key),
                ["", "keys", key, "encrypt"] => (Action::Encrypt, key),
                ["", "keys", key, "decrypt"] => (Action::Decrypt, key),
                _ => return None,
            };
            audit::note(head, |notes| {
                (notes.operation, notes.key) = (Some(action.operation()), key.to_owned());
            });
            let peer = Peer {
                remote: connection.remote,
                principal: Principal::Anonymous,
                instance: Some(instance),
                spare: connection.spare.clone(),
                account: connection.account.clone(),
                last_token: connection.last_token.clone(),
                vault_request: None,
                extra_token: None,
            };
            Some(Self { peer, status: operations.directory().xks_status(instance)?, action, key })
        };
        read().ok_or_else(|| {
            error(
                ErrorName::InvalidUriPath,
                "no such path; `twinkeep instance xks-proxy enable` shows the path of an instance",
            )
        })
    }

    async fn call(
        mut self,
        operations: &Operations,
        head: &Parts,
        body: &[u8],
    ) -> Result<Response, Error> {
        check_repeated_headers(&head.headers, &["authorization", "x-amz-date"])
            .map_err(|problem| error(ErrorName::Validation, problem))?;
        self.peer.principal = match Claim::of(head, operations.directory().unix_ms()) {
            Err(why) => Principal::Rejected(why),
            Ok(claim) => match operations
                .directory()
                .authenticate(&claim.access_key_id, &claim.signature(body))
            {
                Ok(signed) => Principal::AccessKey(signed),
                Err(SignatureError::Unavailable) => {
                    let why = "this node is sealed or has no leader; call another node";
                    return Err(error(ErrorName::DependencyTimeout, why));
                }
                Err(_) => Principal::Rejected(Unauthenticated::ACCESS_KEY),
            },
        };
        let (key_id, is_signed) =
            (self.key.to_owned(), matches!(self.peer.principal, Principal::AccessKey(_)));
        let peer = Arc::new(self.peer);
        audit::note(head, |notes| notes.peer = Some(Arc::clone(&peer)));
        let client = LocalClient::new(operations, peer).with_report(&head.extensions);
        let rpcs = Rpcs { client: client.with_timeout(Some(CALL_TIMEOUT)) };
        if !is_signed {
            // For the audit record of the refusal.
            let refusal = match self.action {
                Action::Health | Action::Metadata => rpcs
                    .call(None, v1::DescribeKeyRequest { key_id, ..Default::default() })
                    .await
                    .err(),
                Action::Encrypt => {
                    rpcs.call(None, v1::EncryptRequest { key_id, ..Default::default() }).await.err()
                }
                Action::Decrypt => {
                    rpcs.call(None, v1::DecryptRequest { key_id, ..Default::default() }).await.err()
                }
            };
            return Err(refusal.unwrap_or_else(|| {
                error(ErrorName::AuthenticationFailed, "the request is not signed")
            }));
        }
        if let Some(connection) = head.extensions.get::<ConnectInfo>() {
            connection.keep_for(KEEP_SIGNED_CONNECTION);
        }
        // No aliases: one that moved would make the client's ciphertexts undecryptable.
        let key = || {
            self.key.parse::<KeyId>().map(|id| id.to_string()).map_err(|_| {
                error(
                    ErrorName::KeyNotFound,
                    "the external key id must be a key id, which starts with `key-`",
                )
            })
        };
        Ok(match self.action {
            // A client would take `UNAVAILABLE` for an outage that passes.
            Action::Health if self.status == XksStatus::Disabled => {
                return Err(error(
                    ErrorName::InvalidState,
                    "the instance is not enabled, or is disconnected, expired or being released",
                ));
            }
            Action::Health => parse::<messages::PlainRequest>(body)
                .map(|_| respond(StatusCode::OK, &health(self.status == XksStatus::Active)))?,
            Action::Metadata => {
                respond(StatusCode::OK, &rpcs.metadata(parse(body)?, key()?).await?)
            }
            Action::Encrypt => respond(StatusCode::OK, &rpcs.encrypt(parse(body)?, key()?).await?),
            Action::Decrypt => respond(StatusCode::OK, &rpcs.decrypt(parse(body)?, key()?).await?),
        })
    }
}

fn parse<'a, T: serde::Deserialize<'a>>(body: &'a [u8]) -> Result<T, Error> {
    messages::parse(body).map_err(|problem| error(ErrorName::Validation, problem))
}

fn health(is_usable: bool) -> messages::Health {
    let (vendor, model) = ("Twinkeep".to_owned(), env!("CARGO_PKG_VERSION").to_owned());
    let health_status = if is_usable { "ACTIVE" } else { messages::UNAVAILABLE }.to_owned();
    messages::Health {
        xks_proxy_fleet_size: 1,
        xks_proxy_vendor: vendor.clone(),
        xks_proxy_model: model.clone(),
        ekm_vendor: vendor,
        ekm_fleet_details: vec![messages::KeyManager {
            id: "node".to_owned(),
            model,
            health_status,
        }],
    }
}

/// Checks what encrypt and decrypt share, and returns GCM's associated data.
///
/// That is the specification's encoding of the request's data and of empty metadata. One that is
/// too long for an Encrypt call is replaced by its SHA-256 after two bytes that no encoding starts
/// with.
fn associated_data(algorithm: &str, text: &[u8], aad: &[u8]) -> Result<Bytes, Error> {
    if algorithm != AES_GCM {
        return Err(error(ErrorName::Validation, "encryptionAlgorithm must be AES_GCM"));
    }
    if text.len() > TEXT_BYTES_MAX || aad.len() > AAD_BYTES_MAX {
        let message = format!(
            "plaintext and ciphertext have at most {TEXT_BYTES_MAX} bytes, and \
             additionalAuthenticatedData {AAD_BYTES_MAX}"
        );
        return Err(error(ErrorName::UnsupportedOperation, message));
    }
    let encoded = [&(aad.len() as u16).to_be_bytes(), aad, &[0]].concat();
    Ok(match encoded.len() <= GCM_AAD_BYTES_MAX {
        true => encoded.into(),
        false => [&[0xff; 2], digest::digest(&digest::SHA256, &encoded).as_ref()].concat().into(),
    })
}

/// The calls of one request.
struct Rpcs<'a> {
    client: LocalClient<'a>,
}

impl Rpcs<'_> {
    async fn call<R: Rpc>(
        &self,
        metadata: Option<RequestMetadata>,
        request: R,
    ) -> Result<R::Response, Error> {
        let details = metadata.into_iter().flat_map(|metadata| {
            [
                ("xks-operation", Some(metadata.kms_operation)),
                ("xks-request", Some(metadata.kms_request_id)),
                ("xks-principal", metadata.aws_principal_arn),
                ("xks-key", metadata.kms_key_arn),
                ("xks-via-service", metadata.kms_via_service),
                ("xks-source-vpc", metadata.aws_source_vpc),
            ]
        });
        let details = details.filter_map(|(kind, value)| Some((kind, printable(&value?, 256))));
        let client = self.client.clone().with_details(details);
        Ok(Box::pin(client.call(request)).await?.1)
    }

    async fn metadata(
        &self,
        request: messages::PlainRequest,
        key_id: String,
    ) -> Result<messages::KeyMetadata, Error> {
        let key = self
            .call(
                Some(request.request_metadata),
                v1::DescribeKeyRequest { key_id, ..Default::default() },
            )
            .await?
            .key
            .unwrap_or_default();
        let key_status = match key.state() {
            v1::KeyState::Destroyed => {
                return Err(error(ErrorName::KeyNotFound, "the key is destroyed"));
            }
            v1::KeyState::Enabled => ENABLED,
            _ => "DISABLED",
        };
        let (key_spec, usages) = match key.spec() {
            v1::KeySpec::Aes256Gcm => (AES_256.to_owned(), &USAGES[..]),
            other => (other.as_str_name().replace("KEY_SPEC", "TWINKEEP"), &[][..]),
        };
        Ok(messages::KeyMetadata {
            key_spec,
            key_usage: usages.iter().map(ToString::to_string).collect(),
            key_status: key_status.to_owned(),
        })
    }

    /// An integrity value promises that the ciphertext can be decrypted. Appendix C of the
    /// specification therefore asks for a trial decryption of the bytes that the value covers.
    async fn encrypt(
        self,
        request: messages::EncryptRequest,
        key_id: String,
    ) -> Result<messages::EncryptResponse, Error> {
        let given = bytes_of(request.additional_authenticated_data.as_ref());
        let aad = associated_data(&request.encryption_algorithm, &request.plaintext.0, given)?;
        let integrity = request.ciphertext_data_integrity_value_algorithm;
        if integrity.as_ref().is_some_and(|algorithm| algorithm != SHA_256) {
            return Err(error(
                ErrorName::Validation,
                "ciphertextDataIntegrityValueAlgorithm must be SHA_256",
            ));
        }
        let (plaintext, algorithm) =
            (Bytes::from_owner(request.plaintext.0), v1::Algorithm::AesGcm.into());
        let mode =
            if integrity.is_some() { EncryptMode::TrialDecryption } else { EncryptMode::Plain };
        let rpcs = Self { client: self.client.with_encrypt_mode(mode) };
        let v1::EncryptResponse { ciphertext: sealed, ciphertext_crc32c, .. } = rpcs
            .call(
                Some(request.request_metadata),
                v1::EncryptRequest { key_id, plaintext, aad, algorithm, ..Default::default() },
            )
            .await?;
        let parts = sealed
            .split_first_chunk::<IV_LEN>()
            .and_then(|(iv, rest)| Some((iv, rest.split_last_chunk::<TAG_LEN>()?)));
        let (iv, (ciphertext, tag)) =
            parts.ok_or_else(|| error(ErrorName::Internal, "the ciphertext is too short"))?;
        let mut response = messages::EncryptResponse {
            ciphertext: ciphertext.into(),
            initialization_vector: iv[..].into(),
            authentication_tag: tag[..].into(),
            ciphertext_metadata: None,
            ciphertext_data_integrity_value: None,
        };
        response.ciphertext_data_integrity_value =
            integrity.map(|_| response.integrity_value(given));
        // The checksum is older than the trial decryption, and is compared after the hash. The
        // bytes cannot have changed between the two.
        let crc =
            [&response.initialization_vector, &response.ciphertext, &response.authentication_tag]
                .iter()
                .fold(0, |crc, part| crc32c::crc32c_append(crc, &part.0));
        if crc != ciphertext_crc32c {
            return Err(error(
                ErrorName::Internal,
                "the ciphertext was corrupted in memory; retry",
            ));
        }
        Ok(response)
    }

    async fn decrypt(
        &self,
        request: messages::DecryptRequest,
        key_id: String,
    ) -> Result<messages::DecryptResponse, Error> {
        let aad = associated_data(
            &request.encryption_algorithm,
            &request.ciphertext.0,
            bytes_of(request.additional_authenticated_data.as_ref()),
        )?;
        let (iv, tag) = (&request.initialization_vector.0[..], &request.authentication_tag.0[..]);
        if (iv.len(), tag.len(), bytes_of(request.ciphertext_metadata.as_ref()).len())
            != (IV_LEN, TAG_LEN, 0)
        {
            return Err(error(
                ErrorName::InvalidCiphertext,
                "this proxy's ciphertexts have an IV of 12 bytes, a tag of 16 bytes and no \
                 metadata",
            ));
        }
        let (ciphertext, algorithm) =
            ([iv, &request.ciphertext.0, tag].concat().into(), v1::Algorithm::AesGcm.into());
        let response = self
            .call(
                Some(request.request_metadata),
                v1::DecryptRequest { key_id, ciphertext, aad, algorithm, ..Default::default() },
            )
            .await?;
        Ok(messages::DecryptResponse { plaintext: response.plaintext[..].into() })
    }
}

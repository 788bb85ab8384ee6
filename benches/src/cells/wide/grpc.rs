//! Each operation as a unary gRPC call, and through the Rust client.

use anyhow::bail;
use bytes::Bytes;
use prost::Message;
use twinkeep_client::v1::{self, KeySpec};

use super::rows::{BATCH_ITEM_BYTES, BATCH_ITEMS, KeyPair, Operation, SMALL, SMALL_SECRET};
use super::site::{self, Site, TRANSIT_KEY, TRANSIT_MAC_KEY, UPDATED_SECRETS};
use crate::cells::{library, requests};
use crate::load::closed::Call;
use crate::load::tally::Tally;
use crate::load::wire::{FRAME_HEADER_BYTES, frame};
use crate::servers::bare::MESSAGE;

/// More secrets than a slice creates. A repeated name would be refused.
const NEW_SECRETS: usize = 32 << 10;

/// Builds the call of a method from the fields of its request.
macro_rules! call {
    ($service:ident $method:ident, $request:ident { $($fields:tt)* }) => {
        call!($service $method, v1::$request { $($fields)* ..Default::default() })
    };
    ($service:ident $method:ident, $request:expr) => {
        Call::same(
            concat!("/twinkeep.v1.", stringify!($service), "Service/", stringify!($method)),
            frame(&$request),
        )
    };
}

/// Returns the key for an input. Only transit keys take more than 64 KiB.
fn key_for(site: &Site, spec: KeySpec, bytes: usize) -> anyhow::Result<String> {
    Ok(match spec {
        _ if bytes <= SMALL => site.key(spec)?.key_id.clone(),
        KeySpec::Hmac256 => format!("alias/{TRANSIT_MAC_KEY}"),
        _ => format!("alias/{TRANSIT_KEY}"),
    })
}

pub(super) async fn ciphertext(site: &Site, bytes: usize) -> anyhow::Result<Bytes> {
    let request = requests::encrypt(&key_for(site, KeySpec::Aes256, bytes)?, bytes);
    Ok(site.client.encrypt(request).await?.ciphertext)
}

pub(super) async fn signature(site: &Site, pair: &KeyPair) -> anyhow::Result<Bytes> {
    let request = requests::sign(&site.key(pair.spec)?.key_id, pair.algorithm);
    Ok(site.client.sign(request).await?.signature)
}

pub(super) async fn call(site: &Site, operation: Operation) -> anyhow::Result<Call> {
    use Operation::*;
    let aes = |bytes| key_for(site, KeySpec::Aes256, bytes);
    let crc32c = |bytes: &[u8]| Some(crc32c::crc32c(bytes));
    let value = || Bytes::from(site::secret_value(SMALL_SECRET).to_string());
    let names = |count| (0..count).map(|_| site::written_secret(operation, site::next_number()));
    Ok(match operation {
        Encrypt(bytes) => call!(Crypto Encrypt, requests::encrypt(&aes(bytes)?, bytes)),
        Decrypt(bytes) => call!(Crypto Decrypt, requests::decrypt(ciphertext(site, bytes).await?)),
        Rewrap => {
            let ciphertext = ciphertext(site, SMALL).await?;
            call!(Crypto ReEncrypt, ReEncryptRequest {
                ciphertext_crc32c: crc32c(&ciphertext), ciphertext, destination_key_id: aes(SMALL)?,
            })
        }
        DataKey => call!(Crypto GenerateDataKey, requests::generate_data_key(&aes(SMALL)?)),
        Mac(bytes) => {
            let (key_id, message) = (key_for(site, KeySpec::Hmac256, bytes)?, vec![0x5a; bytes]);
            call!(Crypto GenerateMac, GenerateMacRequest {
                key_id, message_crc32c: crc32c(&message), message: message.into(),
            })
        }
        Batch => {
            let request = requests::encrypt_batch(&aes(SMALL)?, BATCH_ITEM_BYTES, BATCH_ITEMS);
            Call { refusal: Some(requests::batch_refusal), ..call!(Crypto EncryptBatch, request) }
        }
        Sign(pair) => {
            call!(Crypto Sign, requests::sign(&site.key(pair.spec)?.key_id, pair.algorithm))
        }
        Verify(pair) => {
            let signature = signature(site, pair).await?;
            let call = call!(Crypto Verify, VerifyRequest {
                key_id: site.key(pair.spec)?.key_id.clone(), algorithm: pair.algorithm.into(),
                message_crc32c: crc32c(MESSAGE), message: Bytes::from_static(MESSAGE),
                signature_crc32c: crc32c(&signature), signature,
            });
            Call { refusal: Some(invalid_signature), ..call }
        }
        ReadSecret(bytes) => {
            call!(Secret GetSecretValue, GetSecretValueRequest { name: site::secret_of(bytes), })
        }
        LookUpToken => call!(Credential GetCallerIdentity, v1::GetCallerIdentityRequest::default()),
        ReadKey(versions) => {
            let key_id = format!("alias/{}", site::key_with(versions));
            call!(Key DescribeKey, DescribeKeyRequest { key_id, })
        }
        ListKeys => call!(Key ListKeys, ListKeysRequest { page_size: 100, }),
        ListFolder(size) => call!(Secret ListSecrets, ListSecretsRequest {
            name_prefix: site::folder_of(size), page_size: 1000, one_per_folder: true,
        }),
        CreateSecret => in_turn(
            names(NEW_SECRETS),
            |name| call!(Secret CreateSecret, CreateSecretRequest { name, value: value(), }),
        ),
        UpdateSecret => in_turn(
            names(UPDATED_SECRETS as usize),
            |name| call!(Secret PutSecretValue, PutSecretValueRequest { name, value: value(), }),
        ),
        CreateKey => call!(Key CreateKey, site.nodes.cluster().new_key()?),
    })
}

/// Returns one call that sends the request of each name in turn.
fn in_turn(names: impl Iterator<Item = String>, call: impl Fn(String) -> Call) -> Call {
    Call { frames: names.flat_map(|name| call(name).frames).collect(), ..call(String::new()) }
}

fn invalid_signature(message: &[u8]) -> Option<(u32, String)> {
    let is_valid = v1::VerifyResponse::decode(message).is_ok_and(|response| response.valid);
    (!is_valid).then(|| (2, "the signature is not valid".to_owned()))
}

/// Sends the request of a [`call`] through the Rust client, until the window is over.
pub(super) async fn through_client(
    Site { client, .. }: &Site,
    call: &Call,
    lanes: usize,
    tally: &Tally<'_>,
) -> anyhow::Result<()> {
    let message = call.frames[0].slice(FRAME_HEADER_BYTES..);
    macro_rules! repeat {
        ($method:ident $request:ident) => {{
            let request = v1::$request::decode(message)?;
            library::repeat(lanes, tally, || client.$method(request.clone())).await
        }};
    }
    match call.method.rsplit('/').next() {
        Some("Encrypt") => repeat!(encrypt EncryptRequest),
        Some("Decrypt") => repeat!(decrypt DecryptRequest),
        Some("Sign") => repeat!(sign SignRequest),
        Some("GetSecretValue") => repeat!(get_secret_value GetSecretValueRequest),
        _ => bail!("{} is not measured through the client", call.method),
    }
}

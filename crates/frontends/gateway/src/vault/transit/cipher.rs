//! `encrypt`, `decrypt`, `rewrap`, `datakey` and `random`.

use base64::Engine as _;
use bytes::Bytes;
use serde_json::json;
use twinkeep_proto::v1::{self, ErrorReason};

use super::batch::{self, Output, Style};
use super::key::Key;
use super::{encoding, manage};
use crate::encoding::BASE64;
use crate::vault::call::Call;
use crate::vault::error::Error;
use crate::vault::params::Params;
use crate::vault::reply::{Object, Outcome, Reply};

struct Encrypted {
    ciphertext: Bytes,
    key_version: u32,
    plaintext: Option<Bytes>,
}

impl Encrypted {
    const fn new(key_version: u32, ciphertext: Bytes) -> Self {
        Self { ciphertext, key_version, plaintext: None }
    }

    fn of(response: v1::EncryptResponse) -> Self {
        Self::new(response.key_version, response.ciphertext)
    }
}

impl Output for Encrypted {
    fn write(&self, object: &mut Object<'_>) {
        object.base64("ciphertext", &encoding::prefix(self.key_version), &self.ciphertext);
        object.member("key_version", &self.key_version);
        self.plaintext.iter().for_each(|plaintext| object.base64("plaintext", "", plaintext));
    }
}

struct Decrypted(Bytes);

impl Decrypted {
    fn of(response: v1::DecryptResponse) -> Self {
        Self(response.plaintext)
    }
}

impl Output for Decrypted {
    fn write(&self, object: &mut Object<'_>) {
        object.base64("plaintext", "", &self.0);
    }
}

/// The parameters that these paths share.
#[derive(Default)]
struct Options {
    key_version: u32,
    derivation_context: Bytes,
    aad: Bytes,
}

impl Options {
    /// Visits the few parameters that a request has, instead of looking up all that it may have.
    fn of(item: Params<'_>) -> Result<Self, Error> {
        let mut options = Self::default();
        for name in item.0.keys() {
            match name.as_str() {
                "key_version" => options.key_version = item.number(name)?.unwrap_or(0),
                "context" => options.derivation_context = item.base64(name)?.unwrap_or_default(),
                "associated_data" => options.aad = item.base64(name)?.unwrap_or_default(),
                "nonce" | "iv" | "convergent_encryption" => {
                    item.refuse(name, manage::NO_CONVERGENCE)?
                }
                "padding_scheme" | "encrypt_padding_scheme" | "decrypt_padding_scheme"
                    if !matches!(item.text(name)?.as_deref(), None | Some("" | "oaep")) =>
                {
                    return Err(Error::invalid(format!("{name} must be `oaep`")));
                }
                _ => {}
            }
        }
        Ok(options)
    }
}

pub(super) async fn encrypt(call: &Call<'_>) -> Outcome {
    let key = &Key::of(call, 0)?;
    call.params.refuse("convergent_encryption", manage::NO_CONVERGENCE)?;
    let run = || {
        let style = Style { fails_request: true, always: None };
        batch::run_grouped(key, style, encrypt_request, Encrypted::of)
    };
    refuse_beside_batch(call.params, &["key_version", "associated_data"])?;
    match run().await {
        Err(error) if error.is(ErrorReason::NotFound) && call.client.operations().is_fresh() => {
            Box::pin(manage::create_for_encrypt(key)).await?;
            run().await
        }
        outcome => outcome,
    }
}

fn encrypt_request(key_id: String, item: Params<'_>) -> Result<v1::EncryptRequest, Error> {
    let Options { key_version, derivation_context, aad } = Options::of(item)?;
    let plaintext =
        item.base64("plaintext")?.ok_or_else(|| Error::invalid("missing plaintext to encrypt"))?;
    Ok(v1::EncryptRequest {
        key_id,
        plaintext,
        aad,
        key_version,
        derivation_context,
        ..Default::default()
    })
}

pub(super) async fn decrypt(call: &Call<'_>) -> Outcome {
    let key = &Key::of(call, 0)?;
    let style = Style { fails_request: true, always: Some(("plaintext", "".into())) };
    refuse_beside_batch(call.params, &["associated_data"])?;
    batch::run_grouped(key, style, decrypt_request, Decrypted::of).await
}

fn decrypt_request(key_id: String, item: Params<'_>) -> Result<v1::DecryptRequest, Error> {
    let Options { derivation_context, aad, .. } = Options::of(item)?;
    let (key_version, ciphertext) = encoding::read(item, "ciphertext")?;
    Ok(v1::DecryptRequest {
        key_id,
        ciphertext,
        aad,
        key_version,
        derivation_context,
        ..Default::default()
    })
}

pub(super) async fn rewrap(call: &Call<'_>) -> Outcome {
    let key = &Key::of(call, 0)?;
    let style = Style { fails_request: false, always: None };
    refuse_beside_batch(call.params, &["key_version", "associated_data"])?;
    batch::run(call, style, |item| rewrap_item(key, item)).await
}

/// Refuses parameters beside `batch_input`, where they would apply to no item. `context` needs no
/// such check, because a derived key refuses an item without one.
fn refuse_beside_batch(params: Params<'_>, names: &[&str]) -> Result<(), Error> {
    if params.get("batch_input").is_none() {
        return Ok(());
    }
    names.iter().try_for_each(|name| params.refuse(name, "with batch_input, set it in each item"))
}

async fn rewrap_item(key: &Key<'_>, item: Params<'_>) -> Result<Encrypted, Error> {
    let Options { key_version, derivation_context, aad } = Options::of(item)?;
    let (source_key_version, ciphertext) = encoding::read(item, "ciphertext")?;
    let request = v1::ReEncryptRequest {
        ciphertext,
        source_key_id: key.id(),
        source_key_version,
        source_derivation_context: derivation_context.clone(),
        source_aad: aad.clone(),
        destination_key_id: key.id(),
        destination_key_version: key_version,
        destination_derivation_context: derivation_context,
        destination_aad: aad,
        ..Default::default()
    };
    let done = key.fast(request).await?;
    Ok(Encrypted::new(done.destination_key_version, done.ciphertext))
}

pub(super) async fn data_key(call: &Call<'_>) -> Outcome {
    let key = Key::of(call, 1)?;
    let Options { key_version, derivation_context, aad } = Options::of(call.params)?;
    let length_bytes = match call.params.number("bits")?.unwrap_or(256) {
        bits @ (128 | 256 | 512) => bits / 8,
        _ => return Err(Error::invalid("bits must be 128, 256 or 512")),
    };
    let key_id = key.id();
    let data = match call.arg(0) {
        "plaintext" => {
            let request = v1::GenerateDataKeyRequest {
                key_id,
                length_bytes,
                aad,
                key_version,
                derivation_context,
                ..Default::default()
            };
            let done = key.fast(request).await?;
            Encrypted {
                plaintext: Some(done.plaintext),
                ..Encrypted::new(done.key_version, done.ciphertext)
            }
        }
        "wrapped" => {
            let request = v1::GenerateDataKeyWithoutPlaintextRequest {
                key_id,
                length_bytes,
                aad,
                key_version,
                derivation_context,
                ..Default::default()
            };
            let done = key.fast(request).await?;
            Encrypted::new(done.key_version, done.ciphertext)
        }
        _ => return Err(Error::invalid("use datakey/plaintext/NAME or datakey/wrapped/NAME")),
    };
    Ok(Reply::object(|object| data.write(object)))
}

pub(super) async fn random(call: &Call<'_>) -> Outcome {
    let in_body = call.params.text("source")?.unwrap_or_default();
    let (source, count) = match (call.arg(0), call.arg(1)) {
        (count, "") if count.bytes().all(|byte| byte.is_ascii_digit()) => (&*in_body, count),
        both => both,
    };
    if !matches!(source, "" | "platform" | "all") {
        return Err(Error::invalid("source must be `platform` or `all`"));
    }
    let count = match count {
        "" => call.params.number("bytes")?.or(Some(32)),
        count => count.parse().ok(),
    };
    let length_bytes = count
        .filter(|count| *count > 0)
        .ok_or_else(|| Error::invalid("bytes must be a positive integer"))?;
    let is_hex = match call.params.text("format")?.as_deref() {
        None | Some("base64") => false,
        Some("hex") => true,
        Some(_) => return Err(Error::invalid("format must be `base64` or `hex`")),
    };
    let data =
        call.fast(v1::GenerateRandomRequest { length_bytes, ..Default::default() }).await?.data;
    let text = if is_hex { hex::encode(data) } else { BASE64.encode(data) };
    Ok(Reply::data(&json!({ "random_bytes": text })))
}

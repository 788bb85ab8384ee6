//! Raw ciphertexts: up to 64 KiB encrypted by the service, without the encrypted file format.

use std::io;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Serialize;
use tokio::fs::File;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use twinkeep_client::{Client, v1, wipe};
use zeroize::Zeroizing;

use super::paths::{FilePaths, Source, Target};
use super::stream::{Input, Output};
use super::{Direction, attributes};
use crate::context::Context;
use crate::system::interrupt;
use crate::ui::output::{Format, step_done};

/// Largest plaintext, in bytes.
const PLAINTEXT_BYTES_MAX: usize = 64 << 10;
/// Largest input of `decrypt`, in bytes: a ciphertext of the largest plaintext, in base64, and then
/// some.
pub(super) const CIPHERTEXT_BYTES_MAX: usize = 128 << 10;

#[derive(Debug, Serialize)]
struct Encrypted {
    key_id: String,
    key_version_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    ciphertext_base64: Option<String>,
}

#[derive(Debug, Serialize)]
struct Decrypted {
    key_id: String,
    key_version_id: String,
}

/// The key that decrypted a ciphertext, and the plaintext's size.
pub(super) struct DecryptResult {
    pub(super) bytes: u64,
    pub(super) key_id: String,
    pub(super) key_version_id: String,
}

/// Encrypts through the service and writes the ciphertext, as text if requested.
pub(crate) async fn encrypt(
    context: &Context,
    key_id: String,
    pairs: Vec<v1::ContextPair>,
    paths: &FilePaths,
    as_text: bool,
) -> anyhow::Result<()> {
    let json = context.format() == Format::Json;
    let (source, target) = paths.raw_ciphertext()?;
    if !json && !as_text {
        target.check(Direction::Encrypt, false)?;
    }
    let in_json = json && target == Target::Stdout;
    let client = context.client()?;
    let work = async {
        let plaintext = plaintext(&source).await?;
        let response = encrypted(&client, key_id, pairs, plaintext).await?;
        let text = || STANDARD.encode(&response.ciphertext);
        if !in_json {
            let bytes = if as_text { (text() + "\n").into() } else { response.ciphertext.clone() };
            put(&target, paths.force(), &bytes).await?;
        }
        let ciphertext_base64 = in_json.then(text);
        Ok(Encrypted {
            key_id: response.key_id,
            key_version_id: response.key_version_id,
            ciphertext_base64,
        })
    };
    let done: anyhow::Result<_> = interrupt::until(work).await;
    step_done(target.report_format(context.format()), &done?)
}

/// Decrypts a ciphertext that is written as base64 text.
pub(crate) async fn decrypt_text(
    context: &Context,
    key_id: String,
    pairs: Vec<v1::ContextPair>,
    paths: &FilePaths,
) -> anyhow::Result<()> {
    let json = context.format() == Format::Json;
    let (source, target) = paths.raw_ciphertext()?;
    target.check(Direction::Decrypt, json)?;
    let client = context.client()?;
    let work = async {
        let name = source.shown();
        let text = read(Input::open(&source)?.file, CIPHERTEXT_BYTES_MAX)
            .await
            .with_context(|| format!("cannot read {name}"))?
            .with_context(|| format!("{name} is too long for a base64 ciphertext"))?;
        let ciphertext = decode(&text)?;
        let Output { mut file, draft } = Output::open_for_plaintext(&target, paths.force())?;
        let opened = open(&client, &key_id, &pairs, ciphertext, &mut file).await?;
        if let Some(draft) = draft {
            draft.finish(file).await?;
        }
        Ok(Decrypted { key_id: opened.key_id, key_version_id: opened.key_version_id })
    };
    let done: anyhow::Result<_> = interrupt::until(work).await;
    step_done(target.report_format(context.format()), &done?)
}

async fn plaintext(source: &Source) -> anyhow::Result<Zeroizing<Vec<u8>>> {
    let name = source.shown();
    let plaintext = read(Input::open(source)?.file, PLAINTEXT_BYTES_MAX).await;
    plaintext.with_context(|| format!("cannot read {name}"))?.with_context(|| {
        format!(
            "{name} is larger than {} KiB; omit `--raw` and `--base64` to encrypt files of any \
             size",
            PLAINTEXT_BYTES_MAX >> 10
        )
    })
}

async fn encrypted(
    client: &Client,
    key_id: String,
    encryption_context: Vec<v1::ContextPair>,
    plaintext: Zeroizing<Vec<u8>>,
) -> Result<v1::EncryptResponse, twinkeep_client::Error> {
    let request = v1::EncryptRequest {
        key_id,
        plaintext: Bytes::from_owner(plaintext),
        encryption_context,
        ..Default::default()
    };
    client.encrypt(request).await
}

/// Decrypts through the service and writes the plaintext.
pub(super) async fn open(
    client: &Client,
    key_id: &str,
    pairs: &[v1::ContextPair],
    ciphertext: Vec<u8>,
    file: &mut File,
) -> anyhow::Result<DecryptResult> {
    let request = v1::DecryptRequest {
        key_id: key_id.to_owned(),
        ciphertext: ciphertext.into(),
        encryption_context: pairs.to_vec(),
        ..Default::default()
    };
    let response = client.decrypt(request).await?;
    let written = async {
        file.write_all(&response.plaintext).await?;
        file.flush().await
    };
    let written = written.await;
    let bytes = response.plaintext.len() as u64;
    wipe(response.plaintext);
    written.context("the plaintext cannot be written")?;
    Ok(DecryptResult { bytes, key_id: response.key_id, key_version_id: response.key_version_id })
}

/// Reads everything, which may be a secret: the buffer never grows, so no copy of it is left
/// behind, and is wiped. `None` if there is more than `max`.
pub(super) async fn read(
    mut reader: impl AsyncRead + Unpin,
    max: usize,
) -> io::Result<Option<Zeroizing<Vec<u8>>>> {
    let mut bytes = Zeroizing::new(vec![0; max + 1]);
    let mut len = 0;
    while len < bytes.len() {
        match reader.read(&mut bytes[len..]).await? {
            0 => break,
            count => len += count,
        }
    }
    if len > max {
        return Ok(None);
    }
    bytes.truncate(len);
    Ok(Some(bytes))
}

async fn put(target: &Target, force: bool, ciphertext: &[u8]) -> anyhow::Result<()> {
    let Output { mut file, draft } = Output::open(target, force)?;
    let cannot = || format!("cannot write {}", target.shown());
    file.write_all(ciphertext).await.with_context(cannot)?;
    file.flush().await.with_context(cannot)?;
    let Some(draft) = draft else { return Ok(()) };
    attributes::set_encrypted_mode(draft.file(), None).with_context(cannot)?;
    draft.finish(file).await
}

fn decode(text: &[u8]) -> anyhow::Result<Vec<u8>> {
    crate::ui::parse::decode(text).context("the input is not base64")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn input_over_the_limit_is_refused_before_it_is_sent() {
        let input = vec![7; PLAINTEXT_BYTES_MAX + 1];
        let within = &input[..PLAINTEXT_BYTES_MAX];
        let read_all = read(within, PLAINTEXT_BYTES_MAX).await.unwrap();
        assert_eq!(read_all.unwrap().len(), PLAINTEXT_BYTES_MAX);
        assert!(read(input.as_slice(), PLAINTEXT_BYTES_MAX).await.unwrap().is_none());
    }

    #[test]
    fn base64_is_read_across_lines_and_binary_is_told_apart() {
        assert_eq!(decode(b"aGVs\nbG8=\n").unwrap(), b"hello");
        assert!(format!("{:#}", decode(&[0xce, 1, 1]).unwrap_err()).contains("--base64"));
    }
}

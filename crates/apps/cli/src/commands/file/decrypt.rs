//! Decrypts one input: an encrypted file or a raw ciphertext.

use std::io::Cursor;

use anyhow::{Context as _, bail};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use twinkeep_client::file::{DecryptOptions, Decrypted, Metadata, begins_file};
use twinkeep_client::{Client, Error, begins_ciphertext, v1};

use super::paths::{Source, Target};
use super::stream::{Input, Output};
use super::{Done, attributes, progress, raw};
use crate::ui::output::plain;

/// Bytes that tell an encrypted file from a bare ciphertext.
const MAGIC_BYTES: u64 = 8;

/// Decrypts from a source to a target.
pub(super) async fn one(
    client: &Client,
    key_id: &str,
    pairs: &[v1::ContextPair],
    source: Source,
    target: Target,
    force: bool,
) -> anyhow::Result<Done> {
    let mut input = Input::open(&source)?;
    let Output { mut file, draft } = Output::open_for_plaintext(&target, force)?;
    let (len, name) = (input.len(), source.shown());
    let mut head = Vec::new();
    let reading = (&mut input.file).take(MAGIC_BYTES).read_to_end(&mut head).await;
    reading.with_context(|| format!("cannot read {name}"))?;
    let whole_file = begins_file(&head);
    let reader = Cursor::new(head).chain(input.file);
    let decrypted = if whole_file {
        let options = DecryptOptions {
            context: pairs.to_vec(),
            key_id: key_id.to_owned(),
            progress: progress::shown(name.clone(), len),
        };
        client.decrypt_file(reader, &mut file, options).await?
    } else {
        raw_ciphertext(client, key_id, pairs, reader, &name, &mut file).await?
    };
    if let Some(draft) = draft {
        attributes::restore(draft.file(), &decrypted.metadata)
            .with_context(|| format!("cannot write {}", target.shown()))?;
        draft.finish(file).await?;
    }
    let stored_name = decrypted.metadata.name.as_ref();
    Ok(Done {
        input: name,
        output: target.shown(),
        bytes: decrypted.bytes,
        key_id: decrypted.key_id,
        key_version_id: decrypted.key_version_id,
        stored_name: stored_name.map(|name| plain(&String::from_utf8_lossy(name.as_bytes()))),
    })
}

async fn raw_ciphertext(
    client: &Client,
    key_id: &str,
    pairs: &[v1::ContextPair],
    reader: impl AsyncRead + Unpin,
    name: &str,
    file: &mut tokio::fs::File,
) -> anyhow::Result<Decrypted> {
    let max = raw::CIPHERTEXT_BYTES_MAX;
    let ciphertext = raw::read(reader, max).await.with_context(|| format!("cannot read {name}"))?;
    let ciphertext = ciphertext.with_context(|| too_long(name))?;
    // Only a key that was named may be an RSA key, whose ciphertexts look like anything.
    if !begins_ciphertext(&ciphertext) && key_id.is_empty() {
        bail!(not_encrypted(name));
    }
    let opened = raw::open(client, key_id, pairs, ciphertext.to_vec(), file).await;
    let response = opened.map_err(|error| explain_failure(error, name, &ciphertext))?;
    Ok(Decrypted {
        bytes: response.bytes,
        metadata: Metadata::default(),
        key_id: response.key_id,
        key_version_id: response.key_version_id,
    })
}

/// What is wrong with an input that somebody else encrypted, or nobody.
fn not_encrypted(name: &str) -> String {
    format!(
        "{name} is not encrypted by Twinkeep: it has neither a `twinkeep encrypt` file header nor \
         a service ciphertext header; add `--base64` for base64 input, or `--key` for an RSA \
         ciphertext"
    )
}

/// What is wrong with an input that is longer than a ciphertext is, whatever key it may be of.
fn too_long(name: &str) -> String {
    let max = raw::CIPHERTEXT_BYTES_MAX / 1024;
    format!(
        "{name} is not encrypted by Twinkeep: it has no `twinkeep encrypt` file header, and \
         exceeds the {max} KiB limit of a service ciphertext"
    )
}

/// Adds to a decryption error whether the input resembles a ciphertext at all. An RSA ciphertext
/// has no recognizable format.
fn explain_failure(error: anyhow::Error, name: &str, input: &[u8]) -> anyhow::Error {
    let service_error = error.chain().find_map(|cause| cause.downcast_ref());
    if begins_ciphertext(input) || !matches!(service_error, Some(Error::Invalid(_))) {
        return error;
    }
    error.context(format!(
        "{name} has neither a `twinkeep encrypt` file header nor an AES ciphertext header, and \
         the specified key cannot decrypt it"
    ))
}

#[cfg(test)]
mod tests {
    use twinkeep_core::id::ClusterId;
    use twinkeep_pki::{Authority, Endpoints, Validity, pem};

    use super::*;

    /// Decrypts with a client that reaches nobody.
    async fn refused(key_id: &str, input: &[u8]) -> anyhow::Error {
        let validity = Validity::starting(1_800_000_000, std::time::Duration::from_secs(3600));
        let authority = Authority::<Endpoints>::create(ClusterId::from_bytes([7; 16]), validity);
        let root = pem::certificates(&[authority.unwrap().root().clone()]);
        let builder = Client::builder().endpoint("127.0.0.1:1").root(root).follow_topology(false);
        let client = builder.build().unwrap().at("127.0.0.1:1").unwrap();
        let mut file = tokio::fs::File::from_std(tempfile::tempfile().unwrap());
        raw_ciphertext(&client, key_id, &[], input, "notes.txt", &mut file).await.err().unwrap()
    }

    #[tokio::test]
    async fn unencrypted_file_is_reported_without_calling_a_node() {
        for plain in [&b"attack at dawn\n"[..], b"", b"eyB9"] {
            let error = format!("{:#}", refused("", plain).await);
            assert!(error.starts_with("notes.txt is not encrypted by Twinkeep: "), "{error}");
            for part in ["`twinkeep encrypt`", "`--base64`", "`--key`"] {
                assert!(error.contains(part), "{error}");
            }
        }
    }

    #[tokio::test]
    async fn oversized_input_error_names_the_limit_and_no_useless_flag() {
        for key_id in ["", "key-00112233445566778899aabbccddeeff"] {
            let error = refused(key_id, &[b'x'; raw::CIPHERTEXT_BYTES_MAX + 1]).await;
            let error = format!("{error:#}");
            assert!(error.contains("exceeds the 128 KiB"), "{error}");
            assert!(!error.contains("--"), "{error}");
        }
    }

    #[tokio::test]
    async fn ciphertexts_go_to_the_service() {
        let error = refused("", &[0xcb; 120]).await;
        assert!(error.downcast_ref::<Error>().is_some(), "{error:#}");
        let error = refused("key-00112233445566778899aabbccddeeff", &[7; 256]).await;
        assert!(error.downcast_ref::<Error>().is_some(), "of an RSA key: {error:#}");
    }

    #[test]
    fn failed_decryption_reports_input_that_is_not_a_ciphertext() {
        let refused = || anyhow::Error::from(Error::Invalid("it does not open".into()));
        let said = format!("{:#}", explain_failure(refused(), "notes.txt", b"attack at dawn"));
        assert!(said.starts_with("notes.txt has neither"), "{said}");
        assert!(said.ends_with(": it does not open"), "{said}");
        let said = format!("{:#}", explain_failure(refused(), "notes.enc", &[0xcb; 120]));
        assert_eq!(said, "it does not open");
        let other = Error::NotFound("no such key".into()).into();
        assert_eq!(format!("{:#}", explain_failure(other, "notes.txt", b"x")), "no such key");
    }
}

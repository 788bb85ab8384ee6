//! Encrypting one file.

use std::io::ErrorKind;

use anyhow::{Context as _, anyhow};
use twinkeep_client::file::{EncryptError, EncryptOptions, Metadata};
use twinkeep_client::{Client, v1};

use super::paths::{Source, Target};
use super::stream::{Input, Output};
use super::{Done, attributes, progress};

/// Encrypts from a source to a target.
pub(super) async fn one(
    client: &Client,
    key_id: &str,
    pairs: &[v1::ContextPair],
    source: Source,
    target: Target,
    force: bool,
) -> anyhow::Result<Done> {
    let input = Input::open(&source)?;
    let Output { mut file, draft } = Output::open(&target, force)?;
    let metadata = match (&source, &input.metadata) {
        (Source::File { path, .. }, Some(metadata)) => attributes::capture(path, metadata),
        _ => Metadata::default(),
    };
    let options = EncryptOptions {
        context: pairs.to_vec(),
        metadata,
        progress: progress::shown(source.shown(), input.len()),
        ..EncryptOptions::default()
    };
    let source_metadata = input.metadata;
    let encrypted = client.encrypt_file(key_id, input.file, &mut file, options).await;
    let encrypted = encrypted.map_err(fail_on_broken_pipe)?;
    if let Some(draft) = draft {
        attributes::set_encrypted_mode(draft.file(), source_metadata.as_ref())
            .with_context(|| format!("cannot write {}", target.shown()))?;
        draft.finish(file).await?;
    }
    Ok(Done {
        input: source.shown(),
        output: target.shown(),
        bytes: encrypted.bytes,
        key_id: encrypted.key_id,
        key_version_id: encrypted.key_version_id,
        stored_name: None,
    })
}

/// A reader who leaves has seen enough of other commands; half an encrypted file is none.
fn fail_on_broken_pipe(error: EncryptError) -> anyhow::Error {
    match error {
        EncryptError::Write(cause) if cause.kind() == ErrorKind::BrokenPipe => {
            anyhow!("standard output was closed before the file was complete")
        }
        error => error.into(),
    }
}

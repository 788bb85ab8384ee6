//! Rewrapping one file in place.

use std::fs::{self, Metadata};
use std::os::unix::fs::{MetadataExt as _, fchown};

use anyhow::{Context as _, bail, ensure};
use twinkeep_client::file::RewrapOptions;
use twinkeep_client::{Client, v1};

use super::Done;
use super::draft::Draft;
use super::places::Source;
use super::stream::Input;

/// Replaces a file once its new form is complete and on disk. Its owner and mode stay the same.
pub(super) async fn one(
    client: &Client,
    to: &str,
    pairs: &[v1::ContextPair],
    source: Source,
) -> anyhow::Result<Done> {
    let input = Input::open(&source)?;
    let (Source::File { path, followed }, Some(before)) = (&source, input.metadata) else {
        bail!("only regular files can be rewrapped");
    };
    // A named symbolic link stays, and the file behind it is replaced.
    let path = if *followed { path.canonicalize()? } else { path.clone() };
    let draft = Draft::beside(&path, true)?;
    let mut writer = draft.writer()?;
    let options = RewrapOptions { context: pairs.to_vec(), destination_key_id: to.to_owned() };
    let encrypted = client.rewrap_file(input.file, &mut writer, options).await?;

    fchown(draft.file(), Some(before.uid()), Some(before.gid()))
        .context("cannot keep the file's owner and group")?;
    draft.file().set_permissions(before.permissions()).context("cannot keep the file's mode")?;
    let identity =
        |file: &Metadata| (file.dev(), file.ino(), file.len(), file.mtime(), file.mtime_nsec());
    ensure!(
        identity(&fs::symlink_metadata(&path)?) == identity(&before),
        "the file changed meanwhile, and was left alone"
    );
    draft.finish(writer).await?;
    if before.nlink() > 1 {
        eprintln!("twinkeep: {} had other hard links, which keep the old content", source.shown());
    }
    Ok(Done {
        input: source.shown(),
        output: source.shown(),
        bytes: encrypted.bytes,
        key_id: encrypted.key_id,
        key_version_id: encrypted.key_version_id,
        stored_name: None,
    })
}

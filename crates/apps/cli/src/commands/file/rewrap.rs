//! Rewrapping one file in place.

use std::fs::{self, File, Metadata};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use rustix::fs::{XattrFlags, fremovexattr, fsetxattr, getxattr, listxattr};
use rustix::io::Errno;
use twinkeep_client::file::{EncryptOptions, RewrapOptions};
use twinkeep_client::{Client, v1};

use super::Done;
use super::paths::Source;
use super::stream::Input;
use crate::system::draft::Draft;

/// Linux's limit for the value of an extended attribute, and for the list of their names.
const XATTR_BYTES_MAX: usize = 64 << 10;

/// Fails if nothing can be encrypted under the destination key, so that the error is not repeated
/// for each file.
pub(super) async fn check_destination(
    client: &Client,
    to: &str,
    pairs: &[v1::ContextPair],
) -> anyhow::Result<()> {
    let options = EncryptOptions { context: pairs.to_vec(), ..EncryptOptions::default() };
    client
        .encrypt_file(to, tokio::io::empty(), tokio::io::sink(), options)
        .await
        .context("--to")?;
    Ok(())
}

/// Replaces a file once its new form is complete and on disk. Its owner, mode and extended
/// attributes stay the same.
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
    copy_extended_attributes(&path, draft.file())
        .context("cannot keep the file's ACL and extended attributes")?;
    draft.file().set_permissions(before.permissions()).context("cannot keep the file's mode")?;
    let identity =
        |file: &Metadata| (file.dev(), file.ino(), file.len(), file.mtime(), file.mtime_nsec());
    ensure!(
        identity(&fs::symlink_metadata(&path)?) == identity(&before),
        "the file was modified concurrently and was not rewrapped"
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

/// With an ACL, a mode's group bits are the ACL's mask. Keeping the mode alone would grant them to
/// the owning group.
fn copy_extended_attributes(from: &Path, to: &File) -> rustix::io::Result<()> {
    let (mut names, mut value) = (vec![0; XATTR_BYTES_MAX], vec![0; XATTR_BYTES_MAX]);
    let names_len = match listxattr(from, &mut names[..]) {
        Err(Errno::NOTSUP) => return Ok(()),
        listed => listed?,
    };
    // The new file may have inherited the folder's default ACL.
    match fremovexattr(to, "system.posix_acl_access") {
        Err(Errno::NODATA | Errno::NOTSUP) => {}
        removed => removed?,
    }
    for name in names[..names_len].split(|byte| *byte == 0) {
        // These authenticate the old content.
        if !matches!(name, b"" | b"security.ima" | b"security.evm") {
            let len = getxattr(from, name, &mut value[..])?;
            fsetxattr(to, name, &value[..len], XattrFlags::empty())?;
        }
    }
    Ok(())
}

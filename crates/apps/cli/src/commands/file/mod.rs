//! `twinkeep encrypt`, `twinkeep decrypt` and `twinkeep rewrap`, for files, directories and pipes.
//!
//! - The output name derives from the input's path, never from the name stored in an encrypted
//!   file, which is untrusted.
//! - Output gets its name only when it is complete and synced. An existing file is replaced only
//!   with `--force`.
//! - A file that fails or must be skipped is reported, and the command continues and then fails. If
//!   the service cannot be called, the command stops.
//! - Standard error shows progress on a terminal, and only errors in a pipe.

mod arguments;
mod attributes;
mod decrypt;
mod encrypt;
mod names;
mod paths;
mod progress;
mod raw;
mod rewrap;
mod stream;
mod walk;

use anyhow::bail;
use serde::Serialize;
use twinkeep_client::{Error, v1};

use crate::context::Context;
use crate::system::interrupt;
use crate::ui::output::{Format, plain, step_done};
pub(crate) use arguments::{Decrypt, Encrypt, Rewrap};
use names::Direction;
pub(crate) use paths::FilePaths;
use paths::{Source, Target};
use walk::{Found, Walk};

/// The result for one file.
#[derive(Debug, Serialize)]
struct Done {
    input: String,
    output: String,
    /// Bytes of plaintext.
    bytes: u64,
    key_id: String,
    key_version_id: String,
    /// The file's name when it was encrypted, as claimed by the encrypting party.
    #[serde(skip_serializing_if = "Option::is_none")]
    stored_name: Option<String>,
}

/// Encrypts files and folders, or standard input.
pub(crate) async fn encrypt(
    context: &Context,
    key_id: &str,
    pairs: &[v1::ContextPair],
    paths: FilePaths,
) -> anyhow::Result<()> {
    let client = context.client()?;
    let one = async |source: Source, target: Target, force: bool| {
        encrypt::one(&client, key_id, pairs, source, target, force).await
    };
    each(context, paths, Direction::Encrypt, one).await
}

/// Decrypts files and folders, or standard input.
pub(crate) async fn decrypt(
    context: &Context,
    key_id: &str,
    pairs: &[v1::ContextPair],
    paths: FilePaths,
) -> anyhow::Result<()> {
    let client = context.client()?;
    let one = async |source: Source, target: Target, force: bool| {
        decrypt::one(&client, key_id, pairs, source, target, force).await
    };
    each(context, paths, Direction::Decrypt, one).await
}

/// Rewraps files, and the encrypted files in folders.
pub(crate) async fn rewrap(
    context: &Context,
    to: &str,
    pairs: &[v1::ContextPair],
    paths: FilePaths,
) -> anyhow::Result<()> {
    if paths.files().iter().any(|path| path.as_os_str() == "-") {
        bail!(
            "cannot rewrap standard input, because files are rewrapped in place; specify a file \
             or directory"
        );
    }
    let client = context.client()?;
    // A node that lacks a rotation, or the move of an alias, would rewrap to the former version.
    crate::service::newest_state::require(&client).await;
    if !to.is_empty() {
        rewrap::check_destination(&client, to, pairs).await?;
    }
    let one =
        async |source: Source, _: Target, _: bool| rewrap::one(&client, to, pairs, source).await;
    let report = |done: Done| step_done(context.format(), &done);
    interrupt::until(all(&paths, Direction::Rewrap, one, report)).await
}

/// Processes each file, and removes partial output on a signal.
async fn each(
    context: &Context,
    paths: FilePaths,
    direction: Direction,
    one: impl AsyncFn(Source, Target, bool) -> anyhow::Result<Done>,
) -> anyhow::Result<()> {
    let format = context.format();
    if let Some((source, target)) = paths.only(direction)? {
        target.check(direction, format == Format::Json)?;
        let format = target.report_format(format);
        return step_done(format, &interrupt::until(one(source, target, paths.force())).await?);
    }
    let report = |done: Done| step_done(format, &done);
    interrupt::until(all(&paths, direction, one, report)).await
}

async fn all(
    paths: &FilePaths,
    direction: Direction,
    one: impl AsyncFn(Source, Target, bool) -> anyhow::Result<Done>,
    report: impl Fn(Done) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let (mut taken, mut failed) = (0_u64, 0_u64);
    let mut refusal = None;
    for found in Walk::new(paths, direction) {
        taken += 1;
        let result = match found {
            Found::File { path, followed, target } => {
                let source = Source::File { path: path.clone(), followed };
                let result = one(source, Target::File(target), paths.force()).await;
                result.map_err(|error| error.context(names::shown(&path)))
            }
            Found::Failed(error) => Err(error),
        };
        match result {
            Ok(done) => report(done)?,
            // The next file would fare no better.
            Err(error) if service_error(&error).is_some_and(|error| is_fatal(direction, error)) => {
                return Err(error);
            }
            Err(error) => {
                eprintln!("twinkeep: {}", plain(&format!("{error:#}")));
                failed += 1;
                refusal = refusal.or_else(|| service_error(&error).cloned());
            }
        }
    }
    let done = direction.done();
    match (taken, failed) {
        (0, _) => bail!("nothing was {done}: {}", direction.expects()),
        (_, 0) => Ok(()),
        (taken, failed) => {
            let summary = format!("{failed} of {taken} files were not {done}");
            // The service's first refusal decides the exit code.
            Err(match refusal {
                Some(refusal) => anyhow::Error::new(refusal).context(summary),
                None => anyhow::Error::msg(summary),
            })
        }
    }
}

/// Returns the service's refusal or unavailability behind an error.
fn service_error(error: &anyhow::Error) -> Option<&Error> {
    let refused = error.chain().find_map(|cause| cause.downcast_ref::<Error>());
    // `Invalid` is about this very file: its data key is damaged, or bound to other words.
    refused.filter(|error| !matches!(error, Error::Invalid(_)))
}

/// Tells whether the remaining files would fail in the same way. Files that are decrypted may each
/// have another key.
fn is_fatal(direction: Direction, error: &Error) -> bool {
    let is_about_the_key =
        matches!(error, Error::Precondition(_) | Error::NotFound(_) | Error::Denied(_));
    direction == Direction::Encrypt || !is_about_the_key
}

//! Reads a secret's value from its source, and writes a fetched value to its destination.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Serialize;
use twinkeep_client::{Client, v1};
use twinkeep_core::secret::VALUE_BYTES_MAX;
use twinkeep_files::input::marked_encoding;
use zeroize::Zeroizing;

use super::view::Version;
use crate::ui::exit::Usage;
use crate::ui::output::{
    Format, Sink, document, named_file, plain_lines, print, shown, unless_closed,
};
use crate::ui::parse::not_empty;
use crate::ui::prompt::ask;

/// A new version.
#[derive(Debug, clap::Args)]
#[command(
    group = clap::ArgGroup::new("shape").multiple(true).args([
        "length",
        "exclude",
        "no_punctuation",
    ]).requires("random")
)]
pub(crate) struct Source {
    /// Read the value from this file instead of standard input. It is stored byte for byte, up to
    /// 64 KiB.
    #[arg(long, value_name = "FILE", conflicts_with = "random")]
    file: Option<PathBuf>,
    /// Store a random password.
    #[arg(long)]
    random: bool,
    #[command(flatten)]
    shape: Password,
    /// The version's id. Default: the next of v1, v2 and so on.
    #[arg(long, value_name = "ID", value_parser = not_empty)]
    version_id: Option<String>,
}

/// The rules for a random password.
#[derive(Debug, clap::Args)]
pub(crate) struct Password {
    /// The random password's length, 8 to 128. Default: 32.
    #[arg(long, value_parser = clap::value_parser!(u32).range(8..=128))]
    length: Option<u32>,
    /// Characters to leave out of it.
    #[arg(long, value_name = "CHARACTERS", allow_hyphen_values = true)]
    exclude: Option<String>,
    /// Use only letters and digits in it.
    #[arg(long)]
    no_punctuation: bool,
}

impl Password {
    pub(super) async fn generate(self, client: &Client) -> anyhow::Result<String> {
        let request = v1::GetRandomPasswordRequest {
            length: self.length.unwrap_or(0),
            exclude_characters: self.exclude.unwrap_or_default(),
            exclude_punctuation: self.no_punctuation,
            ..Default::default()
        };
        Ok(client.get_random_password(request).await?.password)
    }
}

/// Reads a file or standard input, up to one byte more than a value can have.
pub(super) fn read_input(file: Option<&Path>) -> anyhow::Result<Zeroizing<Vec<u8>>> {
    match named_file(file) {
        Some(path) => File::open(path)
            .and_then(bounded)
            .with_context(|| format!("cannot read {}", shown(path))),
        None if io::stdin().is_terminal() => {
            ask("value (one line)").context("cannot read the value")
        }
        None => bounded(io::stdin().lock()).context("cannot read standard input"),
    }
}

impl Source {
    /// Returns the value, whether it is binary, and the version's id.
    pub(super) async fn read(self, client: &Client) -> anyhow::Result<(Bytes, bool, String)> {
        let value = match self.random {
            true => Zeroizing::new(self.shape.generate(client).await?.into_bytes()),
            false => read_input(self.file.as_deref())?,
        };
        if value.is_empty() {
            return Err(Usage(
                "the value is empty; pipe it in, or pass --file or --random".to_owned(),
            )
            .into());
        }
        if value.len() > VALUE_BYTES_MAX {
            return Err(Usage(format!(
                "the value is over the limit of {VALUE_BYTES_MAX} bytes; encrypt larger data with \
                 `twinkeep encrypt`"
            ))
            .into());
        }
        let binary = std::str::from_utf8(&value).is_err();
        if !binary && value.iter().position(|byte| *byte == b'\n') == Some(value.len() - 1) {
            eprintln!(
                "twinkeep: warning: the value ends with a line break, which is stored too; \
                 `printf %s` writes none"
            );
        }
        if let Some(encoding) = marked_encoding(&value) {
            eprintln!(
                "twinkeep: warning: the value looks like {encoding} with a byte order mark, and is \
                 stored as it is; most programs expect UTF-8 without one"
            );
        }
        Ok((Bytes::from_owner(value), binary, self.version_id.unwrap_or_default()))
    }
}

/// Reads one byte more than a value can have, into a buffer that never moves.
fn bounded(source: impl Read) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(Vec::with_capacity(2 * VALUE_BYTES_MAX));
    source.take(VALUE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[derive(Serialize)]
struct FetchedValue<'a> {
    name: &'a str,
    instance_id: &'a str,
    revision: u64,
    #[serde(flatten)]
    version: Option<Version>,
    /// `null` unless it is UTF-8.
    value: Option<&'a str>,
    value_base64: Option<String>,
}

/// Writes a value to a file, a pipe, a terminal or a document.
pub(super) fn deliver(
    format: Format,
    sink: &Sink,
    response: v1::GetSecretValueResponse,
) -> anyhow::Result<()> {
    let v1::GetSecretValueResponse { value, name, instance_id, version, revision, .. } = response;
    let text = std::str::from_utf8(&value).ok();
    if sink.is_file() {
        sink.write(&value, true)?;
    }
    match text {
        _ if format.is_document() => {
            let (value, value_base64) =
                if sink.is_file() { (None, None) } else { (text, Some(STANDARD.encode(&value))) };
            document(
                format,
                &FetchedValue {
                    name: &name,
                    instance_id: &instance_id,
                    revision,
                    version: version.map(Version::of),
                    value,
                    value_base64,
                },
            )
        }
        _ if sink.is_file() => Ok(()),
        _ if !io::stdout().is_terminal() => unless_closed(print(&value)),
        Some(text) => unless_closed(print(
            format!("{}\n", plain_lines(text.strip_suffix('\n').unwrap_or(text))).as_bytes(),
        )),
        None => {
            Err(Usage("the value is binary; add `-o FILE` or `--output json`".to_owned()).into())
        }
    }
}

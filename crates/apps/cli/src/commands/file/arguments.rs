//! The arguments of `twinkeep encrypt`, `twinkeep decrypt` and `twinkeep rewrap`.
//!
//! Each file is encrypted locally under its own data key. With `--raw` or `--base64`, the service
//! instead encrypts up to 64 KiB itself and returns a raw ciphertext, for other programs and for
//! RSA keys. `decrypt` distinguishes the two formats by their first bytes.

use twinkeep_client::v1;

use super::paths::Special;
use crate::commands::file::{self, FilePaths, raw};
use crate::context::Context;
use crate::ui::parse::{not_empty, pair};

/// Encrypt files of any size.
///
/// Encrypts `report.pdf` to `report.pdf.twinkeep` in the same directory, and keeps the original.
/// Directories are processed recursively; a symbolic link, socket, pipe or device in them is an
/// error. Without FILE, or with `-`, reads standard input and writes standard output. File mode and
/// modification time are preserved.
#[derive(Debug, clap::Args)]
pub(crate) struct Encrypt {
    /// The key.
    #[arg(long)]
    key: String,
    /// Encryption context, required again to decrypt. It is not secret and appears in the audit
    /// log. Can be repeated.
    #[arg(long = "encryption-context", value_name = "KEY=VALUE", value_parser = pair)]
    pairs: Vec<v1::ContextPair>,
    #[command(flatten)]
    paths: FilePaths,
    /// Encrypt up to 64 KiB in the service and write the raw ciphertext, for other programs or for
    /// RSA keys.
    #[arg(long)]
    raw: bool,
    /// Write the raw ciphertext as base64.
    #[arg(long)]
    base64: bool,
}

/// Decrypt files and raw ciphertexts.
///
/// Decrypts `report.pdf.twinkeep` to `report.pdf` in the same directory, with its original mode and
/// time, only after the whole file is verified. Standard input, or a single FILE with another name,
/// is written to standard output; the reader must check the exit code, because the input may be
/// truncated. In directories, every file ending in `.twinkeep` is decrypted, and an encrypted file
/// with another name is an error.
#[derive(Debug, clap::Args)]
pub(crate) struct Decrypt {
    /// Reject input encrypted under any other key. Required for RSA; other ciphertexts identify
    /// their key.
    #[arg(long, value_parser = not_empty)]
    key: Option<String>,
    /// The encryption context that was used to encrypt. Can be repeated.
    #[arg(long = "encryption-context", value_name = "KEY=VALUE", value_parser = pair)]
    pairs: Vec<v1::ContextPair>,
    #[command(flatten)]
    paths: FilePaths,
    /// Read a raw ciphertext as base64.
    #[arg(long)]
    base64: bool,
}

/// Re-encrypt files under the newest version of their key, or under another key.
///
/// Each file is decrypted and re-encrypted in memory, and replaced only when the new file is
/// complete. In directories, every encrypted file is rewrapped, whatever its name. For raw
/// ciphertexts, use `twinkeep crypto re-encrypt`.
#[derive(Debug, clap::Args)]
pub(crate) struct Rewrap {
    /// The key to encrypt under. Default: each file's current key.
    #[arg(long, value_name = "KEY", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    to: Option<String>,
    /// The files' encryption context, which is preserved. Can be repeated.
    #[arg(long = "encryption-context", value_name = "KEY=VALUE", value_parser = pair)]
    pairs: Vec<v1::ContextPair>,
    /// Encrypted files or directories.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<std::path::PathBuf>,
    #[command(flatten)]
    special: Special,
}

impl Rewrap {
    /// Rewraps each file.
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let paths = FilePaths::in_place(self.files, self.special);
        file::rewrap(context, self.to.as_deref().unwrap_or_default(), &self.pairs, paths).await
    }
}

impl Encrypt {
    /// Encrypts and writes what came of it.
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let Self { key, pairs, paths, raw, base64 } = self;
        if raw || base64 {
            return raw::encrypt(context, key, pairs, &paths, base64).await;
        }
        file::encrypt(context, &key, &pairs, paths).await
    }
}

impl Decrypt {
    /// Decrypts and writes the plaintext.
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let Self { key, pairs, paths, base64 } = self;
        let key = key.unwrap_or_default();
        if base64 {
            return raw::decrypt_text(context, key, pairs, &paths).await;
        }
        file::decrypt(context, &key, &pairs, paths).await
    }
}

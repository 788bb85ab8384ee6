//! `twinkeep encrypt` and `twinkeep decrypt`: files of any size, folders, pipes, bare ciphertexts.
//!
//! Files are encrypted under a data key each, on this machine ([`crate::file`]). What the service itself makes
//! of up to 64 KiB, a bare ciphertext, is for other programs and for RSA keys: `--raw`, or `--base64` as text.
//! `decrypt` tells the two apart by their first bytes.

use twinkeep_client::v1;

use crate::context::Context;
use crate::crypto::input::pair;
use crate::file::{self, Places, raw};

/// Encrypts files of any size.
///
/// `report.pdf` becomes `report.pdf.twinkeep` beside it, and stays. Of folders every regular file is taken, in
/// folders below too; symbolic links in them are not followed, and sockets, pipes and devices are left alone. Without FILE,
/// or with `-`, standard input goes to standard output. Mode and time of modification are kept.
#[derive(Debug, clap::Args)]
pub(crate) struct Encrypt {
    /// The key.
    #[arg(long)]
    key: String,
    /// Public words that the ciphertext is bound to: the same must be given to decrypt. They appear in the
    /// audit log. May be given several times.
    #[arg(long = "encryption-context", value_name = "KEY=VALUE", value_parser = pair)]
    pairs: Vec<v1::ContextPair>,
    #[command(flatten)]
    places: Places,
    /// Has the service encrypt up to 64 KiB, and writes the bare ciphertext: for other programs, and for RSA
    /// keys.
    #[arg(long)]
    raw: bool,
    /// Writes the bare ciphertext as base64 text.
    #[arg(long)]
    base64: bool,
}

/// Decrypts what `encrypt` made.
///
/// `report.pdf.twinkeep` becomes `report.pdf` beside it, with its mode and time, and only when all of it has been
/// verified. One FILE of another name goes to standard output, as does standard input; whoever reads there has
/// to see that the command ends well, since a file may be cut short. Of folders every file whose name
/// ends in `.twinkeep` is taken.
#[derive(Debug, clap::Args)]
pub(crate) struct Decrypt {
    /// Refuses what is under another key. RSA ciphertexts need it; others name their key.
    #[arg(long, default_value = "", hide_default_value = true)]
    key: String,
    /// The words that the ciphertext is bound to. May be given several times.
    #[arg(long = "encryption-context", value_name = "KEY=VALUE", value_parser = pair)]
    pairs: Vec<v1::ContextPair>,
    #[command(flatten)]
    places: Places,
    /// Reads a bare ciphertext as base64 text.
    #[arg(long)]
    base64: bool,
}

/// Moves encrypted files to the newest version of their key, or to another key.
///
/// Each file is decrypted and encrypted again in memory, and replaced only when the new one is complete. Of folders, every file
/// whose name ends in `.twinkeep` is taken. For bare ciphertexts, use `twinkeep crypto re-encrypt`.
#[derive(Debug, clap::Args)]
pub(crate) struct Rewrap {
    /// The key to encrypt under; without it, each file's own key.
    #[arg(long, value_name = "KEY", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    to: Option<String>,
    /// The files' encryption context, which they keep. May be given several times.
    #[arg(long = "encryption-context", value_name = "KEY=VALUE", value_parser = pair)]
    pairs: Vec<v1::ContextPair>,
    /// Encrypted files, and folders.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<std::path::PathBuf>,
}

impl Rewrap {
    /// Rewraps each file.
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        file::rewrap(context, self.to.as_deref().unwrap_or_default(), &self.pairs, self.files).await
    }
}

impl Encrypt {
    /// Encrypts and writes what came of it.
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let Self { key, pairs, places, raw, base64 } = self;
        if raw || base64 {
            return raw::encrypt(context, key, pairs, &places, base64).await;
        }
        file::encrypt(context, &key, &pairs, places).await
    }
}

impl Decrypt {
    /// Decrypts and writes the plaintext.
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let Self { key, pairs, places, base64 } = self;
        if base64 {
            return raw::decrypt_text(context, key, pairs, &places).await;
        }
        file::decrypt(context, &key, &pairs, places).await
    }
}

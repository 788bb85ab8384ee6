//! GenerateAndExportDataKey and ExportDataKey.

use std::path::PathBuf;

use anyhow::Context as _;
use twinkeep_client::v1;

use super::files::{self, Written};
use super::input;
use crate::context::Context;
use crate::ui::names::Named as _;
use crate::ui::output::{replace, show};
use crate::ui::parse::{not_empty, pair};

/// Encrypt a new or existing data key to a recipient's RSA public key. The plaintext never reaches
/// this machine.
#[derive(Debug, clap::Args)]
pub(crate) struct ExportDataKey {
    /// An encrypted data key to export. Without it, a new data key is generated.
    ciphertext: Option<PathBuf>,
    /// The recipient's RSA public key, in PEM or DER.
    #[arg(long, value_name = "FILE")]
    recipient: PathBuf,
    /// File for the data key, encrypted to the recipient.
    #[arg(short, long, value_name = "FILE")]
    out: PathBuf,
    /// The id or alias of the AES key that encrypts the data key.
    #[arg(long, required_unless_present = "ciphertext", value_parser = not_empty)]
    key: Option<String>,
    /// File for a new data key, encrypted under --key.
    #[arg(
        long,
        value_name = "FILE",
        required_unless_present = "ciphertext",
        conflicts_with = "ciphertext"
    )]
    ciphertext_out: Option<PathBuf>,
    /// Length of a new data key in bytes.
    #[arg(long, value_name = "BYTES", default_value_t = 32, conflicts_with = "ciphertext")]
    length: u32,
    /// The RSA algorithm. MGF1 uses the same hash.
    #[arg(long, value_parser = v1::Algorithm::parse, default_value = "RSAES_OAEP_SHA_256")]
    algorithm: v1::Algorithm,
    /// Context that the data key is bound to. Repeat it for several pairs.
    #[arg(long = "encryption-context", value_name = "KEY=VALUE", value_parser = pair)]
    pairs: Vec<v1::ContextPair>,
    /// Read the encrypted data key as base64 text.
    #[arg(long, requires = "ciphertext")]
    base64: bool,
    /// Replace existing files.
    #[arg(long)]
    force: bool,
}

impl ExportDataKey {
    pub(super) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let files: Vec<_> = self.ciphertext_out.iter().chain([&self.out]).cloned().collect();
        files::check(&files.iter().map(PathBuf::as_path).collect::<Vec<_>>(), self.force)?;
        let (public_key_der, wrapping_algorithm) =
            (input::public_key(&self.recipient)?, self.algorithm.into());
        let (client, key_id, encryption_context) =
            (context.client()?, self.key.unwrap_or_default(), self.pairs);
        let (exported, key_id, key_version_id) = match &self.ciphertext_out {
            Some(file) => {
                let request = v1::GenerateAndExportDataKeyRequest {
                    key_id,
                    length_bytes: self.length,
                    encryption_context,
                    public_key_der,
                    wrapping_algorithm,
                    ..Default::default()
                };
                let response = client.generate_and_export_data_key(request).await?;
                replace(file, &response.ciphertext, 0o644)?;
                (response.exported_data_key, response.key_id, response.key_version_id)
            }
            None => {
                let input =
                    input::ciphertexts(self.ciphertext.into_iter().collect(), self.base64)?.pop();
                let ciphertext = input.context("give an encrypted data key")?.bytes;
                let request = v1::ExportDataKeyRequest {
                    key_id,
                    ciphertext,
                    encryption_context,
                    public_key_der,
                    wrapping_algorithm,
                    ..Default::default()
                };
                let response = client.export_data_key(request).await?;
                (response.exported_data_key, response.key_id, response.key_version_id)
            }
        };
        replace(&self.out, &exported, 0o644)?;
        show(context.format(), &Written { key_id, key_version_id, files })
    }
}

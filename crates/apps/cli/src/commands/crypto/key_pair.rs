//! GenerateDataKeyPair, with and without the plaintext.

use std::path::PathBuf;

use twinkeep_client::v1;

use super::files::{self, Written};
use super::output::PlaintextKey;
use super::public_key::pem;
use crate::context::Context;
use crate::ui::names::Named as _;
use crate::ui::output::{replace, show};
use crate::ui::parse::pair;

/// Generate a key pair for use outside the service, with its private key encrypted under a key.
#[derive(Debug, clap::Args)]
pub(crate) struct DataKeyPair {
    /// The id or alias of the AES key that encrypts the private key.
    #[arg(long)]
    key: String,
    /// The kind of key pair, for example EC_P256, RSA_3072 or ED25519.
    #[arg(long, value_parser = v1::KeySpec::parse)]
    spec: v1::KeySpec,
    /// File for the encrypted private key. `twinkeep crypto decrypt` returns it as PKCS#8 in DER.
    #[arg(short, long, value_name = "FILE")]
    out: PathBuf,
    /// File for the public key in PEM.
    #[arg(long, value_name = "FILE")]
    public_out: PathBuf,
    /// File for the plaintext private key, PKCS#8 in DER, mode 0600. Without it, the service does
    /// not return the plaintext.
    #[arg(long, value_name = "FILE")]
    plaintext_out: Option<PathBuf>,
    /// Context that the encrypted private key is bound to. Repeat it for several pairs.
    #[arg(long = "encryption-context", value_name = "KEY=VALUE", value_parser = pair)]
    pairs: Vec<v1::ContextPair>,
    /// Replace existing files.
    #[arg(long)]
    force: bool,
}

impl DataKeyPair {
    pub(super) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let files: Vec<_> = [self.out.clone(), self.public_out.clone()]
            .into_iter()
            .chain(self.plaintext_out.clone())
            .collect();
        files::check(&files.iter().map(PathBuf::as_path).collect::<Vec<_>>(), self.force)?;
        let client = crate::service::deadline::slow_client(context, &context.client()?);
        let (key_id, key_pair_spec, encryption_context) = (self.key, self.spec.into(), self.pairs);
        let (ciphertext, public_key, plaintext, key_id, key_version_id) = match self.plaintext_out {
            Some(file) => {
                let request = v1::GenerateDataKeyPairRequest {
                    key_id,
                    key_pair_spec,
                    encryption_context,
                    ..Default::default()
                };
                let pair = client.generate_data_key_pair(request).await?;
                let plaintext = Some(PlaintextKey { file, key: pair.private_key_plaintext });
                (
                    pair.private_key_ciphertext,
                    pair.public_key_der,
                    plaintext,
                    pair.key_id,
                    pair.key_version_id,
                )
            }
            None => {
                let request = v1::GenerateDataKeyPairWithoutPlaintextRequest {
                    key_id,
                    key_pair_spec,
                    encryption_context,
                    ..Default::default()
                };
                let pair = client.generate_data_key_pair_without_plaintext(request).await?;
                (
                    pair.private_key_ciphertext,
                    pair.public_key_der,
                    None,
                    pair.key_id,
                    pair.key_version_id,
                )
            }
        };
        // First: without it, whatever is encrypted to the public key would be lost.
        replace(&self.out, &ciphertext, 0o644)?;
        replace(&self.public_out, pem(&public_key).as_bytes(), 0o644)?;
        plaintext.map_or(Ok(()), |plaintext| plaintext.write())?;
        show(context.format(), &Written { key_id, key_version_id, files })
    }
}

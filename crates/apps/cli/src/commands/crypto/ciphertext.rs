//! Encrypt, Decrypt and ReEncrypt.

use std::path::PathBuf;

use twinkeep_client::v1;

use super::input::{self, Input};
use super::output::{Kind, Out};
use super::per_file;
use super::version::{Derivation, InputVersion, OutputVersion};
use crate::context::Context;
use crate::ui::names::Named;
use crate::ui::parse::{not_empty, pair};

/// Encrypts messages.
#[derive(Debug, clap::Args)]
pub(crate) struct Encrypt {
    /// The key.
    #[arg(long)]
    key: String,
    /// Encryption context, required again to decrypt. It is not secret and appears in the audit
    /// log. Can be repeated.
    #[arg(long = "encryption-context", value_name = "KEY=VALUE", value_parser = pair)]
    pairs: Vec<v1::ContextPair>,
    /// The algorithm, for RSA keys. Default: the key's default algorithm.
    #[arg(long, value_parser = v1::Algorithm::parse)]
    algorithm: Option<v1::Algorithm>,
    /// Files to encrypt. Default: standard input.
    files: Vec<PathBuf>,
    /// Write the ciphertext as base64.
    #[arg(long)]
    base64: bool,
    #[command(flatten)]
    out: Out,
    #[command(flatten)]
    version: OutputVersion,
    #[command(flatten)]
    derivation: Derivation,
}

/// Decrypts ciphertexts.
#[derive(Debug, clap::Args)]
pub(crate) struct Decrypt {
    /// The key. Required only for RSA; other ciphertexts identify their key.
    #[arg(long, value_parser = not_empty)]
    key: Option<String>,
    /// The encryption context that was used to encrypt. Can be repeated.
    #[arg(long = "encryption-context", value_name = "KEY=VALUE", value_parser = pair)]
    pairs: Vec<v1::ContextPair>,
    /// The algorithm, for RSA keys. Default: the key's default algorithm.
    #[arg(long, value_parser = v1::Algorithm::parse)]
    algorithm: Option<v1::Algorithm>,
    /// Files to decrypt. Default: standard input.
    files: Vec<PathBuf>,
    /// Read the ciphertext as base64.
    #[arg(long)]
    base64: bool,
    #[command(flatten)]
    out: Out,
    #[command(flatten)]
    version: InputVersion,
    #[command(flatten)]
    derivation: Derivation,
}

/// Moves ciphertexts to another key.
#[derive(Debug, clap::Args)]
pub(crate) struct ReEncrypt {
    /// The key to encrypt under.
    #[arg(long, value_name = "KEY")]
    to: String,
    /// The source key. Required only for RSA; other ciphertexts identify their key.
    #[arg(long, value_name = "KEY", value_parser = not_empty)]
    from: Option<String>,
    /// The encryption context that was used to encrypt. Can be repeated.
    #[arg(long = "encryption-context", value_name = "KEY=VALUE", value_parser = pair)]
    pairs: Vec<v1::ContextPair>,
    /// The encryption context for the new ciphertext. Can be repeated.
    #[arg(long = "to-encryption-context", value_name = "KEY=VALUE", value_parser = pair)]
    to_pairs: Vec<v1::ContextPair>,
    /// Ciphertext files. Default: standard input.
    files: Vec<PathBuf>,
    /// Read and write ciphertexts as base64.
    #[arg(long)]
    base64: bool,
    #[command(flatten)]
    out: Out,
    #[command(flatten)]
    version: InputVersion,
    #[command(flatten)]
    derivation: Derivation,
}

/// The output kind of encryption.
pub(super) const fn ciphertexts(base64: bool) -> Kind {
    Kind { what: "ciphertext", extension: "enc", secret: false, text: false, base64 }
}

/// The output kind of decryption. Plaintext may be text, so a terminal is allowed.
const PLAINTEXTS: Kind =
    Kind { what: "plaintext", extension: "plain", secret: true, text: true, base64: false };

impl Encrypt {
    /// Encrypts and writes the ciphertexts.
    pub(super) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let kind = ciphertexts(self.base64);
        let request = |input: &Input| v1::EncryptRequest {
            key_id: self.key.clone(),
            plaintext: input.bytes.clone(),
            encryption_context: self.pairs.clone(),
            algorithm: self.algorithm.unwrap_or_default().into(),
            key_version: self.version.number,
            derivation_context: self.derivation.context(),
            ..Default::default()
        };
        per_file::produce(context, &self.out, kind, self.files, input::messages, request).await
    }
}

impl Decrypt {
    /// Decrypts and writes the plaintexts.
    pub(super) async fn run(self, context: &Context) -> anyhow::Result<()> {
        // Several plaintexts in one pipe could not be told apart.
        let kind = Kind { text: self.files.len() < 2, ..PLAINTEXTS };
        let read = |files| input::ciphertexts(files, self.base64);
        let request = |input: &Input| v1::DecryptRequest {
            key_id: self.key.clone().unwrap_or_default(),
            ciphertext: input.bytes.clone(),
            encryption_context: self.pairs.clone(),
            algorithm: self.algorithm.unwrap_or_default().into(),
            key_version: self.version.number(),
            key_version_id: self.version.id(),
            derivation_context: self.derivation.context(),
            ..Default::default()
        };
        per_file::produce(context, &self.out, kind, self.files, read, request).await
    }
}

impl ReEncrypt {
    /// Re-encrypts the ciphertexts and writes the results.
    pub(super) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let kind = ciphertexts(self.base64);
        let read = |files| input::ciphertexts(files, self.base64);
        let request = |input: &Input| v1::ReEncryptRequest {
            ciphertext: input.bytes.clone(),
            source_key_id: self.from.clone().unwrap_or_default(),
            source_encryption_context: self.pairs.clone(),
            destination_key_id: self.to.clone(),
            destination_encryption_context: self.to_pairs.clone(),
            source_key_version: self.version.number(),
            source_key_version_id: self.version.id(),
            source_derivation_context: self.derivation.context(),
            destination_derivation_context: self.derivation.context(),
            ..Default::default()
        };
        per_file::produce(context, &self.out, kind, self.files, read, request).await
    }
}

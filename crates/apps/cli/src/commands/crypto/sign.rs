//! Sign and Verify.

use std::path::PathBuf;

use twinkeep_client::v1;

use super::input::{self, Input};
use super::output::{Kind, Out};
use super::per_file;
use super::version::{Derivation, InputVersion, OutputVersion};
use crate::context::Context;
use crate::ui::names::Named;

const fn signatures(base64: bool) -> Kind {
    Kind { what: "signature", extension: "sig", secret: false, text: false, base64 }
}

/// Signs messages.
#[derive(Debug, clap::Args)]
pub(crate) struct Sign {
    #[command(flatten)]
    options: SigningOptions,
    /// Files to sign. Default: standard input.
    files: Vec<PathBuf>,
    /// Normalize an EC_P256K1 signature to low S, as Bitcoin and Ethereum require.
    #[arg(long)]
    low_s: bool,
    /// Write the signature as base64.
    #[arg(long)]
    base64: bool,
    #[command(flatten)]
    out: Out,
    #[command(flatten)]
    version: OutputVersion,
    #[command(flatten)]
    derivation: Derivation,
}

/// Verifies signatures.
#[derive(Debug, clap::Args)]
pub(crate) struct Verify {
    #[command(flatten)]
    options: SigningOptions,
    /// The signed files. Default: standard input.
    files: Vec<PathBuf>,
    /// File with the signature. Default: FILE.sig for each FILE.
    #[arg(long, value_name = "FILE")]
    signature: Option<PathBuf>,
    /// Read the signature as base64.
    #[arg(long)]
    base64: bool,
    #[command(flatten)]
    version: InputVersion,
    #[command(flatten)]
    derivation: Derivation,
}

/// With what, and what the files hold.
#[derive(Debug, clap::Args)]
struct SigningOptions {
    /// The key.
    #[arg(long)]
    key: String,
    /// The algorithm. Default: the key's default algorithm.
    #[arg(long, value_parser = v1::Algorithm::parse)]
    algorithm: Option<v1::Algorithm>,
    /// Treat the files as digests, computed with the algorithm's hash function, instead of
    /// messages.
    #[arg(long)]
    digest: bool,
    /// For ML-DSA: treat each file as the 64-byte message representative mu (FIPS 204).
    #[arg(long, conflicts_with = "digest")]
    external_mu: bool,
}

impl SigningOptions {
    fn message_type(&self) -> v1::MessageType {
        if self.external_mu {
            v1::MessageType::ExternalMu
        } else if self.digest {
            v1::MessageType::Digest
        } else {
            v1::MessageType::Raw
        }
    }
}

impl Sign {
    /// Signs and writes the signatures.
    pub(super) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let kind = signatures(self.base64);
        self.out.check(context, kind, &per_file::names(&self.files))?;
        let inputs = input::messages(self.files)?;
        let request = |input: &Input| {
            Ok(v1::SignRequest {
                key_id: self.options.key.clone(),
                message: input.bytes.clone(),
                message_type: self.options.message_type().into(),
                algorithm: self.options.algorithm.unwrap_or_default().into(),
                low_s: self.low_s,
                key_version: self.version.number,
                derivation_context: self.derivation.context(),
                ..Default::default()
            })
        };
        let responses = per_file::send(context, inputs, request).await?;
        self.out.deliver(context, kind, responses)
    }
}

impl Verify {
    /// Verifies and says which signatures are right.
    pub(super) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let request = |input: &Input, signature| v1::VerifyRequest {
            key_id: self.options.key.clone(),
            message: input.bytes.clone(),
            message_type: self.options.message_type().into(),
            signature,
            algorithm: self.options.algorithm.unwrap_or_default().into(),
            key_version: self.version.number(),
            key_version_id: self.version.id(),
            derivation_context: self.derivation.context(),
            ..Default::default()
        };
        per_file::verify(context, self.files, signatures(self.base64), self.signature, request)
            .await
    }
}

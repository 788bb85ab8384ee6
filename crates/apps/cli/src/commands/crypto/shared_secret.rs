//! DeriveSharedSecret, Encapsulate and Decapsulate.

use std::path::PathBuf;

use anyhow::Context as _;
use twinkeep_client::v1;

use super::files::{self, Written};
use super::input;
use super::output::{Kind, Out, PlaintextKey};
use crate::context::Context;
use crate::ui::output::{replace, show};

const fn secrets(base64: bool) -> Kind {
    Kind { what: "shared secret", extension: "key", secret: true, text: false, base64 }
}

#[derive(Debug, clap::Args)]
struct KeyOptions {
    /// The key's id or alias.
    #[arg(long)]
    key: String,
    /// The key version, from `twinkeep key describe`. Default: the primary version.
    #[arg(long, value_name = "VERSION", default_value = "", hide_default_value = true)]
    key_version: String,
}

/// Derive an ECDH shared secret from a KEY_AGREEMENT key and a peer's public key.
#[derive(Debug, clap::Args)]
pub(crate) struct DeriveSharedSecret {
    #[command(flatten)]
    options: KeyOptions,
    /// The peer's public key on the same curve, in PEM or DER.
    #[arg(long, value_name = "FILE")]
    peer: PathBuf,
    /// Write the shared secret as base64.
    #[arg(long)]
    base64: bool,
    #[command(flatten)]
    out: Out,
}

/// Generate a shared secret and its ciphertext with an ML-KEM key.
#[derive(Debug, clap::Args)]
pub(crate) struct Encapsulate {
    #[command(flatten)]
    options: KeyOptions,
    /// File for the ciphertext.
    #[arg(short, long, value_name = "FILE")]
    out: PathBuf,
    /// File for the shared secret, mode 0600.
    #[arg(long, value_name = "FILE")]
    secret_out: PathBuf,
    /// Replace existing files.
    #[arg(long)]
    force: bool,
}

/// Recover the shared secret from an ML-KEM ciphertext.
///
/// A ciphertext that was altered, or is for another key, gives an unrelated secret and no error.
#[derive(Debug, clap::Args)]
pub(crate) struct Decapsulate {
    #[command(flatten)]
    options: KeyOptions,
    /// The ciphertext. Default: standard input.
    #[arg(default_value = "-", hide_default_value = true)]
    file: PathBuf,
    /// Read the ciphertext and write the shared secret as base64.
    #[arg(long)]
    base64: bool,
    #[command(flatten)]
    out: Out,
}

impl DeriveSharedSecret {
    pub(super) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let kind = secrets(self.base64);
        self.out.check(context, kind, &[&self.peer])?;
        let request = v1::DeriveSharedSecretRequest {
            key_id: self.options.key,
            key_version_id: self.options.key_version,
            public_key_der: input::peer_key(&self.peer)?,
            ..Default::default()
        };
        let response = context.client()?.derive_shared_secret(request).await;
        self.out.deliver(context, kind, vec![(self.peer, response)])
    }
}

impl Encapsulate {
    pub(super) async fn run(self, context: &Context) -> anyhow::Result<()> {
        files::check(&[&self.out, &self.secret_out], self.force)?;
        let request = v1::EncapsulateRequest {
            key_id: self.options.key,
            key_version_id: self.options.key_version,
            ..Default::default()
        };
        let v1::EncapsulateResponse { shared_secret, ciphertext, key_id, key_version_id, .. } =
            context.client()?.encapsulate(request).await?;
        let secret = PlaintextKey { file: self.secret_out.clone(), key: shared_secret };
        // First: without the ciphertext, data that is encrypted with the secret would be lost.
        replace(&self.out, &ciphertext, 0o644)?;
        secret.write()?;
        let files = vec![self.out, self.secret_out];
        show(context.format(), &Written { key_id, key_version_id, files })
    }
}

impl Decapsulate {
    pub(super) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let kind = secrets(self.base64);
        self.out.check(context, kind, &[&self.file])?;
        let input =
            input::ciphertexts(vec![self.file], self.base64)?.pop().context("give a ciphertext")?;
        let request = v1::DecapsulateRequest {
            key_id: self.options.key,
            key_version_id: self.options.key_version,
            ciphertext: input.bytes,
            ..Default::default()
        };
        let response = context.client()?.decapsulate(request).await;
        self.out.deliver(context, kind, vec![(input.name, response)])
    }
}

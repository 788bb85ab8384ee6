//! `twinkeep crypto …`: one RPC for a single input, or batch RPCs for several.
//!
//! Secret input comes from files or standard input, and secret output goes to a file or a pipe as
//! raw bytes. `twinkeep encrypt` and `twinkeep decrypt` handle files of any size.

mod batch;
mod ciphertext;
mod data_key;
mod export;
mod files;
mod input;
mod key_pair;
mod mac;
mod output;
mod per_file;
mod public_key;
mod random;
mod shared_secret;
mod sign;
mod version;

use crate::context::Context;

/// Encrypts, signs, and generates MACs, data keys and random bytes.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Crypto {
    /// Encrypt messages of up to 64 KiB each in the service.
    Encrypt(ciphertext::Encrypt),
    /// Decrypt ciphertexts in the service.
    Decrypt(ciphertext::Decrypt),
    /// Re-encrypt ciphertexts under another key. The plaintext never leaves the service.
    ReEncrypt(ciphertext::ReEncrypt),
    /// Generate data keys, encrypted and optionally in plaintext.
    DataKey(data_key::DataKey),
    DataKeyPair(key_pair::DataKeyPair),
    ExportDataKey(export::ExportDataKey),
    /// Sign digests, or messages of up to 64 KiB each.
    Sign(sign::Sign),
    /// Verify signatures. Exits with 1 if any is invalid.
    Verify(sign::Verify),
    /// Generate message authentication codes (MACs).
    Mac(mac::Mac),
    /// Verify MACs. Exits with 1 if any is invalid.
    VerifyMac(mac::VerifyMac),
    DeriveSharedSecret(shared_secret::DeriveSharedSecret),
    Encapsulate(shared_secret::Encapsulate),
    Decapsulate(shared_secret::Decapsulate),
    /// Print the public keys of asymmetric keys as PEM.
    PublicKey(public_key::PublicKey),
    /// Generate random bytes.
    Random(random::Random),
}

impl Crypto {
    /// Runs the command.
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        match self {
            Self::Encrypt(command) => command.run(context).await,
            Self::Decrypt(command) => command.run(context).await,
            Self::ReEncrypt(command) => command.run(context).await,
            Self::DataKey(command) => command.run(context).await,
            Self::DataKeyPair(command) => command.run(context).await,
            Self::ExportDataKey(command) => command.run(context).await,
            Self::Sign(command) => command.run(context).await,
            Self::Verify(command) => command.run(context).await,
            Self::Mac(command) => command.run(context).await,
            Self::VerifyMac(command) => command.run(context).await,
            Self::DeriveSharedSecret(command) => command.run(context).await,
            Self::Encapsulate(command) => command.run(context).await,
            Self::Decapsulate(command) => command.run(context).await,
            Self::PublicKey(command) => command.run(context).await,
            Self::Random(command) => command.run(context).await,
        }
    }
}

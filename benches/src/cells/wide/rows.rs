//! The table's rows and columns.

use twinkeep_client::v1::{Algorithm, KeySpec};

pub(super) const SMALL: usize = 1 << 10;
pub(super) const LARGE: usize = 512 << 10;
pub(super) const BATCH_ITEMS: usize = 100;
pub(super) const BATCH_ITEM_BYTES: usize = 64;
/// The sizes of a password in a secret.
pub(super) const SMALL_SECRET: usize = 32;
pub(super) const LARGE_SECRET: usize = 32 << 10;

/// An operation and its input.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Operation {
    /// With the plaintext's length in bytes.
    Encrypt(usize),
    Decrypt(usize),
    Rewrap,
    DataKey,
    Mac(usize),
    Batch,
    Sign(&'static KeyPair),
    Verify(&'static KeyPair),
    ReadSecret(usize),
    LookUpToken,
    /// With the number of versions.
    ReadKey(usize),
    ListKeys,
    /// With the number of secrets.
    ListFolder(usize),
    CreateSecret,
    UpdateSecret,
    CreateKey,
}

/// A kind of signing key, and what each API calls it and its algorithm.
#[derive(Debug, PartialEq)]
pub(super) struct KeyPair {
    pub(super) spec: KeySpec,
    pub(super) algorithm: Algorithm,
    /// Also the name of its transit key.
    pub(super) vault_type: &'static str,
    pub(super) vault_hash: &'static str,
    pub(super) aws: &'static str,
    pub(super) alibaba: Option<&'static str>,
}

pub(super) const P256: &KeyPair = &KeyPair {
    spec: KeySpec::EcP256,
    algorithm: Algorithm::EcdsaSha256,
    vault_type: "ecdsa-p256",
    vault_hash: "sha2-256",
    aws: "ECDSA_SHA_256",
    alibaba: Some("ECDSA_SHA_256"),
};
const P384: &KeyPair = &KeyPair {
    spec: KeySpec::EcP384,
    algorithm: Algorithm::EcdsaSha384,
    vault_type: "ecdsa-p384",
    vault_hash: "sha2-384",
    aws: "ECDSA_SHA_384",
    alibaba: None,
};
const ED25519: &KeyPair = &KeyPair {
    spec: KeySpec::Ed25519,
    algorithm: Algorithm::Ed25519Sha512,
    vault_type: "ed25519",
    // The default, which Ed25519 ignores. Vault takes `sha2-512` for Ed25519ph.
    vault_hash: "sha2-256",
    aws: "ED25519_SHA_512",
    alibaba: None,
};
const RSA: &KeyPair = &KeyPair {
    spec: KeySpec::Rsa2048,
    algorithm: Algorithm::RsassaPkcs1V15Sha256,
    vault_type: "rsa-2048",
    vault_hash: "sha2-256",
    aws: "RSASSA_PKCS1_V1_5_SHA_256",
    alibaba: Some("RSA_PKCS1_SHA_256"),
};
pub(super) const KEY_PAIRS: [&KeyPair; 4] = [P256, P384, ED25519, RSA];

#[derive(Debug, Clone, Copy)]
pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) operation: Operation,
    /// Calls in flight.
    pub(super) callers: usize,
}

/// The writes come last, because they would lengthen the lists.
pub(super) const ROWS: &[Row] = {
    use Operation::*;
    const fn row(name: &'static str, operation: Operation, callers: usize) -> Row {
        Row { name, operation, callers }
    }
    &[
        row("encrypt 1 KiB", Encrypt(SMALL), 64),
        row("encrypt 512 KiB", Encrypt(LARGE), 8),
        row("decrypt 1 KiB", Decrypt(SMALL), 64),
        row("decrypt 512 KiB", Decrypt(LARGE), 8),
        row("rewrap 1 KiB", Rewrap, 64),
        row("data key", DataKey, 64),
        row("MAC 1 KiB", Mac(SMALL), 64),
        row("MAC 512 KiB", Mac(LARGE), 8),
        row("batch of 100 × 64 B", Batch, 16),
        row("sign P-256", Sign(P256), 64),
        row("sign P-384", Sign(P384), 64),
        row("sign Ed25519", Sign(ED25519), 64),
        row("sign RSA-2048", Sign(RSA), 64),
        row("verify P-256", Verify(P256), 64),
        row("verify RSA-2048", Verify(RSA), 64),
        row("read secret 32 B", ReadSecret(SMALL_SECRET), 64),
        row("read secret 32 KiB", ReadSecret(LARGE_SECRET), 64),
        row("look up token", LookUpToken, 64),
        row("read key of 1 version", ReadKey(1), 64),
        row("read key of 100 versions", ReadKey(100), 64),
        row("list 100 keys", ListKeys, 16),
        row("list 10 secrets", ListFolder(10), 16),
        row("list 1000 secrets", ListFolder(1000), 8),
        row("create secret by 1 caller", CreateSecret, 1),
        row("create secret by 64 callers", CreateSecret, 64),
        row("update secret by 1 caller", UpdateSecret, 1),
        row("update secret by 64 callers", UpdateSecret, 64),
        row("create key by 1 caller", CreateKey, 1),
        row("create key by 64 callers", CreateKey, 64),
    ]
};

impl Operation {
    pub(super) fn is_write(self) -> bool {
        matches!(self, Self::CreateSecret | Self::UpdateSecret | Self::CreateKey)
    }
}

/// A way to call Twinkeep, or a baseline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(super) enum Column {
    #[value(skip)]
    Vault,
    Grpc,
    VaultApi,
    Aws,
    AwsHttp2,
    Alibaba,
    Rust,
    Agent,
    #[value(skip)]
    VaultCli,
    Cli,
    #[value(skip)]
    GrpcOneCaller,
    Python,
}

impl Column {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Vault => "Vault",
            Self::Grpc => "gRPC",
            Self::VaultApi => "Vault API",
            Self::Aws => "AWS",
            Self::AwsHttp2 => "AWS HTTP/2",
            Self::Alibaba => "Alibaba",
            Self::Rust => "Rust",
            Self::Agent => "agent",
            Self::VaultCli => "Vault's CLI",
            Self::Cli => "CLI",
            Self::GrpcOneCaller => "one gRPC caller",
            Self::Python => "Python",
        }
    }

    /// Returns the column that this one is divided by; `None` for a baseline.
    pub(super) fn baseline(self) -> Option<Self> {
        match self {
            Self::Vault | Self::VaultCli | Self::GrpcOneCaller => None,
            Self::Cli => Some(Self::VaultCli),
            Self::Python => Some(Self::GrpcOneCaller),
            _ => Some(Self::Vault),
        }
    }

    pub(super) fn is_vault(self) -> bool {
        matches!(self, Self::Vault | Self::VaultCli)
    }

    /// Tells whether the load generator calls the node directly.
    pub(super) fn is_api(self) -> bool {
        matches!(self, Self::Grpc | Self::VaultApi | Self::Aws | Self::AwsHttp2 | Self::Alibaba)
    }

    /// Tells whether it has the operation. The clients and the agent run only the main ones.
    pub(super) fn has(self, operation: Operation) -> bool {
        use Operation::*;
        let is_main = matches!(operation, Encrypt(SMALL) | ReadSecret(SMALL_SECRET))
            || operation == Sign(P256);
        let is_of_every_kms = matches!(
            operation,
            Encrypt(SMALL)
                | Decrypt(SMALL)
                | Rewrap
                | DataKey
                | Mac(SMALL)
                | ReadKey(1)
                | ListKeys
                | CreateKey
        );
        match (self, operation) {
            (Self::Vault | Self::Grpc | Self::VaultApi, _) => true,
            (Self::Aws, Sign(_) | Verify(_)) => true,
            (Self::Alibaba, Sign(pair) | Verify(pair)) => pair.alibaba.is_some(),
            (Self::Alibaba, ReadSecret(_) | CreateSecret | UpdateSecret) => true,
            (Self::Aws | Self::Alibaba, _) => is_of_every_kms,
            (Self::AwsHttp2, _) => operation == Encrypt(SMALL),
            (Self::Rust | Self::Agent, _) => {
                is_main || matches!(operation, Encrypt(_) | Decrypt(_) | ReadSecret(_))
            }
            (Self::VaultCli | Self::Cli | Self::GrpcOneCaller | Self::Python, _) => is_main,
        }
    }
}

//! The flags that choose a key's version and subkey.

use bytes::Bytes;

/// The version for a new ciphertext, signature or MAC.
#[derive(Debug, clap::Args)]
pub(super) struct OutputVersion {
    /// For a transit key: the number of the version to use. Default: the primary version.
    #[arg(
        long = "key-version",
        value_name = "NUMBER",
        default_value_t = 0,
        hide_default_value = true
    )]
    pub(super) number: u32,
}

/// The version of existing data.
#[derive(Debug, clap::Args)]
pub(super) struct InputVersion {
    /// The key version's number or id, from `twinkeep key versions`. Default: the version that a
    /// ciphertext names, or else the primary version. A verification also tries earlier versions.
    #[arg(
        long = "key-version",
        value_name = "VERSION",
        default_value = "",
        hide_default_value = true
    )]
    version: String,
}

impl InputVersion {
    /// Returns the number, or 0.
    pub(super) fn number(&self) -> u32 {
        self.version.parse().unwrap_or(0)
    }

    /// Returns the id, or an empty text.
    pub(super) fn id(&self) -> String {
        if self.number() == 0 { self.version.clone() } else { String::new() }
    }
}

/// The subkey of a derived key.
#[derive(Debug, clap::Args)]
pub(super) struct Derivation {
    /// For a derived transit key: the context that selects its subkey.
    #[arg(long, value_name = "TEXT")]
    derivation_context: Option<String>,
}

impl Derivation {
    pub(super) fn context(&self) -> Bytes {
        self.derivation_context.clone().unwrap_or_default().into()
    }
}

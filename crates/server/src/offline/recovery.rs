//! `twinkeepd recovery-verify`: tests a recovery bundle in a separate, short-lived process, which
//! holds the root key only briefly.

use std::path::PathBuf;

use anyhow::Context;
use twinkeep_core::root::RootLabel;
use twinkeep_files::input;
use twinkeep_keyring::Bundle;

use super::operator::identity;

/// Decrypts a recovery bundle with operators' keys.
#[derive(Debug, clap::Args)]
pub(crate) struct RecoveryVerify {
    /// The recovery bundle.
    bundle: PathBuf,
    /// An operator's key file. Repeat until the bundle's threshold is met.
    #[arg(long = "identity", required = true)]
    identities: Vec<PathBuf>,
}

impl RecoveryVerify {
    /// Decrypts the bundle and prints whose keys were used.
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let text = input::text(&self.bundle)
            .with_context(|| format!("cannot read {}", self.bundle.display()))?;
        let bundle = Bundle::parse(&text).context("this is not a recovery bundle")?;
        let identities = self
            .identities
            .iter()
            .map(|path| identity(path))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let holders = bundle.verify(&identities).context("the bundle cannot be decrypted")?;
        let names: Vec<_> = holders.iter().map(ToString::to_string).collect();
        println!(
            "the bundle was decrypted with the keys of {}; the root key's check value matches",
            names.join(", ")
        );
        println!("it decrypts the snapshots of root key {}", RootLabel::of(&bundle.command_key));
        Ok(())
    }
}

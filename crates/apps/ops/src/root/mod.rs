//! `twinkeep cluster rotate-root`, `twinkeep operator change` and `twinkeep cluster root-key`.
//!
//! The first two run the same ceremony (ADR 63), and differ only in the order that they write.

mod compromised;
mod describe;
mod directory;
mod driver;
mod exposure;
#[cfg(test)]
mod interrupted;
mod nodes;
mod order;
mod plan;
mod report;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use twinkeep_cli_base::ui::outcome::Outcome;
use twinkeep_core::name::CallerName;
use twinkeep_core::record::Operator;

pub use self::compromised::CompromiseOptions;
pub use self::describe::show_root_key;
use self::directory::{Directory, Temporary};
use self::driver::Ceremony;
use self::order::Wish;
use crate::context::Context;

/// The options of a ceremony.
#[derive(Debug)]
#[expect(missing_docs, reason = "the command's help describes each option")]
pub struct CeremonyOptions {
    pub dir: PathBuf,
    pub holders: Vec<Operator>,
    pub share_threshold: Option<u8>,
    pub drop_hsm_seal: bool,
    pub lifetime: u64,
    pub passphrase_file: Option<PathBuf>,
    pub without: Vec<String>,
    pub restage: bool,
    pub wait: u64,
    pub cancel: bool,
    pub approval: Option<String>,
    pub compromise: CompromiseOptions,
}

impl CeremonyOptions {
    /// Continues a rotation of the root key, and shows its state.
    pub async fn rotate(&self, context: &impl Context) -> anyhow::Result<Outcome> {
        self.run(context, &self.wish()).await
    }

    /// As [`Self::rotate`], and also changes the operators.
    pub async fn change_operators(
        &self,
        context: &impl Context,
        add: Vec<Operator>,
        remove: Vec<CallerName>,
        threshold: Option<u8>,
    ) -> anyhow::Result<Outcome> {
        let wish = Wish { add, remove, threshold, must_change_operators: true, ..self.wish() };
        self.run(context, &wish).await
    }

    fn wish(&self) -> Wish {
        Wish {
            holders: self.holders.clone(),
            share_threshold: self.share_threshold,
            drop_hsm_seal: self.drop_hsm_seal,
            admin: self.compromise.admin.clone(),
            ..Wish::default()
        }
    }

    async fn run(&self, context: &impl Context, wish: &Wish) -> anyhow::Result<Outcome> {
        // A cancellation needs no earlier files, and has none to keep.
        let _temporary = self.cancel.then(|| Temporary::of(&self.dir));
        let dir = Directory::open(self.dir.clone())?;
        let mut ceremony = Box::pin(Ceremony::open(context, self, wish, dir)).await?;
        let report = match self.cancel {
            true => Box::pin(ceremony.cancel()).await?,
            false => Box::pin(ceremony.advance()).await?,
        };
        context.show(&report)?;
        ceremony.record_shown(&report)?;
        Ok(report.outcome())
    }
}

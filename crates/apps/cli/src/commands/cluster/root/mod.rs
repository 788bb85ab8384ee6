//! `twinkeep cluster rotate-root`, `twinkeep operator change` and `twinkeep cluster root-key`.
//!
//! The first two run the same ceremony (ADR 63), and differ only in the order that they write.

mod compromised;
mod describe;
mod directory;
mod driver;
mod exposure;
mod nodes;
mod order;
mod report;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use twinkeep_core::name::CallerName;
use twinkeep_core::record::Operator;
use twinkeep_core::root::RootOrder;

use self::compromised::CompromiseOptions;
pub(super) use self::describe::ShowRootKey;
use self::directory::{Directory, Temporary};
use self::driver::Ceremony;
use self::order::{NamedKey, Wish};
use crate::context::Context;
use crate::ui::duration;
use crate::ui::outcome::Outcome;
use crate::ui::output::show;

/// A minute below the cluster's limit, to allow for clock skew.
const LIFETIME_S_MAX: u64 = RootOrder::TTL_MAX_MS / 1000 - 60;

/// Replace the root key, its shares and its recovery bundle, with the operators' approval.
///
/// Run it three times with the same directory: to write the order, to stage the new key once the
/// operators have approved, and to switch once the new shares are confirmed. It exits with code 7
/// while it waits. Run it again to continue, also after an error or an interruption. Keys, secrets
/// and credentials keep working, unless you give --compromised.
#[derive(Debug, clap::Args)]
pub(crate) struct RotateRoot {
    #[command(flatten)]
    options: CeremonyOptions,
}

/// Add, remove or replace operators, or change their threshold. This also rotates the root key.
///
/// The steps are those of `twinkeep cluster rotate-root`. To replace an operator's key, remove and
/// add the same name.
#[derive(Debug, clap::Args)]
pub(crate) struct ChangeOperators {
    /// An operator to add, with the public key from `twinkeep operator key`. Can be repeated.
    #[arg(long, value_name = "NAME=KEY", value_parser = NamedKey)]
    add: Vec<Operator>,
    /// An operator to remove. Can be repeated.
    #[arg(long, value_name = "NAME")]
    remove: Vec<CallerName>,
    /// Number of operators required to approve an order or decrypt the recovery bundle. Default:
    /// unchanged.
    #[arg(long, value_name = "NUMBER")]
    threshold: Option<u8>,
    #[command(flatten)]
    options: CeremonyOptions,
}

#[derive(Debug, clap::Args)]
struct CeremonyOptions {
    /// Directory for the order, approvals, handout and confirmations. Use a new one for each
    /// ceremony.
    #[arg(value_name = "FOLDER")]
    dir: PathBuf,
    /// A holder of a new unseal share, with the public key from `twinkeep operator key`. Can be
    /// repeated. Default: the new operators.
    #[arg(
        long = "holder",
        value_name = "NAME=KEY",
        value_parser = NamedKey,
        requires = "share_threshold"
    )]
    holders: Vec<Operator>,
    /// Number of shares required to unseal a node. Default: the new operators' threshold.
    #[arg(long, value_name = "NUMBER")]
    share_threshold: Option<u8>,
    /// Do not give the new root key an HSM seal.
    #[arg(long)]
    drop_hsm_seal: bool,
    /// Time allowed for the whole ceremony, from writing the order to the switch.
    #[arg(long = "ttl", value_name = "DURATION")]
    #[arg(default_value = "24h", value_parser = duration::seconds_with_unit(60..=LIFETIME_S_MAX))]
    lifetime: u64,
    /// The new passphrase of a development cluster. Default: the nodes' `unseal.passphrase-file`.
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// The id of a data node that is down or sealed, and need not hold the new key. It needs the
    /// new shares when it returns. Can be repeated.
    #[arg(long, value_name = "NODE", value_parser = super::names::parse)]
    without: Vec<String>,
    /// Stage another key if no node holds the staged one any more. Everybody must confirm again.
    #[arg(long)]
    restage: bool,
    /// How long to wait for the nodes to get the new key (at least 5s), and for the old keys to be
    /// retired.
    #[arg(long, value_name = "DURATION", default_value = "60s")]
    #[arg(value_parser = duration::seconds(0..=86_400_u64))]
    wait: u64,
    /// Cancel the staged ceremony. Only the caller that staged it can do so without --approval.
    #[arg(long, conflicts_with = "restage")]
    cancel: bool,
    /// An approver's cancellation, from `twinkeep operator approve --cancel`.
    #[arg(long, value_name = "FILE|TEXT", requires = "cancel")]
    approval: Option<String>,
    #[command(flatten)]
    compromise: CompromiseOptions,
}

impl RotateRoot {
    pub(crate) async fn run(&self, context: &Context) -> anyhow::Result<Outcome> {
        self.options.run(context, &self.options.wish()).await
    }
}

impl ChangeOperators {
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<Outcome> {
        let Self { add, remove, threshold, options } = self;
        let wish = Wish { add, remove, threshold, must_change_operators: true, ..options.wish() };
        options.run(context, &wish).await
    }
}

impl CeremonyOptions {
    fn wish(&self) -> Wish {
        Wish {
            holders: self.holders.clone(),
            share_threshold: self.share_threshold,
            drop_hsm_seal: self.drop_hsm_seal,
            admin: self.compromise.admin.clone(),
            ..Wish::default()
        }
    }

    async fn run(&self, context: &Context, wish: &Wish) -> anyhow::Result<Outcome> {
        // A cancellation needs no earlier files, and has none to keep.
        let _temporary = self.cancel.then(|| Temporary::of(&self.dir));
        let dir = Directory::open(self.dir.clone())?;
        let ceremony = Box::pin(Ceremony::open(context, self, wish, dir)).await?;
        let report = match self.cancel {
            true => Box::pin(ceremony.cancel()).await?,
            false => Box::pin(ceremony.advance()).await?,
        };
        show(context.format(), &report)?;
        Ok(report.outcome())
    }
}

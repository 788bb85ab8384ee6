//! The arguments of `twinkeep cluster rotate-root`, `operator change` and `cluster root-key`.

use std::ffi::OsStr;
use std::path::PathBuf;

use clap::error::ErrorKind;
use twinkeep_client::Client;
use twinkeep_core::name::CallerName;
use twinkeep_core::record::Operator;
use twinkeep_core::root::RootOrder;
use twinkeep_ops::root;
use twinkeep_orders::root_order::parse_named_key;

use crate::context::Context;
use crate::ui::duration;
use crate::ui::outcome::Outcome;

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

impl From<CeremonyOptions> for root::CeremonyOptions {
    fn from(flags: CeremonyOptions) -> Self {
        Self {
            dir: flags.dir,
            holders: flags.holders,
            share_threshold: flags.share_threshold,
            drop_hsm_seal: flags.drop_hsm_seal,
            lifetime: flags.lifetime,
            passphrase_file: flags.passphrase_file,
            without: flags.without,
            restage: flags.restage,
            wait: flags.wait,
            cancel: flags.cancel,
            approval: flags.approval,
            compromise: flags.compromise.into(),
        }
    }
}

#[derive(Debug, clap::Args)]
struct CompromiseOptions {
    /// Recover from a stolen root key: also replace the CAs and revoke every credential. All
    /// applications stop until they have new ones.
    #[arg(long, requires = "admin")]
    compromised: bool,
    /// The one administrator who has access after the switch.
    #[arg(long, value_name = "NAME", requires = "compromised")]
    admin: Option<CallerName>,
    /// That administrator's certificate signing request, PEM. Default: create a key in the
    /// directory. Give it again for the switch.
    #[arg(long, value_name = "FILE", requires = "compromised")]
    admin_csr: Option<PathBuf>,
    /// Give the new root key an HSM seal despite the compromise. Change the seal's password first.
    #[arg(long, requires = "compromised", conflicts_with = "drop_hsm_seal")]
    keep_hsm_seal: bool,
    /// Allow the switch of a --compromised ceremony, which revokes every credential.
    #[arg(long)]
    yes: bool,
}

impl From<CompromiseOptions> for root::CompromiseOptions {
    fn from(flags: CompromiseOptions) -> Self {
        Self {
            compromised: flags.compromised,
            admin: flags.admin,
            admin_csr: flags.admin_csr,
            keep_hsm_seal: flags.keep_hsm_seal,
            yes: flags.yes,
        }
    }
}

impl RotateRoot {
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<Outcome> {
        root::CeremonyOptions::from(self.options).rotate(context).await
    }
}

impl ChangeOperators {
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<Outcome> {
        let options = root::CeremonyOptions::from(self.options);
        options.change_operators(context, self.add, self.remove, self.threshold).await
    }
}

/// Show the root key, its operators and seals, and the progress of a rotation.
#[derive(Debug, clap::Args)]
pub(crate) struct ShowRootKey {
    /// Instead, list what the last `rotate-root --compromised` left exposed, or what one would
    /// affect.
    #[arg(long)]
    exposure: bool,
}

impl ShowRootKey {
    pub(crate) async fn run(self, context: &Context, client: &Client) -> anyhow::Result<()> {
        root::show_root_key(context, client, self.exposure).await
    }
}

/// Parses `NAME=KEY`. Unlike clap's parsers it never quotes the value, which may be a private key.
#[derive(Clone)]
struct NamedKey;

impl clap::builder::TypedValueParser for NamedKey {
    type Value = Operator;

    fn parse_ref(
        &self,
        _: &clap::Command,
        argument: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<Operator, clap::Error> {
        let flag = argument.and_then(clap::Arg::get_long).unwrap_or_default();
        parse_named_key(&value.to_string_lossy()).map_err(|error| {
            clap::Error::raw(ErrorKind::ValueValidation, format!("--{flag}: {error}\n"))
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    #[test]
    fn private_key_in_place_of_a_public_key_is_not_shown() {
        let line = ["twinkeep", "operator", "change", "dir", "--add", "dee=AGE-SECRET-KEY-1QQQQ"];
        let error = crate::Arguments::try_parse_from(line).unwrap_err().to_string();
        assert!(error.contains("--add: key: expected") && !error.contains("QQQQ"), "{error}");
    }

    #[test]
    fn invalid_node_is_explained() {
        for line in [
            "twinkeep cluster rotate-root dir --without B1",
            "twinkeep cluster rotate-root dir --without 0",
            "twinkeep cluster promote 2 B1",
            "twinkeep cluster remove b1:7100",
            "twinkeep audit acknowledge --bucket file:///b --public-key k --reason lost --node b1",
        ] {
            let error = crate::Arguments::try_parse_from(line.split(' ')).unwrap_err().to_string();
            assert!(error.contains("`twinkeep cluster members`"), "{line}: {error}");
        }
    }
}

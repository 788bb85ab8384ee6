//! `twinkeep recover verify-bundle` and `twinkeep operator`: all but `operator change` need no
//! cluster, and run subcommands of `twinkeepd`.

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::Context as _;
use twinkeep_keyring::recovery_file;

use crate::commands::cluster::ChangeOperators;
use crate::context::Context;
use crate::system::private::write_private;
use crate::system::programs::twinkeepd;
use crate::ui::outcome::Outcome;
use crate::ui::output::{Format, said, shown};

/// A recovery bundle and the keys that decrypt it.
#[derive(Debug, clap::Args)]
pub(crate) struct VerifyBundle {
    /// The bundle.
    bundle: PathBuf,
    /// An operator's key file. Repeat until the bundle's threshold is met.
    #[arg(long = "identity", required = true, value_name = "FILE")]
    identities: Vec<PathBuf>,
}

impl VerifyBundle {
    /// Runs the command.
    pub(crate) fn run(self, format: Format) -> anyhow::Result<Outcome> {
        let Self { bundle, identities } = self;
        let mut arguments = vec!["recovery-verify".into(), bundle.into_os_string()];
        for identity in identities {
            arguments.extend(["--identity".into(), identity.into_os_string()]);
        }
        twinkeepd(format, "report", arguments)
    }
}

/// An encrypted operator key or share, and the file for its plaintext.
#[derive(Debug, clap::Args)]
pub(crate) struct Decrypt {
    /// The encrypted file. Its passphrase or private key comes from the file that
    /// $TWINKEEP_RECOVERY_KEY_FILE names, or from the terminal.
    file: PathBuf,
    /// File for the plaintext, mode 0600. Never overwritten.
    #[arg(short, long, value_name = "FILE")]
    out: PathBuf,
}

impl Decrypt {
    /// Runs the command.
    pub(crate) fn run(self, format: Format) -> anyhow::Result<()> {
        let cannot = || format!("cannot read {}", shown(&self.file));
        let text = recovery_file::read(&self.file, None).with_context(cannot)?;
        write_private(&self.out, text.as_bytes())?;
        said(format, format!("wrote {}, which is not encrypted", shown(&self.out)))
    }
}

/// Generates operator keys and approves orders with them.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Operator {
    /// Generate or read an operator key, and print its public key.
    Key {
        /// File for a new key, mode 0600. Never overwritten.
        #[arg(long, value_name = "FILE", required_unless_present = "public")]
        out: Option<PathBuf>,
        /// Print the public key of an existing key file.
        #[arg(long, value_name = "FILE", conflicts_with = "out")]
        public: Option<PathBuf>,
    },
    /// Show and sign an order to admit nodes, rotate the root key, recover the cluster or recover
    /// admin access, and print the approval.
    Approve {
        /// The operator's key file.
        #[arg(long, value_name = "FILE")]
        key: PathBuf,
        /// The operator's name, as registered in the cluster.
        #[arg(long)]
        name: String,
        /// Sign the cancellation of a root key order that you approved.
        #[arg(long)]
        cancel: bool,
        /// The order, from `twinkeep cluster bootstrap`, `cluster order`, `cluster rotate-root`,
        /// `operator change`, `recover plan` or `recover admin-order`.
        order: PathBuf,
    },
    /// Decrypt and store your share of a new root key and its recovery bundle, and print a
    /// confirmation.
    Confirm {
        /// Your key file.
        #[arg(long, value_name = "FILE")]
        key: PathBuf,
        /// Your name in the order.
        #[arg(long)]
        name: String,
        /// Directory for the share, the recovery bundle and the audit key. Created with mode 0700.
        #[arg(long, value_name = "FOLDER")]
        out: PathBuf,
        /// The handout, from `twinkeep cluster rotate-root` or `twinkeep operator change`.
        handout: PathBuf,
    },
    Change(Box<ChangeOperators>),
}

impl Operator {
    /// Runs the command.
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<Outcome> {
        let mut arguments: Vec<OsString> = Vec::new();
        let what = match self {
            Self::Key { out, public } => {
                arguments.push("operator-key".into());
                for (option, path) in [("--out", out), ("--public", public)] {
                    arguments
                        .extend(path.into_iter().flat_map(|path| [option.into(), path.into()]));
                }
                "public_key"
            }
            Self::Approve { key, name, cancel, order } => {
                arguments.extend(["operator-approve".into(), "--key".into(), key.into()]);
                arguments.extend(cancel.then(|| OsString::from("--cancel")));
                arguments.extend(["--name".into(), name.into(), order.into()]);
                "approval"
            }
            Self::Confirm { key, name, out, handout } => {
                arguments.extend(["operator-confirm".into(), "--key".into(), key.into()]);
                arguments.extend(["--name".into(), name.into()]);
                arguments.extend(["--out".into(), out.into(), handout.into()]);
                "confirmation"
            }
            Self::Change(change) => return change.run(context).await,
        };
        twinkeepd(context.format(), what, arguments)
    }
}

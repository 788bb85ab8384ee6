//! `twinkeep init`: initializes a cluster on a fresh node, over the socket in the node's data
//! directory.

use std::io::{self, Write};
use std::num::NonZeroU8;
use std::path::PathBuf;

use serde::Serialize;
use twinkeep_cli_base::service::init::{initialize, save_output};
use twinkeep_client::{Error, Outcome};
use twinkeep_core::timing::TimingProfile;
use twinkeep_proto::local::v1::{InitRequest, Operator, Shamir, init_request};

use crate::system::admin_socket;
use crate::system::interrupt::Interrupts;
use crate::ui::duration;
use crate::ui::exit::Usage;
use crate::ui::output::{Format, Show, show};
use crate::ui::parse::ca_lifetime_days;

/// Initializes a cluster on a fresh node.
#[derive(Debug, clap::Args)]
pub(crate) struct Init {
    /// The node's socket: `admin.sock` in its data directory.
    #[arg(long)]
    socket: PathBuf,
    /// Name of the first administrator.
    #[arg(long, default_value = "admin")]
    admin: String,
    /// Directory for output that is shown only once: the administrator's key and certificate, the
    /// endpoint root, the unseal shares and the recovery bundle. Created with mode 0700.
    #[arg(long)]
    out: PathBuf,
    /// An operator and their public key, from `twinkeep operator key`. The key encrypts their share
    /// of the recovery bundle and verifies their approvals. At least two are required.
    #[arg(long = "operator", value_name = "NAME=age1…:…", value_parser = operator, required = true)]
    operators: Vec<Operator>,
    /// Number of operators required to decrypt the recovery bundle or approve an admission.
    #[arg(long, default_value_t = 2)]
    recovery_threshold: u32,
    /// The unseal threshold and the total number of shares.
    #[arg(long, value_name = "K/N", value_parser = shamir, default_value = "3/5")]
    shares: Shamir,
    /// The DNS domain of the endpoints.
    #[arg(long, default_value = "kms.internal")]
    domain: String,
    /// The zone that may have a majority of the voters, in a cluster without a third site.
    #[arg(long, default_value = "")]
    preferred_zone: String,
    /// How long a node may use keys after its last leader contact, 1s to 60s. A
    /// disable waits this long for an unreachable node.
    #[arg(long = "freshness-lease", value_name = "DURATION")]
    #[arg(default_value = "5s", value_parser = duration::millis(0..=u32::MAX))]
    freshness_lease_ms: u32,
    /// `default` for round trips of up to 30 ms between nodes, or `wide-area` for a witness up to
    /// 200 ms away, with slower failover.
    #[arg(long, default_value_t)]
    timing_profile: TimingProfile,
    /// The lifetime of the cluster's CAs, 400 to 7300 days. `twinkeep cluster rotate-ca` replaces
    /// them.
    #[arg(long = "ca-ttl", value_name = "DURATION")]
    #[arg(default_value = "3650d", value_parser = ca_lifetime_days)]
    ca_lifetime_days: u32,
    /// The initial cluster version. Give the previous release's version if nodes of that release
    /// will join. Default: the newest version.
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    cluster_version: u32,
    /// Exit with 5 instead of 1 if nothing listens on the socket. For `cluster bootstrap`.
    #[arg(long, hide = true)]
    retryable: bool,
}

fn operator(text: &str) -> Result<Operator, String> {
    let (name, public_key) = text.split_once('=').ok_or("expected NAME=age1…:…")?;
    Ok(Operator { name: name.to_owned(), public_key: public_key.to_owned() })
}

fn shamir(text: &str) -> Result<Shamir, String> {
    let (threshold, shares) = text.split_once('/').ok_or("expected K/N, for example 3/5")?;
    let number = |text: &str| {
        let number = text.parse::<NonZeroU8>();
        number
            .map(|n| n.get().into())
            .map_err(|_| format!("`{text}` is not a number from 1 to 255"))
    };
    let shamir = Shamir { threshold: number(threshold)?, shares: number(shares)? };
    if shamir.threshold < 2 || shamir.threshold > shamir.shares {
        return Err("the threshold must be at least 2 and at most the number of shares, such as \
                    3/5"
        .to_owned());
    }
    Ok(shamir)
}

impl Init {
    /// Initializes the cluster and writes the one-time output.
    pub(crate) async fn run(self, format: Format) -> anyhow::Result<()> {
        let (needed, operators) = (self.recovery_threshold, self.operators.len());
        if needed < 2 || operators < needed as usize {
            return Err(Usage(format!(
                "--recovery-threshold {needed} with {operators} --operator: the threshold must be \
                 at least 2 and at most the number of operators; add `--operator NAME=age1…:…` \
                 for each"
            ))
            .into());
        }
        if self.retryable
            && let Err(error) = admin_socket::connect(&self.socket).await
        {
            let message = format!("{error:#}").into();
            return Err(
                Error::Unavailable { message, attempts: 1, outcome: Outcome::NotDone }.into()
            );
        }
        let request = InitRequest {
            admin: self.admin.clone(),
            operators: self.operators,
            recovery_threshold: self.recovery_threshold,
            seal: Some(init_request::Seal::Shamir(self.shares)),
            domain: self.domain,
            preferred_zone: self.preferred_zone,
            freshness_lease_ms: self.freshness_lease_ms,
            timing_profile: self.timing_profile.to_string(),
            cluster_version: self.cluster_version,
            ca_lifetime_days: self.ca_lifetime_days,
            ..InitRequest::default()
        };
        let (socket, folder) = (self.socket, self.out);
        let ceremony = async {
            let initialized = initialize(&socket, &folder, request).await?;
            for (i, share) in initialized.shares.iter().enumerate() {
                save_output(&folder.join(format!("share-{}.txt", i + 1)), share.as_bytes())?;
            }
            anyhow::Ok(initialized.cluster_id)
        };
        // Ended between the node's beginning and the last file, it would leave a cluster that
        // nobody can unseal.
        let why = "initialization is in progress; exiting once the one-time output is written";
        let cluster_id = Interrupts::listen().hold(why, ceremony).await?;
        show(format, &Initialized { cluster_id, folder })
    }
}

#[derive(Debug, Serialize)]
struct Initialized {
    cluster_id: String,
    /// The directory with the one-time output.
    folder: PathBuf,
}

impl Show for Initialized {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let Self { cluster_id, folder } = self;
        writeln!(
            out,
            "cluster {cluster_id} is initialized; the one-time output is in {}",
            folder.display()
        )?;
        writeln!(
            out,
            "give each share to a different person, store the recovery bundle separately, and \
             verify it:"
        )?;
        let bundle = folder.join("recovery-bundle");
        writeln!(out, "  twinkeep recover verify-bundle {} --identity <file>…", bundle.display())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_counted_from_1_to_255() {
        assert_eq!(shamir("3/5").unwrap(), Shamir { threshold: 3, shares: 5 });
        for wrong in ["0/5", "300/500", "3", "a/b"] {
            shamir(wrong).unwrap_err();
        }
    }
}

//! `twinkeep recover keep-serving`: the operator's override for a lost quorum.

use std::path::PathBuf;

use twinkeep_proto::local::v1::local_service_client::LocalServiceClient;
use twinkeep_proto::local::v1::{KeepServingRequest, KeepServingResponse};

use crate::context::Context;
use crate::system::admin_socket;
use crate::ui::duration;
use crate::ui::exit::Usage;
use crate::ui::output::said;

/// The node, the time, and the confirmation.
#[derive(Debug, clap::Args)]
pub(crate) struct KeepServing {
    /// The node's socket: `admin.sock` in its data directory.
    #[arg(long, value_name = "FILE")]
    socket: PathBuf,
    /// For how long from now, at most 1d. 0s ends the override, and so does contact with a leader.
    #[arg(long = "for", value_name = "DURATION")]
    #[arg(value_parser = duration::seconds_with_unit(0..=86_400_u32))]
    seconds: u32,
    /// Confirm that the voters which do not respond are down. If they are only unreachable, this
    /// node uses keys and credentials that they have revoked.
    #[arg(long)]
    yes: bool,
}

impl KeepServing {
    pub(super) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let Self { socket, seconds, yes } = self;
        if !yes && seconds > 0 {
            let problem = "this node would use keys and credentials that were revoked since it \
                           lost contact; make sure that the other voters are down, and add `--yes`";
            return Err(Usage(problem.to_owned()).into());
        }
        let mut node = LocalServiceClient::new(admin_socket::connect(&socket).await?);
        let response = node.keep_serving(KeepServingRequest { seconds }).await;
        let response = response.map_err(|status| anyhow::anyhow!("{}", status.message()))?;
        if seconds == 0 {
            return said(context.format(), "the node uses keys only for their grace period");
        }
        let KeepServingResponse { lost_node_ids, state_age_ms } = response.into_inner();
        let age =
            state_age_ms.map_or("of unknown age".to_owned(), |ms| format!("{} s old", ms / 1000));
        let text = format!(
            "without the voters {lost_node_ids:?}, the node uses all keys that are not fail-closed \
             for {seconds} s, or until it reaches a leader; its state is {age}"
        );
        said(context.format(), &text)
    }
}

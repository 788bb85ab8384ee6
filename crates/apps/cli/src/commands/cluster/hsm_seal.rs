//! `twinkeep cluster hsm-seal …`.

use twinkeep_client::{Client, v1};

use crate::context::Context;
use crate::service::deadline::slow_client;
use crate::ui::output::said;

/// Enables or disables auto-unseal with an HSM.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Seal {
    /// Wrap the root key with a new key in the HSM set in the nodes' `hsm.seal-endpoint`. Unseal
    /// shares remain valid.
    Add,
    /// Remove the HSM seal. Nodes then need unseal shares at startup again.
    Remove,
}

impl Seal {
    /// Runs the command.
    pub(crate) async fn run(self, context: &Context, client: &Client) -> anyhow::Result<()> {
        let request =
            v1::SetHsmSealRequest { remove: matches!(self, Self::Remove), ..Default::default() };
        let response = slow_client(context, client).set_hsm_seal(request).await?;
        let (object, former) = (response.object_id, response.former_object_id);
        let mut done = match self {
            Self::Add => format!(
                "HSM key {object} auto-unseals nodes from their next start; keep the shares anyway"
            ),
            Self::Remove => "HSM auto-unseal is off".to_owned(),
        };
        if !former.is_empty() {
            done += &format!(
                "; the previous key {former} can decrypt older copies of the state until you \
                 destroy it with the vendor's tool"
            );
        }
        said(context.format(), done)
    }
}

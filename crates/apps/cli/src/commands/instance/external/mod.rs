//! `twinkeep instance external …` and `twinkeep instance xks-proxy …`.

mod connect;
mod view;

use anyhow::{Context as _, ensure};
use twinkeep_client::{Client, v1};

use self::view::{Served, Status};
use super::view::NO_INSTANCE;
use crate::service::lookup;
use crate::ui::effect::Effect;
use crate::ui::exit::Usage;
use crate::ui::output::{Format, show};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum External {
    Connect(Box<connect::Connect>),
    /// Delete the credential and stop all use of the instance's keys. The keys and the other
    /// settings stay.
    Disconnect {
        /// The instance's id or name.
        instance: String,
        /// Confirm that nothing can be decrypted until the AccessKey secret is given again.
        #[arg(long)]
        yes: bool,
    },
    /// Show the settings, and check each endpoint from one node. Fails unless an endpoint works.
    Status {
        /// The instance's id or name.
        instance: String,
    },
}

async fn describe(client: &Client, instance: &str) -> anyhow::Result<v1::DescribeExternalResponse> {
    let instance_id = lookup::instance_id(client, instance).await?;
    Ok(client
        .describe_external(v1::DescribeExternalRequest { instance_id, ..Default::default() })
        .await?)
}

impl External {
    pub(super) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        match self {
            Self::Connect(connect) => {
                let response = connect.run(client).await?;
                let status = Status::of(response.instance, response.proxy, response.endpoints)?;
                show(
                    format,
                    &status.changed(
                        Effect::of(response.effective_everywhere, response.pending_in),
                        response.durability,
                    ),
                )
            }
            Self::Disconnect { yes: false, .. } => Err(Usage(
                "this stops all encryption and decryption with the instance's keys; confirm with \
                 --yes"
                    .to_owned(),
            )
            .into()),
            Self::Disconnect { instance, .. } => {
                let request = v1::DisconnectExternalRequest {
                    instance_id: lookup::instance_id(client, &instance).await?,
                    ..Default::default()
                };
                let response = client.disconnect_external(request).await?;
                let status = Status::of(response.instance, None, Vec::new())?;
                show(
                    format,
                    &status.changed(
                        Effect::of(response.effective_everywhere, response.pending_in),
                        response.durability,
                    ),
                )
            }
            Self::Status { instance } => {
                let response = describe(client, &instance).await?;
                let works = response.endpoints.iter().any(|endpoint| endpoint.problem.is_empty());
                show(format, &Status::of(response.instance, response.proxy, response.endpoints)?)?;
                ensure!(works, "the instance has no working connection to its key manager");
                Ok(())
            }
        }
    }
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum XksProxy {
    /// Serve the instance's AES_256_GCM keys on the nodes' HTTPS listeners, and show the proxy
    /// path.
    Enable {
        /// The id or name of a software or hardware instance.
        instance: String,
    },
    /// Stop serving them. A KMS that uses them can then decrypt nothing.
    Disable {
        /// The instance's id or name.
        instance: String,
    },
}

impl XksProxy {
    pub(super) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        let enabled = matches!(self, Self::Enable { .. });
        let (Self::Enable { instance } | Self::Disable { instance }) = self;
        let request = v1::SetXksProxyRequest {
            instance_id: lookup::instance_id(client, &instance).await?,
            enabled,
            ..Default::default()
        };
        let response = client.set_xks_proxy(request).await?;
        let effect = Effect::of(response.effective_everywhere, response.pending_in);
        show(
            format,
            &Served::of(response.instance.context(NO_INSTANCE)?, effect, response.durability),
        )
    }
}

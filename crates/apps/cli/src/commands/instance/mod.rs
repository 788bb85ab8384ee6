//! `twinkeep instance …`.

mod enable;
mod external;
pub(super) mod hsm;
mod manage;
mod terms;
mod view;

use anyhow::Context as _;
use twinkeep_client::v1;
use twinkeep_core::arn::{DEFAULT_REGION, Region};

use self::terms::Terms;
use self::view::{Described, Instances, NO_INSTANCE};
use crate::context::Context;
use crate::service::lookup;
use crate::ui::names::Named;
use crate::ui::output::show;
use crate::ui::stale::WhenStale;

/// Create and manage instances.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Instance {
    /// Create an instance with its own key hierarchy.
    Create {
        /// The instance name: 1 to 64 characters from a-z, 0-9, `-`, `.` and `_`.
        name: String,
        /// Key storage: SOFTWARE, HARDWARE (see `instance hsm connect`) or EXTERNAL (see
        /// `instance external connect`).
        #[arg(long = "type", value_parser = v1::InstanceType::parse, default_value = "SOFTWARE")]
        kind: v1::InstanceType,
        /// The region of its AWS clients, which is part of its ARNs. It cannot be changed later.
        #[arg(long, value_name = "REGION", default_value = DEFAULT_REGION)]
        aws_region: Region,
        #[command(flatten)]
        when_stale: WhenStale,
        /// Do not serve until `instance enable` places the instance in a VPC.
        #[arg(long)]
        no_enable: bool,
        #[command(flatten)]
        terms: Terms,
    },
    Enable(enable::Enable),
    /// Show an instance with its endpoint, zones, usage and CA certificate.
    Describe {
        /// The instance's id or name.
        instance: String,
    },
    /// List instances.
    List,
    #[command(flatten)]
    Manage(manage::Manage),
    /// Manage a hardware instance's connection to its HSM cluster.
    #[command(subcommand)]
    Hsm(hsm::Hsm),
    /// Manage an external instance's connection to its key manager.
    #[command(subcommand)]
    External(external::External),
    /// Offer an instance's keys to another KMS, such as AWS KMS, through the XKS Proxy API.
    #[command(subcommand)]
    XksProxy(external::XksProxy),
    #[command(subcommand)]
    Audit(crate::commands::audit::InstanceAudit),
}

impl Instance {
    /// Runs the command.
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let (client, format) = (context.client()?, context.format());
        match self {
            Self::Create { name, kind, aws_region, when_stale, no_enable, terms } => {
                let request = v1::CreateInstanceRequest {
                    name,
                    r#type: kind.into(),
                    aws_region: aws_region.to_string(),
                    when_stale: when_stale.chosen(),
                    no_enable,
                    specification: terms.specification(),
                    expires_unix_ms: terms.expires.unwrap_or(0),
                    auto_renew_months: terms.auto_renew.unwrap_or(0),
                    ..Default::default()
                };
                let response = client.create_instance(request).await?;
                let instance = response.instance.context(NO_INSTANCE)?;
                show(format, &Instances::of(&[instance], Some(response.durability)))
            }
            Self::Enable(enable) => show(format, &enable.run(context, &client).await?),
            Self::Describe { instance } => show(
                format,
                &Described::fetch(&client, lookup::instance_id(&client, &instance).await?).await?,
            ),
            Self::List => show(format, &Instances::of(&lookup::instances(&client).await?, None)),
            Self::Manage(command) => show(format, &command.run(&client).await?),
            Self::Audit(audit) => audit.run(context).await,
            Self::External(external) => external.run(&client, format).await,
            Self::XksProxy(proxy) => proxy.run(&client, format).await,
            Self::Hsm(hsm) => hsm.run(context, &client).await,
        }
    }
}

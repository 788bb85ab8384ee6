//! `twinkeep instance …`.

mod enable;
mod external;
mod manage;
mod terms;
mod view;

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use twinkeep_client::{Client, Error, v1};
use twinkeep_core::id::InstanceId;

use self::terms::Terms;
use self::view::{Described, Instances, NO_INSTANCE};
use crate::context::Context;
use crate::names::Named;
use crate::output::show;
use crate::stale::WhenStale;

/// How long a name is looked for: the line before in a script may have made the instance through another node.
const NEWS_MAX: Duration = Duration::from_secs(1);
/// The pause before a node is asked again about an instance that has just changed.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Create and manage instances.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Instance {
    /// Create an instance with its own key hierarchy.
    Create {
        /// The instance name: 1 to 64 characters from a-z, 0-9, `-`, `.` and `_`.
        name: String,
        /// Key storage: SOFTWARE, HARDWARE (see `instance hsm connect`) or EXTERNAL (see `instance external connect`).
        #[arg(long = "type", value_parser = v1::InstanceType::parse, default_value = "SOFTWARE")]
        kind: v1::InstanceType,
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
    Hsm(crate::hsm::Hsm),
    /// Manage an external instance's connection to its key manager.
    #[command(subcommand)]
    External(external::External),
    /// Offer an instance's keys to another KMS, such as AWS KMS, through the XKS Proxy API.
    #[command(subcommand)]
    XksProxy(external::XksProxy),
    #[command(subcommand)]
    Audit(crate::audit::InstanceAudit),
}

impl Instance {
    /// Does what was asked.
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let (client, format) = (context.client()?, context.format());
        match self {
            Self::Create { name, kind, when_stale, no_enable, terms } => {
                let request = v1::CreateInstanceRequest {
                    name,
                    r#type: kind.into(),
                    when_stale: when_stale.chosen(),
                    no_enable,
                    specification: terms.specification(),
                    expires_unix_ms: terms.expires.unwrap_or(0),
                    auto_renew_months: terms.auto_renew.unwrap_or(0),
                    ..Default::default()
                };
                let response = client.create_instance(request).await?;
                let instance = response.instance.context(NO_INSTANCE)?;
                ensure!(
                    instance.state() != v1::InstanceState::Unspecified
                        || !(no_enable || terms.is_given()),
                    "a node with older software created {} without these settings; finish the upgrade, then use `instance upgrade`",
                    instance.instance_id
                );
                show(format, &Instances::of(&[instance], Some(response.durability)))
            }
            Self::Enable(enable) => show(format, &enable.run(context, &client).await?),
            Self::Describe { instance } => {
                show(format, &Described::fetch(&client, id(&client, &instance).await?).await?)
            }
            Self::List => show(format, &Instances::of(&all(&client).await?, None)),
            Self::Manage(command) => show(format, &command.run(&client).await?),
            Self::Audit(audit) => audit.run(context).await,
            Self::External(external) => external.run(&client, format).await,
            Self::XksProxy(proxy) => proxy.run(&client, format).await,
            Self::Hsm(hsm) => hsm.run(context, &client).await,
        }
    }
}

/// Returns the id of an instance that is given by id or by name; empty for none.
pub(crate) async fn id(client: &Client, instance: &str) -> anyhow::Result<String> {
    if instance.is_empty() || instance.parse::<InstanceId>().is_ok() {
        return Ok(instance.to_owned());
    }
    let began = Instant::now();
    loop {
        let all = all(client).await.with_context(|| {
            format!("cannot look up the instance `{instance}`; its id needs no lookup")
        })?;
        if let Some(named) = all.into_iter().find(|one| one.name == instance) {
            return Ok(named.instance_id);
        }
        ensure!(
            began.elapsed() < NEWS_MAX,
            Error::NotFound(format!("no instance visible to you has the name or id `{instance}`"))
        );
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

pub(crate) async fn all(client: &Client) -> anyhow::Result<Vec<v1::Instance>> {
    let mut request = v1::ListInstancesRequest::default();
    let mut instances = Vec::new();
    loop {
        let page = client.list_instances(request.clone()).await?;
        instances.extend(page.instances);
        if page.next_page_token.is_empty() {
            return Ok(instances);
        }
        request.page_token = page.next_page_token;
    }
}

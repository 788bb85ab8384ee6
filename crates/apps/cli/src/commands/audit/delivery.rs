//! Enabling, disabling and flushing delivery.

use std::time::Duration;

use anyhow::ensure;
use twinkeep_client::{Client, v1};

use super::bucket::Credential;
use super::status::Status;
use super::values;
use crate::context::Context;
use crate::service::overwrite;
use crate::ui::exit::Usage;
use crate::ui::names::Named as _;
use crate::ui::output::{said, show};

/// How long a test write or a flush may take, unless `--timeout` says otherwise.
const BUCKET_CALL: Duration = Duration::from_secs(60);

/// The scope whose destinations a command applies to.
pub(super) enum Scope {
    Instance(String),
    Cluster,
    /// Every destination that is visible to the caller.
    All,
}

impl Scope {
    /// An empty name, as from an unset shell variable, must not select everything.
    pub(super) fn instance(name: String) -> Result<Self, Usage> {
        if name.is_empty() {
            Err(Usage("the instance's name is empty".to_owned()))
        } else {
            Ok(Self::Instance(name))
        }
    }

    /// Returns `instance_id` and `whole_cluster`.
    pub(super) fn fields(&self) -> (String, bool) {
        match self {
            Self::Instance(instance) => (instance.clone(), false),
            Self::Cluster => (String::new(), true),
            Self::All => (String::new(), false),
        }
    }
}

fn slow_client(context: &Context, client: &Client) -> Client {
    if context.has_timeout() { client.clone() } else { client.with_deadline(BUCKET_CALL) }
}

#[derive(Debug, clap::Args)]
pub(crate) struct Enable {
    /// `s3://BUCKET/PREFIX?region=REGION`, `oss://BUCKET/PREFIX?region=REGION` or
    /// `file:///DIRECTORY`. For another S3 server, add `&endpoint=https://HOST:PORT`. A URL that is
    /// already in use needs no credential.
    #[arg(long, value_name = "URL")]
    bucket: String,
    #[command(flatten)]
    credential: Credential,
    /// Length of a period, from 1s to 24h. Initial default: 1h.
    #[arg(long, value_name = "DURATION", value_parser = values::seconds)]
    interval: Option<u64>,
    /// Most undelivered data on each node, such as 512MiB. Initial default: 1GiB.
    #[arg(long, value_name = "SIZE", value_parser = values::bytes)]
    max_backlog: Option<u64>,
    /// Beyond that, REFUSE key use, or DROP records behind a signed gap. Initial default: REFUSE.
    #[arg(long, value_name = "ACTION", value_parser = v1::AuditOverflow::parse)]
    when_full: Option<v1::AuditOverflow>,
    /// Also write Alibaba's space-separated line format; `--alibaba-format=false` stops that.
    #[arg(
        long,
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true"
    )]
    alibaba_format: Option<bool>,
    /// Stop delivering to the bucket in use, if this is another one.
    #[arg(long)]
    replace: bool,
}

impl Enable {
    pub(super) async fn run(self, context: &Context, scope: Scope) -> anyhow::Result<()> {
        let (access, (instance_id, whole_cluster)) =
            (self.credential.read(&self.bucket)?, scope.fields());
        let request = v1::EnableAuditDeliveryRequest {
            instance_id,
            whole_cluster,
            bucket: access.url.to_string(),
            access_key_id: access.access_key_id,
            secret_access_key: access.secret.to_string(),
            ca_pem: access.ca_pem,
            interval_s: self
                .interval
                .map_or(0, |seconds| u32::try_from(seconds).unwrap_or(u32::MAX)),
            backlog_max_bytes: self.max_backlog.unwrap_or(0),
            overflow: self.when_full.unwrap_or_default().into(),
            alibaba_format: self.alibaba_format,
            replace: self.replace,
            min_state_index: 0,
        };
        let client = context.client()?;
        if !request.replace {
            let (instance_id, whole_cluster) = scope.fields();
            let find = v1::DescribeAuditRequest { instance_id, whole_cluster, min_state_index: 0 };
            let is_replaced = |old: &v1::AuditDestination| {
                old.disabled_unix_ms == 0
                    && old.instance_id.is_empty() == whole_cluster
                    && old.bucket != request.bucket
            };
            let found = client.describe_audit(find).await;
            let exists = found.map(|found| found.destinations.iter().any(is_replaced));
            overwrite::check(&client, "destination", exists).await?;
        }
        let response = slow_client(context, &client).enable_audit_delivery(request).await?;
        for node in &response.pending_node_ids {
            eprintln!("twinkeep: warning: node {node} delivers no records until it has the change");
        }
        let enabled = response.destination.unwrap_or_default();
        // One node has tested the bucket. A flush tests the others.
        let status = flushed(context, &client, &scope).await?;
        show(context.format(), &status)?;
        ensure!(
            status.is_delivered(Some(&enabled.destination_id)),
            "delivery is enabled, but not every node has delivered; see above. Nodes keep trying"
        );
        Ok(())
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct Disable {
    /// Instead, delete what nodes have not delivered to destinations that are already disabled or
    /// replaced.
    #[arg(long)]
    discard_backlog: bool,
    /// Confirm --discard-backlog.
    #[arg(long, requires = "discard_backlog")]
    yes: bool,
}

impl Disable {
    pub(super) async fn run(self, context: &Context, scope: Scope) -> anyhow::Result<()> {
        let Self { discard_backlog, yes } = self;
        ensure!(
            yes || !discard_backlog,
            Usage("discarded records never reach the bucket: add `--yes` to confirm".to_owned())
        );
        let (client, (instance_id, whole_cluster)) = (context.client()?, scope.fields());
        let request = v1::DisableAuditDeliveryRequest {
            instance_id,
            whole_cluster,
            discard_backlog,
            ..Default::default()
        };
        client.disable_audit_delivery(request).await?;
        let message = match discard_backlog {
            true => {
                "discarded the backlog of disabled destinations; an enabled one is not affected"
            }
            false
                if flushed(context, &client, &scope)
                    .await
                    .is_ok_and(|status| status.is_delivered(None)) =>
            {
                "audit delivery is disabled, and every record is delivered"
            }
            false => {
                "audit delivery is disabled; nodes keep trying to deliver their backlog, see \
                 `twinkeep audit status`"
            }
        };
        said(context.format(), message)
    }
}

async fn flushed(context: &Context, client: &Client, scope: &Scope) -> anyhow::Result<Status> {
    let (instance_id, whole_cluster) = scope.fields();
    let request = &v1::FlushAuditRequest { instance_id, whole_cluster, min_state_index: 0 };
    let flush = |node: Client| async move {
        Ok(slow_client(context, &node).flush_audit(request.clone()).await?.destinations)
    };
    Ok(Status::of(client.at_every_node(flush).await?))
}

pub(super) async fn flush(context: &Context, client: &Client, scope: &Scope) -> anyhow::Result<()> {
    let status = flushed(context, client, scope).await?;
    show(context.format(), &status)?;
    ensure!(status.is_delivered(None), "not every node has delivered its records; see above");
    Ok(())
}

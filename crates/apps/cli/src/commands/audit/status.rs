//! Destinations, and each node's progress with them.

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::{Client, Error, v1};

use super::delivery::Scope;
use super::values::duration;
use crate::context::Context;
use crate::service::instance_names;
use crate::ui::names::Named as _;
use crate::ui::output::size;
use crate::ui::output::{Show, columns, plain, show, time};

#[derive(Debug, Serialize)]
struct Destination {
    destination_id: String,
    /// `None` for the whole cluster.
    instance_id: Option<String>,
    bucket: String,
    access_key_id: String,
    interval_s: u32,
    backlog_max_bytes: u64,
    when_full: &'static str,
    alibaba_format: bool,
    enabled: String,
    disabled: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    nodes: Vec<Progress>,
}

#[derive(Debug, Serialize)]
struct Progress {
    node_id: u64,
    delivered_until: Option<String>,
    lag_s: u64,
    backlog_bytes: u64,
    backlog_full: bool,
    dropped_records: u64,
    error: Option<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct Unreachable {
    pub(super) node_id: u64,
    pub(super) error: String,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Status {
    destinations: Vec<Destination>,
    unreachable: Vec<Unreachable>,
}

fn time_if_set(unix_ms: u64) -> Option<String> {
    (unix_ms != 0).then(|| time(unix_ms))
}

impl Destination {
    fn of(wire: v1::AuditDestination) -> Self {
        Self {
            destination_id: wire.destination_id,
            instance_id: Some(wire.instance_id).filter(|id| !id.is_empty()),
            bucket: wire.bucket,
            access_key_id: wire.access_key_id,
            interval_s: wire.interval_s,
            backlog_max_bytes: wire.backlog_max_bytes,
            when_full: v1::AuditOverflow::name(wire.overflow),
            alibaba_format: wire.alibaba_format,
            enabled: time(wire.enabled_unix_ms),
            disabled: time_if_set(wire.disabled_unix_ms),
            nodes: Vec::new(),
        }
    }

    fn scope(&self) -> String {
        instance_names::label(self.instance_id.as_deref().unwrap_or("whole cluster"))
    }

    fn state(&self) -> &'static str {
        if self.disabled.is_some() { "disabled, finishing" } else { "enabled" }
    }
}

impl Status {
    pub(super) fn of(
        responses: Vec<(v1::Endpoint, Result<Vec<v1::AuditDestination>, Error>)>,
    ) -> Self {
        let mut status = Self::default();
        for (v1::Endpoint { node_id, .. }, response) in responses {
            let destinations = response.unwrap_or_else(|error| {
                status.unreachable.push(Unreachable { node_id, error: error.to_string() });
                Vec::new()
            });
            for mut wire in destinations {
                let progress = wire.progress.take().unwrap_or_default();
                let all = &mut status.destinations;
                let at = all
                    .iter()
                    .position(|known| known.destination_id == wire.destination_id)
                    .unwrap_or_else(|| {
                        all.push(Destination::of(wire));
                        all.len() - 1
                    });
                all[at].nodes.push(Progress {
                    node_id,
                    delivered_until: time_if_set(progress.delivered_until_unix_ms),
                    lag_s: progress.lag_s,
                    backlog_bytes: progress.backlog_bytes,
                    backlog_full: progress.backlog_full,
                    dropped_records: progress.dropped_records,
                    error: Some(progress.error).filter(|error| !error.is_empty()),
                });
            }
        }
        status
    }

    /// Tells whether every node responded without an error, for one destination or for all.
    pub(super) fn is_delivered(&self, only: Option<&str>) -> bool {
        let mut meant =
            self.destinations.iter().filter(|one| only.is_none_or(|id| one.destination_id == id));
        (self.unreachable.is_empty() || self.destinations.is_empty())
            && meant.all(|one| one.nodes.iter().all(|node| node.error.is_none()))
    }
}

const NONE: &str = "audit delivery is off; turn it on with `twinkeep instance audit enable` or \
                    `twinkeep audit enable`";

impl Show for Status {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.destinations.is_empty() {
            writeln!(out, "{NONE}")?;
        }
        for (index, one) in self.destinations.iter().enumerate() {
            let separator = if index == 0 { "" } else { "\n" };
            writeln!(out, "{separator}{} -> {}", one.scope(), plain(&one.bucket))?;
            let beyond =
                if one.when_full == "DROP" { "records are dropped" } else { "key use is refused" };
            let (interval, bound) = (duration(one.interval_s.into()), size(one.backlog_max_bytes));
            writeln!(
                out,
                "{}; every {interval}; beyond a backlog of {bound} {beyond}",
                one.state()
            )?;
            let row = |node: &Progress| {
                [
                    node.node_id.to_string(),
                    node.delivered_until.clone().unwrap_or_else(|| "nothing yet".to_owned()),
                    duration(node.lag_s),
                    size(node.backlog_bytes) + if node.backlog_full { " (full)" } else { "" },
                    node.dropped_records.to_string(),
                    node.error.clone().unwrap_or_else(|| "none".to_owned()),
                ]
            };
            columns(
                out,
                ["NODE", "DELIVERED UNTIL", "LAG", "BACKLOG", "DROPPED", "ERROR"],
                &one.nodes.iter().map(row).collect::<Vec<_>>(),
            )?;
        }
        self.unreachable.iter().try_for_each(|node| {
            writeln!(out, "node {} did not respond: {}", node.node_id, plain(&node.error))
        })
    }
}

pub(super) async fn show_status(context: &Context, scope: &Scope) -> anyhow::Result<()> {
    let (instance_id, whole_cluster) = scope.fields();
    let request = &v1::DescribeAuditRequest { instance_id, whole_cluster, min_state_index: 0 };
    let describe = |node: Client| async move {
        Ok(node.any_state().describe_audit(request.clone()).await?.destinations)
    };
    let client = context.client()?;
    let status = Status::of(client.at_every_node(describe).await?);
    instance_names::load(&client, context.format()).await;
    show(context.format(), &status)
}

#[derive(Debug, Serialize)]
struct Destinations {
    destinations: Vec<Destination>,
}

impl Show for Destinations {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let row = |one: &Destination| {
            [one.scope().as_str(), one.state(), &one.access_key_id, &one.bucket].map(str::to_owned)
        };
        match &self.destinations[..] {
            [] => writeln!(out, "{NONE}"),
            all => columns(
                out,
                ["RECORDS OF", "STATE", "ACCESS KEY ID", "BUCKET"],
                &all.iter().map(row).collect::<Vec<_>>(),
            ),
        }
    }
}

pub(super) async fn show_destinations(context: &Context) -> anyhow::Result<()> {
    let client = context.client()?;
    let all = client.describe_audit(v1::DescribeAuditRequest::default()).await?.destinations;
    instance_names::load(&client, context.format()).await;
    show(
        context.format(),
        &Destinations { destinations: all.into_iter().map(Destination::of).collect() },
    )
}

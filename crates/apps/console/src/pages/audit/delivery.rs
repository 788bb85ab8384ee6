//! Delivery of audit records to buckets. An empty instance id stands for the whole cluster.

use std::time::Duration;

use twinkeep_client::v1::{self, AuditOverflow, ErrorReason};
use twinkeep_core::access::Permission as P;

use crate::pages::directory::Directory;
use crate::pages::{NODE_TIME_MAX, instances};
use crate::problem::{Problem, Result};
use crate::request::{On, Reply, Request, done};
use crate::view::{
    Action, Block, Card, Cell, Choice, Field, Form, Kind, Tone, duration, facts, number, row, time,
    url,
};

/// For a test write or a flush.
const UPLOAD_TIME_MAX: Duration = Duration::from_secs(40);

async fn enabled(r: &Request<'_>) -> Result<Vec<v1::AuditDestination>> {
    let all = r.client.describe_audit(Default::default()).await?.destinations;
    Ok(all.into_iter().filter(|one| one.disabled_unix_ms == 0).collect())
}

async fn scope(r: &Request<'_>) -> Result<(String, Action)> {
    if !r.query.has("instance") {
        return Ok((String::new(), Action::link(t!("audit-delivery"), "audit/delivery")));
    }
    instances::load(r).await.map(|(instance, back)| (instance.instance_id, back))
}

fn progress(node: &v1::Endpoint, progress: Option<&v1::AuditProgress>) -> Vec<Cell> {
    let name = super::node_name(node);
    let Some(progress) = progress else {
        return row![name, Cell::badge(Tone::Bad, t!("audit-node-unreachable")), "", "", ""];
    };
    let status = match progress {
        _ if progress.backlog_full => Cell::badge(Tone::Bad, t!("audit-backlog-full")),
        _ if !progress.error.is_empty() => Cell::badge(Tone::Bad, t!("audit-failing")),
        _ if progress.delivered_until_unix_ms == 0 => {
            Cell::badge(Tone::Info, t!("audit-in-first-period"))
        }
        _ => Cell::badge(Tone::Good, t!("audit-delivering")),
    };
    let dropped = if progress.dropped_records == 0 {
        String::new()
    } else {
        t!("audit-dropped", count = progress.dropped_records) + " "
    };
    row![
        name,
        status,
        time(progress.delivered_until_unix_ms),
        format!("{} KiB", number(progress.backlog_bytes.div_ceil(1024))),
        dropped + &progress.error
    ]
}

/// `None` while delivery is off.
async fn status(r: &Request<'_>, instance: &str, on: On<'_>) -> Result<Option<[Block; 2]>> {
    r.require(P::DescribeAudit, on)?;
    let request = &v1::DescribeAuditRequest {
        instance_id: instance.to_owned(),
        whole_cluster: instance.is_empty(),
        ..Default::default()
    };
    let active = |seen: v1::DescribeAuditResponse| {
        seen.destinations.into_iter().find(|one| one.disabled_unix_ms == 0)
    };
    let Some(destination) = active(r.client.describe_audit(request.clone()).await?) else {
        return Ok(None);
    };
    let nodes = r
        .client
        .at_every_node(|node| async move {
            node.with_deadline(NODE_TIME_MAX).describe_audit(request.clone()).await
        })
        .await?;
    let rows = nodes.into_iter().map(|(node, seen)| {
        progress(
            &node,
            seen.ok()
                .map(|seen| active(seen).and_then(|one| one.progress).unwrap_or_default())
                .as_ref(),
        )
    });
    let overflow = if destination.overflow() == AuditOverflow::Drop {
        t!("audit-drop-records")
    } else {
        t!("audit-refuse-key-use")
    };
    Ok(Some([
        facts![
            (t!("audit-bucket"), Cell::Id(destination.bucket)),
            (t!("audit-period"), duration(destination.interval_s.into())),
            (t!("audit-overflow"), overflow),
            (t!("audit-enabled"), time(destination.enabled_unix_ms))
        ],
        Block::table(
            &[
                t!("node"),
                t!("status"),
                t!("audit-delivered-until"),
                t!("audit-backlog"),
                t!("audit-problem"),
            ],
            rows,
        ),
    ]))
}

pub(crate) async fn card(r: &Request<'_>, instance: &str) -> Card {
    let (title, on) = if instance.is_empty() {
        (t!("audit-whole-cluster"), On::Cluster)
    } else {
        (t!("audit-security-audit"), On::Instance(instance))
    };
    let action = |label, path, permission| {
        r.action(label, url(path, &[("instance", instance)]), permission, on)
    };
    let switch = |is_on, path, permission| Action {
        switch: Some(is_on),
        ..action(t!("audit-deliver-to-bucket"), path, permission)
    };
    match status(r, instance, on).await {
        Ok(Some(blocks)) => Card::new(title, blocks).with([
            r.at_once(action(t!("audit-deliver-now"), "audit/flush", P::FlushAudit)),
            action(t!("secrets-settings"), "audit/enable", P::EnableAuditDelivery),
            switch(true, "audit/disable", P::DisableAuditDelivery),
        ]),
        Ok(None) => Card::new(
            title,
            [Block::empty(t!("audit-delivery-off"), t!("audit-delivery-off-next"))],
        )
        .with([switch(false, "audit/enable", P::EnableAuditDelivery)]),
        Err(problem) => Card::loaded(title, Err(problem)),
    }
}

pub(crate) async fn list(r: &Request<'_>) -> Result<Reply> {
    r.require(P::DescribeAudit, On::Any)?;
    let (directory, destinations, cluster) =
        (Directory::load(r).await?, enabled(r).await?, card(r, "").await);
    let rows = destinations.iter().filter(|one| !one.instance_id.is_empty()).map(|one| {
        let link = url("instances/view", &[("instance", &one.instance_id)]);
        row![
            Cell::name(directory.name(&one.instance_id), "", &link),
            &one.bucket,
            duration(one.interval_s.into())
        ]
    });
    let table = Block::table(&[t!("instance"), t!("audit-bucket"), t!("audit-period")], rows)
        .or_empty(t!("audit-no-buckets"), t!("audit-no-buckets-next"));
    let mut page = super::page("audit/delivery");
    (page.cards, page.is_live) = (vec![cluster, Card::new(t!("audit-by-instance"), [table])], true);
    Ok(page.into())
}

fn fields(
    directory: &Directory,
    destinations: &[v1::AuditDestination],
    instance: &str,
) -> [Field; 8] {
    let old =
        destinations.iter().find(|one| one.instance_id == instance).cloned().unwrap_or_default();
    // Another scope's bucket is never the default: its owner would receive these records.
    let known = destinations.iter().map(|one| {
        Choice::new(&one.bucket, format!("{}: {}", directory.scope(&one.instance_id), one.bucket))
    });
    let choices = [Choice::new("new", t!("audit-new-bucket"))].into_iter().chain(known);
    let new = |field: Field| field.when("known", "new");
    let url = Field::text("bucket", t!("audit-bucket-url")).hint(t!("audit-url-hint"));
    let overflow = Field::radios(
        "overflow",
        t!("audit-overflow"),
        &[("refuse", t!("audit-refuse-key-use")), ("drop", t!("audit-overflow-drop"))],
    );
    [
        Field::select("known", t!("audit-bucket"), choices)
            .hint(t!("audit-bucket-hint"))
            .value(&old.bucket),
        new(url.required().reasons(&[ErrorReason::BucketRejected])),
        new(Field::text("access_key_id", t!("audit-access-key-id"))
            .hint(t!("audit-access-key-hint"))),
        new(Field::new(Kind::Password, "secret_access_key", t!("audit-secret-access-key"))),
        new(Field::new(Kind::File, "ca_pem", t!("audit-ca-certificate")).hint(t!("audit-ca-hint"))),
        Field::new(Kind::Number, "interval_s", t!("audit-period-in-seconds"))
            .hint(t!("audit-period-hint"))
            .value(if old.interval_s == 0 { 3600 } else { old.interval_s })
            .required(),
        overflow.value(if old.overflow() == AuditOverflow::Drop { "drop" } else { "refuse" }),
        Field::check("alibaba", t!("audit-alibaba-format"), old.alibaba_format),
    ]
}

pub(crate) async fn enable(r: &Request<'_>) -> Result<Reply> {
    let ((instance_id, back), destinations) = (scope(r).await?, enabled(r).await?);
    let directory = Directory::load(r).await?;
    let form = Form::new(t!("audit-enable-delivery"), t!("audit-enable-summary"), &back)
        .with(fields(&directory, &destinations, &instance_id));
    let action = async {
        let overflow = if r.form.raw("overflow") == "drop" {
            AuditOverflow::Drop
        } else {
            AuditOverflow::Refuse
        };
        let mut request = v1::EnableAuditDeliveryRequest {
            whole_cluster: instance_id.is_empty(),
            instance_id,
            bucket: r.form.text("known"),
            interval_s: r.form.count("interval_s")?,
            overflow: overflow.into(),
            alibaba_format: Some(r.form.has("alibaba")),
            // The form opens with the bucket in use.
            replace: true,
            ..Default::default()
        };
        if request.bucket == "new" {
            request.bucket = r.form.text("bucket");
            request.access_key_id = r.form.text("access_key_id");
            request.secret_access_key = r.form.text("secret_access_key");
            request.ca_pem = r.form.text_file("ca_pem")?;
        }
        r.client.with_deadline(UPLOAD_TIME_MAX).enable_audit_delivery(request).await?;
        done(&back.href, t!("audit-switched-on"))
    };
    form.run(r, action).await
}

pub(crate) async fn disable(r: &Request<'_>) -> Result<Reply> {
    let (instance_id, back) = scope(r).await?;
    let whole_cluster = instance_id.is_empty();
    let action = async {
        r.client
            .disable_audit_delivery(v1::DisableAuditDeliveryRequest {
                instance_id,
                whole_cluster,
                ..Default::default()
            })
            .await?;
        done(&back.href, t!("audit-switched-off"))
    };
    let form = Form::new(t!("audit-disable-delivery"), t!("audit-disable-summary"), &back);
    form.confirm(if whole_cluster { "cluster" } else { &back.label }).run(r, action).await
}

pub(crate) async fn flush(r: &Request<'_>) -> Result<Reply> {
    let (instance_id, back) = scope(r).await?;
    let request = &v1::FlushAuditRequest {
        whole_cluster: instance_id.is_empty(),
        instance_id,
        ..Default::default()
    };
    let nodes = r
        .client
        .at_every_node(|node| async move {
            node.with_deadline(UPLOAD_TIME_MAX).flush_audit(request.clone()).await
        })
        .await?;
    for (node, flushed) in nodes {
        let failure = match flushed {
            Ok(flushed) => flushed
                .destinations
                .into_iter()
                .filter_map(|one| Some(one.progress?.error))
                .find(|error| !error.is_empty()),
            Err(error) => Some(error.to_string()),
        };
        if let Some(failure) = failure {
            return Err(Problem::unavailable(t!(
                "audit-flush-failed",
                node = node.node_id.to_string(),
                failure = failure
            )));
        }
    }
    done(&back.href, t!("audit-flushed"))
}

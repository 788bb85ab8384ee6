//! Scheduled snapshots and continuous backup.

use std::time::Duration;

use twinkeep_client::Client;
use twinkeep_client::v1::{self, ErrorReason};
use twinkeep_core::access::Permission as P;

use crate::problem::{Problem, Result};
use crate::request::{On, Reply, Request, done};
use crate::view::{
    Action, Block, Card, Cell, Choice, Field, Form, Kind, Tone, duration, facts, node_label,
    number, sentence, time,
};

const PAGE: &str = "operations/backups";
const BUCKET_TEST_TIME_MAX: Duration = Duration::from_secs(15);
const DAY_S: u32 = 86_400;
const INTERVALS_S: [u32; 5] = [3600, 6 * 3600, 12 * 3600, DAY_S, 7 * DAY_S];

async fn load(r: &Request<'_>) -> Result<Option<v1::SnapshotSchedule>> {
    r.require(P::GetSnapshotSchedule, On::Cluster)?;
    Ok(r.client.get_snapshot_schedule(Default::default()).await?.schedule)
}

pub(crate) async fn show(r: &Request<'_>) -> Result<Reply> {
    let edit = |label| r.action(label, "operations/schedule", P::SetSnapshotSchedule, On::Cluster);
    let title = t!("operations-snapshots");
    let cards = match load(r).await {
        Ok(Some(schedule)) => {
            let stop = r.action(
                t!("operations-stop"),
                "operations/stop-backups",
                P::DisableSnapshotSchedule,
                On::Cluster,
            );
            vec![
                Card::new(title, snapshots(&schedule)).with([edit(t!("edit")), stop.danger()]),
                Card::new(t!("operations-continuous"), continuous(&schedule)),
            ]
        }
        Ok(None) => {
            let empty = Block::empty(t!("operations-no-backups"), t!("operations-no-backups-hint"));
            vec![Card::new(title, [empty]).with([edit(t!("operations-schedule")).primary()])]
        }
        Err(problem) => vec![Card::loaded(title, Err(problem))],
    };
    Ok(super::page(PAGE, t!("operations-backups-summary"), cards).into())
}

fn failure(error: &str, unix_ms: u64) -> Option<Block> {
    (!error.is_empty()).then(|| Block::Note(Tone::Bad, time(unix_ms), sentence(error)))
}

fn snapshots(schedule: &v1::SnapshotSchedule) -> Vec<Block> {
    let (tone, state) = match &schedule.last_success {
        _ if schedule.paused => (Tone::Bad, t!("operations-paused")),
        _ if schedule.overdue => (Tone::Bad, t!("operations-overdue")),
        _ if !schedule.last_error.is_empty() => (Tone::Warn, t!("operations-failing")),
        None => (Tone::Info, t!("operations-awaits-snapshot")),
        Some(_) => (Tone::Good, t!("operations-current")),
    };
    let last = schedule.last_success.clone().unwrap_or_default();
    let kept = match schedule.keep {
        0 => t!("operations-keep-all").to_owned(),
        count => number(count.into()),
    };
    let mut blocks = vec![facts![
        (t!("status"), Cell::badge(tone, state)),
        (t!("operations-last-snapshot"), time(last.saved_unix_ms)),
        (t!("operations-next-snapshot"), time(schedule.next_due_unix_ms)),
        (t!("operations-interval"), duration(schedule.interval_s.into())),
        (t!("operations-keep"), kept),
        (t!("operations-bucket"), Cell::Id(schedule.bucket.clone())),
        (t!("operations-object"), last.name),
    ]];
    blocks.extend(failure(&schedule.last_error, schedule.last_error_unix_ms));
    blocks
}

fn continuous(schedule: &v1::SnapshotSchedule) -> Vec<Block> {
    let log = match &schedule.log {
        Some(log) => log,
        None if schedule.paused => {
            return vec![Block::note(Tone::Warn, t!("operations-paused-hint"))];
        }
        None => return vec![Block::empty(t!("off"), t!("operations-continuous-off"))],
    };
    let (tone, state) = if log.lagging {
        (Tone::Bad, t!("operations-lagging"))
    } else if !log.last_error.is_empty() {
        (Tone::Warn, t!("operations-failing"))
    } else if log.awaits_snapshot {
        (Tone::Info, t!("operations-awaits-snapshot"))
    } else {
        (Tone::Good, t!("operations-current"))
    };
    // Nothing can be restored before the first snapshot.
    let complete_ms = schedule.last_success.as_ref().map_or(0, |_| log.complete_until_unix_ms);
    let mut blocks = vec![facts![
        (t!("status"), Cell::badge(tone, state)),
        (t!("operations-lag"), t!("seconds", count = log.lag_s)),
        (t!("operations-complete-until"), time(complete_ms)),
    ]];
    blocks.extend(failure(&log.last_error, log.last_error_unix_ms));
    if log.gap_from_unix_ms > 0 {
        let (from, until) = (time(log.gap_from_unix_ms), time(log.gap_until_unix_ms));
        blocks.push(Block::note(Tone::Warn, t!("operations-gap", from = from, until = until)));
    }
    blocks
}

fn fields(old: &v1::SnapshotSchedule) -> Vec<Field> {
    let intervals: std::collections::BTreeSet<_> =
        INTERVALS_S.into_iter().chain([old.interval_s]).collect();
    let intervals =
        intervals.into_iter().map(|seconds| Choice::new(seconds, duration(seconds.into())));
    let is_continuous = match old.bucket.is_empty() {
        true => twinkeep_core::defaults::BACKUP_IS_CONTINUOUS,
        false => old.continuous,
    };
    let mut fields = vec![
        Field::text("bucket", t!("operations-bucket"))
            .hint(t!("operations-bucket-hint"))
            .value(&old.bucket)
            .required()
            .reasons(&[ErrorReason::BucketRejected]),
        Field::text("access_key_id", t!("operations-access-key-id"))
            .hint(t!("operations-access-key-hint")),
        Field::new(Kind::Password, "secret_access_key", t!("operations-access-key-secret")),
        Field::new(Kind::File, "ca_pem", t!("operations-ca")).hint(t!("operations-ca-hint")),
        Field::select("interval_s", t!("operations-interval"), intervals)
            .value(old.interval_s)
            .required(),
        Field::new(Kind::Number, "keep", t!("operations-keep"))
            .hint(t!("operations-keep-hint"))
            .nonzero(old.keep),
        Field::check("continuous", t!("operations-continuous"), is_continuous)
            .hint(t!("operations-continuous-hint")),
    ];
    if !old.bucket.is_empty() {
        fields.push(Field::check("shorten", t!("operations-shorten"), false));
    }
    fields
}

pub(crate) async fn schedule(r: &Request<'_>) -> Result<Reply> {
    r.require(P::SetSnapshotSchedule, On::Cluster)?;
    let old = load(r).await?.unwrap_or(v1::SnapshotSchedule {
        interval_s: DAY_S,
        keep: 30,
        ..Default::default()
    });
    let action = async {
        let (interval_s, keep) = (r.form.count("interval_s")?, r.form.count("keep")?);
        let is_shorter = history_s(interval_s, keep) < history_s(old.interval_s, old.keep);
        // This applies to a changed URL too, which may be another spelling of the same bucket.
        if is_shorter && !old.bucket.is_empty() && !r.form.has("shorten") {
            return Err(Problem::field("shorten", t!("operations-shorten-needed")));
        }
        let request = v1::SetSnapshotScheduleRequest {
            bucket: r.form.text("bucket"),
            access_key_id: r.form.text("access_key_id"),
            secret_access_key: r.form.text("secret_access_key"),
            ca_pem: r.form.text_file("ca_pem")?,
            interval_s,
            keep: Some(keep),
            continuous: Some(r.form.has("continuous")),
            // The form shows the stored settings.
            replace: true,
            ..Default::default()
        };
        let client = r.client.with_deadline(BUCKET_TEST_TIME_MAX);
        let untested = test_bucket(&client, &request).await?;
        client.set_snapshot_schedule(request).await?;
        if untested.is_empty() {
            return done(PAGE, t!("operations-scheduled"));
        }
        let warning = t!("operations-untested", nodes = untested.join(", "));
        Ok(Reply::Done(PAGE.to_owned(), Box::new(Block::note(Tone::Warn, warning))))
    };
    let back = Action::link(t!("operations-backups"), PAGE);
    let summary =
        if old.paused { t!("operations-paused-hint") } else { t!("operations-schedule-summary") };
    Form::new(t!("operations-schedule"), summary, &back).with(fields(&old)).run(r, action).await
}

/// Returns the time that the kept snapshots cover.
fn history_s(interval_s: u32, keep: u32) -> u64 {
    if keep == 0 { u64::MAX } else { u64::from(interval_s) * u64::from(keep) }
}

/// Tests the bucket from every node that may become the leader. Returns those that ran no test.
async fn test_bucket(
    client: &Client,
    request: &v1::SetSnapshotScheduleRequest,
) -> Result<Vec<String>> {
    let request = &v1::SetSnapshotScheduleRequest { validate_only: true, ..request.clone() };
    let test = |node: Client| async move { node.set_snapshot_schedule(request.clone()).await };
    let mut untested = Vec::new();
    for (node, result) in client.at_every_node(test).await? {
        let id = node_label(node.node_id, &node.name);
        match result.map_err(Problem::from) {
            Ok(_) => {}
            Err(problem) if problem.reason == Some(ErrorReason::BucketRejected) => {
                let message = t!("operations-bucket-rejected", id = id, error = problem.message);
                return Err(Problem::field("bucket", message));
            }
            Err(_) => untested.push(id),
        }
    }
    Ok(untested)
}

pub(crate) async fn stop(r: &Request<'_>) -> Result<Reply> {
    let action = async {
        r.client.disable_snapshot_schedule(Default::default()).await?;
        done(PAGE, t!("operations-stopped"))
    };
    let back = Action::link(t!("operations-backups"), PAGE);
    Form::new(t!("operations-stop"), t!("operations-stop-summary"), &back)
        .confirm("backups")
        .run(r, action)
        .await
}

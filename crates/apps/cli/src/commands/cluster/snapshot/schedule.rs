//! `twinkeep backup schedule …`.

use twinkeep_cli_base::view::schedule::{ScheduleView, Shown, history_s};
use twinkeep_client::{Client, v1};
use twinkeep_core::backup::Plan;
use twinkeep_core::defaults;
use twinkeep_ops::schedule::{TEST_CALL, test};

use crate::commands::audit::bucket::Credential;
use crate::commands::audit::values;
use crate::context::Context;
use crate::ui::exit::Usage;
use crate::ui::outcome::Outcome;
use crate::ui::output::{said, show};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Schedule {
    /// Enable, change or resume scheduled snapshots, after testing the bucket from every data node.
    /// Omitted settings keep their value. Exits with 7 if a node has not tested the bucket.
    Set(Set),
    /// Show the schedule, the last snapshot, the last error and the continuous backup's lag.
    Show,
    /// Stop scheduled snapshots and delete the stored credential. Snapshots stay in the bucket.
    Disable,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Set {
    /// `s3://BUCKET/PREFIX?region=REGION`, `oss://BUCKET/PREFIX?region=REGION` or
    /// `file:///DIRECTORY`. For another S3 server, add `&endpoint=https://HOST:PORT`. The
    /// schedule's current URL needs no credential.
    #[arg(long, value_name = "URL")]
    bucket: Option<String>,
    #[command(flatten)]
    credential: Credential,
    /// Time between snapshots, from 1s to 30d. Initial default: 24h, at 00:00 UTC.
    #[arg(long, value_name = "DURATION", value_parser = interval)]
    interval: Option<u32>,
    /// Number of snapshots to keep, from 1 to 10000, or `unlimited`. Initial default: 30.
    #[arg(long, value_name = "COUNT", value_parser = keep)]
    keep: Option<u32>,
    /// Also ship every change to the bucket within seconds, so that a restore loses almost nothing
    /// and can stop at any point. This is the initial default.
    #[arg(long, conflicts_with = "no_continuous")]
    continuous: bool,
    /// Save only snapshots, so that a restore loses every change since the last one. The shipped
    /// log stays in the bucket until retention deletes it.
    #[arg(long)]
    no_continuous: bool,
    /// Confirm settings that keep a shorter history, so that older snapshots are deleted.
    #[arg(long)]
    yes: bool,
    /// Stop backing up to the bucket in use, if this is another one.
    #[arg(long)]
    replace: bool,
}

fn interval(text: &str) -> Result<u32, &'static str> {
    let seconds = values::seconds(text).ok().and_then(|seconds| u32::try_from(seconds).ok());
    seconds
        .filter(|seconds| Plan::INTERVAL_S.contains(seconds))
        .ok_or("give a duration from 1s to 30d, such as 6h")
}

fn keep(text: &str) -> Result<u32, &'static str> {
    match text.trim().parse() {
        Ok(count @ 1..=Plan::KEEP_MAX) => Ok(count),
        _ if text.trim().eq_ignore_ascii_case("unlimited") => Ok(0),
        _ => Err("give a number of snapshots from 1 to 10000, or `unlimited`"),
    }
}

impl Schedule {
    pub(super) async fn run(self, context: &Context) -> anyhow::Result<Outcome> {
        match self {
            Self::Set(set) => return set.run(context).await,
            Self::Show => {
                let found = context.client()?.get_snapshot_schedule(Default::default()).await?;
                show(context.format(), &Shown { schedule: found.schedule.map(ScheduleView::of) })?;
            }
            Self::Disable => {
                context.client()?.disable_snapshot_schedule(Default::default()).await?;
                said(
                    context.format(),
                    "scheduled snapshots are disabled; existing snapshots stay in the bucket",
                )?;
            }
        }
        Ok(Outcome::Done)
    }
}

impl Set {
    async fn run(self, context: &Context) -> anyhow::Result<Outcome> {
        let mut request = v1::SetSnapshotScheduleRequest {
            interval_s: self.interval.unwrap_or(0),
            keep: self.keep,
            continuous: (self.continuous || self.no_continuous).then_some(self.continuous),
            replace: self.replace,
            ..Default::default()
        };
        if let Some(url) = &self.bucket {
            let access = self.credential.read(url)?;
            request.bucket = access.url.to_string();
            request.access_key_id = access.access_key_id;
            request.secret_access_key = access.secret.to_string();
            request.ca_pem = access.ca_pem;
        }
        let patient = |client: Client| {
            if context.has_timeout() { client } else { client.with_deadline(TEST_CALL) }
        };
        let client = context.client()?;
        match client.get_snapshot_schedule(Default::default()).await {
            Ok(v1::GetSnapshotScheduleResponse { schedule: None, .. }) => {
                // A node of the previous release has another default.
                request.continuous.get_or_insert(defaults::BACKUP_IS_CONTINUOUS);
            }
            _ if self.yes => {}
            found => found?.schedule.iter().try_for_each(|old| check_history(old, &request))?,
        }
        // The loss of a zone must not keep the other one from getting a working backup.
        let untested = test(&client, &request, patient).await?;
        let set = patient(client).set_snapshot_schedule(request).await?;
        show(context.format(), &Shown { schedule: set.schedule.map(ScheduleView::of) })?;
        for node in &untested {
            eprintln!("twinkeep: {node}. The schedule is set; run this command again to test it");
        }
        Ok(Outcome::done_or_pending(untested.is_empty()))
    }
}

/// Refuses to shorten the history: `--interval 1m` would replace a month of backups within half an
/// hour.
fn check_history(
    current: &v1::SnapshotSchedule,
    request: &v1::SetSnapshotScheduleRequest,
) -> Result<(), Usage> {
    let is_same_bucket = request.bucket.is_empty() || request.bucket == current.bucket;
    let interval_s = if request.interval_s == 0 { current.interval_s } else { request.interval_s };
    let before = history_s(current.interval_s, current.keep);
    match history_s(interval_s, request.keep.unwrap_or(current.keep)) {
        Some(after) if is_same_bucket && before.is_none_or(|before| after < before) => {
            Err(Usage(format!(
                "this shortens the history (--keep times --interval) from {} to {}, and older \
                 snapshots will be deleted: raise --keep, or add `--yes` to confirm",
                before.map_or("unlimited".to_owned(), values::duration),
                values::duration(after)
            )))
        }
        _ => Ok(()),
    }
}

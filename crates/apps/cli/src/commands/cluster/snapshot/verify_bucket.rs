//! `twinkeep backup verify --bucket`. It needs no cluster, context or recovery bundle.

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use twinkeep_core::id::{ClusterId, Incarnation};
use twinkeep_delivery::log::{self, Checks, Report};
use twinkeep_delivery::{Bucket, snapshots};

use super::stored::NONE_FOUND;
use crate::commands::audit::read_keys;
use crate::ui::exit::Usage;
use crate::ui::outcome::{Cause, Outcome};
use crate::ui::output::{Format, Show, plain, show, time};
use crate::ui::parse::now_ms;

pub(super) async fn run(
    bucket: Bucket,
    cluster: Option<ClusterId>,
    keys: &[PathBuf],
    max_age: Duration,
    all: bool,
    (expired_before_ms, skipped): (Option<u64>, &[Incarnation]),
    format: Format,
) -> anyhow::Result<Outcome> {
    let keys = read_keys(keys)?;
    let cluster = if cluster.is_some() { cluster } else { only_cluster(&bucket).await? };
    let report = match cluster {
        Some(cluster) => {
            let expired_before_ms = expired_before_ms.unwrap_or(0);
            let checks =
                Checks { cluster, keys: &keys, max_age, all, expired_before_ms, skipped, now_ms };
            Box::pin(log::verify(&bucket, checks)).await.context("cannot read the bucket")?
        }
        None => Report { findings: vec![NONE_FOUND.to_owned()], ..Report::default() },
    };
    show(format, &Verified(&report))?;
    Ok(match report.findings.is_empty() {
        true => Outcome::done_or_pending(report.intact),
        false => Outcome::Refused(Cause::Failed),
    })
}

/// Returns the cluster that the bucket's snapshots belong to; `None` without snapshots.
async fn only_cluster(bucket: &Bucket) -> anyhow::Result<Option<ClusterId>> {
    let listed = snapshots::list(bucket, None).await.context("cannot list the bucket")?;
    let cluster = listed.first().map(|stored| stored.name.cluster);
    ensure!(
        listed.iter().all(|stored| Some(stored.name.cluster) == cluster),
        Usage(
            "the bucket has snapshots of several clusters; give --cluster-id, see `twinkeep \
             backup list`"
                .to_owned()
        )
    );
    Ok(cluster)
}

#[derive(serde::Serialize)]
#[serde(transparent)]
struct Verified<'a>(&'a Report);

impl Show for Verified<'_> {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let report = self.0;
        if let Some(snapshot) = &report.snapshot {
            writeln!(out, "snapshot {snapshot}")?;
            writeln!(out, "  {} log objects, up to entry {}", report.objects, report.last_index)?;
            if report.complete_until_unix_ms > 0 {
                writeln!(out, "  complete until {}", time(report.complete_until_unix_ms))?;
            }
            writeln!(
                out,
                "  snapshots that match their signed hashes: {}; `twinkeep backup rehearse` \
                 checks the contents",
                report.hashed_snapshots
            )?;
        }
        report.gaps.iter().try_for_each(|gap| writeln!(out, "declared gap: {}", plain(gap)))?;
        report.tail.iter().try_for_each(|object| writeln!(out, "tail: {object}"))?;
        report.unchecked.iter().try_for_each(|note| writeln!(out, "not checked: {note}"))?;
        report
            .findings
            .iter()
            .try_for_each(|finding| writeln!(out, "finding: {}", plain(finding)))?;
        if report.missing_objects > 0 {
            writeln!(
                out,
                "put the missing objects back; if old objects were deleted on purpose, give \
                 --expired-before or --skip-incarnation"
            )?;
        }
        match report.findings.len() {
            0 if report.intact => writeln!(out, "intact"),
            0 => writeln!(
                out,
                "not verified: run this again after the next snapshot, or check this one with \
                 `twinkeep backup rehearse`"
            ),
            findings => writeln!(out, "not intact: {findings} findings"),
        }
    }
}

//! Continuous backup to a directory: its lag, its cost for writes, the time of a restore, and an
//! idle cluster's uploads.

use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, ensure};
use tokio::time::sleep;
use twinkeep_client::Client;
use twinkeep_report::{Report, Target};
use twinkeep_tests::backup::{Backup, FIRST_BUNDLE, LOCAL_FOLDER, LogObject, log_objects};
use twinkeep_tests::writes::{WriteKind, Writer};
use twinkeep_tests::{Cluster, eventually};

use super::ScaleOptions;
use super::rates::{IN_FLIGHT, rate};
use crate::cells::key_count;
use crate::load::sample::median;
use crate::servers::cluster::Nodes;
use crate::system::cores;

/// The target is 100,000 changes in a minute.
const SECONDS_PER_CHANGE: f64 = 60.0 / 100_000.0;
/// The pause between two writes whose lag is measured, and the resolution of that measurement.
const WRITE_PAUSE: Duration = Duration::from_millis(50);
const UPLOAD_WAIT_MAX: Duration = Duration::from_secs(300);

pub(super) async fn run(
    nodes: &Nodes,
    options: &ScaleOptions,
    report: &mut Report,
) -> anyhow::Result<()> {
    let (cluster, changes) = (nodes.cluster(), options.changes);
    let backup = Backup::local(cluster);
    nodes.pin(&[cores::SERVER, cores::LOAD])?;
    backup.enable()?;
    let client = nodes.client(&nodes.leader_and_follower().await?.0)?;
    let p99 = lag_p99_s(cluster, &client, Duration::from_secs(options.seconds)).await?;
    report.add("p99 from acknowledgement to the bucket", p99, "s", Target::AtMost(5.0));

    key_count::create(nodes, changes as usize).await?;
    nodes.pin(&[cores::SERVER, cores::LOAD])?;
    backup.until_complete()?;
    // The rounds below take new snapshots, which would leave nothing to replay.
    // The copy fails if an upload's temporary file disappears meanwhile.
    eventually(|| cluster.succeeds(&format!("rm -rf replayed; cp -r {LOCAL_FOLDER} replayed")))?;

    let (without, with) = create_key_rates(nodes, &backup, options.rounds).await?;
    report.add("CreateKey without continuous backup", without, "/s", Target::None);
    let name = "CreateKey with continuous backup, to without";
    report.add(name, with / without, "×", Target::AtLeast(0.95));

    cluster.kill(cluster.nodes())?;
    cluster.succeeds("rm -r a1/data")?;
    let began = Instant::now();
    cluster.succeeds(&Backup::in_folder(cluster, "replayed").restore_on_a1(FIRST_BUNDLE))?;
    let target = Target::AtMost(f64::from(changes) * SECONDS_PER_CHANGE);
    report.add(format!("restore of {changes} changes"), began.elapsed().as_secs_f64(), "s", target);
    Ok(())
}

/// Extrapolates a day's log objects from the time between two uploads of an idle cluster.
pub(super) async fn idle(nodes: &Nodes, report: &mut Report) -> anyhow::Result<()> {
    let cluster = nodes.cluster();
    Backup::local(cluster).enable()?;
    // The last key that `enable` created may not be uploaded yet.
    sleep(Duration::from_secs(5)).await;
    let (began, first) = (Instant::now(), last_upload(cluster)?);
    while last_upload(cluster)? == first {
        ensure!(began.elapsed() < UPLOAD_WAIT_MAX, "an idle cluster signs no new time");
        sleep(Duration::from_secs(1)).await;
    }
    let daily = 86_400.0 / last_upload(cluster)?.duration_since(first)?.as_secs_f64();
    report.add("log objects of an idle cluster", daily, "/day", Target::AtMost(1000.0));
    Ok(())
}

fn last_object(cluster: &Cluster) -> anyhow::Result<LogObject> {
    log_objects(&cluster.path(LOCAL_FOLDER))?.pop().context("the bucket has no log object")
}

fn last_upload(cluster: &Cluster) -> anyhow::Result<SystemTime> {
    Ok(last_object(cluster)?.path.metadata()?.modified()?)
}

/// Creates keys one at a time, and times each from its acknowledgement to an object that has it.
async fn lag_p99_s(cluster: &Cluster, client: &Client, time: Duration) -> anyhow::Result<f64> {
    let (began, request) = (Instant::now(), cluster.new_key()?);
    let (mut pending, mut lags) = (VecDeque::new(), Vec::new());
    while began.elapsed() < time || !pending.is_empty() {
        let index = client.create_key(request.clone()).await?.state_index;
        if began.elapsed() < time {
            pending.push_back((index, Instant::now()));
        }
        sleep(WRITE_PAUSE).await;
        let last = last_object(cluster)?.last;
        let uploaded = pending.iter().take_while(|(index, _)| *index <= last).count();
        lags.extend(pending.drain(..uploaded).map(|(_, acknowledged)| acknowledged.elapsed()));
        ensure!(began.elapsed() < time + UPLOAD_WAIT_MAX, "the backup stops at entry {last}");
    }
    lags.sort_unstable();
    Ok(lags.get(lags.len() * 99 / 100).context("no write was acknowledged")?.as_secs_f64())
}

/// Returns the median rates without and with continuous backup, from alternating rounds.
async fn create_key_rates(
    nodes: &Nodes,
    backup: &Backup<'_>,
    rounds: u16,
) -> anyhow::Result<(f64, f64)> {
    let client = nodes.client(&nodes.leader_and_follower().await?.0)?;
    let instance = nodes.cluster().first_instance()?;
    let mut writers = Vec::new();
    for _ in 0..IN_FLIGHT {
        writers.push(Writer::new(WriteKind::CreateKey, &client, &instance).await?);
    }
    let (mut without, mut with) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        nodes.cluster().succeeds("twinkeep backup schedule set --no-continuous")?;
        // Each measured round follows another, so that the one with backup includes a full upload.
        rate(&mut writers).await?;
        without.push(rate(&mut writers).await?);
        backup.enable()?;
        rate(&mut writers).await?;
        with.push(rate(&mut writers).await?);
    }
    Ok((median(without), median(with)))
}

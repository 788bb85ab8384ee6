//! The leader ships the log to a directory. The fake cluster's payloads hold no entries.
//!
//! These tests use the real clock, because a thread uploads the snapshots.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::JoinHandle;
use twinkeep_core::access::Role;
use twinkeep_core::backup::{Backups, LogBackup};
use twinkeep_core::clock::Clock as _;
use twinkeep_core::id::NodeId;
use twinkeep_core::record::Record as _;
use twinkeep_delivery::snapshots::Name;
use twinkeep_outbound::AllowList;
use twinkeep_pipeline::ports::ControlPlane as _;

use crate::node::{CLUSTER, Json, MAIN, on_instance};
use crate::time::until_value;

const SET: &str = "SetSnapshotSchedule";

/// A node with a schedule. Its bucket is the link `mount`, which leads to `disk`.
struct Backup {
    node: Json,
    root: TempDir,
}

impl Backup {
    async fn with(mut settings: Value) -> Self {
        let (node, root) = (Json::start().await, tempfile::tempdir().unwrap());
        node.outbound
            .set(AllowList { directories: vec![root.path().into()], ..Default::default() });
        let backup = Self { node, root };
        fs::create_dir(backup.path("disk")).unwrap();
        symlink("disk", backup.path("mount")).unwrap();
        settings["bucket"] = json!(format!("file://{}", backup.path("mount").display()));
        backup.node.ok("operator", SET, settings).await;
        backup
    }

    /// Starts the scheduler, and waits for the first snapshot.
    async fn lead(&self) -> JoinHandle<()> {
        let task = tokio::spawn(twinkeep_jobs::background(
            &self.node.operations,
            NodeId::FIRST,
            &Default::default(),
        ));
        until_value(|| (self.snapshot(), self.record()), |(snapshot, _)| snapshot.is_some()).await;
        task
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn record(&self) -> Option<LogBackup> {
        LogBackup::load(&*self.node.control.view(), &()).unwrap()
    }

    fn snapshot(&self) -> Option<Name> {
        let schedule = Backups::current(&*self.node.control.view()).unwrap().schedule?;
        Name::in_cluster(CLUSTER, &schedule.success?.name)
    }

    fn names(&self, folder: &str) -> Vec<String> {
        let found = fs::read_dir(self.path("disk").join(folder)).into_iter().flatten();
        let names = found.map(|file| file.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name != "receipts").collect()
    }

    /// Returns `after` and `last` of each log object.
    fn objects(&self) -> Vec<(u64, u64)> {
        let range = |name: &String| {
            let mut numbers = name.strip_suffix(".log")?.split('_');
            let last = numbers.next()?.parse::<u64>().ok()?;
            Some((numbers.next()?.parse::<u64>().ok()?, last))
        };
        let names = self.names(&format!("snapshot-log/{CLUSTER}/incarnation-1"));
        let mut objects: Vec<_> = names.iter().filter_map(range).collect();
        objects.sort_unstable();
        objects
    }

    async fn until_shipped(&self, index: u64) -> Vec<(u64, u64)> {
        let spans = |(after, last): &(u64, u64)| (*after..=*last).contains(&index);
        until_value(|| self.objects(), |objects| objects.iter().any(spans)).await
    }

    /// Commits a change, and returns its index.
    fn change(&self) -> u64 {
        let caller = format!("caller-{}", self.node.control.applied());
        self.node.bind(&caller, &[on_instance(Role::KeyUser, MAIN)]);
        self.node.control.applied()
    }

    /// Advances the clock, and waits until the leader reports a backup that is complete by then.
    async fn pass(&self, seconds: u64) -> LogBackup {
        self.node.clock.advance(Duration::from_secs(seconds));
        let now_ms = self.node.clock.unix_ms();
        until_value(|| self.record().unwrap(), |record| record.complete_ms == now_ms).await
    }

    /// Returns the resources of each audit record of an operation.
    fn recorded(&self, operation: &str) -> Vec<String> {
        let mut calls = self.node.recorded();
        calls.retain(|call| call.operation.as_str() == operation);
        let resources = |call: &twinkeep_audit::call::Call| {
            call.resources.listed().iter().map(|one| format!("{one} ")).collect::<String>()
        };
        calls.iter().map(resources).collect()
    }

    async fn schedule(&self) -> Value {
        self.node.ok("operator", "GetSnapshotSchedule", json!({})).await["schedule"].clone()
    }
}

#[tokio::test]
async fn continuous_is_the_default_and_is_kept_unless_given() {
    let backup = Backup::with(json!({})).await;
    backup.node.ok("operator", SET, json!({"keep": 5})).await;
    backup.node.clock.advance(Duration::from_secs(90));
    let schedule = backup.schedule().await;
    assert_eq!(schedule["continuous"], true, "{schedule}");
    let log = &schedule["log"];
    assert!(log["lagging"] == true && log["awaitsSnapshot"] == true, "{log}");

    backup.node.ok("operator", SET, json!({"continuous": false})).await;
    backup.node.ok("operator", SET, json!({"keep": 6})).await;
    assert!(backup.schedule().await["log"].is_null() && backup.record().is_none());
}

#[tokio::test]
async fn idle_cluster_uploads_every_two_minutes() {
    let backup = Backup::with(json!({"continuous": true})).await;
    // Otherwise the monotonic time, which paces uploads and reports, would ignore `advance`.
    backup.node.clock.stop();
    backup.lead().await;
    let index = backup.snapshot().unwrap().index;
    until_value(|| backup.record().unwrap().head.unwrap(), |head| head.last >= index).await;
    let settled = backup.objects();
    backup.pass(50).await;
    assert_eq!(backup.objects(), settled);
    backup.pass(70).await;
    assert_eq!(backup.objects().len(), settled.len() + 1, "{:?}", backup.objects());
    assert_eq!(backup.names(&format!("snapshots/{CLUSTER}")).len(), 1);
}

#[tokio::test]
async fn missing_entry_begins_a_chain_and_a_snapshot() {
    let backup = Backup::with(json!({"continuous": true})).await;
    backup.lead().await;
    let lost = backup.change();
    backup.node.cluster.purged.store(lost, Ordering::Relaxed);
    until_value(|| backup.record().unwrap(), |record| record.gap.is_some()).await;

    let LogBackup { head, gap, .. } = backup.pass(10).await;
    let (start, gap) = (head.unwrap().start, gap.unwrap());
    assert!(gap.after < lost && lost <= gap.until && gap.until == start, "{lost}: {gap:?}");
    assert!(backup.snapshot().unwrap().index >= start);
    assert!(backup.objects().contains(&(start, start)));
    let chains = backup.recorded("BackupChainStarted");
    assert!(chains.len() == 2 && chains[0].contains("cause/enabled"), "{chains:?}");
    assert!(chains[1].contains(&format!("gap/{}-{start}", gap.after + 1)), "{chains:?}");
    assert_eq!(backup.schedule().await["log"]["gapUntilUnixMs"], gap.until_ms.to_string());
}

#[tokio::test]
async fn emptied_bucket_begins_a_chain_and_a_snapshot() {
    let empty = |repeats_set: bool| async move {
        let backup = Backup::with(json!({"continuous": true})).await;
        backup.node.clock.stop();
        backup.lead().await;
        let lost = backup.snapshot().unwrap();
        for folder in ["snapshot-log", "snapshots"] {
            fs::rename(backup.path("disk").join(folder), backup.path(folder)).unwrap();
        }
        if repeats_set {
            backup.node.ok("operator", SET, json!({"continuous": true})).await;
        } else {
            backup.node.clock.advance(Duration::from_secs(300));
        }

        let saved = until_value(|| backup.snapshot().unwrap(), |snapshot| *snapshot != lost).await;
        let LogBackup { head, gap, .. } = backup.record().unwrap();
        let (start, gap) = (head.unwrap().start, gap.unwrap());
        assert_eq!((gap.after, gap.until, gap.from_ms), (lost.index, start, lost.saved_ms()));
        assert!(lost.index < start && start <= saved.index, "{lost}, {start}, {saved}");
        assert_eq!(backup.names(&format!("snapshots/{CLUSTER}")), [saved.to_string()]);
        backup.until_shipped(saved.index).await;
        let chains = backup.recorded("BackupChainStarted");
        assert!(chains.last().unwrap().contains("cause/gap"), "{chains:?}");
    };
    tokio::join!(Box::pin(empty(false)), Box::pin(empty(true)));
}

#[tokio::test]
async fn root_rotation_begins_a_snapshot_and_a_chain() {
    let rotate = |continuous: bool| async move {
        let backup = Backup::with(json!({"continuous": continuous})).await;
        backup.lead().await;
        backup.node.cluster.rotate_root();
        until_value(|| backup.snapshot().unwrap(), |snapshot| snapshot.root.is_some()).await;
        backup
    };
    let (snapshots_only, continuous) =
        tokio::join!(Box::pin(rotate(false)), Box::pin(rotate(true)));
    assert!(snapshots_only.names("snapshot-log").is_empty());
    let LogBackup { head, gap, .. } = continuous.record().unwrap();
    assert_eq!((head.unwrap().epoch.get(), gap), (2, None));
    let chains = continuous.recorded("BackupChainStarted");
    assert!(chains.len() == 2 && chains[1].contains("cause/root-rotation"), "{chains:?}");
}

#[tokio::test]
async fn next_leader_continues_the_chain_after_a_bucket_outage() {
    let backup = Backup::with(json!({"continuous": true})).await;
    let first_leader = backup.lead().await;
    fs::remove_file(backup.path("mount")).unwrap();
    let written = backup.change();
    let failing = until_value(|| backup.record().unwrap(), |record| record.failure.is_some()).await;
    assert!(failing.head.as_ref().unwrap().last < written, "{failing:?}");
    let log = backup.schedule().await["log"].clone();
    assert!(log["lastError"].as_str().unwrap().contains("cannot ship the log"), "{log}");

    first_leader.abort();
    symlink("disk", backup.path("mount")).unwrap();
    backup.lead().await;
    let record = until_value(|| backup.record().unwrap(), |record| record.failure.is_none()).await;
    let (before, head) = (failing.head.unwrap(), record.head.unwrap());
    assert!(head.start == before.start && head.last >= written && record.gap.is_none(), "{head:?}");
    assert!(backup.objects().contains(&(before.last, head.last)), "{:?}", backup.objects());
}

#[tokio::test]
async fn retention_deletes_the_log_with_its_snapshot() {
    let backup = Backup::with(json!({"continuous": true, "keep": 2})).await;
    backup.lead().await;
    let next_day = async || {
        let index = backup.change();
        backup.node.clock.advance(Duration::from_secs(86_400));
        let saved =
            until_value(|| backup.snapshot().unwrap(), |snapshot| snapshot.index >= index).await;
        saved.index
    };
    let first = backup.until_shipped(backup.snapshot().unwrap().index).await;
    let second = next_day().await;
    backup.until_shipped(second).await;
    next_day().await;

    let is_gone = |objects: &Vec<(u64, u64)>| !first.iter().any(|old| objects.contains(old));
    until_value(|| backup.objects(), is_gone).await;
    // The oldest snapshot that is left still has its log.
    backup.until_shipped(second).await;
    assert_eq!(backup.names(&format!("snapshots/{CLUSTER}")).len(), 2);
    let names_index = |all: &Vec<String>| all.concat().contains(&format!("before/{second} "));
    until_value(|| backup.recorded("BackupLogDeletion"), names_index).await;
}

#[tokio::test]
async fn retention_keeps_the_end_of_a_log_that_has_not_reached_the_only_snapshot() {
    let backup = Backup::with(json!({"continuous": true, "keep": 1})).await;
    backup.node.clock.stop();
    backup.lead().await;
    let shipped = backup.change();
    backup.until_shipped(shipped).await;
    backup.node.clock.advance(Duration::from_secs(10));
    until_value(|| backup.record().unwrap().head.unwrap(), |head| head.last >= shipped).await;
    backup.node.cluster.is_log_stuck.store(true, Ordering::Relaxed);
    let (earlier, index) = (backup.recorded("BackupLogDeletion").len(), backup.change());
    backup.node.clock.advance(Duration::from_secs(86_400));

    until_value(|| backup.snapshot().unwrap(), |snapshot| snapshot.index >= index).await;
    until_value(|| backup.recorded("BackupLogDeletion").len(), |count| *count > earlier).await;
    let (head, objects) = (backup.record().unwrap().head.unwrap(), backup.objects());
    assert!(objects.iter().any(|(_, last)| *last == head.last), "{head:?}: {objects:?}");
}

#[tokio::test]
async fn forged_incarnation_is_no_failure_of_the_schedule() {
    let backup = Backup::with(json!({"continuous": true})).await;
    backup.node.clock.stop();
    backup.lead().await;
    let folder = backup.path(&format!("disk/snapshot-log/{CLUSTER}/incarnation-9"));
    let object = folder.join(format!("{:020}_{:020}_{:016x}.log", 5, 5, 0));
    fs::create_dir(&folder).unwrap();
    let until_reported = async |is_reported: bool| {
        backup.node.clock.advance(Duration::from_secs(300));
        let schedule = || Backups::current(&*backup.node.control.view()).unwrap().schedule.unwrap();
        until_value(schedule, |schedule| schedule.failure.is_some() == is_reported).await
    };
    // A loop of links cannot be read, so the name counts.
    symlink(".", folder.join("loop")).unwrap();
    fs::write(object, "forged").unwrap();
    let failure = until_reported(true).await.failure.unwrap();
    assert!(failure.message.contains("incarnation 9"), "{failure:?}");

    fs::remove_file(folder.join("loop")).unwrap();
    until_reported(false).await;
}

#[tokio::test]
async fn leaving_a_bucket_is_marked_only_if_a_later_incarnation_has_used_it() {
    for (incarnation, markers) in [(1, 0), (2, 1)] {
        let backup = Backup::with(json!({})).await;
        let name = format!("20270115T080000Z_incarnation-{incarnation}_index-42.snapshot");
        let folder = backup.path(&format!("disk/snapshots/{CLUSTER}"));
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join(name), "snapshot").unwrap();
        let marked = || backup.names(&format!("snapshots/{CLUSTER}/departures")).len();
        backup.node.ok("operator", SET, json!({"keep": 40})).await;
        assert_eq!(marked(), 0);
        let other = format!("file://{}", backup.path("other").display());
        backup.node.ok("operator", SET, json!({"bucket": other, "replace": true})).await;
        assert_eq!(marked(), markers);
    }
}

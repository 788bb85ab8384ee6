//! Continuous backup of a development cluster, through the command line.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde::Deserialize;

use crate::{Cluster, eventually, unix_ms};

/// The flag for the bundle from `init`.
pub const FIRST_BUNDLE: &str = "--bundle callers/recovery-bundle";
/// The folder of [`Backup::local`], relative to the cluster's.
pub const LOCAL_FOLDER: &str = "buckets/backup";
/// The command on a machine that knows no cluster.
const OFFLINE: &str = "TWINKEEP_HOME=$PWD/empty twinkeep backup";
/// Half of the time between two uploads.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A cluster's backup in one bucket.
#[derive(Debug)]
pub struct Backup<'a> {
    cluster: &'a Cluster,
    /// `--bucket` and the credential's flags.
    bucket: String,
}

/// What `verify --bucket` reports about an intact backup.
#[derive(Debug, Deserialize)]
pub struct Verified {
    /// The name of the newest snapshot.
    pub snapshot: String,
    /// The last log entry in the backup.
    pub last_index: u64,
    /// The last signed time.
    pub complete_until_unix_ms: u64,
    /// Ranges that no chain covers.
    pub gaps: Vec<serde_json::Value>,
}

impl<'a> Backup<'a> {
    /// Describes the backup that these flags locate.
    #[must_use]
    pub fn at(cluster: &'a Cluster, bucket: String) -> Self {
        Self { cluster, bucket }
    }

    /// Describes a backup in a folder, relative to the cluster's.
    #[must_use]
    pub fn in_folder(cluster: &'a Cluster, folder: &str) -> Self {
        Self::at(cluster, format!("--bucket file://$PWD/{folder}"))
    }

    /// Describes a backup in [`LOCAL_FOLDER`], to which the nodes may write.
    #[must_use]
    pub fn local(cluster: &'a Cluster) -> Self {
        Self::in_folder(cluster, LOCAL_FOLDER)
    }

    /// Turns continuous backup on, and waits for its snapshot and chain. No periodic snapshot
    /// follows.
    pub fn enable(&self) -> anyhow::Result<Verified> {
        let set = format!("schedule set {} --interval 30d --continuous", self.bucket);
        eventually(|| self.cluster.succeeds(&format!("twinkeep backup {set}")))?;
        self.pin_keys()?;
        self.until_complete()
    }

    /// Saves the cluster's audit keys as `audit.pem`.
    pub fn pin_keys(&self) -> anyhow::Result<()> {
        eventually(|| self.cluster.succeeds("twinkeep audit public-key --all >audit.pem")).map(drop)
    }

    /// Waits until the backup has every write so far. Creates keys meanwhile, because an idle
    /// cluster signs a new time only every two minutes.
    pub fn until_complete(&self) -> anyhow::Result<Verified> {
        let now_ms = unix_ms();
        let verified = eventually(|| {
            self.cluster.create_key()?;
            std::thread::sleep(POLL_INTERVAL);
            let verified = self.verify("")?;
            ensure!(verified.complete_until_unix_ms > now_ms, "at {now_ms}: {verified:?}");
            Ok(verified)
        });
        verified.with_context(|| {
            let schedule = self.cluster.shell("twinkeep backup schedule show");
            format!("the backup lags: {schedule:?}\n{}", self.cluster.last_messages())
        })
    }

    /// Runs `verify --bucket`, which must succeed.
    pub fn verify(&self, flags: &str) -> anyhow::Result<Verified> {
        let json =
            self.cluster.succeeds(&self.verify_command(&format!("--output json {flags}")))?;
        serde_json::from_str(&json).with_context(|| format!("unexpected report: {json}"))
    }

    /// Returns the command line of `verify --bucket`.
    #[must_use]
    pub fn verify_command(&self, flags: &str) -> String {
        format!("{OFFLINE} verify {} --public-key audit.pem {flags}", self.bucket)
    }

    /// Returns the command line of `restore --bucket`. `flags` must include the bundles.
    #[must_use]
    pub fn restore_command(&self, flags: &str) -> String {
        let identities = "--identity operator-1.age --identity operator-2.age";
        format!("{OFFLINE} restore {} {identities} {flags}", self.bucket)
    }

    /// Returns a script that deletes the data of the stopped node a1, and restores there.
    #[must_use]
    pub fn restore_on_a1(&self, flags: &str) -> String {
        let restore = self.restore_command(&format!("--config a1/twinkeepd.toml {flags}"));
        format!("rm -rf a1/data; {restore}")
    }
}

/// A log object in a folder. It holds the entries `after + 1..=last`.
#[derive(Debug)]
pub struct LogObject {
    /// Its file.
    pub path: PathBuf,
    /// The entry before its first.
    pub after: u64,
    /// Its last entry.
    pub last: u64,
}

/// Lists the log objects below a folder, in log order.
pub fn log_objects(folder: &Path) -> anyhow::Result<Vec<LogObject>> {
    let mut objects = Vec::new();
    for entry in folder.read_dir().with_context(|| folder.display().to_string())? {
        let path = entry?.path();
        if path.is_dir() {
            objects.extend(log_objects(&path)?);
        } else {
            objects.extend(log_object(path));
        }
    }
    objects.sort_by_key(|object| (object.last, object.after));
    Ok(objects)
}

fn log_object(path: PathBuf) -> Option<LogObject> {
    let (last, rest) = path.file_name()?.to_str()?.strip_suffix(".log")?.split_once('_')?;
    let (last, after) = (last.parse().ok()?, rest.split_once('_')?.0.parse().ok()?);
    Some(LogObject { path, after, last })
}

//! `twinkeep backup verify`. Whatever needs the root key runs in `twinkeepd`.

use std::path::PathBuf;
use std::time::Duration;

use twinkeep_core::id::{ClusterId, Incarnation};

use super::restore::Arguments;
use super::verify_bucket;
use crate::commands::audit::bucket::Credential;
use crate::commands::audit::values;
use crate::system::programs::twinkeepd;
use crate::ui::outcome::Outcome;
use crate::ui::output::Format;
use crate::ui::parse::now_ms;

/// A saved snapshot and the credentials that decrypt it, or a bucket and its public keys.
#[derive(Debug, clap::Args)]
pub(crate) struct Verify {
    /// The saved snapshot.
    #[arg(required_unless_present = "bucket")]
    file: Option<PathBuf>,
    /// The recovery bundle that was current when the snapshot was saved.
    #[arg(long, value_name = "FILE", required_unless_present = "bucket")]
    bundle: Option<PathBuf>,
    /// An operator's key file. Repeat until the bundle's threshold is met.
    #[arg(long = "identity", value_name = "FILE", required_unless_present = "bucket")]
    identities: Vec<PathBuf>,
    /// Check the backup at this URL instead: its signatures, completeness and age, and the hash of
    /// its newest snapshot. Needs --public-key, and no secret of the cluster.
    #[arg(long, value_name = "URL", requires = "public_key")]
    #[arg(conflicts_with_all = ["file", "bundle", "identities"])]
    bucket: Option<String>,
    #[command(flatten)]
    credential: Credential,
    /// The cluster's audit keys, from `twinkeep audit public-key --all`. Can be repeated.
    #[arg(long, value_name = "FILE", conflicts_with = "file")]
    public_key: Vec<PathBuf>,
    /// The cluster, if several clusters share the URL.
    #[arg(long, value_name = "ID", conflicts_with = "file")]
    cluster_id: Option<ClusterId>,
    /// Fail if the log's last signed time is older than this. Without continuous backup, the newest
    /// snapshot's date counts.
    #[arg(long, value_name = "DURATION", default_value = "5m", conflicts_with = "file")]
    #[arg(value_parser = values::seconds)]
    max_age: u64,
    /// Download and check every snapshot and log object, also of earlier incarnations.
    #[arg(long, conflicts_with = "file")]
    all: bool,
    /// Accept that a lifecycle rule or an operator deletes objects from before this time: an age
    /// such as 30d, or a date. Deletions by the schedule's --keep need no flag.
    #[arg(long, value_name = "AGE|TIME", requires = "all", conflicts_with = "file")]
    #[arg(value_parser = past_ms)]
    expired_before: Option<u64>,
    /// Accept that this incarnation's objects were deleted, such as a test copy's. Can be repeated.
    #[arg(long = "skip-incarnation", value_name = "N", requires = "all", conflicts_with = "file")]
    skipped: Vec<Incarnation>,
}

/// A time in the future would excuse every deletion.
fn past_ms(text: &str) -> Result<u64, &'static str> {
    Some(values::past_ms(text)?).filter(|ms| *ms <= now_ms()).ok_or("give a time in the past")
}

impl Verify {
    pub(crate) async fn run(self, format: Format) -> anyhow::Result<Outcome> {
        if let Some(url) = &self.bucket {
            let (bucket, max_age) = (self.credential.open(url)?, Duration::from_secs(self.max_age));
            let (cluster, keys) = (self.cluster_id, &self.public_key);
            return verify_bucket::run(
                bucket,
                cluster,
                keys,
                max_age,
                self.all,
                (self.expired_before, &self.skipped),
                format,
            )
            .await;
        }
        let mut arguments = Arguments::new("snapshot-verify");
        arguments.values("--bundle", self.bundle);
        arguments.values("--identity", self.identities);
        twinkeepd(format, "report", arguments.with_file(self.file))
    }
}

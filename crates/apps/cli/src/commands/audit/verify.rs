//! `twinkeep audit verify`.

use std::io::{self, Write};
use std::path::PathBuf;

use anyhow::Context as _;
use twinkeep_audit::signed::PublicKey;
use twinkeep_core::id::InstanceId;
use twinkeep_delivery::{Range, Report};
use twinkeep_files::input;

use super::bucket::Credential;
use super::values;
use crate::system::programs;
use crate::ui::outcome::Outcome;
use crate::ui::output::{Format, Show, plain, show, shown, time};

/// Verify a node's audit directory or a bucket, without a cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct Verify {
    /// The `audit` directory in a node's data directory, or a copy of it.
    #[arg(required_unless_present = "bucket")]
    folder: Option<PathBuf>,
    /// The URL that delivery was enabled with. Needs --public-key.
    #[arg(long, value_name = "URL", conflicts_with = "folder", requires = "public_key")]
    bucket: Option<String>,
    /// The cluster's audit keys, from `twinkeep audit public-key --all`. Can be repeated.
    #[arg(long, value_name = "FILE")]
    public_key: Vec<PathBuf>,
    /// Check only this instance's own trail, by id.
    #[arg(long, value_name = "ID", conflicts_with = "folder")]
    instance: Option<InstanceId>,
    /// Ignore earlier periods, such as those that a lifecycle rule has deleted.
    #[arg(long, value_name = "WHEN", value_parser = values::past_ms, conflicts_with = "folder")]
    since: Option<u64>,
    /// Fail unless the trail is complete up to this time, and from --since if that is given. `2h`
    /// is two hours ago.
    #[arg(long, value_name = "WHEN", value_parser = values::past_ms, conflicts_with = "folder")]
    until: Option<u64>,
    #[command(flatten)]
    credential: Credential,
}

impl Verify {
    pub(super) async fn run(self, format: Format) -> anyhow::Result<Outcome> {
        let Some(url) = &self.bucket else {
            let key = self.public_key.into_iter().flat_map(|path| ["--public-key".into(), path]);
            let arguments = ["audit-verify".into()].into_iter().chain(self.folder).chain(key);
            return programs::twinkeepd(format, "report", arguments.map(PathBuf::into_os_string));
        };
        let keys = read_keys(&self.public_key)?;
        values::check_since(self.since)?;
        let range = Range { instance: self.instance, since_ms: self.since, until_ms: self.until };
        let report = twinkeep_delivery::verify(&self.credential.open(url)?, &keys, range)
            .await
            .context("cannot read the bucket")?;
        show(format, &Verified(&report))?;
        Ok(Outcome::done_or_failed(report.intact))
    }
}

/// Reads the audit keys in the files of `--public-key`.
pub(crate) fn read_keys(paths: &[PathBuf]) -> anyhow::Result<Vec<PublicKey>> {
    let mut keys = Vec::new();
    for path in paths {
        let read = || anyhow::Ok(PublicKey::all(&input::text(path)?)?);
        keys.extend(read().with_context(|| format!("cannot read {}", shown(path)))?);
    }
    Ok(keys)
}

#[derive(serde::Serialize)]
#[serde(transparent)]
struct Verified<'a>(&'a Report);

impl Show for Verified<'_> {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let report = self.0;
        for trail in &report.trails {
            let nodes: Vec<_> = trail.nodes.iter().map(u64::to_string).collect();
            let restore = trail.restore.as_ref().map(|id| format!(", restore {id}"));
            writeln!(out, "{}, {}{}", trail.scope, trail.destination, restore.unwrap_or_default())?;
            writeln!(
                out,
                "  {} records in {} manifests of nodes {}",
                trail.records,
                trail.manifests,
                nodes.join(", ")
            )?;
            writeln!(
                out,
                "  complete from {} until {}",
                time(trail.from_unix_ms),
                time(trail.complete_until_unix_ms)
            )?;
            trail
                .disabled
                .iter()
                .try_for_each(|disabled| writeln!(out, "  disabled {disabled}"))?;
            trail.gaps.iter().try_for_each(|gap| writeln!(out, "  signed gap: {}", plain(gap)))?;
        }
        for name in &report.unverified {
            writeln!(out, "unverified, not evidence: {}", plain(name))?;
        }
        report
            .findings
            .iter()
            .try_for_each(|finding| writeln!(out, "finding: {}", plain(finding)))?;
        match report.findings.len() {
            0 => writeln!(out, "intact"),
            findings => writeln!(out, "not intact: {findings} findings"),
        }
    }
}

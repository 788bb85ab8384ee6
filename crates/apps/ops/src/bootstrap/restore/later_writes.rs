//! Notices that an old node has written to the backup since the restore, as it does after a move
//! that was cancelled. Later runs do not read the backup again, so they would lose those writes.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use tokio::time::timeout;
use twinkeep_cli_base::ui::output::shown;
use twinkeep_core::id::ClusterId;
use twinkeep_delivery::{Access, Bucket, BucketUrl, log, snapshots};

use super::super::output_dir::OutputDir;
use super::RestoreFlags;

/// The [`Ends`] before the restore, in JSON. It is `null` if this machine could not list them.
const FILE: &str = "backup-ends";
const LIST_MAX: Duration = Duration::from_secs(60);
const REMEDY: &str = "stop the restored nodes, move their data directories away, and restore again \
                      (with bootstrap, into a new --out)";

/// The last log index that the names in a backup claim for each incarnation.
type Ends = BTreeMap<u64, u64>;

/// Saves where the incarnations end that the restore is about to read.
pub(super) async fn record(
    out: &OutputDir,
    flags: &RestoreFlags,
    source: &Access,
    cluster: ClusterId,
) -> anyhow::Result<()> {
    // Only the node's host must be able to reach the backup. The check then asks the user.
    let mut ends = list(source, cluster).await.ok();
    if let Some(ends) = &mut ends {
        ends.retain(|incarnation, _| flags.is_former(*incarnation));
    }
    out.write(&out.path(FILE), &serde_json::to_string(&ends)?)
}

/// Fails if one of those incarnations has grown, or if this machine cannot tell. `source` is needed
/// only until the user has deleted [`FILE`].
pub(in super::super) async fn check(
    out: &OutputDir,
    source: impl FnOnce() -> anyhow::Result<Access>,
) -> anyhow::Result<()> {
    let Some(text) = out.read(FILE)? else { return Ok(()) };
    let compare = async {
        let before = serde_json::from_str::<Option<Ends>>(&text)?;
        let before = before.context("this machine could not list the backup at that time")?;
        let cluster = out.read(OutputDir::CLUSTER_ID)?.unwrap_or_default().trim().parse()?;
        let mut ends = list(&source()?, cluster).await?.into_iter();
        anyhow::Ok(ends.find(|(number, end)| before.get(number).is_some_and(|old| end > old)))
    };
    match compare.await {
        Ok(None) => Ok(()),
        Ok(Some((incarnation, _))) => bail!(
            "the backup has later entries of incarnation {incarnation} than the restore has read: \
             an old node has run since, or the copy was not complete. The restored cluster lacks \
             those keys, secrets and revocations. To include them, {REMEDY}. To continue without \
             them, delete {}",
            shown(&out.path(FILE))
        ),
        Err(error) => bail!(
            "cannot check whether an old node has run since the restore: {error:#}. Let this \
             machine list the backup. If you know that no old node has run, delete {}. If one \
             has, {REMEDY}",
            shown(&out.path(FILE))
        ),
    }
}

async fn list(source: &Access, cluster: ClusterId) -> anyhow::Result<Ends> {
    ensure!(
        matches!(source.url, BucketUrl::Directory(_)) || !source.access_key_id.is_empty(),
        "--access-key-id was not given"
    );
    let listed = async {
        let (bucket, mut ends) = (Bucket::open(source)?, Ends::new());
        for stored in snapshots::list(&bucket, Some(cluster)).await? {
            let end = ends.entry(stored.name.incarnation.get()).or_default();
            *end = stored.name.index.max(*end);
        }
        ensure!(!ends.is_empty(), "this machine finds no snapshot in the backup");
        for folder in log::folders(&bucket, cluster).await? {
            let end = ends.entry(folder.incarnation.get()).or_default();
            *end = log::last_listed(&bucket, folder, *end).await?;
        }
        Ok(ends)
    };
    timeout(LIST_MAX, listed).await.context("the bucket does not respond")?
}

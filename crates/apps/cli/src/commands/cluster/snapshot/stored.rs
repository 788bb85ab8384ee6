//! `twinkeep backup list` and `download`. They read the bucket and need no cluster or context.

use std::io::{self, Write};
use std::path::PathBuf;
use std::pin::pin;

use anyhow::{Context as _, ensure};
use clap::builder::{PathBufValueParser, TypedValueParser as _};
use futures::TryStreamExt as _;
use serde::Serialize;
use tokio::io::AsyncWriteExt as _;
use twinkeep_core::id::ClusterId;
use twinkeep_delivery::Bucket;
use twinkeep_delivery::snapshots::{self, Stored};

use super::FIRST_ROOT_KEY;
use crate::commands::audit::bucket::Credential;
use crate::system::draft::Draft;
use crate::ui::exit::Usage;
use crate::ui::output::{Format, Show, columns, show, shown, time};

pub(super) const NONE_FOUND: &str =
    "no snapshot was found; give the URL that the schedule used, with the same prefix";

#[derive(Debug, clap::Args)]
pub(crate) struct Source {
    /// The URL that was given to `schedule set`. Without --access-key-id, the credential comes from
    /// the `AWS_*` variables.
    #[arg(long, value_name = "URL")]
    bucket: String,
    #[command(flatten)]
    credential: Credential,
    /// Only snapshots of this cluster, if several clusters share the URL.
    #[arg(long, value_name = "ID")]
    cluster_id: Option<ClusterId>,
}

impl Source {
    async fn open(self) -> anyhow::Result<(Bucket, Vec<Stored>)> {
        let bucket = self.credential.open(&self.bucket)?;
        let listed =
            snapshots::list(&bucket, self.cluster_id).await.context("cannot list the bucket")?;
        Ok((bucket, listed))
    }

    pub(super) async fn list(self, format: Format) -> anyhow::Result<()> {
        let (_, listed) = self.open().await?;
        show(format, &Listing { snapshots: listed.into_iter().map(Entry::of).collect() })
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct Download {
    /// Output file. An existing file is never overwritten.
    #[arg(value_parser = PathBufValueParser::new().try_map(super::not_stdout))]
    file: PathBuf,
    #[command(flatten)]
    source: Source,
    /// The snapshot's name, as `list` shows it. Default: the newest.
    #[arg(long)]
    name: Option<String>,
}

impl Download {
    pub(super) async fn run(self, format: Format) -> anyhow::Result<()> {
        let Self { file, source, name } = self;
        ensure!(!file.exists(), "{} already exists; choose another file", shown(&file));
        let (bucket, listed) = source.open().await?;
        let stored = select(&listed, name.as_deref())?;
        let draft = Draft::beside(&file, false)?;
        let (mut out, mut parts) = (draft.writer()?, pin!(snapshots::read(&bucket, stored)));
        while let Some(part) =
            parts.try_next().await.with_context(|| format!("cannot download {}", stored.name))?
        {
            out.write_all(&part).await.context("cannot write the snapshot")?;
        }
        out.flush().await.context("cannot write the snapshot")?;
        draft.finish(out).await?;
        let same_cluster = listed.iter().filter(|other| other.name.cluster == stored.name.cluster);
        let highest = same_cluster.map(|other| other.name.incarnation).max();
        if let Some(highest) = highest.filter(|highest| *highest > stored.name.incarnation) {
            eprintln!(
                "twinkeep: the cluster later reached incarnation {highest}; restore with a higher \
                 --incarnation"
            );
        }
        show(format, &Downloaded { file, snapshot: Entry::of(stored) })
    }
}

/// Returns the named snapshot of a sorted listing, or the newest if that is unambiguous.
fn select(listed: &[Stored], name: Option<&str>) -> anyhow::Result<Stored> {
    ensure!(!listed.is_empty(), NONE_FOUND);
    let matches: Vec<_> = listed
        .iter()
        .filter(|one| name.is_none_or(|name| one.name.to_string() == name.trim()))
        .collect();
    let see = "see `twinkeep backup list`";
    let last =
        **matches.last().with_context(|| format!("--name: no snapshot has this name; {see}"))?;
    ensure!(
        matches.iter().all(|one| one.name.cluster == last.name.cluster),
        Usage(format!("the bucket has snapshots of several clusters; give --cluster-id, {see}"))
    );
    // A wrong clock, or a restored copy that wrote to the same bucket.
    ensure!(
        matches.iter().all(|one| one.name.saved_s <= last.name.saved_s),
        Usage(format!(
            "the latest snapshot by date is not the latest by log position; give --name, {see}"
        ))
    );
    Ok(last)
}

#[derive(Debug, Serialize)]
struct Entry {
    name: String,
    cluster_id: String,
    incarnation: u64,
    index: u64,
    saved_unix_ms: u64,
    root_key: String,
    bytes: u64,
}

impl Entry {
    fn of(Stored { name, bytes }: Stored) -> Self {
        Self {
            name: name.to_string(),
            cluster_id: name.cluster.to_string(),
            incarnation: name.incarnation.get(),
            index: name.index,
            saved_unix_ms: name.saved_ms(),
            root_key: name
                .root
                .map_or_else(|| FIRST_ROOT_KEY.to_owned(), |label| label.to_string()),
            bytes,
        }
    }
}

#[derive(Debug, Serialize)]
struct Listing {
    snapshots: Vec<Entry>,
}

impl Show for Listing {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.snapshots.is_empty() {
            return writeln!(out, "{NONE_FOUND}");
        }
        let row = |one: &Entry| {
            [one.cluster_id.clone(), one.name.clone(), one.bytes.to_string(), one.root_key.clone()]
        };
        columns(
            out,
            ["CLUSTER", "NAME", "BYTES", "BUNDLE"],
            &self.snapshots.iter().map(row).collect::<Vec<_>>(),
        )
    }
}

#[derive(Debug, Serialize)]
struct Downloaded {
    file: PathBuf,
    #[serde(flatten)]
    snapshot: Entry,
}

impl Show for Downloaded {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let Entry { cluster_id, incarnation, index, saved_unix_ms, root_key, bytes, .. } =
            &self.snapshot;
        let (file, saved) = (shown(&self.file), time(*saved_unix_ms));
        writeln!(
            out,
            "downloaded {file} ({bytes} bytes): cluster {cluster_id}, incarnation {incarnation}, \
             up to log entry {index}, {saved}, root key {root_key}"
        )?;
        writeln!(
            out,
            "verify it now: twinkeep backup verify {file} --bundle <file> --identity <file>…"
        )
    }
}

#[cfg(test)]
mod tests {
    use twinkeep_core::id::Incarnation;

    use super::*;

    #[test]
    fn newest_snapshot_is_the_default_only_if_unambiguous() {
        let stored = |cluster, index, saved_s| {
            let (cluster, incarnation) = (ClusterId::from_bytes([cluster; 16]), Incarnation::FIRST);
            Stored {
                name: snapshots::Name { cluster, incarnation, index, saved_s, root: None },
                bytes: 1,
            }
        };
        let (old, new) = (stored(1, 1, 10), stored(1, 2, 20));
        assert_eq!(select(&[old, new], None).unwrap(), new);
        assert!(select(&[old, new], Some("")).is_err() && select(&[], None).is_err());
        for (other, flag) in [(stored(2, 3, 30), "--cluster-id"), (stored(1, 3, 5), "--name")] {
            assert!(select(&[old, other], None).unwrap_err().to_string().contains(flag));
            assert_eq!(select(&[old, other], Some(&old.name.to_string())).unwrap(), old);
        }
    }
}

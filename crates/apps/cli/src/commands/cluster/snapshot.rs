//! `twinkeep backup …`: saves a snapshot of the whole cluster, and restores a new cluster
//! from a snapshot.

mod restore;
pub(super) mod schedule;
mod stored;
mod verify;
mod verify_bucket;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use serde::Serialize;
use tokio::fs::File;
use tokio::io::AsyncWriteExt as _;
use twinkeep_client::{Answers, Client, Error, v1};

use crate::context::Context;
use crate::system::draft::Draft;
use crate::system::interrupt;
use crate::ui::outcome::Outcome;
use crate::ui::output::{Show, plain, show, time};

/// How long a node may take to create the snapshot and start sending it, unless `--timeout` is set.
const CREATION_MAX: Duration = Duration::from_secs(60);
/// How often a long copy says how far it is.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Shown as the label of a snapshot from before the first root key rotation, which has none.
const FIRST_ROOT_KEY: &str = "1";

/// Saves and restores copies of the whole cluster.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Snapshot {
    /// Save a point-in-time snapshot of the cluster to a file. Decrypting the file requires the
    /// recovery bundle.
    Save {
        /// Output file. An existing file is never overwritten.
        #[arg(value_parser = clap::builder::TypedValueParser::try_map(
            clap::builder::PathBufValueParser::new(),
            not_stdout
        ))]
        file: PathBuf,
    },
    /// Save snapshots to a bucket on a schedule.
    #[command(subcommand)]
    Schedule(schedule::Schedule),
    /// List the scheduled snapshots in a bucket. Needs no running cluster.
    List(stored::Source),
    /// Download a scheduled snapshot from a bucket. Needs no running cluster.
    Download(stored::Download),
    /// Decrypt and verify a whole snapshot with the recovery bundle, or check a continuous backup
    /// with a public key. Writes nothing.
    Verify(Box<verify::Verify>),
    /// Restore a cluster from a snapshot or a bucket, offline, on a fresh node that is not running.
    Restore(Box<restore::Restore>),
    /// Test a backup: restore it into a scratch directory, open every software key and secret, and
    /// delete the directory. Takes the options of `restore`, but writes no shares or certificates.
    Rehearse(Box<restore::Rehearse>),
}

fn not_stdout(file: PathBuf) -> Result<PathBuf, &'static str> {
    if file.as_os_str() == "-" {
        Err("a snapshot is saved to a file, not to standard output")
    } else {
        Ok(file)
    }
}

impl Snapshot {
    /// Runs the command.
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<Outcome> {
        match self {
            Self::Save { file } => {
                interrupt::until(save(context, &file)).await.map(|()| Outcome::Done)
            }
            Self::Schedule(schedule) => Box::pin(schedule.run(context)).await,
            Self::List(source) => source.list(context.format()).await.map(|()| Outcome::Done),
            Self::Download(download) => {
                interrupt::until(download.run(context.format())).await.map(|()| Outcome::Done)
            }
            Self::Verify(verify) => Box::pin(verify.run(context.format())).await,
            Self::Restore(restore) => restore.run(context.format()),
            Self::Rehearse(rehearse) => rehearse.run(context.format()),
        }
    }
}

async fn save(context: &Context, file: &Path) -> anyhow::Result<()> {
    if file.exists() {
        bail!("{} already exists; choose another file", file.display());
    }
    let draft = Draft::beside(file, false)?;
    let mut out = draft.writer()?;
    let (client, configured) = context.connect()?;
    let client = if context.has_timeout() { client } else { client.with_deadline(CREATION_MAX) };
    let nodes: Vec<_> = context.pinned().map_or(configured, |pinned| vec![pinned.to_owned()]);
    let saved = copy(&client, &nodes, &mut out).await?;
    draft.finish(out).await?;
    show(context.format(), &Saved { file: file.to_owned(), ..saved })
}

/// Fetches the snapshot from the first node that responds. Only one node is asked at a time, since
/// a snapshot is expensive.
async fn copy(client: &Client, nodes: &[String], out: &mut File) -> anyhow::Result<Saved> {
    let mut last = None;
    for address in nodes {
        let node =
            client.at(address).with_context(|| format!("`{address}` is not a valid address"))?;
        match node.save_snapshot(v1::SaveSnapshotRequest::default()).await {
            Ok(responses) => return receive(address, responses, out).await,
            // The node's disk may be full, or it may be saving another caller's snapshot.
            Err(error @ (Error::Unavailable { .. } | Error::Exhausted { .. })) => {
                last = Some(error);
            }
            Err(error) => return Err(error.into()),
        }
    }
    match last {
        Some(error) => Err(error.into()),
        None => bail!("no node is configured"),
    }
}

async fn receive(
    address: &str,
    mut responses: Answers<v1::SaveSnapshotResponse>,
    out: &mut File,
) -> anyhow::Result<Saved> {
    let first = responses.next().await?.context("the node sent nothing")?;
    let about = first.snapshot.context("the node sent no snapshot metadata")?;
    let (mut bytes, mut told) = (0_u64, Instant::now());
    while let Some(response) = responses.next().await? {
        out.write_all(&response.data).await.context("cannot write the snapshot")?;
        bytes += response.data.len() as u64;
        if told.elapsed() >= PROGRESS_INTERVAL {
            eprintln!("snapshot: {} of about {} MiB", bytes >> 20, about.bytes >> 20);
            told = Instant::now();
        }
    }
    out.flush().await.context("cannot write the snapshot")?;
    Ok(Saved {
        file: PathBuf::new(),
        node: address.to_owned(),
        cluster_id: about.cluster_id,
        incarnation: about.incarnation,
        index: about.index,
        saved_unix_ms: about.saved_unix_ms,
        root_key: if about.root_key.is_empty() {
            FIRST_ROOT_KEY.to_owned()
        } else {
            about.root_key
        },
        bytes,
    })
}

/// The result of `backup save`.
#[derive(Debug, Serialize)]
struct Saved {
    file: PathBuf,
    node: String,
    cluster_id: String,
    incarnation: u64,
    index: u64,
    saved_unix_ms: u64,
    root_key: String,
    bytes: u64,
}

impl Show for Saved {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let Self { file, node, cluster_id, incarnation, index, saved_unix_ms, root_key, bytes } =
            self;
        writeln!(
            out,
            "saved {} ({bytes} bytes) from {node}: cluster {cluster_id}, incarnation \
             {incarnation}, up to log entry {index}, {}, root key {}",
            file.display(),
            time(*saved_unix_ms),
            plain(root_key)
        )?;
        writeln!(
            out,
            "verify it now: twinkeep backup verify {} --bundle <file> --identity <file>…",
            file.display()
        )
    }
}

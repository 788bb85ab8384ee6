//! The main calls of this build beside those of the build that `--against` names, by rate and by
//! instructions.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use twinkeep_client::v1::crypto_stream_request::Body;
use twinkeep_client::v1::{Algorithm, KeySpec};
use twinkeep_tests::Node;

use super::footprint::restart;
use super::requests::{self, ENCRYPT, ENCRYPT_BATCH};
use crate::bench::{Bench, Effort};
use crate::load::closed::Call;
use crate::load::sample::count;
use crate::load::tally::Tally;
use crate::load::window::Window;
use crate::load::wire::frame;
use crate::servers::cluster::{APP, Nodes};
use crate::subject::{Load, Subject};
use crate::system::cores;

/// The names of [`calls`], and the operations in each.
const CALLS: [(&str, f64); 6] = [
    ("unary Encrypt 1 KiB", 1.0),
    ("JSON Encrypt over HTTP/1.1", 1.0),
    ("signed AWS Encrypt over HTTP/1.1", 1.0),
    ("streamed Encrypt 1 KiB", 1.0),
    ("batch item of 32 B", 100.0),
    ("streamed Sign P-256", 1.0),
];

const WARM_UPS_MAX: usize = 5;

/// What callgrind counts, and one value for each.
const COUNTED: [&str; 2] = ["instructions", "allocations"];
type Counts = [f64; 2];

/// Only threads that run these modules are counted. The work of the others, such as heartbeats and
/// the compression of a full segment, depends on time and not on the calls. The second name is the
/// first in releases up to 0.3.0.
const CALL_MODULES: [&str; 3] =
    ["twinkeep_pipeline::steps::audit", "twinkeep_api::pipeline::audit", "twinkeep_audit::writer"];

/// Returns the calls at a node, with a `fraction` of their usual number in flight.
async fn calls(nodes: &Nodes, node: &Node, fraction: usize) -> anyhow::Result<[Subject; 6]> {
    let (grpc, key_id) = (nodes.server(node, APP)?, nodes.cluster().first_key()?);
    let encrypt = requests::encrypt(&key_id, 1024);
    let batch = Call::same(ENCRYPT_BATCH, frame(&requests::encrypt_batch(&key_id, 32, 100)));
    let batch = Call { refusal: Some(requests::batch_refusal), ..batch };
    let sign =
        requests::sign(&nodes.create_key(node, KeySpec::EcP256).await?, Algorithm::EcdsaSha256);
    let (https, stream) = (nodes.with_token(node, APP).await?, Load::Stream(256 / fraction));
    Ok([
        Subject::alone(
            grpc.clone(),
            Call::same(ENCRYPT, frame(&encrypt)),
            Load::Unary(64 / fraction),
        ),
        Subject::alone(https, requests::encrypt_json(&key_id), Load::Http1(64 / fraction)),
        Subject { load: Load::Http1(64 / fraction), ..super::aws::subject(nodes, node).await? },
        Subject::alone(grpc.clone(), requests::on_stream(&Body::Encrypt(encrypt)), stream),
        Subject::alone(grpc.clone(), batch, Load::Unary(16 / fraction)),
        Subject::alone(grpc, requests::on_stream(&Body::Sign(sign)), stream),
    ])
}

/// Compares the rates of two fresh clusters.
pub(super) async fn against(bench: &mut Bench) -> anyhow::Result<()> {
    let Some(other) = bench.start_other_build()? else {
        println!("skipped: needs --against");
        return Ok(());
    };
    let own = bench.start_second_cluster()?;
    let subjects = async |nodes: &Nodes| {
        let (leader, follower) = nodes.leader_and_follower().await?;
        let mut all = Vec::from(calls(nodes, &follower, 1).await?);
        all.push(super::control::create_at(nodes, &leader).await?);
        anyhow::Ok(all)
    };
    let names = CALLS.map(|(name, _)| name).into_iter().chain(["CreateKey"]);
    for ((name, ours), mut theirs) in names.zip(subjects(&own).await?).zip(subjects(&other).await?)
    {
        theirs.server.name = "other build";
        let [ours, theirs] = bench.compare(name, Effort::Gate, [&ours, &theirs]).await?;
        bench.show(format!("{name}, to the other build"), ours.rate / theirs.rate, "×");
    }
    Ok(())
}

/// Counts each call's instructions in user space and its heap allocations, which do not depend on
/// the machine's load.
pub(super) async fn instructions(bench: &mut Bench) -> anyhow::Result<()> {
    if Command::new("valgrind").arg("--version").output().is_err() {
        println!("skipped: needs valgrind (scripts/setup bench)");
        return Ok(());
    }
    let time = Duration::from_secs(if bench.is_quick() { 1 } else { 4 });
    let own = count_calls(bench.start_second_cluster()?, time, bench.profiles()).await?;
    for ((name, _), own) in CALLS.iter().zip(&own) {
        for (what, own) in COUNTED.iter().zip(own) {
            bench.show(format!("{what} of a {name}"), own.round(), "");
        }
    }
    let Some(other) = bench.start_other_build()? else { return Ok(()) };
    for (((name, _), own), other) in
        CALLS.iter().zip(own).zip(count_calls(other, time, None).await?)
    {
        for ((what, own), other) in COUNTED.iter().zip(own).zip(other) {
            bench.show(format!("{what} of a {name}, to the other build"), own / other, "×");
        }
    }
    Ok(())
}

/// Restarts a follower under callgrind, and returns the counts of each of [`CALLS`]. Keeps the
/// counted threads' dumps in `profiles`, for `callgrind_annotate`.
async fn count_calls(
    nodes: Nodes,
    time: Duration,
    profiles: Option<&Path>,
) -> anyhow::Result<Vec<Counts>> {
    let (_, node) = nodes.leader_and_follower().await?;
    // The node is 50 times slower, and sheds calls that queue for long.
    let mut subjects = calls(&nodes, &node, 8).await?;
    let dumps = nodes.cluster().path("callgrind");
    std::fs::create_dir(&dumps)?;
    let file = format!("--callgrind-out-file={}/out", dumps.display());
    restart(&nodes, &node, &["python3", "-c", include_str!("callgrind.py"), &file]).await?;
    let process = nodes.server(&node, APP)?.process;
    cores::pin(process, &[cores::SERVER])?;
    let counter = Counter { process: process.as_raw_nonzero().get(), dumps };
    counter.command("instrumentation on")?;
    let mut counts = Vec::new();
    for (subject, (name, operations)) in subjects.iter_mut().zip(CALLS) {
        subject.server.process = process;
        // Translates the code and fills the caches. A slow machine sheds calls until that is done.
        for _ in 0..WARM_UPS_MAX {
            if counter.during(subject, time / 2, None).await.is_ok() {
                break;
            }
        }
        let keep = profiles.map(|folder| folder.join(name.replace([' ', '/'], "-")));
        let per_call = counter.during(subject, time, keep.as_deref()).await?;
        counts.push(per_call.map(|total| total / operations));
    }
    Ok(counts)
}

/// Sums the calls to `malloc` over the call sites of a dump.
fn malloc_calls(dump: &str) -> anyhow::Result<u64> {
    let sites = dump.split("\ncfn=malloc\ncalls=").skip(1);
    let calls = sites.map(|site| site.split(' ').next().unwrap_or_default().parse::<u64>());
    calls.sum::<Result<u64, _>>().context("callgrind wrote an invalid number of calls")
}

/// A process that runs under callgrind.
struct Counter {
    process: i32,
    /// The directory into which each `dump` writes one file per thread.
    dumps: PathBuf,
}

impl Counter {
    /// Returns the counts per call.
    async fn during(
        &self,
        subject: &Subject,
        time: Duration,
        keep: Option<&Path>,
    ) -> anyhow::Result<Counts> {
        let (connections, window) = (subject.open().await?, Window::new());
        let tally = Tally::new(&window);
        self.command("zero")?;
        let end = async {
            tokio::time::sleep(time).await;
            window.end();
        };
        tokio::join!(subject.drive(connections, &tally), end).0?;
        if let Some(refusal) = tally.first_refusal() {
            bail!("{} was refused: {refusal}", subject.call.method);
        }
        self.command("dump")?;
        let (mut threads, mut instructions, mut allocations) = (0, 0, 0);
        for file in std::fs::read_dir(&self.dumps)? {
            let file = file?;
            let path = file.path();
            let dump = std::fs::read_to_string(&path)?;
            if CALL_MODULES.iter().any(|module| dump.contains(module)) {
                threads += 1;
                let own = dump.lines().find_map(|line| line.strip_prefix("totals: "));
                instructions += own.context("callgrind wrote no total")?.trim().parse::<u64>()?;
                allocations += malloc_calls(&dump)?;
                if let Some(folder) = keep {
                    std::fs::create_dir_all(folder)?;
                    std::fs::write(folder.join(file.file_name()), &dump)?;
                }
            }
            std::fs::remove_file(path)?;
        }
        // One serves the calls, and another writes their records.
        ensure!(threads >= 2, "{threads} threads ran {CALL_MODULES:?}: stripped, or all inlined?");
        ensure!(allocations > 0, "callgrind recorded no call to malloc");
        Ok([instructions, allocations].map(|total| count(total) / count(tally.all_responses())))
    }

    fn command(&self, command: &str) -> anyhow::Result<()> {
        let mut vgdb = Command::new("vgdb");
        vgdb.args([&format!("--pid={}", self.process), "--max-invoke-ms=0"]);
        let output = vgdb.args(command.split(' ')).output()?;
        ensure!(output.status.success(), "vgdb: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }
}

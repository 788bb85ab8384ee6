//! The main calls of this build beside those of the build that `--against` names, by rate and by
//! instructions.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use futures::FutureExt as _;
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
const CALLS: [(&str, f64); 5] = [
    ("unary Encrypt 1 KiB", 1.0),
    ("JSON Encrypt over HTTP/1.1", 1.0),
    ("streamed Encrypt 1 KiB", 1.0),
    ("batch item of 32 B", 100.0),
    ("streamed Sign P-256", 1.0),
];

/// Returns the calls at a node, with a `fraction` of their usual number in flight.
async fn calls(nodes: &Nodes, node: &Node, fraction: usize) -> anyhow::Result<[Subject; 5]> {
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

/// Counts the instructions of each call in user space, which do not depend on the machine's load.
pub(super) async fn instructions(bench: &mut Bench) -> anyhow::Result<()> {
    if Command::new("valgrind").arg("--version").output().is_err() {
        println!("skipped: needs valgrind (scripts/setup bench)");
        return Ok(());
    }
    let time = Duration::from_secs(if bench.is_quick() { 1 } else { 4 });
    let own = count_calls(bench.start_second_cluster()?, time).await?;
    for ((name, _), own) in CALLS.iter().zip(&own) {
        bench.show(format!("instructions of a {name}"), own.round(), "");
    }
    let Some(other) = bench.start_other_build()? else { return Ok(()) };
    for (((name, _), own), other) in CALLS.iter().zip(own).zip(count_calls(other, time).await?) {
        bench.show(format!("instructions of a {name}, to the other build"), own / other, "×");
    }
    Ok(())
}

/// Restarts a follower under callgrind, and returns the instructions of each of [`CALLS`].
async fn count_calls(nodes: Nodes, time: Duration) -> anyhow::Result<Vec<f64>> {
    let (_, node) = nodes.leader_and_follower().await?;
    // The node is 50 times slower, and sheds calls that queue for long.
    let mut subjects = calls(&nodes, &node, 8).await?;
    let out = nodes.cluster().path("callgrind.out");
    let file = format!("--callgrind-out-file={}", out.display());
    let wrapper = ["valgrind", "--tool=callgrind", "--instr-atstart=no", "--fair-sched=yes", &file];
    restart(&nodes, &node, &wrapper).await?;
    let process = nodes.server(&node, APP)?.process;
    cores::pin(process, &[cores::SERVER])?;
    let mut counter = Counter { process: process.as_raw_nonzero().get(), out, dumps: 0 };
    counter.command("instrumentation on")?;
    let mut counts = Vec::new();
    for (subject, (_, operations)) in subjects.iter_mut().zip(CALLS) {
        subject.server.process = process;
        // Translates the code and fills the caches.
        counter.during(subject, time / 2).await?;
        counts.push(counter.during(subject, time).await? / operations);
    }
    Ok(counts)
}

/// A process that runs under callgrind.
struct Counter {
    process: i32,
    out: std::path::PathBuf,
    dumps: usize,
}

impl Counter {
    /// Returns the instructions per call, without those that the idle node spends on heartbeats.
    async fn during(&mut self, subject: &Subject, time: Duration) -> anyhow::Result<f64> {
        let (connections, window) = (subject.open().await?, Window::new());
        let tally = Tally::new(&window);
        let (idle, idle_s) = self.count(tokio::time::sleep(time / 4).map(Ok)).await?;
        let load = async {
            window.open();
            let end = async {
                tokio::time::sleep(time).await;
                window.end();
            };
            tokio::join!(subject.drive(connections, &tally), end).0
        };
        let (busy, busy_s) = self.count(load).await?;
        if let Some(refusal) = tally.first_refusal() {
            bail!("{} was refused: {refusal}", subject.call.method);
        }
        Ok((busy - idle * busy_s / idle_s) / count(tally.all_responses()))
    }

    /// Returns the instructions and the seconds that pass during `work`.
    async fn count(
        &mut self,
        work: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<(f64, f64)> {
        self.command("zero")?;
        let began = Instant::now();
        work.await?;
        let seconds = began.elapsed().as_secs_f64();
        self.command("dump")?;
        self.dumps += 1;
        let dump = std::fs::read_to_string(self.out.with_added_extension(self.dumps.to_string()))?;
        let total = dump.lines().find_map(|line| line.strip_prefix("totals: "));
        Ok((total.context("callgrind wrote no total")?.trim().parse()?, seconds))
    }

    fn command(&self, command: &str) -> anyhow::Result<()> {
        let mut vgdb = Command::new("vgdb");
        vgdb.args([&format!("--pid={}", self.process), "--max-invoke-ms=0"]);
        let output = vgdb.args(command.split(' ')).output()?;
        ensure!(output.status.success(), "vgdb: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }
}

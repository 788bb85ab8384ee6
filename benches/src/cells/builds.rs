//! The main calls of this build beside those of the build that `--against` names, by rate and by
//! instructions.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use twinkeep_client::v1::crypto_stream_request::Body;
use twinkeep_client::v1::{self, Algorithm, KeySpec};
use twinkeep_tests::Node;

use super::footprint::restart;
use super::requests::{self, ENCRYPT, ENCRYPT_BATCH};
use super::{callers, production};
use crate::bench::{Bench, Effort};
use crate::load::closed::Call;
use crate::load::sample::count;
use crate::load::tally::Tally;
use crate::load::window::Window;
use crate::load::wire::frame;
use crate::scale::new_instance;
use crate::servers::cluster::{APP, Nodes};
use crate::servers::vault;
use crate::subject::{Load, Subject};
use crate::system::cores;

/// The names of [`calls`], and the operations in each.
const CALLS: [(&str, f64); 8] = [
    ("unary Encrypt 1 KiB", 1.0),
    ("JSON Encrypt over HTTP/1.1", 1.0),
    ("signed AWS Encrypt over HTTP/1.1", 1.0),
    ("streamed Encrypt 1 KiB", 1.0),
    ("batch item of 32 B", 100.0),
    ("streamed Sign P-256", 1.0),
    ("transit encrypt over HTTP/1.1", 1.0),
    ("unary Encrypt with a JWT", 1.0),
];
/// These follow [`CALLS`], and are only counted. Delivery stays on, so it comes last.
const THROTTLED: &str = "throttled Encrypt";
const DELIVERED: &str = "unary Encrypt with a login token, a policy and delivery";

const WARM_UPS_MAX: usize = 5;

/// What callgrind counts, and one value for each.
const COUNTED: [&str; 2] = ["instructions", "allocations"];
type Counts = [f64; 2];

/// Only threads that run these modules are counted. The work of the others, such as heartbeats and
/// the compression of a full segment, depends on time and not on the calls. The second name is the
/// first in releases up to 0.3.0.
const CALL_MODULES: [&str; 4] = [
    "twinkeep_pipeline::steps::audit",
    "twinkeep_api::pipeline::audit",
    "twinkeep_audit::writer",
    "twinkeep_audit::json",
];

/// Returns the calls at a node, with a `fraction` of their usual number in flight.
async fn calls(nodes: &Nodes, node: &Node, fraction: usize) -> anyhow::Result<[Subject; 8]> {
    let (grpc, key_id) = (nodes.server(node, APP)?, nodes.cluster().first_key()?);
    let encrypt = requests::encrypt(&key_id, 1024);
    let batch = Call::same(ENCRYPT_BATCH, frame(&requests::encrypt_batch(&key_id, 32, 100)));
    let batch = Call { refusal: Some(requests::batch_refusal), ..batch };
    let sign =
        requests::sign(&nodes.create_key(node, KeySpec::EcP256).await?, Algorithm::EcdsaSha256);
    let (https, stream) = (nodes.with_token(node, APP).await?, Load::Stream(256 / fraction));
    let unary = Call::same(ENCRYPT, frame(&encrypt));
    let unary = Subject::alone(grpc.clone(), unary, Load::Unary(64 / fraction));
    let jwt = nodes.grpc_with_bearer(node, &callers::jwt(nodes.cluster(), APP)?)?;
    let transit = super::vault::node(nodes, node).await?;
    Ok([
        unary.clone(),
        Subject::alone(https, requests::encrypt_json(&key_id), Load::Http1(64 / fraction)),
        Subject { load: Load::Http1(64 / fraction), ..super::aws::subject(nodes, node).await? },
        Subject::alone(grpc.clone(), requests::on_stream(&Body::Encrypt(encrypt)), stream),
        Subject::alone(grpc.clone(), batch, Load::Unary(16 / fraction)),
        Subject::alone(grpc, requests::on_stream(&Body::Sign(sign)), stream),
        Subject::alone(transit, vault::encrypt(1024), Load::Http1(64 / fraction)),
        Subject { server: jwt, ..unary },
    ])
}

/// Returns an Encrypt in a new instance with a quota.
async fn throttled(nodes: &Nodes, qps: i32) -> anyhow::Result<Call> {
    let (admin, app) = (nodes.cluster().client("admin")?, nodes.cluster().client(APP)?);
    let specification = Some(v1::InstanceSpecification { qps: Some(qps), ..Default::default() });
    let request =
        v1::CreateInstanceRequest { specification, ..new_instance("throttled".to_owned()) };
    let instance_id =
        admin.create_instance(request).await?.instance.context("no instance")?.instance_id;
    app.require_state_index(admin.state_index());
    let request = v1::CreateKeyRequest { instance_id, ..nodes.cluster().new_key()? };
    let key = app.create_key(request).await?.key.context("no key")?;
    Ok(Call::same(ENCRYPT, frame(&requests::encrypt(&key.key_id, 1024))))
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
    let is_quick = bench.is_quick();
    let own = count_calls(bench.start_second_cluster()?, is_quick, bench.profiles()).await?;
    for (name, own) in &own {
        for (what, own) in COUNTED.iter().zip(own) {
            bench.show(format!("{what} of a {name}"), own.round(), "");
        }
    }
    let Some(other) = bench.start_other_build()? else { return Ok(()) };
    for ((name, own), (_, other)) in own.into_iter().zip(count_calls(other, is_quick, None).await?)
    {
        for ((what, own), other) in COUNTED.iter().zip(own).zip(other) {
            bench.show(format!("{what} of a {name}, to the other build"), own / other, "×");
        }
    }
    Ok(())
}

/// Restarts a follower under callgrind, and returns each call's name and counts. Keeps the
/// counted threads' dumps in `profiles`, for `callgrind_annotate`.
async fn count_calls(
    nodes: Nodes,
    is_quick: bool,
    profiles: Option<&Path>,
) -> anyhow::Result<Vec<(&'static str, Counts)>> {
    let (_, node) = nodes.leader_and_follower().await?;
    // A quick run may have an unoptimized server, which does not reach 50 calls per second.
    let (time, qps) = if is_quick { (1, 1) } else { (4, 50) };
    let time = Duration::from_secs(time);
    // The node is 50 times slower, and sheds calls that queue for long.
    let mut subjects = Vec::from(calls(&nodes, &node, 8).await?);
    let (unary, [_, token]) = (subjects[0].clone(), production::bearers(&nodes, &node).await?);
    subjects.push(Subject { call: throttled(&nodes, qps).await?, ..unary.clone() });
    subjects.push(Subject { server: token, ..unary });
    let dumps = nodes.cluster().path("callgrind");
    std::fs::create_dir(&dumps)?;
    let file = format!("--callgrind-out-file={}/out", dumps.display());
    restart(&nodes, &node, &["python3", "-c", include_str!("callgrind.py"), &file]).await?;
    let process = nodes.server(&node, APP)?.process;
    cores::pin(process, &[cores::SERVER])?;
    let counter = Counter { process: process.as_raw_nonzero().get(), dumps };
    counter.command("instrumentation on")?;
    let mut counts = Vec::new();
    let names = CALLS.into_iter().chain([(THROTTLED, 1.0), (DELIVERED, 1.0)]);
    for (subject, (name, operations)) in subjects.iter_mut().zip(names) {
        subject.server.process = process;
        if name == DELIVERED {
            production::enable_delivery(&nodes).await?;
        }
        // Translates the code and fills the caches. A slow machine sheds calls until that is done.
        for _ in 0..WARM_UPS_MAX {
            if counter.during(name, subject, time / 2, None).await.is_ok() {
                break;
            }
        }
        let keep = profiles.map(|folder| folder.join(name.replace([' ', '/'], "-")));
        let per_call = counter.during(name, subject, time, keep.as_deref()).await?;
        counts.push((name, per_call.map(|total| total / operations)));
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
        name: &str,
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
        match tally.first_refusal() {
            Some(refusal) if name == THROTTLED && refusal.contains("quota") => {}
            Some(refusal) => bail!("a {name} was refused: {refusal}"),
            None => ensure!(name != THROTTLED, "no call was throttled"),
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
        let calls = tally.all_responses() + tally.all_refusals();
        Ok([instructions, allocations].map(|total| count(total) / count(calls)))
    }

    fn command(&self, command: &str) -> anyhow::Result<()> {
        let mut vgdb = Command::new("vgdb");
        vgdb.args([&format!("--pid={}", self.process), "--max-invoke-ms=0"]);
        let output = vgdb.args(command.split(' ')).output()?;
        ensure!(output.status.success(), "vgdb: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }
}

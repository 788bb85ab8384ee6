//! One sample: a fresh cluster with one writer, and another at rest and under load.
//!
//! They are two because a load leaves work behind, such as audit records that the kernel has yet to
//! write, and whatever is measured next would pay for it.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures::future::try_join_all;
use tokio::time::sleep;
use twinkeep_client::v1;

use super::cgroups::Cgroups;
use super::deployment::{Deployment, Member};
use super::records::{Control, Crypto, Quiet, Sample, Served, Writer, Writes};
use crate::cells::requests::{self, CREATE_KEY, ENCRYPT_BATCH, UNGATED, batch_refusal, is_gated};
use crate::load::closed::{self, Call};
use crate::load::sample::median;
use crate::load::tally::Tally;
use crate::load::window::Window;
use crate::load::wire::{Connection, frame};

/// Connections to each node, and batches in flight over them: more than a node can answer in one
/// period of its quota, so that it never waits for calls.
const CONNECTIONS: usize = 8;
const IN_FLIGHT: usize = 24;
/// Items of a batch: the load generator shares the machine with all nodes, and batches cost it
/// least.
const ITEMS: usize = 100;
/// Bytes of plaintext of each.
const PLAINTEXT: usize = 32;
/// Load before it counts, so that keys are open and quotas are used up.
const WARM_UP: Duration = Duration::from_secs(1);
/// Time between two writes of the paced writer, which leaves the machine's cores time for all
/// nodes.
const WRITE_PACE: Duration = Duration::from_millis(50);
/// Writes before they count.
const WRITES_BEFORE: Duration = Duration::from_millis(500);
/// Pause after the members have changed, for what the change has set going.
const SETTLING: Duration = Duration::from_millis(500);

/// What is chosen for all samples.
#[derive(Debug, Clone)]
pub(crate) struct Choice {
    /// Percent of a core for each serving node.
    pub(crate) quota: u32,
    /// How long each part is measured.
    pub(crate) part: Duration,
    /// A folder on a disk of their own for learners.
    pub(crate) disk: Option<PathBuf>,
    /// Whether learners have a core of their own while keys are created.
    pub(crate) own_core: bool,
}

/// Takes a sample with so many learners.
pub(crate) async fn sample(
    groups: &Cgroups,
    learners: u32,
    choice: &Choice,
) -> anyhow::Result<Sample> {
    let (writer, while_writing) = with_one_writer(groups, learners, choice).await?;
    let mut deployment = Deployment::start(groups, choice.disk.as_deref()).await?;
    deployment.add_learners(learners, groups)?;
    sleep(SETTLING).await;
    let first = deployment.until_healthy().await?;
    let leader = deployment.member(&first.leader)?;
    let idle = idle(&deployment, leader, choice).await?;
    let crypto = crypto(&deployment, leader, choice).await?;
    let under_load = deployment.until_healthy().await?.term.saturating_sub(first.term);
    Ok(Sample { elections: [under_load, while_writing], crypto, idle, writer })
}

/// One writer before learners join, while they are there, and after they have left; and the
/// elections meanwhile.
async fn with_one_writer(
    groups: &Cgroups,
    learners: u32,
    choice: &Choice,
) -> anyhow::Result<(Writer, u64)> {
    let mut deployment = Deployment::start(groups, choice.disk.as_deref()).await?;
    let (first, began) = (deployment.until_healthy().await?, Instant::now());
    let before = writes(&deployment, began, choice).await?;
    deployment.add_learners(learners, groups)?;
    let with = writes(&deployment, began, choice).await?;
    deployment.remove_learners().await?;
    let after = writes(&deployment, began, choice).await?;
    let elections = deployment.until_healthy().await?.term.saturating_sub(first.term);
    Ok((Writer { before, with, after }, elections))
}

/// One writer at both paces, once everybody has caught up, in a cluster that `began` at some time.
async fn writes(
    deployment: &Deployment,
    began: Instant,
    choice: &Choice,
) -> anyhow::Result<Writes> {
    sleep(SETTLING).await;
    let leader = deployment.member(&deployment.until_healthy().await?.leader)?;
    deployment.deprioritize_learners(choice.quota)?;
    if choice.own_core {
        deployment.separate_cores()?;
    }
    let at_s = began.elapsed().as_secs_f64();
    let paced = control(deployment, leader, WRITE_PACE, choice).await?;
    let one_by_one = control(deployment, leader, Duration::ZERO, choice).await?;
    Ok(Writes { at_s, paced, one_by_one, lag_entries: deployment.lag_entries(leader).await? })
}

/// All serving nodes at once, each as fast as its quota lets it.
async fn crypto(
    deployment: &Deployment,
    leader: &Member,
    choice: &Choice,
) -> anyhow::Result<Crypto> {
    let request = requests::encrypt_batch(&deployment.cluster().first_key()?, PLAINTEXT, ITEMS);
    let call = Call { refusal: Some(batch_refusal), ..Call::same(ENCRYPT_BATCH, frame(&request)) };
    let members: Vec<_> = deployment.serving().collect();
    // A learner hears of the key later than the leader, and later still where all nodes have little
    // of a core.
    let at_leader = deployment.server(leader)?.connect(1).await?;
    let asked = at_leader.first().context("there is no connection")?.prepare(ENCRYPT_BATCH)?;
    let known: v1::EncryptBatchResponse = asked.ask(&request).await?;
    let opening = v1::EncryptBatchRequest { min_state_index: known.state_index, ..request };
    let mut connected = Vec::new();
    for member in &members {
        let server = deployment.server(member)?;
        connected.push(server.connect(CONNECTIONS).await?);
        // Opens the key there.
        let first = connected.last().and_then(|connections: &Vec<Connection>| connections.first());
        let first = first.context("there is no connection")?.prepare(ENCRYPT_BATCH)?;
        let _: v1::EncryptBatchResponse = first.ask(&opening).await?;
    }
    deployment.limit_all(choice.quota)?;
    let window = Window::new();
    let tallies: Vec<_> = members.iter().map(|_| Tally::new(&window)).collect();
    let loads = connected.iter().zip(&tallies);
    let loads = loads.map(|(connections, tally)| closed::run(connections, &call, IN_FLIGHT, tally));
    let watch = async {
        sleep(WARM_UP).await;
        let before = deployment.at_begin(leader)?;
        window.open();
        sleep(choice.part).await;
        window.end();
        anyhow::Ok((before, deployment.at_end(leader)?))
    };
    let (_, (before, after)) = tokio::try_join!(try_join_all(loads), watch)?;
    let nodes = members.iter().zip(&tallies).map(|(member, tally)| {
        Ok(Served {
            node: member.node.name.clone(),
            part: member.part,
            items: tally.responses() * ITEMS as u64,
            refused: tally.refusals(),
            p99_ms: tally.latency_us(99.0) / 1000.0,
            cpu_s: after.cpu(&before, member.process)?.as_secs_f64(),
            periods: after.periods(&before, member),
        })
    });
    let nodes = nodes.collect::<anyhow::Result<Vec<_>>>()?;
    let noise = after.noise(&before);
    Ok(Crypto {
        leader: after.quiet(&before, deployment, leader)?,
        nodes,
        load_cpu_s: after.cpu(&before, rustix::process::getpid())?.as_secs_f64(),
        steal: noise.steal,
        foreign: noise.foreign,
    })
}

/// Nobody calls.
async fn idle(deployment: &Deployment, leader: &Member, choice: &Choice) -> anyhow::Result<Quiet> {
    let before = deployment.at_begin(leader)?;
    sleep(choice.part).await;
    deployment.at_end(leader)?.quiet(&before, deployment, leader)
}

/// One writer at the leader, who creates a key when the one before is acknowledged and the pace
/// allows it.
async fn control(
    deployment: &Deployment,
    leader: &Member,
    pace: Duration,
    choice: &Choice,
) -> anyhow::Result<Control> {
    let connections = deployment.server(leader)?.connect(1).await?;
    let create = connections.first().context("there is no connection")?.prepare(CREATE_KEY)?;
    let request = deployment.cluster().new_key()?;
    write_for(WRITES_BEFORE, pace, || create.ask(&request)).await?;
    let before = deployment.at_begin(leader)?;
    let took_ms = write_for(choice.part, pace, || create.ask(&request)).await?;
    let after = deployment.at_end(leader)?;
    let noise = after.noise(&before);
    Ok(Control {
        leader: after.quiet(&before, deployment, leader)?,
        writes: took_ms.len() as u64,
        p50_ms: median(took_ms.clone()),
        p99_ms: p99(took_ms),
        steal: noise.steal,
        foreign: noise.foreign,
    })
}

/// Writes one after the other; returns how long each took, in milliseconds.
async fn write_for<F>(
    time: Duration,
    pace: Duration,
    write: impl Fn() -> F,
) -> anyhow::Result<Vec<f64>>
where
    F: Future<Output = anyhow::Result<v1::CreateKeyResponse>>,
{
    let began = Instant::now();
    let mut took_ms = Vec::new();
    while began.elapsed() < time {
        let sent = Instant::now();
        let created = write().await?;
        ensure!(created.key.is_some(), "the answer has no key");
        ensure!(is_gated(&created), UNGATED);
        took_ms.push(sent.elapsed().as_secs_f64() * 1000.0);
        if !pace.is_zero() {
            sleep(pace.saturating_sub(sent.elapsed())).await;
        }
    }
    Ok(took_ms)
}

/// Returns the smallest time that 99 % do not exceed.
fn p99(mut took_ms: Vec<f64>) -> f64 {
    took_ms.sort_unstable_by(f64::total_cmp);
    let rank = (took_ms.len() * 99).div_ceil(100).max(1);
    took_ms.get(rank - 1).copied().unwrap_or(f64::NAN)
}

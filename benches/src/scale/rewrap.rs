//! How long a root rotation takes to re-wrap many keys, and Encrypt's p99 on the leader meanwhile.
//!
//! The leader does the re-wrapping, and has its own core. The time runs from the start of the
//! command that switches until that command reports the retirement of the old keys.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use twinkeep_report::{Report, Target};
use twinkeep_tests::ceremony::Ceremony;

use super::ScaleOptions;
use super::neighbor::{ENCRYPT_INTERVAL, WARM_UP, steadily};
use crate::cells::key_count;
use crate::cells::requests::{self, ENCRYPT};
use crate::load::sample::count;
use crate::load::tally::Tally;
use crate::load::window::{Timing, Window};
use crate::load::wire::frame;
use crate::servers::cluster::{Nodes, SIGNER};
use crate::system::cores;
use crate::system::priority::HighPriority;

/// The target is 100,000 keys in two minutes.
const SECONDS_PER_KEY: f64 = 120.0 / 100_000.0;
const ROTATION_MAX: Duration = Duration::from_secs(1800);

pub(super) async fn run(
    nodes: &Nodes,
    options: &ScaleOptions,
    report: &mut Report,
) -> anyhow::Result<()> {
    let (cluster, keys) = (nodes.cluster(), options.rewrap_keys);
    key_count::create(nodes, keys as usize).await?;
    let ceremony = Ceremony::rotate_root(cluster, "rotation");
    ceremony.prepare()?;
    let (leader, _) = nodes.leader_and_follower().await?;
    let server = nodes.server(&leader, SIGNER)?;
    let prepared = server.connect(1).await?[0].prepare(ENCRYPT)?;
    let request = frame(&requests::encrypt(&cluster.first_key()?, 1024));
    let encrypt = |_: u64| prepared.call(request.clone());
    cores::pin(server.process, &[cores::SERVER])?;

    let (first, second) = (Window::new(), Window::new());
    let [before, during] = [&first, &second].map(Tally::new);
    let timing = Timing { warm_up: WARM_UP, measure: Duration::from_secs(options.seconds) };
    let priority = HighPriority::raise();
    tokio::try_join!(first.run(timing, &[], &[]), steadily(ENCRYPT_INTERVAL, &before, encrypt))?;
    // The command must not inherit it.
    drop(priority);

    let began = Instant::now();
    let switch = format!("{} --wait {} >&2", ceremony.command(), ROTATION_MAX.as_secs());
    let mut command = cluster.spawn_command(&switch)?;
    let _priority = HighPriority::raise();
    second.open();
    let rotation = async {
        let ended = command.ended(began + ROTATION_MAX).await?;
        second.end();
        let status = ended.context("the rotation does not finish")?;
        ensure!(status.success(), "the rotation failed: {status}");
        anyhow::Ok(began.elapsed().as_secs_f64())
    };
    let (seconds, ()) = tokio::try_join!(rotation, steadily(ENCRYPT_INTERVAL, &during, encrypt))?;
    ensure!(before.first_refusal().is_none(), "Encrypt was refused: {:?}", before.first_refusal());
    if let Some(refusal) = during.first_refusal() {
        println!("the first Encrypt that failed during the re-wrap: {refusal}");
    }

    let target = Target::AtMost(f64::from(keys) * SECONDS_PER_KEY);
    report.add(format!("re-wrap of {keys} keys"), seconds, "s", target);
    let failed = count(during.refusals());
    report.add("failed Encrypt calls during the re-wrap", failed, "calls", Target::AtMost(0.0));
    let (without, with) = (before.latency_us(99.0), during.latency_us(99.0));
    report.add("p99 of Encrypt before the re-wrap", without, "us", Target::None);
    let name = "p99 of Encrypt during the re-wrap, to before";
    report.add(name, with / without, "×", Target::AtMost(2.0));
    Ok(())
}

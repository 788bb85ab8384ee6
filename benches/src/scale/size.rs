//! The procedures whose time grows with the state, at two sizes that are ten times apart.

use std::time::Instant;

use anyhow::ensure;
use twinkeep_report::{Report, Target};
use twinkeep_tests::backup::FIRST_BUNDLE;
use twinkeep_tests::ceremony::Ceremony;

use super::costs::add_secrets;
use crate::cells::{footprint, key_count};
use crate::servers::cluster::Nodes;
use crate::system::cores;

/// Ten times the size may cost this many times as much.
const GROWTH_MAX: f64 = 12.0;

pub(super) async fn run(small: Nodes, keys: u32, report: &mut Report) -> anyhow::Result<()> {
    let few = measure(small, keys / 10).await?;
    let many = measure(Nodes::start_with(&["--topology", "1+1+1"]).await?, keys).await?;
    for ((name, few_s), (_, many_s)) in few.into_iter().zip(many) {
        report.add(format!("{name}, {} keys", keys / 10), few_s, "s", Target::None);
        report.add(format!("{name}, {keys} keys"), many_s, "s", Target::None);
        report.add(format!("{name}, to a tenth"), many_s / few_s, "×", Target::AtMost(GROWTH_MAX));
    }
    Ok(())
}

/// Creates the keys and a quarter as many secrets, and returns the seconds of each procedure.
async fn measure(nodes: Nodes, keys: u32) -> anyhow::Result<Vec<(&'static str, f64)>> {
    let (cluster, secrets) = (nodes.cluster(), keys / 4);
    add_secrets(&nodes, 0..secrets).await?;
    key_count::create(&nodes, keys as usize).await?;
    nodes.pin(&[cores::SERVER, cores::LOAD])?;
    cores::pin_self(&[cores::SERVER, cores::LOAD])?;

    let mut times = Vec::new();
    let mut note = |name, began: Instant| {
        println!("{name} with {keys} keys: {:.2?}", began.elapsed());
        times.push((name, began.elapsed().as_secs_f64()));
    };
    let identities = "--identity operator-1.age --identity operator-2.age";
    let rehearse = format!("twinkeep backup rehearse saved {FIRST_BUNDLE} {identities}");
    for (name, command, lines_min) in [
        ("key list", "twinkeep key list", keys),
        ("key list, newest first", "twinkeep key list --sort newest --limit 10", 10),
        ("key search without a match", "twinkeep key list --search none", 0),
        ("secret list", "twinkeep secret list", secrets),
        ("backup", "twinkeep --as admin backup save saved", 0),
        ("rehearsal of a restore", &rehearse, 0),
    ] {
        let began = Instant::now();
        let lines: u32 = cluster.succeeds(&format!("{command} | wc -l"))?.trim().parse()?;
        ensure!(lines >= lines_min, "`{command}` printed only {lines} lines");
        note(name, began);
    }

    let ceremony = Ceremony::rotate_root(cluster, "rotation");
    ceremony.prepare()?;
    let began = Instant::now();
    cluster.succeeds(&format!("{} --wait 3600", ceremony.command()))?;
    note("root rotation", began);

    let began = Instant::now();
    cluster.succeeds("twinkeep dev add-node a2 --zone a")?;
    cluster.until_caught_up().await?;
    note("catch-up of a new node", began);

    let (_, follower) = nodes.leader_and_follower().await?;
    let began = Instant::now();
    footprint::restart(&nodes, &follower, &[]).await?;
    note("restart", began);
    cores::pin_self(&[cores::LOAD])?;
    Ok(times)
}

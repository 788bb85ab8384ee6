//! The console's sorted key list with many keys beside few, its assets and its memory.

use std::process::Stdio;

use anyhow::Context as _;
use tokio::process::Command;
use twinkeep_client::v1::ListOrder::{self, Name, Newest};
use twinkeep_report::Target;
use twinkeep_tests::{eventually, program};

use crate::bench::Bench;
use crate::servers::cluster::{APP, Nodes};
use crate::system::process::resident_bytes;

const CURL: &str = "curl --silent --fail --noproxy '*' --cookie cookies --cookie-jar cookies";
const LOADS: usize = 101;
const CASES: [&str; 3] = ["by date", "by name", "after a new key"];

/// Seconds to load the first page of the key list.
struct Loads {
    first: f64,
    /// The median of each of [`CASES`].
    times: [f64; 3],
}

pub(super) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let nodes = bench.start_second_cluster()?;
    let (cluster, [few, many]) =
        (nodes.cluster(), if bench.is_quick() { [60, 200] } else { [1000, 100_000] });
    let mut command = Command::new(program("twinkeep")?);
    let console = command
        .arg("console")
        .env("TWINKEEP_HOME", cluster.path(""))
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    let link: serde_json::Value =
        eventually(|| cluster.twinkeep(&["console", "link", "--output", "json"]))?.parse()?;
    let (origin, code) =
        link["url"].as_str().and_then(|url| url.split_once("/sign-in#")).context("no link")?;
    std::fs::write(cluster.path("form"), format!("credential={code}"))?;
    let home = cluster.succeeds(&format!(
        "{CURL} -H 'Origin: {origin}' -d @form -w '%{{redirect_url}}' {origin}/sign-in"
    ))?;

    let with_few = list_after_adding(&nodes, &home, few - 1).await?;
    let with_many = list_after_adding(&nodes, &home, many - few - LOADS).await?;
    for (name, (with_few, with_many)) in
        CASES.iter().zip(with_few.times.iter().zip(with_many.times))
    {
        bench.show(format!("the key list {name}, {few} keys"), with_few * 1e3, "ms");
        bench.report.add(
            format!("the key list {name}, {many} keys to {few}"),
            with_many / with_few,
            "×",
            Target::AtMost(1.5),
        );
    }
    bench.show(format!("the first load, which sorts {many} keys"), with_many.first * 1e3, "ms");
    let assets = cluster.succeeds(&format!(
        "for path in $({CURL} {home} | grep -o '/assets/[^\"]*' | sort -u); do {CURL} \
         {origin}$path; done"
    ))?;
    bench.report.add(
        "the console's assets",
        assets.len() as f64 / 1e3,
        "KB",
        Target::AtMost(200.0),
    );
    let process = console
        .id()
        .and_then(|id| rustix::process::Pid::from_raw(id.cast_signed()))
        .context("the console has exited")?;
    bench.report.add(
        "the console's memory",
        resident_bytes(process)? as f64 / f64::from(1 << 20),
        "MiB",
        Target::AtMost(64.0),
    );
    Ok(())
}

async fn list_after_adding(nodes: &Nodes, home: &str, keys: usize) -> anyhow::Result<Loads> {
    super::key_count::create(nodes, keys).await?;
    let cluster = nodes.cluster();
    let (client, key) = (cluster.client(APP)?, cluster.new_key()?);
    let load = |order: ListOrder| -> anyhow::Result<f64> {
        let url = format!("{home}keys?order={}", order as i32);
        let script = format!(
            "LC_ALL=C {CURL} -o page -w '%{{time_total}}' '{url}' && grep -q 'Showing 50 of' page"
        );
        Ok(cluster.succeeds(&script)?.trim().parse()?)
    };
    let mut loads = Loads { first: load(Newest)?, times: [0.0; 3] };
    for (median, (order, creates)) in
        loads.times.iter_mut().zip([(Newest, false), (Name, false), (Newest, true)])
    {
        let mut times = Vec::new();
        for _ in 0..LOADS {
            if creates {
                client.create_key(key.clone()).await?;
                cluster.until_caught_up().await?;
            }
            times.push(load(order)?);
        }
        times.sort_by(f64::total_cmp);
        *median = times[LOADS / 2];
    }
    Ok(loads)
}

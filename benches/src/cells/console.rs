//! The console's key list with many keys beside few, its assets and its memory.

use std::process::Stdio;
use std::time::Duration;

use anyhow::Context as _;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::process::Command;
use twinkeep_report::Target;
use twinkeep_tests::{Cluster, eventually, program};

use crate::bench::Bench;
use crate::servers::cluster::APP;
use crate::system::process::resident_bytes;

const CURL: &str = "curl --silent --fail --noproxy '*' --cookie cookies --cookie-jar cookies";
const LOADS: usize = 101;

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

    let with_few = list_after_adding(cluster, &home, few - 1).await?;
    let with_many = list_after_adding(cluster, &home, many - few).await?;
    bench.show(format!("the console's key list with {few} keys"), with_few * 1e3, "ms");
    bench.report.add(
        format!("the key list with {many} keys, to {few}"),
        with_many / with_few,
        "×",
        Target::AtMost(1.5),
    );
    let assets = cluster.succeeds(&format!("for path in $({CURL} {home} | grep -o '/assets/[^\"]*' | sort -u); do {CURL} {origin}$path; done"))?;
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

/// Returns the median seconds to load the key list.
async fn list_after_adding(cluster: &Cluster, home: &str, keys: usize) -> anyhow::Result<f64> {
    let (client, key) =
        (cluster.client(APP)?.with_deadline(Duration::from_secs(60)), cluster.new_key()?);
    stream::iter(0..keys)
        .map(|_| client.create_key(key.clone()))
        .buffer_unordered(128)
        .try_for_each(async |_| Ok(()))
        .await?;
    cluster.until_caught_up().await?;
    let times = cluster.succeeds(&format!("for _ in $(seq {LOADS}); do LC_ALL=C {CURL} -o page -w '%{{time_total}}\\n' {home}keys; grep -q AES_256 page; done"))?;
    let mut times = times.lines().map(str::parse).collect::<Result<Vec<f64>, _>>()?;
    times.sort_by(f64::total_cmp);
    Ok(times[LOADS / 2])
}

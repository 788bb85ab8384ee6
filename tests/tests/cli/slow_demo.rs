//! `twinkeep dev demo --fault hung-disk` on a real cluster.

use anyhow::{Context, ensure};
use serde_json::Value;
use twinkeep_tests::Cluster;

#[tokio::test]
async fn hung_disk_demo_reports_the_pause_and_the_durability() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    // The demo itself fails if the fault has no effect, writes do not resume, or a key is lost.
    cluster.twinkeep(&["dev", "demo", "--fault", "hung-disk"])?;
    let report = std::fs::read(cluster.path("reports/demo-hung-disk.json"))?;
    let report: Value = serde_json::from_slice(&report)?;
    let value = |name: &str| {
        let figure = report["figures"].as_array()?.iter().find(|figure| figure["name"] == name)?;
        figure["value"].as_f64()
    };
    value("write pause").with_context(|| format!("no write pause: {report}"))?;
    // The hung leader was the only node of its zone.
    let keys = |label: &str| value(&format!("keys created during the hang, {label}"));
    ensure!(keys("SINGLE_ZONE") > Some(0.0) && keys("EVERY_ZONE") == Some(0.0), "{report}");
    Ok(())
}

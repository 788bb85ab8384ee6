//! Each part of `twinkeep-bench scale` runs at a small size, except `idle` and `skipped`, which
//! wait for minutes.

use std::process::Command;

use anyhow::{Context as _, ensure};

#[test]
fn slow_every_part_reports_its_ratios() -> anyhow::Result<()> {
    let reports = tempfile::tempdir()?;
    let output = Command::new(env!("CARGO_BIN_EXE_twinkeep-bench"))
        .args(["scale", "--topology=1+1+1", "--rounds=1", "--records=1000", "--instances=20"])
        .args([
            "--only=rates,records,instances,neighbor,rewrap,backup,rotation,kmip",
            "--changes=200",
        ])
        .args(["--rotating-secrets=20"])
        .args(["--seconds=1", "--write-rate=20", "--rewrap-keys=500", "--reports"])
        .arg(reports.path())
        .output()?;
    let printed = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success(), "{printed}\n{}", String::from_utf8_lossy(&output.stderr));
    let json = std::fs::read(reports.path().join("bench-scale.json"))?;
    let report: serde_json::Value = serde_json::from_slice(&json)?;
    let figures = report["figures"].as_array().context("the report has no figures")?;
    for name in [
        "CreateAlias × 64, to CreateKey",
        "DeleteSecret, 1000 keys and secrets, to 100",
        "refusal without a credential, 20 instances, to 10",
        "p99 of Encrypt with the neighbor, to without",
        "p99 of Encrypt during the re-wrap, to before",
        "CreateKey with continuous backup, to without",
        "KMIP Locate, 1000 objects, to 1000",
        "restore of 200 changes",
    ] {
        let figure = figures.iter().find(|figure| figure["name"] == name);
        ensure!(figure.is_some_and(|figure| figure["value"].is_number()), "{name}: {printed}");
    }
    Ok(())
}

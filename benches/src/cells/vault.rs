//! Unary Encrypt beside Vault's transit engine, with and without its file audit device.

use twinkeep_report::Target;
use twinkeep_tests::{is_in_private_network, tools};

use super::unary::gate_pair;
use crate::bench::{Bench, Effort};
use crate::servers::vault::{self, Vault};
use crate::subject::Subject;

pub(super) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let program = tools()?.join("bin/vault");
    if !program.exists() || !is_in_private_network() {
        println!("skipped: needs Vault (scripts/setup bench), and root for a network namespace");
        return Ok(());
    }
    let folder = bench.folder.path();
    let vaults =
        [Vault::start(&program, folder, true).await?, Vault::start(&program, folder, false).await?];
    let ours = gate_pair(bench).await?.ours;
    let [audited, plain] = vaults
        .each_ref()
        .map(|vault| Subject::alone(vault.server.clone(), vault::encrypt(1024), ours.load));
    let [ours, audited, plain] =
        bench.compare("Encrypt 1 KiB × 64", Effort::Gate, [&ours, &audited, &plain]).await?;
    bench.report.add(
        "Encrypt 1 KiB × 64, to Vault with file audit",
        ours.rate / audited.rate,
        "×",
        Target::AtLeast(20.0),
    );
    bench.show("Encrypt 1 KiB × 64, to Vault without audit", ours.rate / plain.rate, "×");
    bench.show("Vault with file audit, Encrypt 1 KiB", audited.rate, "/s");
    Ok(())
}

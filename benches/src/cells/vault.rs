//! Unary Encrypt beside Vault's transit engine, with and without its file audit device, and
//! the same transit and KV requests to both servers.

use anyhow::Context as _;
use twinkeep_client::v1;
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
    same_api(bench, ours.clone(), &audited).await?;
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

async fn same_api(bench: &mut Bench, mut ours: Subject, theirs: &Subject) -> anyhow::Result<()> {
    let cluster = bench.nodes.cluster();
    cluster.succeeds(
        "twinkeep --as admin access grant vault-bench --role KEY_ADMIN --instance main
         twinkeep --as admin access grant vault-bench --role KEY_USER --instance main
         twinkeep --as admin access put-policy --caller vault-bench --instance main --template secret-admin",
    )?;
    let request = v1::CreateTokenRequest { caller: "vault-bench".to_owned(), ..Default::default() };
    let token = cluster.client("admin")?.create_token(request).await?.token;
    cluster.until_caught_up().await?;
    ours.server.address = bench.follower.https_address.context("the node has no HTTPS listener")?;
    ours.server.authorization = Some(format!("Bearer {token}").parse()?);
    vault::create_key(&ours.server).await?;
    let reads = [
        vault::read_secret(&ours.server, 1024).await?,
        vault::read_secret(&theirs.server, 1024).await?,
    ];
    for (name, [our_call, their_call], target) in [
        ("transit encrypt 1 KiB × 64", [1024; 2].map(vault::encrypt), 10.0),
        ("KV read 1 KiB × 64", reads, 5.0),
    ] {
        let subjects = [
            Subject { call: our_call, ..ours.clone() },
            Subject { call: their_call, ..theirs.clone() },
        ];
        let [ours, theirs] = bench.compare(name, Effort::Gate, subjects.each_ref()).await?;
        let name = format!("{name}, to Vault with file audit");
        bench.report.add(name, ours.rate / theirs.rate, "×", Target::AtLeast(target));
    }
    Ok(())
}

//! Twinkeep beside Vault: over gRPC, and over Vault's own API.

use std::path::PathBuf;

use twinkeep_report::Target;
use twinkeep_tests::{is_in_private_network, tools};

use super::unary::gate_pair;
use crate::bench::{Bench, Effort};
use crate::servers::Server;
use crate::servers::vault::{self, Vault};
use crate::subject::{Load, Subject};

/// Returns Vault's path, or reports a skip.
fn program() -> anyhow::Result<Option<PathBuf>> {
    let program = tools()?.join("bin/vault");
    if !program.exists() || !is_in_private_network() {
        println!("skipped: needs Vault (scripts/setup bench), and root for a network namespace");
        return Ok(None);
    }
    Ok(Some(program))
}

/// Compares unary gRPC with Vault's transit engine, with and without its file audit device.
pub(super) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let Some(program) = program()? else { return Ok(()) };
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

/// Returns a node's Vault API, with a token, a transit key and a secret.
pub(super) async fn node(bench: &Bench) -> anyhow::Result<Server> {
    bench.nodes.cluster().succeeds(
        "admin='twinkeep --as admin access'
         for role in KEY_ADMIN KEY_USER; do $admin grant load --role $role --instance main; done
         $admin put-policy --caller load --instance main --template secret-admin",
    )?;
    let node = bench.nodes.with_token(&bench.follower, "load").await?;
    vault::seed(&node).await?;
    Ok(node)
}

/// Sends the same requests to a node and to Vault with its file audit device.
pub(super) async fn same_api(bench: &mut Bench) -> anyhow::Result<()> {
    let Some(program) = program()? else { return Ok(()) };
    let vault = Vault::start(&program, bench.folder.path(), true).await?;
    let (node, load) = (node(bench).await?, Load::Unary(64));
    for (what, target, ours, theirs) in [
        ("transit encrypt 1 KiB", 10.0, vault::encrypt(1024), vault::encrypt(1024)),
        ("KV read", 5.0, vault::read_secret(&node)?, vault::read_secret(&vault.server)?),
    ] {
        let ours = Subject::alone(node.clone(), ours, load);
        let theirs = Subject::alone(vault.server.clone(), theirs, load);
        let [ours, theirs] = bench.compare(what, Effort::Gate, [&ours, &theirs]).await?;
        let name = format!("{what} by the Vault API, to Vault with file audit");
        bench.report.add(name, ours.rate / theirs.rate, "×", Target::AtLeast(target));
    }
    Ok(())
}

/// Compares AppRole logins with Vault's, and calls with their token with those with a stored token.
pub(super) async fn logins(bench: &mut Bench) -> anyhow::Result<()> {
    let Some(program) = program()? else { return Ok(()) };
    let vault = Vault::start(&program, bench.folder.path(), true).await?;
    vault.add_app_role().await?;
    let (stored, load, cluster) = (node(bench).await?, Load::Unary(64), bench.nodes.cluster());
    cluster.succeeds(&format!(
        "echo {} >secret-id; admin='twinkeep --as admin access'
        $admin login-role put approle/load --role-id load --caller load --instance main
        $admin secret-id create approle/load --instance main --from-file secret-id",
        vault::SECRET_ID
    ))?;
    cluster.until_caught_up().await?;
    let token = cluster.succeeds(
        "twinkeep login --role-id load --secret-id-file secret-id -o load.token >&2; cat \
         load.token",
    )?;
    let short_lived = Server {
        authorization: Some(format!("Bearer {}", token.trim()).parse()?),
        ..stored.clone()
    };

    let [ours, theirs] = [&stored, &vault.server].map(|server| {
        Subject::alone(Server { authorization: None, ..server.clone() }, vault::login(), load)
    });
    let [ours, theirs] = bench.compare("AppRole login", Effort::Gate, [&ours, &theirs]).await?;
    bench.report.add(
        "AppRole logins, to Vault with file audit",
        ours.rate / theirs.rate,
        "×",
        Target::AtLeast(10.0),
    );
    drop(vault);

    let [stored, short_lived] =
        [stored, short_lived].map(|node| Subject::alone(node, vault::encrypt(1024), load));
    let [stored, short_lived] = bench
        .compare("transit encrypt 1 KiB by token", Effort::Gate, [&stored, &short_lived])
        .await?;
    bench.report.add(
        "cost of a call with a short-lived token, to a stored one",
        stored.rate / short_lived.rate,
        "×",
        Target::AtMost(1.05),
    );
    Ok(())
}

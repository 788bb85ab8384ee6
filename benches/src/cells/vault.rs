//! Twinkeep beside Vault: over gRPC, and over Vault's own API. Of Vault's two protocols, the
//! faster one counts.

use std::path::PathBuf;

use twinkeep_report::Target;
use twinkeep_tests::{Node, is_in_private_network, tools};

use super::callers;
use super::unary::gate_pair;
use crate::bench::{Bench, Effort};
use crate::compare::Measured;
use crate::series::Series;
use crate::servers::Server;
use crate::servers::cluster::Nodes;
use crate::servers::vault::{self, Vault};
use crate::subject::{Load, Subject};

const IN_FLIGHT: usize = 64;
/// The caller to which [`node`] gives the first instance.
pub(super) const CALLER: &str = "load";

/// Returns Vault's path, or reports a skip.
pub(super) fn program() -> anyhow::Result<Option<PathBuf>> {
    let program = tools()?.join("bin/vault");
    if !program.exists() || !is_in_private_network() {
        println!("skipped: needs Vault (scripts/setup bench), and root for a network namespace");
        return Ok(None);
    }
    Ok(Some(program))
}

/// Returns the higher of two rates.
fn faster(one: Measured, other: Measured) -> Series {
    if one.rate.median() > other.rate.median() { one.rate } else { other.rate }
}

/// Compares unary gRPC with Vault's transit engine, with and without its file audit device.
pub(super) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let Some(program) = program()? else { return Ok(()) };
    let folder = bench.folder.path();
    let vaults =
        [Vault::start(&program, folder, true).await?, Vault::start(&program, folder, false).await?];
    let ours = gate_pair(bench).await?.ours;
    let [[a, b], [c, d]] =
        vaults.each_ref().map(|vault| vault.subjects(&vault::encrypt(1024), IN_FLIGHT));
    let [ours, a, b, c, d] =
        bench.compare("Encrypt 1 KiB × 64", Effort::Gate, [&ours, &a, &b, &c, &d]).await?;
    let (audited, plain) = (faster(a, b), faster(c, d));
    bench.report.add(
        "Encrypt 1 KiB × 64, to Vault with file audit",
        ours.rate / audited,
        "×",
        Target::AtLeast(20.0),
    );
    bench.show("Encrypt 1 KiB × 64, to Vault without audit", ours.rate / plain, "×");
    bench.show("Vault with file audit, Encrypt 1 KiB", audited, "/s");
    Ok(())
}

/// Returns a node's Vault API, with a token, a transit key and a secret.
pub(super) async fn node(nodes: &Nodes, node: &Node) -> anyhow::Result<Server> {
    nodes.cluster().succeeds(
        "admin='twinkeep --as admin access'
         for role in KEY_ADMIN KEY_USER; do $admin grant load --role $role --instance main; done
         $admin put-policy --caller load --instance main --template secret-admin",
    )?;
    let node = nodes.with_token(node, CALLER).await?;
    vault::seed(&node).await?;
    Ok(node)
}

/// Sends the same requests to a node and to Vault with its file audit device.
pub(super) async fn same_api(bench: &mut Bench) -> anyhow::Result<()> {
    let Some(program) = program()? else { return Ok(()) };
    let vault = Vault::start(&program, bench.folder.path(), true).await?;
    let node = node(&bench.nodes, &bench.follower).await?;
    for (what, target, ours, theirs) in [
        ("transit encrypt 1 KiB", 10.0, vault::encrypt(1024), vault::encrypt(1024)),
        ("KV read", 5.0, vault::read_secret(&node)?, vault::read_secret(&vault.server)?),
    ] {
        let [http1, http2] = [Load::Http1(IN_FLIGHT), Load::Unary(IN_FLIGHT)]
            .map(|load| Subject::alone(node.clone(), ours.clone(), load));
        let [a, b] = vault.subjects(&theirs, IN_FLIGHT);
        let [http1, http2, a, b] =
            bench.compare(what, Effort::Gate, [&http1, &http2, &a, &b]).await?;
        for (protocol, ours, target) in
            [("HTTP/1.1", http1, Target::AtLeast(target)), ("HTTP/2", http2, Target::None)]
        {
            let name = format!("{what} by the Vault API over {protocol}");
            let ratio = ours.rate / faster(a, b);
            bench.report.add(format!("{name}, to Vault with file audit"), ratio, "×", target);
            bench.show(name, ours.rate, "/s");
        }
        bench.show(format!("Vault with file audit, {what}, HTTP/1.1 without TLS"), a.rate, "/s");
        bench.show(format!("Vault with file audit, {what}, HTTP/2 with TLS"), b.rate, "/s");
    }
    Ok(())
}

/// Compares AppRole logins with Vault's, and calls with their token with those with a stored token.
pub(super) async fn logins(bench: &mut Bench) -> anyhow::Result<()> {
    let Some(program) = program()? else { return Ok(()) };
    let vault = Vault::start(&program, bench.folder.path(), true).await?;
    vault.add_app_role().await?;
    let (stored, load) = (node(&bench.nodes, &bench.follower).await?, Load::Unary(IN_FLIGHT));
    let token = callers::login_token(bench.nodes.cluster(), "load").await?;
    let authorization = Some(format!("Bearer {token}").parse()?);
    let short_lived = Server { authorization, ..stored.clone() };

    let [a, b] = vault.subjects(&vault::login(), IN_FLIGHT);
    let mut subjects = [Subject::alone(stored.clone(), vault::login(), load), a, b];
    subjects.iter_mut().for_each(|subject| subject.server.authorization = None);
    let [ours, a, b] = bench.compare("AppRole login", Effort::Gate, subjects.each_ref()).await?;
    bench.report.add(
        "AppRole logins, to Vault with file audit",
        ours.rate / faster(a, b),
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

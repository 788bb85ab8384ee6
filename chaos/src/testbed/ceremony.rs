//! Initializes the cluster and heals a node, with the commands of docs/operations/install.md and
//! docs/operations/incidents.md.
//!
//! Everybody's secrets lie in the one volume, which suits a testbed and nothing else.

use std::fmt::Write as _;
use std::fs;
use std::time::Duration;

use anyhow::Context;

use super::{ask, look, path, shell_on, until};
use crate::machine::{DATA, PASS, Request};
use crate::plan::{Node, Plan};
use crate::wire::shell;

/// Shorter than the default of 5 s, so that a fault of a few seconds sees several leases run out.
pub(crate) const FRESHNESS_LEASE_MS: u32 = 2_000;
/// Longest wait for one step.
const STEP_MAX: Duration = Duration::from_secs(60);

/// Begins a cluster of five voters with an instance, and the caller `app`, who may do everything in it.
pub(super) fn begin(plan: Plan) -> anyhow::Result<()> {
    for node in Node::ALL {
        until(STEP_MAX, || look(node))?;
    }
    write_contexts(plan)?;
    shell("for name in ann bob; do twinkeep operator key --out $name.age >$name.public; done")?;
    ask::<()>(Node::A1, &Request::Start)?;
    until(STEP_MAX, || shell_on(Node::A1, &format!("test -S {DATA}/admin.sock")))?;
    shell_on(
        Node::A1,
        &format!(
            "twinkeep init --socket {DATA}/admin.sock --out callers --operator ann=$(cat ann.public) \
             --operator bob=$(cat bob.public) --shares 2/3 --freshness-lease-ms {FRESHNESS_LEASE_MS}"
        ),
    )?;
    until(STEP_MAX, || shell("twinkeep --config admin.toml cluster status"))?;
    shell(
        "export TWINKEEP_CONFIG=admin.toml
         twinkeep instance create main | grep -o 'kst-[0-9a-f]*' >main.instance
         twinkeep access issue-certificate app --out app && mv app/app.* callers
         twinkeep access grant app --role KEY_ADMIN --role KEY_USER --role OPERATOR --role AUDITOR",
    )?;
    for node in &Node::ALL[1..] {
        join(*node).with_context(|| format!("{node} has not joined"))?;
    }
    until(STEP_MAX, || shell("twinkeep cluster promote 2 3 4 5")).map(drop)
}

/// Returns the id of the instance that the cluster began with. Without its file it is empty, which names a cluster's only one.
pub(crate) fn main_instance() -> String {
    fs::read_to_string(path("main.instance")).unwrap_or_default().trim().to_owned()
}

/// Types `twinkeep heal` on a node's machine, and has the operators approve what it asks for. Returns its last word.
pub(crate) fn heal(node: Node, wait: Duration) -> anyhow::Result<String> {
    // The operators go home when the command has ended without an order.
    let script = format!(
        "rm -f {node}.order {node}.ended
         operators() {{
           until [ -s {node}.order ]; do [ ! -e {node}.ended ] || return 0; sleep 0.05; done
           {approve}
         }}
         operators | {{ trap 'touch {node}.ended' EXIT
           twinkeep heal --standing voter --order {node}.order --start 'twinkeep testbed start {node}' --wait {wait_s}; }}",
        approve = approvals_of(node),
        wait_s = wait.as_secs(),
    );
    Ok(shell_on(node, &script)?.trim().to_owned())
}

fn join(node: Node) -> anyhow::Result<()> {
    let (zone, role) = (node.zone(), if node == Node::W { "witness" } else { "data" });
    shell_on(node, &format!("twinkeepd identity >{node}.csr"))?;
    // A node that is asked may not have learnt of the caller's roles yet.
    until(STEP_MAX, || {
        shell(&format!(
            "rm -f {node}.order
             twinkeep cluster order --csr {node}.csr --role {role} --zone {zone} -o {node}.order
             {approve} >{node}.approvals
             twinkeep cluster admit {node}.order --approval {node}.approvals -o {node}.pass",
            approve = approvals_of(node)
        ))
    })?;
    shell_on(node, &format!("install -m 0644 {node}.pass {PASS}"))?;
    ask::<()>(node, &Request::Start)?;
    until(STEP_MAX, || shell_on(node, &format!("test -e {DATA}/identity.toml"))).map(drop)
}

/// Returns the shell that prints both operators' approvals of a node's order.
fn approvals_of(node: Node) -> String {
    format!(
        "for name in ann bob; do twinkeep operator approve --key $name.age --name $name {node}.order 2>/dev/null; done"
    )
}

/// Writes what tells `twinkeep` where the cluster is and who calls.
fn write_contexts(plan: Plan) -> anyhow::Result<()> {
    for caller in ["admin", "app"] {
        let mut text = format!(
            "root = \"callers/endpoint-root.pem\"\ncertificate = \"callers/{caller}.pem\"\n\
             private-key = \"callers/{caller}.key\"\nendpoints = [\n"
        );
        for node in Node::DATA {
            writeln!(
                text,
                "  {{ zone = \"{}\", address = \"{}\" }},",
                node.zone(),
                plan.client_address(node)
            )?;
        }
        fs::write(path(&format!("{caller}.toml")), text + "]\n")?;
    }
    Ok(())
}

//! `twinkeep heal`: on the machine of a node whose files are damaged, old or gone, a new node takes its place and gets
//! everything from its peers.
//!
//! | step | if the command ends here |
//! |---|---|
//! | a new key, and the order that operators approve | nothing has changed |
//! | the new node is admitted | the admission lapses |
//! | the old one is removed | the cluster has a voter less |
//! | the files are set aside, the node is started and joins | the same, and perhaps a learner |
//! | it gets its vote | |
//!
//! Typed again, the command goes on from any of these. A node is never mended under its old id: it has promised votes and copies
//! that it may not have any more (ADR 18).

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use serde::Deserialize;
use tokio::time::sleep;
use twinkeep_client::{Client, v1};
use twinkeep_core::admission::Approval;
use twinkeep_core::topology::NodeRole;
use twinkeep_pki::OrderFile;

use crate::admission::{self, LIFETIME_S};
use crate::context::Context;
use crate::offline::beside;
use crate::output::said;

/// Longest wait for the new node to join and to catch up, in seconds: as long as its pass is good.
const WAIT_S: u64 = 600;
/// Pause between two tries to give it its vote.
const PAUSE: Duration = Duration::from_millis(200);

/// Replaces the node of this machine, whose files are damaged, old or gone, with what its peers have.
///
/// Type it as root, in a context with the role operator, once the node has ended. It writes an order and waits until the
/// operators' approvals are pasted in. Nothing is deleted, and after an interruption it goes on where it was.
#[derive(Debug, clap::Args)]
pub(crate) struct Heal {
    /// The node's configuration.
    #[arg(value_name = "FILE", default_value = "/etc/twinkeep/twinkeepd.toml")]
    node_config: PathBuf,
    /// Where the order for the operators is written.
    #[arg(long, value_name = "FILE", default_value = "heal.order")]
    order: PathBuf,
    /// The shell command that starts the node.
    #[arg(long, value_name = "COMMAND", default_value = "systemctl start twinkeepd")]
    start: String,
    /// How long to wait for the new node to join and to catch up.
    #[arg(long, value_name = "SECONDS", default_value_t = WAIT_S)]
    wait: u64,
}

/// What `twinkeepd heal-prepare` says.
#[derive(Debug, Deserialize)]
struct Place {
    /// Absent where the files do not tell any more.
    cluster_id: Option<String>,
    is_witness: bool,
    zone: String,
    peer_address: String,
    /// The new node's signing request; absent while a node runs here.
    csr_pem: Option<String>,
}

impl Heal {
    /// Replaces the node, or finishes that.
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let place: Place = serde_json::from_str(&self.twinkeepd("heal-prepare", "")?)?;
        let client = context.client()?;
        let members = members_of(&client, &place).await?;
        let old = members.iter().find(|member| stands_at(member, &place));
        let gets_vote = gets_vote(old, &members);
        let node_id = match (&place.csr_pem, old) {
            (Some(csr_pem), _) => self.replace(&client, &place, csr_pem, old).await?,
            (None, Some(own)) if own.standing() == v1::Standing::Learner && gets_vote => {
                own.node_id
            }
            (None, _) => bail!(
                "a node runs here, and one that finds its files damaged ends by itself. To replace it all the same, stop it \
                 first"
            ),
        };
        self.finish(&client, node_id, gets_vote).await?;
        let standing = if gets_vote { "votes" } else { "catches up, as a learner" };
        said(
            context.format(),
            format!("healed: node {node_id} stands in the place of the old one and {standing}"),
        )
    }

    /// Has a new node admitted and the old one removed, and starts the new one. Returns its id.
    async fn replace(
        &self,
        client: &Client,
        place: &Place,
        csr_pem: &str,
        old: Option<&v1::Member>,
    ) -> anyhow::Result<u64> {
        let role = if place.is_witness { NodeRole::Witness } else { NodeRole::Data };
        let (zone, lifetime) = (place.zone.parse()?, Duration::from_secs(LIFETIME_S));
        let (order, needed) =
            admission::order(client, csr_pem.to_owned(), role, zone, lifetime).await?;
        let approvals = ask_operators(&order, &self.order, needed)?;
        // First, since it is what checks the approvals: without them nothing is taken away.
        let admitted = admission::admit(client, &order, &approvals).await?;
        if let Some(node_id) = old.map(|old| old.node_id) {
            client.remove_node(v1::RemoveNodeRequest { node_id, ..Default::default() }).await?;
            eprintln!("node {node_id} is out");
        }
        let aside = self.twinkeepd("heal-switch", &admitted.pass)?;
        eprintln!("its files are in {}: keep the audit log there, and wipe the rest", aside.trim());
        let mut start = Command::new("sh");
        let started = start.args(["-c", &self.start]).stdout(io::stderr()).status()?;
        ensure!(
            started.success(),
            "`{}` has failed: start the node, and type `twinkeep heal` again",
            self.start
        );
        Ok(admitted.node_id)
    }

    /// Waits until the new node is a member, with a vote if it is to have one.
    async fn finish(&self, client: &Client, node_id: u64, gets_vote: bool) -> anyhow::Result<()> {
        eprintln!("node {node_id} joins and gets everything from its peers");
        let began = Instant::now();
        loop {
            let Err(error) = take_in(client, node_id, gets_vote).await else { return Ok(()) };
            if began.elapsed() > Duration::from_secs(self.wait) {
                return Err(error.context(format!(
                    "node {node_id} is not ready; look at what it says, and type `twinkeep heal` again"
                )));
            }
            sleep(PAUSE).await;
        }
    }

    /// Has `twinkeepd` work on the node's files, and returns what it printed.
    fn twinkeepd(&self, command: &str, input: &str) -> anyhow::Result<String> {
        let mut child = Command::new(beside("twinkeepd")?)
            .args([command, "--config"])
            .arg(&self.node_config)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let written = child.stdin.take().context("it was piped")?.write_all(input.as_bytes());
        let output = child.wait_with_output()?;
        let why = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{}", why.trim().trim_start_matches("twinkeepd: "));
        written?;
        Ok(String::from_utf8(output.stdout)?)
    }
}

/// Returns the members, if the cluster that answers is the node's.
async fn members_of(client: &Client, place: &Place) -> anyhow::Result<Vec<v1::Member>> {
    let mut status = client.get_status(v1::GetStatusRequest::default()).await?;
    if let Some(own) = place.cluster_id.as_ref().filter(|own| **own != status.cluster_id) {
        bail!(
            "this node is of cluster {own}, and the context names {}: see `twinkeep context list`",
            status.cluster_id
        );
    }
    status.members.retain(|member| member.standing() != v1::Standing::Removed);
    Ok(status.members)
}

fn stands_at(member: &v1::Member, place: &Place) -> bool {
    member.placement.as_ref().is_some_and(|own| own.peer_address == place.peer_address)
}

/// Tells whether the node of this place is to vote: if it does, or if a healing that was cut off has left the votes even.
fn gets_vote(old: Option<&v1::Member>, members: &[v1::Member]) -> bool {
    let votes = |member: &v1::Member| member.standing() == v1::Standing::Voter;
    old.is_some_and(votes) || members.iter().filter(|member| votes(member)).count() % 2 == 0
}

/// Writes the order, and reads approvals from standard input until there are enough.
fn ask_operators(order: &OrderFile, path: &Path, needed: u32) -> anyhow::Result<Vec<Approval>> {
    let shown = path.display();
    std::fs::write(path, order.to_text()).with_context(|| format!("cannot write {shown}"))?;
    eprintln!(
        "{needed} operators have to approve {shown}, each on their own machine, with\n  \
         twinkeep operator approve --key FILE --name NAME {shown}\n\
         They compare `node's key` with {}. Paste their approvals here, one in a line:",
        hex::encode(order.order().spki_sha256)
    );
    read_approvals(io::stdin().lock(), needed as usize)
}

fn read_approvals(input: impl io::BufRead, needed: usize) -> anyhow::Result<Vec<Approval>> {
    let mut approvals: Vec<Approval> = Vec::new();
    for line in input.lines() {
        match line?.trim() {
            "" => {}
            line => match line.parse::<Approval>() {
                Ok(approval) => {
                    approvals.retain(|earlier| earlier.operator != approval.operator);
                    approvals.push(approval);
                }
                // People have been woken for this: a slip in pasting does not cost their approvals.
                Err(error) => eprintln!("{error}; paste it again"),
            },
        }
        if approvals.len() == needed {
            return Ok(approvals);
        }
    }
    bail!(
        "{} of {needed} approvals were given, and nothing has changed: type `twinkeep heal` again",
        approvals.len()
    )
}

async fn take_in(client: &Client, node_id: u64, gets_vote: bool) -> anyhow::Result<()> {
    if gets_vote {
        let request = v1::PromoteNodesRequest { node_ids: vec![node_id], ..Default::default() };
        client.promote_nodes(request).await?;
    } else {
        let members = client.list_members(v1::ListMembersRequest::default()).await?.members;
        ensure!(members.iter().any(|member| member.node_id == node_id), "it has not joined");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn learner_is_replaced_by_a_learner_unless_a_vote_is_missing() {
        use v1::Standing::{Learner, Voter};
        let member =
            |standing: v1::Standing| v1::Member { standing: standing.into(), ..Default::default() };
        let voters = |count| vec![member(Voter); count];
        assert!(gets_vote(Some(&member(Voter)), &voters(5)));
        assert!(!gets_vote(Some(&member(Learner)), &voters(5)));
        assert!(
            gets_vote(Some(&member(Learner)), &voters(4)),
            "it had joined and was not promoted"
        );
        assert!(gets_vote(None, &voters(4)), "the old one was removed already");
    }

    #[test]
    fn slips_in_pasting_cost_no_approval_and_nobody_counts_twice() {
        let (ann, bob) = (format!("ann:{}", "0a".repeat(64)), format!("bob:{}", "0b".repeat(64)));
        let read = |text: String| read_approvals(text.as_bytes(), 2);
        let approvals = read(format!("{ann}\n\nbob:0b\n{ann}\n  {bob}\r\n")).unwrap();
        assert_eq!(approvals, [ann.parse().unwrap(), bob.parse().unwrap()]);
        let refused = read(format!("{ann}\n{ann}\n")).unwrap_err().to_string();
        assert!(refused.starts_with("1 of 2 approvals"), "{refused}");
    }
}

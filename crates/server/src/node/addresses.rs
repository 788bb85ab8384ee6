//! Keeps track of nodes whose addresses change (ADR 41).
//!
//! Each node announces its addresses to its peers ([`AddressBook`]), and the leader records them.
//! Two nodes that have both moved find each other by host name.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use futures::future::join_all;
use tokio::time::sleep;
use twinkeep_core::address::{Addresses, Move};
use twinkeep_core::id::{Incarnation, NodeId};
use twinkeep_core::network::members;
use twinkeep_core::outcome::Outcome;
use twinkeep_core::record::{NodeRecord, Record};
use twinkeep_core::rules::{blocking_instances, moved};
use twinkeep_core::topology::Standing;
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_pki::certificate::SpkiSha256;
use twinkeep_pki::tls::PeerTls;
use twinkeep_raft::AddressBook;
use twinkeep_state::command::{Command, Proposal};
use twinkeep_storage::StateDb;

use super::assembly::Assembly;
use super::auto_unseal::audit;
use super::peer_connection::PeerConnection;
use crate::config::NodeConfig;
use crate::identity::DataDir;
use crate::lookup;

/// How often announcements are compared with the records.
const RECORD_INTERVAL: Duration = Duration::from_millis(500);
/// Longest wait for a move to be committed.
const RECORD_MAX: Duration = Duration::from_secs(10);
/// Pause between lookups of a host name.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(2);
/// Longest wait for a TLS handshake at one address.
const PROBE_MAX: Duration = Duration::from_secs(2);

/// Refuses to start a copy of a running node.
pub(super) async fn check_start(
    config: &NodeConfig,
    state: &StateDb,
    tls: &PeerTls,
    node: NodeId,
) -> anyhow::Result<()> {
    let Some(record) = NodeRecord::load(&state.latest(), &node)? else { return Ok(()) };
    let (old, new) = (Addresses::of(&record), config.addresses());
    // In this case a copy would fail to bind the address. This process has not opened its own peer
    // port yet.
    if old.peer == new.peer && config.peer_listen_address.is_none() {
        return Ok(());
    }
    let own_key = record.spki_sha256;
    let tls =
        tls.trusting(Arc::new(move |_: NodeId, _: Incarnation, key: &SpkiSha256| *key == own_key));
    ensure!(
        PeerConnection::connect(&tls, node, old.peer, PROBE_MAX).await.is_err(),
        "node {node} is still running at {}, so this data folder is a copy: to add a node, join \
         with an empty folder",
        old.peer
    );
    if old.peer != new.peer {
        tracing::info!(from = %old.peer, to = %new.peer, "this node has a new address");
    }
    Ok(())
}

/// Tracks this node's and its peers' addresses until the process exits.
pub(super) async fn follow(config: NodeConfig, data: DataDir, assembly: Arc<Assembly>) {
    tokio::join!(
        follow_own_names(&config, &data, &assembly),
        find_silent_peers(&assembly),
        record_moves(&config, &assembly)
    );
}

/// A node with separate listen addresses cannot tell whether DNS was up to date when it started, so
/// it keeps resolving.
async fn follow_own_names(config: &NodeConfig, data: &DataDir, assembly: &Assembly) {
    let mut warnings = Warnings::default();
    config.save_resolved(data);
    while config.can_move_while_running() {
        sleep(LOOKUP_INTERVAL).await;
        let shared = config.clone();
        let Ok(resolved) = tokio::task::spawn_blocking(move || shared.resolve_unbound()).await
        else {
            return;
        };
        warnings.set(resolved.err().map(|error| format!("this node keeps its address: {error:#}")));
        assembly.node().roster().addresses().set_own(config.addresses());
        config.save_resolved(data);
    }
}

async fn find_silent_peers(assembly: &Assembly) {
    let roster = assembly.node().roster();
    loop {
        let records = roster.records();
        let silent = records.values().filter(|peer| {
            peer.id != assembly.me.node
                && peer.standing != Standing::Removed
                && roster.addresses().announced(peer.id.get()).is_none()
        });
        join_all(silent.map(|peer| find(assembly, peer))).await;
        sleep(LOOKUP_INTERVAL).await;
    }
}

/// Looks up a peer by name. DNS is not trusted: an address is used only after the peer has
/// authenticated there with its key.
async fn find(assembly: &Assembly, peer: &NodeRecord) {
    let roster = assembly.node().roster();
    for address in lookup::peer(peer).await {
        if address != roster.peer_address(peer)
            && PeerConnection::connect(&assembly.tls, peer.id, address, PROBE_MAX).await.is_ok()
        {
            tracing::info!(peer = %peer.id, %address, "found a peer by its host name");
            return roster.addresses().found(peer.id.get(), address);
        }
    }
}

/// Every node logs why a move is refused; only the leader proposes the valid moves.
async fn record_moves(config: &NodeConfig, assembly: &Assembly) {
    let mut warnings = Warnings::default();
    loop {
        sleep(RECORD_INTERVAL).await;
        let mut problems = Vec::new();
        if let Err(error) = record(assembly, pending(config, assembly), &mut problems).await {
            problems.push(format!("new addresses are not recorded yet: {error:#}"));
        }
        warnings.set(problems);
    }
}

/// Returns the addresses that differ from the records: this node's, and those of peers that have
/// responded since announcing them.
fn pending(config: &NodeConfig, assembly: &Assembly) -> Vec<Move> {
    let node = assembly.node();
    let pending = |record: &NodeRecord| {
        let to = if record.id == assembly.me.node {
            config.addresses()
        } else {
            let announced = node.roster().addresses().announced(record.id.get());
            let (to, age) = announced.filter(|(to, _)| *to != Addresses::of(record))?;
            let responded = node.reports(age.min(AddressBook::CURRENT));
            responded.iter().any(|(peer, _)| *peer == record.id.get()).then_some(to)?
        };
        (to != Addresses::of(record)).then_some(Move {
            node: record.id,
            to,
            expected: record.revision,
        })
    };
    node.roster()
        .records()
        .values()
        .filter(|record| record.standing != Standing::Removed)
        .filter_map(pending)
        .collect()
}

async fn record(
    assembly: &Assembly,
    mut moves: Vec<Move>,
    problems: &mut Vec<String>,
) -> anyhow::Result<()> {
    if moves.is_empty() || assembly.needs_migration() {
        return Ok(());
    }
    let members = members(&assembly.state.latest())?;
    let instances = blocking_instances(&assembly.state.latest(), moves.iter().map(|one| &one.to))?;
    // One refused move must not hold up the others.
    while let Err((node, refusal)) = moved(&members, &instances, &moves) {
        problems.push(format!("the new address of node {node} is not recorded: {refusal}"));
        moves.retain(|one| one.node != node);
    }
    let Some(log) = assembly.audit.get() else { return Ok(()) };
    let is_leader = assembly.node().leader() == Some(assembly.me.node.get());
    if moves.is_empty() || !is_leader || assembly.unsealer.is_sealed() {
        return Ok(());
    }
    let proposal = Proposal::new(None, Command::MoveNodes { moves: moves.clone() });
    let committed = assembly.control.propose(proposal, Instant::now() + RECORD_MAX).await?;
    if let Outcome::Refused(refusal) = committed.outcome {
        bail!("{refusal}");
    }
    for Move { node, to, .. } in moves {
        tracing::info!(%node, client = %to.client, peer = %to.peer, "recorded a node's addresses");
        let details = [
            ("node", Some(node.to_string())),
            ("client-address", Some(to.client.to_string())),
            ("peer-address", Some(to.peer.to_string())),
        ];
        let call = audit::call(&*assembly.clock, "MoveNode", details)?;
        if let Err(error) = audit::append(log, &call).await {
            tracing::error!(%error, "cannot write the MoveNode audit record");
        }
    }
    Ok(())
}

/// Logs each problem once for as long as it lasts.
#[derive(Default)]
struct Warnings(Vec<String>);

impl Warnings {
    fn set(&mut self, problems: impl IntoIterator<Item = String>) {
        let former = std::mem::replace(&mut self.0, problems.into_iter().collect());
        for problem in self.0.iter().filter(|problem| !former.contains(problem)) {
            tracing::warn!("{problem}");
        }
    }
}

//! `twinkeepd recover-apply`: ends the cluster's incarnation on a stopped node, according to an
//! order that the operators signed.
//!
//! The order's first survivor has the newest log. On that node, the command builds the first node
//! of the next incarnation in `next/`, swaps the folders, and writes join passes for the other
//! survivors. On the other survivors, it archives the files and prints a receipt. The first
//! survivor requires all receipts: a survivor that could still start in the old incarnation might
//! form a majority there, together with nodes that were only presumed lost.

use std::collections::BTreeSet;
use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use ring::digest::{SHA256, digest};
use twinkeep_core::admission::Approval;
use twinkeep_core::clock::Clock;
use twinkeep_core::id::NodeId;
use twinkeep_core::record::{ClusterRecord, NodeRecord, Record};
use twinkeep_core::recovery::{RecoveryOrder, Survivor};
use twinkeep_core::topology::Standing;
use twinkeep_files::input;
use twinkeep_files::text::from_toml;
use twinkeep_keyring::CommandVerifier;
use twinkeep_orders::RecoveryOrderFile;
use twinkeep_pki::{Nodes, pem, trusted_roots};
use twinkeep_raft::recovery::{PreviousIncarnation, RecoveredNode};
use twinkeep_storage::{LogDb, SnapshotStore, StateDb};

use crate::admin::unseal::{Unsealer, read_unseal_secret};
use crate::clock::SystemClock;
use crate::config::Config;
use crate::identity::{DataDir, Identity, JoinPass, PinnedPeer};
use crate::incarnations::{
    RECOVERY_PASS, RecoveryMarker, RecoveryProgress, STAGING_DIR, clear_staging_dir,
};
use crate::node::node_key;
use crate::ports::custody::NodeCustody;
use crate::ports::issuer::Issuer;

/// Connect timeout when probing a node that should be powered off.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// Arguments of `recover-apply`: the order and its approvals.
#[derive(Debug, clap::Args)]
pub(crate) struct RecoverApply {
    /// The node's configuration file.
    #[arg(long, default_value = "/etc/twinkeep/twinkeepd.toml")]
    config: PathBuf,
    /// The order file from `twinkeep recover plan`.
    order: PathBuf,
    /// An approval from `twinkeep operator approve`. Repeat until the approval threshold is met.
    #[arg(long = "approval", value_name = "TEXT", required = true)]
    approvals: Vec<Approval>,
    /// The receipt that this command printed on another surviving node. The node that provides the
    /// state needs all receipts.
    #[arg(long = "receipt", value_name = "NODE:DIGITS")]
    receipts: Vec<String>,
    /// File with an unseal share or the passphrase, on the node that provides the state.
    #[arg(long = "unseal-from", value_name = "FILE")]
    unseal_from: Vec<PathBuf>,
    /// Directory for the other survivors' join passes.
    #[arg(long, value_name = "FOLDER", default_value = ".")]
    out: PathBuf,
}

impl RecoverApply {
    /// Applies the order on this node.
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let config = Config::load(&self.config)?;
        let data = DataDir::open(&config.node.data_dir)?;
        let file = read_order(&self.order)?;
        let order = file.order();
        let ended = RecoveryMarker::read(&data)?.filter(|ended| ended.is_for_order(order));
        let identity = match &ended {
            Some(ended) => former_identity(&data, ended)?,
            None => data.identity()?,
        };
        let Some(identity) = identity else {
            bail!("{} contains no cluster node", config.node.data_dir.display());
        };
        let node = identity.node()?;
        let Some(position) = order.survivors.iter().position(|survivor| survivor.former == node)
        else {
            bail!(
                "the order does not list node {node} as a survivor{}",
                if order.lost.contains(&node) { ": the node is listed as powered off" } else { "" }
            );
        };
        if let Some(ended) = ended
            && self.resume(&data, ended, order, position)?
        {
            return Ok(());
        }
        let former = former(&data, &identity)?;
        self.check(&former, order, position == 0)?;
        if position == 0 {
            self.start_next_incarnation(&config, &data, &identity, former, &file)
        } else {
            drop(former);
            // An earlier, interrupted order may have chosen this node to provide the state.
            clear_staging_dir(&data)?;
            let ended = RecoveryMarker::new(RecoveryProgress::Moving, order);
            ended.save(&data)?;
            prepare_to_rejoin(&data, order, &ended, position)
        }
    }

    /// Resumes an interrupted attempt, or repeats the output of a finished one. Returns whether
    /// there was such an attempt.
    fn resume(
        &self,
        data: &DataDir,
        ended: RecoveryMarker,
        order: &RecoveryOrder,
        position: usize,
    ) -> anyhow::Result<bool> {
        ensure!(ended.state != RecoveryProgress::Lost, "this node was excluded by this order");
        if position > 0 {
            prepare_to_rejoin(data, order, &ended, position)?;
            return Ok(true);
        }
        let is_built = data.path(STAGING_DIR).join("identity.toml").exists();
        if ended.state == RecoveryProgress::Moving && is_built {
            ended.switch(data)?;
        } else if !data.identity()?.is_some_and(|own| ended.is_superseded_by(&own).unwrap_or(false))
        {
            // The attempt was interrupted before anything was moved.
            return Ok(false);
        }
        ended.save_as(RecoveryProgress::Begun, data)?;
        print_next_steps(&self.out, order);
        Ok(true)
    }

    /// Runs all checks that are possible before anything is changed.
    fn check(
        &self,
        former: &PreviousIncarnation,
        order: &RecoveryOrder,
        is_first: bool,
    ) -> anyhow::Result<()> {
        let state = former.state.latest();
        let cluster =
            ClusterRecord::load(&state, &())?.context("the cluster is not initialized")?;
        // The rest of the first survivor's log may change the operators. The recovery applies it,
        // and then checks the approvals.
        if !is_first {
            order.check_signed(&self.approvals, &cluster, &CommandVerifier)?;
        }
        let now_ms = SystemClock.unix_ms();
        ensure!(
            order.expires_ms > now_ms,
            "the order has expired: restart this node and plan again. Nodes that this order has \
             permanently stopped then count as lost; admit them again with empty data folders"
        );
        for record in NodeRecord::all(&state)? {
            if record.standing == Standing::Removed {
                continue;
            }
            let mut addresses = crate::lookup::peer_blocking(&record);
            addresses.push(record.placement.peer_address);
            addresses.dedup();
            let stopped = order.survivors.iter().any(|survivor| survivor.former == record.id);
            if let Some(address) = addresses.into_iter().find(|address| is_listening(*address)) {
                let is = if stopped { "stopped" } else { "powered off" };
                bail!(
                    "a process is responding at {address}, the address of node {}; the node must \
                     be {is} for the recovery",
                    record.id
                );
            }
        }
        Ok(())
    }

    /// Starts the next incarnation on this node.
    fn start_next_incarnation(
        &self,
        config: &Config,
        data: &DataDir,
        identity: &Identity,
        former: PreviousIncarnation,
        file: &RecoveryOrderFile,
    ) -> anyhow::Result<()> {
        let order = file.order();
        let next = clear_staging_dir(data)?;
        let (now_ms, folder) = (SystemClock.unix_ms(), next.join("state"));
        eprintln!("recover: copying the state and applying the rest of the log");
        let recovered = RecoveredNode::new(&former, order, &self.approvals, &folder, now_ms)?;
        // Closed before the folders are swapped: a closing database deletes files by path, and
        // those paths will then name other files.
        drop(former);
        let record = recovered.record.clone();
        let custody = Arc::new(NodeCustody::new(record.incarnation, record.id));
        let unsealer = Unsealer::new(Arc::clone(&custody), Arc::clone(&recovered.state));
        self.unseal(config, &unsealer)?;
        eprintln!("recover: creating the first snapshot of incarnation {}", record.incarnation);
        let snapshots = SnapshotStore::open(&next.join("snapshots"), identity.cluster()?)?;
        let signer = Arc::<NodeCustody>::clone(&custody);
        recovered.finish(signer, Arc::new(snapshots), &next.join("log"))?;
        let cluster = ClusterRecord::load(&recovered.state.latest(), &())?;
        let cluster = cluster.context("the cluster is not initialized")?;
        let own = identity.for_incarnation(record.incarnation, record.id).trusting(&cluster);
        let passes = self.certify(data, &recovered, &own, custody, file)?;
        // Checked this late so that a node that cannot provide the state fails before the other
        // survivors have archived theirs.
        if let Err(missing) = self.check_receipts(order) {
            drop((recovered, unsealer));
            clear_staging_dir(data)?;
            return Err(missing);
        }
        for (node, pass) in passes {
            let path = pass_path(&self.out, node);
            twinkeep_sysmem::file::replace(
                &path,
                &path.with_added_extension("new"),
                0o666,
                pass.as_bytes(),
            )
            .with_context(|| format!("cannot write {}", path.display()))?;
        }
        let migration = recovered.migration.clone();
        drop(recovered);
        // The identity is written last: a folder without one is not complete.
        data.write(&format!("{STAGING_DIR}/identity.toml"), toml::to_string(&own)?.as_bytes())?;
        let ended = RecoveryMarker::new(RecoveryProgress::Moving, order);
        ended.save(data)?;
        ended.switch(data)?;
        ended.save_as(RecoveryProgress::Begun, data)?;
        for warning in migration.iter().flat_map(super::migration_warnings) {
            eprintln!("warning: {warning}");
        }
        print_next_steps(&self.out, order);
        Ok(())
    }

    /// Issues certificates of the next incarnation to this node and the other survivors; returns
    /// the other survivors' join passes.
    fn certify(
        &self,
        data: &DataDir,
        recovered: &RecoveredNode,
        own: &Identity,
        custody: Arc<NodeCustody>,
        file: &RecoveryOrderFile,
    ) -> anyhow::Result<Vec<(NodeId, String)>> {
        let issuer = Issuer::new(custody, Arc::new(SystemClock));
        let state = recovered.state.latest();
        let node_root = certify_first(data, recovered, &issuer)?;
        let others = file.order().survivors.iter().zip(file.keys()).skip(1);
        let pass = |(survivor, key): (&Survivor, _)| {
            let pass = JoinPass {
                certificate: issuer.certify_node(&state, key, survivor.node)?,
                node_root: node_root.clone(),
                identity: own.for_joining_node(survivor.node),
                peers: vec![PinnedPeer::of(&recovered.record)],
            };
            Ok((survivor.node, pass.to_toml()?))
        };
        others.map(pass).collect()
    }

    fn check_receipts(&self, order: &RecoveryOrder) -> anyhow::Result<()> {
        let given: BTreeSet<_> = self.receipts.iter().map(String::as_str).collect();
        for survivor in &order.survivors[1..] {
            let former = survivor.former;
            ensure!(
                given.contains(receipt(order, survivor).as_str()),
                "this node can provide the state, but nothing was changed: the receipt of node \
                 {former} is missing or wrong. Run `twinkeep recover apply` on that node, so that \
                 it can no longer start in the previous incarnation, and pass its output with \
                 --receipt; if its machine is gone, plan again without it"
            );
        }
        Ok(())
    }

    /// Unseals the keyring, which is needed to issue certificates and to sign.
    fn unseal(&self, config: &Config, unsealer: &Unsealer) -> anyhow::Result<()> {
        let configured = config.unseal.passphrase_file.iter();
        let files = if self.unseal_from.is_empty() {
            configured.collect::<Vec<_>>()
        } else {
            self.unseal_from.iter().collect()
        };
        for path in files {
            let secret = read_unseal_secret(path)
                .with_context(|| format!("--unseal-from {}", path.display()))?;
            let offered = unsealer.offer(secret);
            offered.with_context(|| format!("{} does not unseal", path.display()))?;
        }
        ensure!(
            !unsealer.is_sealed(),
            "the keys are still sealed: pass the passphrase file, or enough share files, with \
             --unseal-from"
        );
        Ok(())
    }
}

/// Issues the certificate of the next incarnation's first node; returns the root certificate of the
/// node CA, PEM.
pub(super) fn certify_first(
    data: &DataDir,
    recovered: &RecoveredNode,
    issuer: &Issuer,
) -> anyhow::Result<String> {
    let state = recovered.state.latest();
    let cluster = ClusterRecord::load(&state, &())?.context("the cluster is not initialized")?;
    let node_root = pem::certificates(&trusted_roots::<Nodes>(&state, &cluster)?);
    let key = node_key(data)?.public_key();
    ensure!(key.sha256() == recovered.record.spki_sha256, "node.key is not this node's key");
    let certificate = issuer.certify_node(&state, &key, recovered.record.id)?;
    data.write(&format!("{STAGING_DIR}/node.pem"), certificate.as_bytes())?;
    data.write(&format!("{STAGING_DIR}/node-root.pem"), node_root.as_bytes())?;
    Ok(node_root)
}

/// Reads an order as `twinkeep recover plan` wrote it.
pub(super) fn read_order(path: &Path) -> anyhow::Result<RecoveryOrderFile> {
    let text = input::text(path).with_context(|| format!("cannot read {}", path.display()))?;
    RecoveryOrderFile::parse(&text)
        .with_context(|| format!("{} is not a valid order", path.display()))
}

/// Opens the node's log and state of the ending incarnation. Fails while the node is running.
pub(super) fn former(data: &DataDir, identity: &Identity) -> anyhow::Result<PreviousIncarnation> {
    let owner = twinkeep_storage::Identity { cluster: identity.cluster()?, node: identity.node()? };
    let log = LogDb::open(&data.path("log"), owner)
        .context("the log cannot be opened; stop the node if it is running")?;
    let state = StateDb::open(&data.path("state"), owner).context("the state cannot be opened")?;
    let verifier = Arc::new(CommandVerifier);
    let (log, state) = (Arc::new(log), Arc::new(state));
    Ok(PreviousIncarnation { log, state, trust: identity.trust()?, verifier })
}

/// Reads the node's identity in the ending incarnation, whether or not its files are already
/// archived.
pub(super) fn former_identity(
    data: &DataDir,
    ended: &RecoveryMarker,
) -> anyhow::Result<Option<Identity>> {
    let moved = ended.folder(data).join("identity.toml");
    if !moved.exists() {
        return data.identity();
    }
    let text =
        fs::read_to_string(&moved).with_context(|| format!("cannot read {}", moved.display()))?;
    from_toml(&text).map(Some).with_context(|| format!("{} is damaged", moved.display()))
}

/// Archives the files of a survivor that will rejoin empty, and prints its receipt.
fn prepare_to_rejoin(
    data: &DataDir,
    order: &RecoveryOrder,
    ended: &RecoveryMarker,
    position: usize,
) -> anyhow::Result<()> {
    if ended.state == RecoveryProgress::Moving {
        ended.switch(data)?;
        ended.save_as(RecoveryProgress::Empty, data)?;
    }
    let (first, survivor) = (order.survivors[0].former, &order.survivors[position]);
    eprintln!(
        "incarnation {} has ended on node {}. Next, on node {first}, which provides the state, \
         run:\n  twinkeep recover apply … --receipt {}\nthen copy the pass that it writes for \
         node {} to {} and start this node",
        order.ends,
        survivor.former,
        receipt(order, survivor),
        survivor.node,
        data.path(RECOVERY_PASS).display(),
    );
    println!("{}", receipt(order, survivor));
    Ok(())
}

fn print_next_steps(out: &Path, order: &RecoveryOrder) {
    let Survivor { former, node, .. } = &order.survivors[0];
    println!(
        "node {former} has started the cluster's next incarnation as node {node}. Start it and, \
         unless it auto-unseals, unseal it on this machine with `twinkeep unseal --socket <data \
         folder>/admin.sock`; it then serves requests and accepts writes"
    );
    for Survivor { former, node, .. } in &order.survivors[1..] {
        let pass = pass_path(out, *node);
        println!(
            "then copy {} to node {former}, into its data folder as {RECOVERY_PASS}, start the \
             node, and promote it with\n  twinkeep cluster promote {node}",
            pass.display(),
        );
        if !pass.exists() {
            // This is a repeated run, and the pass was moved or written to another directory.
            println!(
                "that pass no longer exists. If `twinkeep cluster members` lists node {node}, it \
                 has joined; do not modify its folder. Otherwise check the original `--out` \
                 directory. Only if the pass is lost, admit node {former} as a new node, with an \
                 empty data folder and `twinkeep cluster order`"
            );
        }
    }
}

fn pass_path(out: &Path, node: NodeId) -> PathBuf {
    out.join(format!("pass-{node}.toml"))
}

/// Returns the receipt that a survivor prints once the old incarnation has ended on it. The receipt
/// can be forged; it only keeps an operator in a hurry from skipping the step.
fn receipt(order: &RecoveryOrder, survivor: &Survivor) -> String {
    let mut bytes = b"twinkeep-receipt-v1\0".to_vec();
    bytes.extend_from_slice(&order.message());
    bytes.extend_from_slice(&survivor.spki_sha256);
    let digest = digest(&SHA256, &bytes);
    format!("{}:{}", survivor.former, hex::encode(&digest.as_ref()[..8]))
}

fn is_listening(address: SocketAddr) -> bool {
    TcpStream::connect_timeout(&address, PROBE_TIMEOUT).is_ok()
}

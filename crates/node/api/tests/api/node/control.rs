//! The replicated state in a map, changed by the core's own `apply`.

use std::cell::Cell;
use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use twinkeep_core::access::{Grant, Role, Scope};
use twinkeep_core::id::{Epoch, Incarnation, InstanceId, KeyId, NodeId, Revision};
use twinkeep_core::key::KeyEvent;
use twinkeep_core::name::InstanceName;
use twinkeep_core::outcome::{Applied, Outcome, Refusal};
use twinkeep_core::record::{
    Binding, ClusterRecord, ClusterVersion, CommandKey, InstanceKind, InstanceRecord, KeyRecord,
    NodeRecord, Operator, Record as _, ReplicationRecord, Roots, SealedRecord,
};
use twinkeep_core::replication::{Durability, Mode};
use twinkeep_core::signing::SignatureVerifier;
use twinkeep_core::state::{Read, RowMark};
use twinkeep_core::topology::{NodeRole, Placement, Standing};
use twinkeep_pipeline::deadline;
use twinkeep_pipeline::ports::{
    Committed, ControlError, ControlPlane, Freshness, KeyCustody as _, Laggard, Leader, Reached,
    ReplicationStatus,
};
use twinkeep_state::apply::{Trust, apply_entry};
use twinkeep_state::command::{Batch, Command, CreateInstance, Genesis, Proposal, SignedBatch};
use twinkeep_testkit::memory::Memory;

use super::{CLUSTER, START_MS, TestCustody, caller};

/// Who approves admissions; any two of them.
pub(crate) const OPERATORS: [&str; 3] = ["ann", "bob", "cho"];

fn operator(name: &str) -> Operator {
    let mut signing_key = [0; 32];
    signing_key[..3].copy_from_slice(name.as_bytes());
    Operator { name: caller(name), recipient: format!("age1{name}"), signing_key }
}

/// A signature that nobody believes.
pub(crate) const FORGED: [u8; 64] = [0xff; 64];

/// Signatures are the core's matter; here all are believed but one.
struct BelieveMost;

impl SignatureVerifier for BelieveMost {
    fn verify(&self, _: &[u8; 32], _: &[u8], signature: &[u8; 64]) -> bool {
        *signature != FORGED
    }
}

type Hook = Box<dyn FnOnce(&MemoryControl) + Send>;

pub(crate) struct MemoryControl {
    state: Mutex<Arc<Memory>>,
    applied: AtomicU64,
    /// The older cluster version whose rules apply commands.
    stored_as: Mutex<Option<ClusterVersion>>,
    /// The last entry whose command was not routine.
    pub(super) last_change: AtomicU64,
    rows_read: Arc<AtomicU64>,
    /// Rows of sealed records whose stamp follows their contents.
    pub(crate) exact_rows: Mutex<Vec<Vec<u8>>>,
    /// A stamp that no entry moves.
    pub(crate) unchanged: Mutex<Option<RowMark>>,
    no_leader: AtomicBool,
    usable_up_to: AtomicU64,
    freshness: Mutex<Freshness>,
    laggards: Mutex<Vec<Laggard>>,
    /// Runs once, before the next proposal is applied: the change that comes first.
    before_next: Mutex<Option<Hook>>,
    /// Runs once, before the lease is read the next time.
    before_lease: Mutex<Option<Hook>>,
    /// Runs once, before a scan thread takes its next view.
    before_scan: Mutex<Option<Hook>>,
    pub(crate) lease_reads: AtomicU64,
    /// The state that the next catch-up brings.
    ahead: Mutex<Option<Memory>>,
    /// How often the leader was asked for its index.
    pub(crate) catch_ups: AtomicU64,
    /// How many changes were proposed.
    pub(crate) proposals: AtomicU64,
    /// How many revocation barriers were run.
    pub(crate) barriers: AtomicU64,
    /// Delays each proposal, so that parallel calls conflict.
    pub(crate) is_slow: AtomicBool,
    /// Holds all proposals while it is set.
    pub(crate) is_stalled: AtomicBool,
    /// While this is set nobody says where a change is in force: DisableKey has made it then, and
    /// waits.
    pub(crate) hides_effect: AtomicBool,
    pub(crate) is_disk_confirmed: AtomicBool,
    /// Whether entries are acknowledged before the other zone has them.
    pub(crate) is_zone_late: AtomicBool,
    /// What is left of an operator's override for a lost quorum.
    pub(crate) keep_serving: Mutex<Duration>,
}

impl MemoryControl {
    pub(crate) fn begun() -> Self {
        let control = Self {
            state: Mutex::default(),
            applied: AtomicU64::new(0),
            stored_as: Mutex::default(),
            last_change: AtomicU64::new(0),
            rows_read: Arc::default(),
            exact_rows: Mutex::default(),
            unchanged: Mutex::default(),
            no_leader: AtomicBool::new(false),
            is_zone_late: AtomicBool::new(false),
            usable_up_to: AtomicU64::new(u64::MAX),
            freshness: Mutex::new(Freshness::Fresh),
            laggards: Mutex::default(),
            before_next: Mutex::default(),
            before_lease: Mutex::default(),
            before_scan: Mutex::default(),
            lease_reads: AtomicU64::new(0),
            ahead: Mutex::default(),
            catch_ups: AtomicU64::new(0),
            proposals: AtomicU64::new(0),
            barriers: AtomicU64::new(0),
            is_slow: AtomicBool::new(false),
            is_stalled: AtomicBool::new(false),
            hides_effect: AtomicBool::new(false),
            is_disk_confirmed: AtomicBool::new(true),
            keep_serving: Mutex::default(),
        };
        let admin = Binding {
            caller: caller("admin"),
            grants: vec![Grant { role: Role::Admin, scope: Scope::Cluster }],
            revision: Revision::FIRST,
            attached: twinkeep_core::policy::Attachments::default(),
        };
        let genesis = Genesis {
            cluster: ClusterRecord {
                id: CLUSTER,
                incarnation: Incarnation::FIRST,
                version: ClusterVersion::NEWEST,
                epoch: Epoch::FIRST,
                command_keys: vec![CommandKey { epoch: Epoch::FIRST, public: [1; 32] }],
                roots: Roots { node: vec![1], caller: vec![2], endpoint: vec![3] },
                operators: OPERATORS.map(operator).to_vec(),
                dev: true,
                preferred_zone: None,
                domain: "twinkeep.example".into(),
                revision: Revision::FIRST,
                approvals_min: 2,
                freshness_lease_ms: None,
                timing: None,
            },
            node: node_record(),
            seals: vec![],
            sealed: vec![],
            admin,
            unix_ms: START_MS,
        };
        let outcome = control.apply(None, Command::Genesis(Box::new(genesis))).outcome;
        assert_eq!(outcome, Outcome::Applied(Applied::Cluster));
        control
    }

    pub(crate) fn create_instance(&self, name: &str, id: InstanceId, custody: &TestCustody) {
        let command = CreateInstance {
            id,
            name: InstanceName::parse(name).unwrap(),
            kind: InstanceKind::Software,
            sealed: custody.seal_instance_key(&*self.view(), id).unwrap(),
            when_stale: None,
            aws_region: None,
        };
        let done = self.apply(Some("admin"), Command::CreateInstance(Box::new(command)));
        assert!(matches!(done.outcome, Outcome::Applied(_)), "{done:?}");
    }

    pub(crate) fn bind(&self, name: &str, grants: &[Grant]) {
        let held = Binding::load(&*self.view(), &caller(name)).unwrap();
        let command = Command::SetBinding {
            caller: caller(name),
            grants: grants.to_vec(),
            expected: held.map(|held| held.revision),
        };
        let done = self.apply(Some("admin"), command);
        assert!(matches!(done.outcome, Outcome::Applied(_)), "{done:?}");
    }

    /// Moves a key in its life, past the API.
    pub(crate) fn move_key(&self, key_id: &str, event: KeyEvent) {
        let key: KeyId = key_id.parse().unwrap();
        let expected = KeyRecord::load(&*self.view(), &key).unwrap().unwrap().revision;
        let done = self.apply(Some("key-admin"), Command::MoveKey { key, event, expected });
        assert!(matches!(done.outcome, Outcome::Applied(_)), "{done:?}");
    }

    pub(crate) fn apply(&self, actor: Option<&str>, command: Command) -> Committed {
        self.commit(Proposal::new(actor.map(caller), command))
    }

    /// Writes rows directly, where commands would take too long.
    pub(crate) fn write(&self, change: impl FnOnce(&mut Memory)) {
        change(Arc::make_mut(&mut self.state.lock()));
    }

    /// Applies commands by the rules of an older cluster version until [`Self::migrate`], so that
    /// they store the records of that version. Handlers still see the newest version.
    pub(crate) fn store_as_version(&self, version: u32) {
        *self.stored_as.lock() = Some(ClusterVersion(version));
    }

    /// Raises the records of [`Self::store_as_version`] to the newest version.
    pub(crate) fn migrate(&self) {
        let old = self.stored_as.lock().take().unwrap();
        self.write(|state| set_version(state, old));
        let expected = ClusterRecord::load(&*self.view(), &()).unwrap().unwrap().revision;
        let done = self.apply(None, Command::RaiseVersion { to: ClusterVersion::NEWEST, expected });
        assert!(matches!(done.outcome, Outcome::Applied(_)), "{done:?}");
    }

    /// Runs `changes`, and hides their effects until the node catches up.
    pub(crate) async fn lag_behind<T>(&self, changes: impl Future<Output = T>) -> T {
        let before = Memory::clone(&self.state.lock());
        let output = changes.await;
        self.write(|state| *self.ahead.lock() = Some(std::mem::replace(state, before)));
        self.applied.fetch_add(1, Ordering::AcqRel);
        output
    }

    /// Starts the next incarnation with its range of log indexes. This node stays a member.
    pub(crate) fn begin_incarnation(&self) {
        let cluster = ClusterRecord::load(&*self.view(), &()).unwrap().unwrap();
        let incarnation = cluster.incarnation.next().unwrap();
        self.write(|state| ClusterRecord { incarnation, ..cluster }.store(state));
        let index = twinkeep_core::recovery::first_index(self.applied(), incarnation);
        self.applied.store(index, Ordering::Release);
    }

    pub(crate) fn applied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    /// Returns how many rows all views have read. A missing row counts too.
    pub(crate) fn rows_read(&self) -> u64 {
        self.rows_read.load(Ordering::Relaxed)
    }

    /// Runs a change right before the next proposal.
    pub(crate) fn before_next(&self, hook: impl FnOnce(&Self) + Send + 'static) {
        *self.before_next.lock() = Some(Box::new(hook));
    }

    /// Runs a change right before each of the next `count` proposals.
    pub(crate) fn before_each(&self, count: usize, hook: Box<dyn Fn(&Self) + Send>) {
        if count > 0 {
            self.before_next(move |control| {
                hook(control);
                control.before_each(count - 1, hook);
            });
        }
    }

    /// Runs a change right before the lease is read the next time.
    pub(crate) fn before_lease(&self, hook: impl FnOnce(&Self) + Send + 'static) {
        *self.before_lease.lock() = Some(Box::new(hook));
    }

    /// Runs a function on a scan thread, right before that takes its next view.
    pub(crate) fn before_scan(&self, hook: impl FnOnce() + Send + 'static) {
        *self.before_scan.lock() = Some(Box::new(|_| hook()));
    }

    async fn until_effect_shows(&self) {
        while self.hides_effect.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    fn run_once(&self, hook: &Mutex<Option<Hook>>) {
        let hook = hook.lock().take();
        if let Some(hook) = hook {
            hook(self);
        }
    }

    /// Lets key versions be used that were created up to an entry, and no later ones.
    pub(crate) fn mark_durable(&self, index: u64) {
        self.usable_up_to.store(index, Ordering::Release);
    }

    /// Lets the state grow old, or be new again.
    pub(crate) fn set_freshness(&self, freshness: Freshness) {
        *self.freshness.lock() = freshness;
    }

    /// Lets nodes lag behind whatever is changed.
    pub(crate) fn set_laggards(&self, laggards: Vec<Laggard>) {
        *self.laggards.lock() = laggards;
    }

    pub(crate) fn lose_leader(&self) {
        self.no_leader.store(true, Ordering::Relaxed);
    }

    fn commit(&self, proposal: Proposal) -> Committed {
        let mut state = self.state.lock();
        let index = self.applied.load(Ordering::Relaxed) + 1;
        if !proposal.command.is_routine() {
            self.last_change.store(index, Ordering::Relaxed);
        }
        let not_after_ms = twinkeep_core::clock::now_ms(&**state).unwrap() + Batch::TTL_MS;
        let batch = Batch { not_after_ms, commands: vec![proposal] }.to_bytes();
        let cluster = ClusterRecord::load(&**state, &()).unwrap();
        let (incarnation, epoch) = cluster.map_or((Incarnation::FIRST, Epoch::FIRST), |cluster| {
            (cluster.incarnation, cluster.epoch)
        });
        let signed =
            SignedBatch { incarnation, epoch, signer: NodeId::FIRST, batch, signature: [0; 64] };
        let trust = Trust { cluster: CLUSTER, genesis_key: [1; 32] };
        let (mut next, stored_as) = (Memory::clone(&state), *self.stored_as.lock());
        if let Some(old) = stored_as {
            set_version(&mut next, old);
        }
        let mut outcomes =
            apply_entry(&mut next, index, &signed.to_bytes(), &trust, &BelieveMost).unwrap();
        if stored_as.is_some() {
            set_version(&mut next, ClusterVersion::NEWEST);
        }
        *state = Arc::new(next);
        self.applied.store(index, Ordering::Release);
        let reached = Reached { index, durability: Some(Durability::EveryZone) };
        Committed { outcome: outcomes.remove(0), reached }
    }
}

fn set_version(state: &mut Memory, version: ClusterVersion) {
    ClusterRecord { version, ..ClusterRecord::load(state, &()).unwrap().unwrap() }.store(state);
}

thread_local! {
    static ROWS_READ_HERE: Cell<u64> = const { Cell::new(0) };
}

/// Returns how many rows the calling thread has read.
pub(crate) fn rows_read_here() -> u64 {
    ROWS_READ_HERE.get()
}

/// A state, and the counter of rows read.
struct View(Arc<Memory>, Arc<AtomicU64>);

impl View {
    fn count(&self, rows: u64) {
        self.1.fetch_add(rows, Ordering::Relaxed);
        ROWS_READ_HERE.set(rows_read_here() + rows);
    }
}

impl Read for View {
    fn get(
        &self,
        table: twinkeep_core::state::Table,
        key: &[u8],
    ) -> Result<Option<Vec<u8>>, twinkeep_core::state::Fault> {
        self.count(1);
        self.0.get(table, key)
    }

    fn scan(
        &self,
        table: twinkeep_core::state::Table,
        prefix: &[u8],
        from: &[u8],
        limit: usize,
    ) -> Result<twinkeep_core::state::Rows, twinkeep_core::state::Fault> {
        let rows = self.0.scan(table, prefix, from, limit)?;
        self.count(rows.len() as u64);
        Ok(rows)
    }
}

#[tonic::async_trait]
impl ControlPlane for MemoryControl {
    fn view(&self) -> Box<dyn Read + Send + '_> {
        if std::thread::current().name() == Some("scans-0") {
            self.run_once(&self.before_scan);
        }
        Box::new(View(Arc::clone(&self.state.lock()), Arc::clone(&self.rows_read)))
    }

    fn applied_index(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    /// A group of instances changes with its rows, also those that a test writes directly, and so
    /// does each of `exact_rows`. Any other row changes with every entry.
    fn changed_at(&self, row: RowMark) -> u64 {
        static GROUPS: LazyLock<HashMap<RowMark, u8>> = LazyLock::new(|| {
            (0..=u8::MAX).map(|group| (InstanceRecord::group_mark(group), group)).collect()
        });
        if *self.unchanged.lock() == Some(row) {
            return 0;
        }
        let is_marked = |key: &&Vec<u8>| RowMark::of(SealedRecord::TABLE, key) == row;
        if let Some(key) = self.exact_rows.lock().iter().find(is_marked) {
            let rows = self.state.lock().scan(SealedRecord::TABLE, key, &[], 1);
            return BuildHasherDefault::<DefaultHasher>::default().hash_one(rows.unwrap());
        }
        let Some(group) = GROUPS.get(&row) else { return self.applied_index() };
        let rows = self.state.lock().scan(InstanceRecord::TABLE, &[*group], &[], usize::MAX);
        BuildHasherDefault::<DefaultHasher>::default().hash_one(rows.unwrap())
    }

    fn shown_at(&self, _: RowMark) -> u64 {
        self.applied_index()
    }

    fn usable_up_to(&self) -> u64 {
        self.usable_up_to.load(Ordering::Acquire)
    }

    fn replication(&self) -> Option<ReplicationStatus> {
        let record = ReplicationRecord::load(&**self.state.lock(), &()).unwrap();
        let (mode, zone_complete_until_ms) =
            (record.map_or(Mode::Sync, |record| record.mode), Some(START_MS));
        Some(ReplicationStatus { mode, since_ms: 0, revision: 0, zone_complete_until_ms })
    }

    fn is_disk_confirmed(&self) -> bool {
        self.is_disk_confirmed.load(Ordering::Relaxed)
    }

    fn freshness(&self) -> Freshness {
        self.lease_reads.fetch_add(1, Ordering::Relaxed);
        self.run_once(&self.before_lease);
        *self.freshness.lock()
    }

    fn keep_serving_left(&self) -> Duration {
        *self.keep_serving.lock()
    }

    async fn everywhere(&self, _: u64, _: Instant) -> Result<Vec<Laggard>, ControlError> {
        self.barriers.fetch_add(1, Ordering::Relaxed);
        self.until_effect_shows().await;
        Ok(self.laggards.lock().clone())
    }

    async fn visible(&self, _: u64, _: Instant) -> Vec<NodeId> {
        self.until_effect_shows().await;
        self.laggards.lock().iter().map(|laggard| laggard.node).collect()
    }

    async fn acknowledged(&self, _: Instant) -> Result<Reached, ControlError> {
        let is_late = self.is_zone_late.load(Ordering::Relaxed);
        let durability = if is_late { Durability::SingleZone } else { Durability::EveryZone };
        Ok(Reached { index: self.applied_index(), durability: Some(durability) })
    }

    fn leader(&self) -> Option<Leader> {
        let address: SocketAddr = "127.0.1.11:7101".parse().unwrap();
        Some(Leader { node: NodeId::FIRST, address })
    }

    async fn wait_applied(&self, index: u64, deadline: Instant) -> Result<(), ControlError> {
        while self.applied_index() < index {
            if deadline::now() >= deadline {
                let applied = self.applied_index();
                return Err(ControlError::Lagging { wanted: index, applied });
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    async fn catch_up(&self, _: Instant) -> Result<(), ControlError> {
        self.catch_ups.fetch_add(1, Ordering::Relaxed);
        let ahead = self.ahead.lock().take();
        if let Some(ahead) = ahead {
            self.write(|state| *state = ahead);
            self.applied.fetch_add(1, Ordering::AcqRel);
        }
        if self.no_leader.load(Ordering::Relaxed) { Err(ControlError::NoLeader) } else { Ok(()) }
    }

    async fn wait_usable(&self, index: u64, deadline: Instant) -> bool {
        while self.usable_up_to() < index {
            if deadline::now() >= deadline {
                return false;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        true
    }

    async fn propose(&self, proposal: Proposal, _: Instant) -> Result<Committed, ControlError> {
        self.queue().await?;
        self.commit_in(self.epoch()?, proposal)
    }

    async fn propose_in(
        &self,
        epoch: Epoch,
        proposal: Proposal,
        _: Instant,
    ) -> Result<Committed, ControlError> {
        self.queue().await?;
        self.commit_in(epoch, proposal)
    }
}

impl MemoryControl {
    /// Runs what happens while a proposal is queued.
    async fn queue(&self) -> Result<(), ControlError> {
        if self.no_leader.load(Ordering::Relaxed) {
            return Err(ControlError::NoLeader);
        }
        self.proposals.fetch_add(1, Ordering::Relaxed);
        if self.is_slow.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        while self.is_stalled.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        self.run_once(&self.before_next);
        Ok(())
    }

    fn commit_in(&self, epoch: Epoch, proposal: Proposal) -> Result<Committed, ControlError> {
        if self.epoch()? != epoch {
            return Err(ControlError::EpochChanged);
        }
        match self.commit(proposal) {
            Committed { outcome: Outcome::Refused(Refusal::EpochChanged), .. } => {
                Err(ControlError::EpochChanged)
            }
            committed => Ok(committed),
        }
    }
}

fn node_record() -> NodeRecord {
    let name = |text: &str| text.parse().unwrap();
    NodeRecord {
        id: NodeId::FIRST,
        role: NodeRole::Data,
        standing: Standing::Voter,
        placement: Placement {
            zone: name("zone-a"),
            vpc: "vpc-1".parse().unwrap(),
            vswitch: "vsw-a".parse().unwrap(),
            cidr: "127.0.1.0/24".parse().unwrap(),
            client_address: "127.0.1.11:7101".parse().unwrap(),
            peer_address: "127.0.1.11:7201".parse().unwrap(),
        },
        spki_sha256: [5; 32],
        incarnation: Incarnation::FIRST,
        revision: Revision::FIRST,
        removed_ms: None,
        peer_host: None,
    }
}

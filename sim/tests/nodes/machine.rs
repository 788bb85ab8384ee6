//! One node's machine: what persists while it is off, and the [`Host`] that each run of the node
//! uses.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use futures::future::try_join_all;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::Notify;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use twinkeep_chaos::Node;
use twinkeep_core::clock::{Clock, UnixMs};
use twinkeep_core::state::Table;
use twinkeep_server::{Host, LaneServer};
use twinkeep_sim::disk::Disk;
use twinkeep_storage::{Identity, LogDb, StateDb, log, state};

use crate::bootstrap::{self, ShareSets};
use crate::c_library::{START_TIME, now};

/// A node's machine.
pub(crate) struct Machine {
    node: Node,
    /// Its files: configuration, pass and data folder.
    folder: PathBuf,
    disk: Arc<Disk>,
    /// What its operators unseal it with, once there is a cluster.
    shares: ShareSets,
    pub(crate) condition: Mutex<Condition>,
}

/// What changes on a machine.
pub(crate) struct Condition {
    /// The process of the node, while there is one.
    pub(crate) process: Option<Process>,
    /// Longest sync of the disk.
    pub(crate) sync_ms_max: u64,
    /// Whether syncs wait until this is cleared.
    pub(crate) syncs_hang: bool,
    /// How far the wall clock is wrong.
    pub(crate) ahead_ms: i64,
    /// When the machine last booted, and its boot id.
    booted: (Duration, [u8; 16]),
    random: StdRng,
}

/// One run of a node.
#[derive(Default)]
pub(crate) struct Process {
    /// SIGTERM.
    pub(crate) stop: CancellationToken,
    /// Its result, if it has exited on its own.
    pub(crate) ended: Option<anyhow::Result<()>>,
}

impl Machine {
    /// Longest sync of a healthy disk.
    pub(crate) const SYNC_MS_MAX: u64 = 2;

    pub(crate) fn new(node: Node, folder: PathBuf, shares: ShareSets, seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let booted = (now(), random.random());
        let condition = Condition {
            process: None,
            sync_ms_max: Self::SYNC_MS_MAX,
            syncs_hang: false,
            ahead_ms: 0,
            booted,
            random,
        };
        Self { node, folder, disk: Arc::default(), shares, condition: Mutex::new(condition) }
    }

    pub(crate) fn config(&self) -> PathBuf {
        self.folder.join("twinkeepd.toml")
    }

    pub(crate) fn pass(&self) -> PathBuf {
        self.folder.join("node.pass")
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.folder.join("data")
    }

    pub(crate) fn has_joined(&self) -> bool {
        self.data().join("identity.toml").exists()
    }

    /// Returns how many nodes its state has records of.
    pub(crate) fn nodes_recorded(&self) -> usize {
        self.disk.state().rows([Table::Nodes.name()].into_iter())[0].len()
    }

    /// The machine's main task. Without a process there is only the kernel, which refuses
    /// connections.
    pub(crate) async fn run(self: Arc<Self>) -> turmoil::Result {
        if self.condition.lock().process.is_some() {
            if self.node != Node::W {
                tokio::spawn(bootstrap::unseal(self.data(), Arc::clone(&self.shares)));
            }
            let host = Arc::new(SimHost(Arc::clone(&self)));
            let ended = Box::pin(twinkeep_server::run_on(host, &self.config())).await;
            self.condition.lock().process.as_mut().expect("it has run").ended = Some(ended);
        }
        std::future::pending().await
    }

    /// Loses what was not synced, and boots anew. The process has to be gone.
    pub(crate) fn lose_power(&self) {
        let mut condition = self.condition.lock();
        self.disk.lose_power(&mut condition.random);
        condition.booted = (now(), condition.random.random());
    }

    pub(crate) fn verify_audit(&self) -> anyhow::Result<()> {
        let report = twinkeep_audit::verify(&self.data().join("audit"), None)?;
        ensure!(report.is_intact() && report.records > 0, "{report}");
        Ok(())
    }

    /// Takes the time of one sync.
    async fn sync(&self) {
        let sync_ms = {
            let condition = &mut *self.condition.lock();
            condition.random.random_range(1..=condition.sync_ms_max)
        };
        sleep(Duration::from_millis(sync_ms)).await;
        while self.condition.lock().syncs_hang {
            sleep(Duration::from_millis(Self::SYNC_MS_MAX)).await;
        }
    }
}

impl Clock for Machine {
    fn unix_ms(&self) -> UnixMs {
        let right = u64::try_from((START_TIME + now()).as_millis()).expect("a short time");
        right.saturating_add_signed(self.condition.lock().ahead_ms)
    }

    fn elapsed(&self) -> Duration {
        now() - self.condition.lock().booted.0
    }
}

/// A machine as its node sees it. Tasks replace the real host's threads.
struct SimHost(Arc<Machine>);

#[tonic::async_trait]
impl Host for SimHost {
    fn clock(&self) -> Arc<dyn Clock> {
        self.0.clone()
    }

    fn boot_id(&self) -> io::Result<[u8; 16]> {
        Ok(self.0.condition.lock().booted.1)
    }

    fn open_log(&self, _: &Path, owner: Identity) -> Result<Arc<LogDb>, log::OpenError> {
        let (machine, queued) = (Arc::clone(&self.0), Arc::new(Notify::new()));
        let (rows, tell) = (Arc::new(machine.disk.log.clone()), Arc::clone(&queued));
        let log = Arc::new(LogDb::open_on(rows, owner, Box::new(move || tell.notify_one()))?);
        let writing = Arc::clone(&log);
        tokio::spawn(async move {
            loop {
                queued.notified().await;
                machine.sync().await;
                writing.write_queued();
            }
        });
        Ok(log)
    }

    fn open_state(&self, folder: &Path, owner: Identity) -> Result<StateDb, state::OpenError> {
        StateDb::open_on(self.0.disk.clone(), folder, owner)
    }

    fn open_audit(
        &self,
        folder: &Path,
        owner: twinkeep_audit::Identity,
        options: &twinkeep_audit::Options,
    ) -> Result<Arc<twinkeep_audit::Log>, twinkeep_audit::OpenError> {
        let log =
            Arc::new(twinkeep_audit::Log::open_by_hand(folder, owner, options, self.clock())?);
        let (machine, writing) = (Arc::clone(&self.0), Arc::clone(&log));
        tokio::spawn(async move {
            loop {
                machine.sync().await;
                writing.write_queued();
            }
        });
        Ok(log)
    }

    fn has_threads(&self) -> bool {
        false
    }

    async fn serve_callers(&self, lanes: Vec<LaneServer>) -> anyhow::Result<()> {
        try_join_all(lanes.into_iter().map(|lane| lane())).await.map(drop)
    }

    async fn shutdown_signal(&self) {
        let stop = self.0.condition.lock().process.as_ref().expect("it runs").stop.clone();
        stop.cancelled().await;
    }
}

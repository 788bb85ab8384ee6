//! A node's delivery and retention, as the rest of the node sees them.

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Notify, Semaphore};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout_at};
use twinkeep_audit::Log;
use twinkeep_audit::signed::Signer;
use twinkeep_core::audit::{Destination, Retention};
use twinkeep_core::clock::Clock;
use twinkeep_core::id::{DestinationId, InstanceId};
use twinkeep_core::record::RestoreRecord;
use twinkeep_outbound::Guard;

use crate::bucket::{Access, Bucket, BucketError, create_directory, text};
use crate::gap_search::{GapQuery, GapSearch};
use crate::name;
use crate::slot::{Progress, Slot};
use crate::spooler::Spooler;
use crate::uploader::{self, Uploads};

/// Pause between ticks of the spooler while records come, and while none do.
const BUSY_TICK: Duration = Duration::from_millis(25);
const IDLE_TICK: Duration = Duration::from_millis(200);
const POLL: Duration = Duration::from_millis(20);
/// How long a removed node tries to deliver what it has.
const LAST_DELIVERY_MAX: Duration = Duration::from_secs(20);
/// Most test writes of one scope at a time.
const TESTS_MAX: usize = 8;

/// Reported in place of a panic, which is retried like any other failure.
pub(crate) const PANICKED: &str = "internal error; see the node's logs";

/// The replicated state, as far as delivery needs it.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Limits on the node's log.
    pub retention: Retention,
    /// All destinations.
    pub destinations: Arc<[Destination]>,
    /// The data nodes.
    pub nodes: Vec<u64>,
    /// The cluster's last restore.
    pub restore: Option<RestoreRecord>,
    /// The replicated clock.
    pub cluster_time_ms: u64,
    /// Whether the state is known to be recent.
    pub is_fresh: bool,
    /// Whether the node can neither sign nor read credentials.
    pub is_sealed: bool,
}

/// What delivery needs from its node.
#[async_trait::async_trait]
pub trait Cluster: Signer + Send + Sync {
    /// Returns the settings; `None` if the node cannot read them yet.
    fn settings(&self) -> Option<Settings>;

    /// Returns a destination's bucket with its credential.
    ///
    /// # Errors
    /// Why not, for people.
    fn access(&self, id: DestinationId) -> Result<Access, String>;

    /// Tells the cluster that this node has nothing left for a disabled destination. Repeated while
    /// the destination exists.
    async fn report_drained(&self, id: DestinationId);
}

/// Delivers one node's records and limits its log. It does nothing before [`Self::start`].
pub struct Delivery {
    pub(crate) log: Arc<Log>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) directory: PathBuf,
    /// The log's head when this was created.
    pub(crate) opened_at: u64,
    pub(crate) slots: Mutex<HashMap<DestinationId, Arc<Slot>>>,
    uploads: Arc<Uploads>,
    tests: Mutex<HashMap<InstanceId, Arc<Semaphore>>>,
    /// Uploads have their own runtime, so that no bucket or mount can occupy a thread that serves
    /// calls.
    runtime: OnceLock<Handle>,
    spooler: Mutex<Option<JoinHandle<()>>>,
    /// Set when the node stops, to whether it was removed.
    stopping: OnceLock<bool>,
    stopped: Arc<Notify>,
    holds: Arc<()>,
    refuses_any: AtomicBool,
    refused: RwLock<HashSet<InstanceId>>,
    log_bytes: AtomicU64,
}

impl Delivery {
    /// Prepares delivery of a log that was just opened. Spools are kept in `directory`.
    #[must_use]
    pub fn new(
        log: Arc<Log>,
        directory: PathBuf,
        guard: Arc<Guard>,
        clock: Arc<dyn Clock>,
    ) -> Arc<Self> {
        Arc::new(Self {
            opened_at: log.status().head.sequence,
            log,
            clock,
            directory,
            slots: Mutex::default(),
            uploads: Arc::new(Uploads::new(guard)),
            tests: Mutex::default(),
            runtime: OnceLock::new(),
            spooler: Mutex::default(),
            stopping: OnceLock::new(),
            stopped: Arc::default(),
            holds: Arc::default(),
            refuses_any: AtomicBool::new(false),
            refused: RwLock::default(),
            log_bytes: AtomicU64::new(0),
        })
    }

    /// Starts the threads. They run until [`Self::stop`].
    ///
    /// # Errors
    /// When the system has no thread to give.
    pub fn start(self: &Arc<Self>, cluster: Arc<dyn Cluster>) -> io::Result<()> {
        let runtime =
            Builder::new_current_thread().enable_all().thread_name("audit-upload").build()?;
        self.runtime.get_or_init(|| runtime.handle().clone());
        let stopped = Arc::clone(&self.stopped);
        thread::Builder::new().name("audit-upload".into()).spawn(move || {
            runtime.block_on(stopped.notified());
            runtime.shutdown_background();
        })?;
        let this = Arc::clone(self);
        let spooler =
            thread::Builder::new().name("audit-spool".into()).spawn(move || this.spool(cluster))?;
        *self.spooler.lock() = Some(spooler);
        Ok(())
    }

    fn spool(self: Arc<Self>, cluster: Arc<dyn Cluster>) {
        let (mut spooler, mut head) = (Spooler::new(Arc::clone(&self), cluster), 0);
        while self.stopping.get().is_none() {
            if !spooler.tick(false) {
                let newest = self.log.queued_sequence();
                thread::park_timeout(if std::mem::replace(&mut head, newest) == newest {
                    IDLE_TICK
                } else {
                    BUSY_TICK
                });
            }
        }
        if self.stopping.get() != Some(&true) {
            return;
        }
        let began = Instant::now();
        let is_drained = || self.slots.lock().values().all(|slot| slot.shared.lock().is_drained());
        self.slots.lock().values().for_each(|slot| slot.wake.notify_one());
        while spooler.tick(true) || !spooler.has_ended() || !is_drained() {
            if began.elapsed() > LAST_DELIVERY_MAX {
                let directory = self.directory.display();
                return tracing::error!(
                    %directory,
                    "this node was removed with undelivered audit records; keep its data directory"
                );
            }
            thread::sleep(POLL);
        }
    }

    fn wake_spooler(&self) {
        self.spooler.lock().iter().for_each(|spooler| spooler.thread().unpark());
    }

    /// Stops the threads. If the node `is_removed`, it first delivers what it has, for up to 20 s.
    pub async fn stop(&self, is_removed: bool) {
        self.stopping.get_or_init(|| is_removed);
        self.wake_spooler();
        while self.spooler.lock().as_ref().is_some_and(|spooler| !spooler.is_finished()) {
            sleep(POLL).await;
        }
        self.stopped.notify_one();
    }

    pub(crate) fn spool_directory(&self, id: DestinationId) -> PathBuf {
        self.directory.join(id.to_string())
    }

    /// Returns a destination's slot, and starts its uploader if it is new.
    pub(crate) fn slot(&self, destination: &Destination, cluster: &Arc<dyn Cluster>) -> Arc<Slot> {
        let create = || {
            let slot =
                Arc::new(Slot::new(self.spool_directory(destination.id), destination.clone()));
            let upload = uploader::run(
                Arc::downgrade(&slot),
                Arc::clone(&self.uploads),
                Arc::clone(cluster),
            );
            self.runtime.get().map(|runtime| runtime.spawn(upload));
            slot
        };
        Arc::clone(self.slots.lock().entry(destination.id).or_insert_with(create))
    }

    pub(crate) fn set_refused(&self, scopes: HashSet<InstanceId>) {
        if *self.refused.read() != scopes {
            tracing::warn!(
                scopes = scopes.len(),
                "the set of full audit backlogs that stop key use has changed"
            );
            let any = !scopes.is_empty();
            *self.refused.write() = scopes;
            self.refuses_any.store(any, Ordering::Release);
        }
    }

    /// Tells whether a full backlog stops the use of an instance's keys on this node.
    #[must_use]
    pub fn refuses(&self, instance: InstanceId) -> bool {
        self.refuses_any.load(Ordering::Acquire) && {
            let refused = self.refused.read();
            refused.contains(&instance) || refused.contains(&InstanceId::CLUSTER)
        }
    }

    /// Keeps disabled destinations open until a moment after the result is dropped.
    #[must_use]
    pub fn hold(&self) -> impl Send + use<> {
        Arc::clone(&self.holds)
    }

    pub(crate) fn is_held(&self) -> bool {
        Arc::strong_count(&self.holds) > 1
    }

    pub(crate) fn set_log_bytes(&self, bytes: u64) {
        self.log_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Returns the size of the log's segments.
    #[must_use]
    pub fn log_bytes(&self) -> u64 {
        self.log_bytes.load(Ordering::Relaxed)
    }

    /// Returns this node's progress with a destination.
    #[must_use]
    pub fn progress(&self, id: DestinationId) -> Progress {
        let slot = self.slots.lock().get(&id).cloned();
        slot.map(|slot| slot.shared.lock().progress(self.clock.unix_ms())).unwrap_or_default()
    }

    /// Ends the open period of a destination, and waits until it is uploaded. Otherwise the result
    /// has an error.
    pub async fn flush(&self, id: DestinationId, deadline: Instant) -> Progress {
        let (flush_ms, mut failures) = (self.clock.unix_ms() + 1, None);
        // The last period that was closed before this call. If the clock was set back, it may end
        // after `flush_ms`.
        let mut earlier = None;
        loop {
            let slot = self.slots.lock().get(&id).cloned();
            let is_late = Instant::now() + POLL >= deadline;
            let unfinished = |progress: Progress| match progress.error.is_empty() {
                true => Progress {
                    error: "not delivered before the deadline; the node may be sealed or busy"
                        .to_owned(),
                    ..progress
                },
                false => progress,
            };
            match slot {
                Some(slot) => {
                    let mut shared = slot.shared.lock();
                    let progress = shared.progress(self.clock.unix_ms());
                    let earlier = *earlier.get_or_insert(shared.queued_number);
                    let uploaded =
                        shared.closed.front().map_or(shared.queued_number, |next| next.number - 1);
                    if shared.is_drained()
                        || (uploaded > earlier
                            && shared.delivered_until_ms >= flush_ms
                            && shared.destination.disabled.is_none())
                    {
                        return Progress { error: String::new(), ..progress };
                    }
                    if shared.queued_number == earlier {
                        shared.flush_ms = shared.flush_ms.max(Some(flush_ms));
                    }
                    if failures.is_none() {
                        slot.wake.notify_one();
                    }
                    if shared.failures > *failures.get_or_insert(shared.failures) || is_late {
                        return unfinished(progress);
                    }
                }
                // Every node has finished it.
                None if earlier.is_some() => return Progress::default(),
                None if is_late => return unfinished(Progress::default()),
                None => {}
            }
            self.wake_spooler();
            sleep(POLL).await;
        }
    }

    /// Prepares a search of delivered records. It has not contacted the bucket yet.
    ///
    /// # Errors
    /// If delivery has not been started.
    pub fn search(&self, query: GapQuery) -> Result<GapSearch, BucketError> {
        let (cluster, guard) = (self.log.identity().cluster, Arc::clone(&self.uploads.guard));
        Ok(GapSearch::new(query, cluster, guard, self.runtime()?.clone()))
    }

    fn runtime(&self) -> Result<&Handle, BucketError> {
        self.runtime.get().ok_or_else(|| text("this node does not deliver audit records"))
    }

    /// Writes a test object. A directory is created if it is missing.
    ///
    /// # Errors
    /// What is wrong with the bucket, the credential or the allow-list.
    pub async fn test(
        &self,
        access: Access,
        scope: InstanceId,
        deadline: Instant,
    ) -> Result<(), BucketError> {
        let runtime = self.runtime()?;
        let new = || Arc::new(Semaphore::new(TESTS_MAX));
        let permits = Arc::clone(self.tests.lock().entry(scope).or_insert_with(new));
        // Held until the write ends, which on a hung mount may be never.
        let permit = permits
            .try_acquire_owned()
            .map_err(|_| text("the node is testing too many buckets; try again"))?;
        // A write-once bucket refuses a name that was used before.
        let mut random = [0; 16];
        SystemRandom::new().fill(&mut random).map_err(|_| text("the system has no randomness"))?;
        let folder = name::scope(self.log.identity().cluster, scope);
        let name = format!("{folder}/write-test-{}.txt", hex::encode(random));
        let guard = Arc::clone(&self.uploads.guard);
        let open = move || {
            create_directory(&access.url, &guard)?;
            Bucket::with_guard(&access, Some(guard))
        };
        let write = runtime.spawn(async move {
            let _permit = permit;
            let bucket = spawn_blocking(open).await.map_err(text)??;
            bucket.put(&name, "Twinkeep wrote this object to test audit delivery.\n".into()).await
        });
        timeout_at(deadline.into(), write)
            .await
            .map_err(|_| text("the bucket did not respond in time"))?
            .map_err(text)?
    }
}

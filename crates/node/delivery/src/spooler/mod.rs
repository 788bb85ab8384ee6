//! The thread that copies the node's log into the spools, and applies retention to the log.

mod trail;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use twinkeep_audit::record::Entry;
use twinkeep_audit::signed::Signer;
use twinkeep_audit::{Record, Retainer, TAIL_RECORDS_MAX, Tail, TailError};
use twinkeep_core::audit::{Destination, Retention};
use twinkeep_core::id::{DestinationId, InstanceId};

use self::trail::{Context, Lines, Trail};
use crate::manifest::Last;
use crate::service::{Cluster, Delivery, PANICKED, Settings};
use crate::spool::{self, Spool};

/// Holds [`Spooler::looked`].
const CURSOR: &str = "cursor";
/// How often the cursor is saved, retention runs on a quiet log, and a failed spool is tried again.
const SLOW_TICK: Duration = Duration::from_secs(2);
/// How long a disabled destination goes on, so that it takes the record of the call that disabled
/// it.
const SETTLE: Duration = Duration::from_secs(1);
/// Most batches of one tick, so that retention has its turn.
const BATCHES_MAX: usize = 16;
/// Most memory in the buffers of all spools.
const BUFFERED_BYTES_MAX: usize = 16 << 20;
/// With less free disk space, no backlog may grow beyond [`LOW_DISK_BOUND`]: the bounds may add up
/// to more than the disk has.
const LOW_DISK_BYTES: u64 = 1 << 30;
const LOW_DISK_BOUND: u64 = 16 << 20;

pub(crate) struct Spooler {
    delivery: Arc<Delivery>,
    cluster: Arc<dyn Cluster>,
    trails: BTreeMap<DestinationId, Trail>,
    /// Spools that failed: until when they rest, and what they are known to have saved.
    failed: HashMap<DestinationId, (Duration, u64)>,
    /// When a destination was seen to be disabled.
    disabled_since: HashMap<DestinationId, Duration>,
    /// The log's head when the node last knew all destinations. A new one takes the records after
    /// it.
    looked: u64,
    looked_saved: u64,
    tail: Tail,
    /// The last record that could not be read, so that it is logged once.
    stuck_at: u64,
    /// A time, and the newest record then.
    mark: Option<(u64, u64)>,
    retainer: Retainer,
    /// The limits and the log's written bytes at the last step of retention; `None` if another step
    /// is due.
    retained: Option<(Retention, u64)>,
    slow_tick: Option<Duration>,
}

impl Spooler {
    pub(crate) fn new(delivery: Arc<Delivery>, cluster: Arc<dyn Cluster>) -> Self {
        let saved = fs::read_to_string(delivery.directory.join(CURSOR))
            .ok()
            .and_then(|text| text.parse().ok());
        let looked = saved.filter(|looked| *looked <= delivery.opened_at).unwrap_or(0);
        Self {
            tail: delivery.log.tail(1),
            retainer: delivery.log.retainer(),
            delivery,
            cluster,
            trails: BTreeMap::new(),
            failed: HashMap::new(),
            disabled_since: HashMap::new(),
            looked,
            looked_saved: looked,
            stuck_at: 0,
            mark: None,
            retained: None,
            slow_tick: None,
        }
    }

    /// Does what is due, and tells whether more is due at once. If the node `is_removed`, every
    /// destination gets its last manifest.
    pub(crate) fn tick(&mut self, is_removed: bool) -> bool {
        catch_unwind(AssertUnwindSafe(|| self.do_due_work(is_removed))).unwrap_or_else(|_| {
            // Each trail continues from what it has saved, as after a failed write.
            self.for_each(|_| Err(io::Error::other(PANICKED)));
            std::thread::sleep(SLOW_TICK);
            false
        })
    }

    fn do_due_work(&mut self, is_removed: bool) -> bool {
        let (delivery, cluster) = (Arc::clone(&self.delivery), Arc::clone(&self.cluster));
        let (log, clock) = (&delivery.log, &delivery.clock);
        let head = log.status().head.sequence;
        let Some(settings) = cluster.settings() else { return false };
        let now = clock.elapsed();
        let is_slow_tick = self.slow_tick.is_none_or(|last| now.saturating_sub(last) >= SLOW_TICK);
        if is_slow_tick {
            self.slow_tick = Some(now);
        }
        if self.follow(&settings, is_removed) && settings.is_fresh {
            self.looked = head;
        }
        if is_slow_tick {
            warn("save the audit delivery cursor", self.save_cursor());
            if settings.is_fresh {
                warn(
                    "delete the spool of a finished audit destination",
                    self.delete_unknown(&settings),
                );
            }
        }

        let signer = (!settings.is_sealed).then_some(&*cluster as &dyn Signer);
        let restore = settings.restore.as_ref();
        let context = Context { identity: log.identity(), nodes: &settings.nodes, restore, signer };
        let (mark_ms, mark_sequence) =
            *self.mark.get_or_insert_with(|| (clock.unix_ms(), log.queued_sequence()));
        let has_more = self.copy(context);
        let is_behind =
            |trail: &Trail| trail.is_reading() && trail.spool.state.position < mark_sequence;
        if !self.trails.values().any(is_behind) {
            self.mark = None;
            self.for_each(|trail| trail.catch_up(mark_ms, context));
        }
        self.publish(&settings);
        self.retain(&settings, is_slow_tick) || has_more
    }

    /// Runs a step on every trail, and closes those for which it fails.
    fn for_each(&mut self, mut step: impl FnMut(&mut Trail) -> io::Result<()>) {
        let failed: Vec<_> = self
            .trails
            .iter_mut()
            .filter_map(|(id, trail)| Some((*id, step(trail).err()?)))
            .collect();
        failed.into_iter().for_each(|(id, error)| self.fail(id, &error));
    }

    fn fail(&mut self, id: DestinationId, error: &io::Error) {
        let earlier = self.failed.get(&id).map(|(_, saved)| *saved);
        if earlier.is_none() {
            tracing::error!(
                destination = %id,
                %error,
                "the spool of an audit destination cannot be used"
            );
        }
        let saved = self.trails.remove(&id).map(|trail| trail.spool.saved).or(earlier).unwrap_or(0);
        self.failed.insert(id, (self.delivery.clock.elapsed() + SLOW_TICK, saved));
        if let Some(slot) = self.delivery.slots.lock().get(&id) {
            let mut shared = slot.shared.lock();
            shared.spool_error = format!("the node cannot use its spool: {error}");
            shared.failures += 1;
        }
    }

    /// Opens, updates and ends trails as the settings say. `false` if a spool could not be created.
    fn follow(&mut self, settings: &Settings, is_removed: bool) -> bool {
        let known: HashSet<_> =
            settings.destinations.iter().map(|destination| destination.id).collect();
        self.trails.retain(|id, _| known.contains(id));
        self.failed.retain(|id, _| known.contains(id));
        self.disabled_since.retain(|id, _| known.contains(id));
        self.delivery.slots.lock().retain(|id, _| known.contains(id));
        let mut is_complete = true;
        // Disabled ones first: their successors start where they end.
        let (enabled, mut disabled): (Vec<_>, Vec<_>) =
            settings.destinations.iter().partition(|one| one.disabled.is_none());
        disabled.sort_by_key(|destination| destination.enabled_ms);
        for destination in disabled.into_iter().chain(enabled) {
            let rests = self
                .failed
                .get(&destination.id)
                .is_some_and(|(until, _)| *until > self.delivery.clock.elapsed());
            if !rests && let Err(error) = self.follow_one(destination, settings, is_removed) {
                self.fail(destination.id, &error);
            }
            is_complete &= self.trails.contains_key(&destination.id)
                || Spool::exists(&self.delivery.spool_directory(destination.id));
        }
        is_complete
    }

    fn follow_one(
        &mut self,
        destination: &Destination,
        settings: &Settings,
        is_removed: bool,
    ) -> io::Result<()> {
        let id = destination.id;
        if !self.trails.contains_key(&id) && !self.open(destination, settings)? {
            return Ok(());
        }
        let (delivery, trail) =
            (&self.delivery, self.trails.get_mut(&id).expect("it was just opened"));
        if trail.destination != *destination {
            trail.destination.clone_from(destination);
            trail.slot.shared.lock().destination.clone_from(destination);
            trail.slot.wake.notify_one();
        }
        let last = match &destination.disabled {
            _ if trail.spool.state.end.is_some() || trail.spool.state.is_ended => None,
            Some(disabled) => {
                let now = delivery.clock.elapsed();
                let since = self.disabled_since.entry(id).or_insert(now);
                if delivery.is_held() {
                    *since = now;
                }
                let is_successor = |other: &Destination| {
                    other.scope == destination.scope
                        && other.id != id
                        && (other.disabled.is_none() || other.enabled_ms > destination.enabled_ms)
                };
                let ends = is_removed
                    || now.saturating_sub(*since) >= SETTLE
                    || settings.destinations.iter().any(is_successor);
                ends.then(|| Last::Disabled {
                    by: disabled.by.as_ref().map(ToString::to_string),
                    at_unix_ms: disabled.at_ms,
                })
            }
            None => is_removed.then_some(Last::NodeRemoved),
        };
        if let Some(last) = last {
            // The head, not the queue: a crash would give the sequence of a queued record to
            // another.
            let end = delivery.log.status().head.sequence;
            trail.spool.state.end = Some((end, last));
            trail.spool.save()?;
            self.mark = None;
        }
        Ok(())
    }

    /// Opens a destination's spool. A node with old state creates none: the destination may be
    /// finished and its spool deleted.
    fn open(&mut self, destination: &Destination, settings: &Settings) -> io::Result<bool> {
        let slot = self.delivery.slot(destination, &self.cluster);
        let is_new = !Spool::exists(&slot.directory);
        if is_new && !settings.is_fresh {
            return Ok(false);
        }
        if is_new {
            let earlier =
                self.trails.values().filter(|trail| trail.destination.scope == destination.scope);
            let start = earlier
                .filter_map(|trail| Some(trail.spool.state.end.as_ref()?.0))
                .fold(self.looked, u64::max);
            self.create_directory()?;
            // The time before a restore belongs to the previous trail.
            let restored_ms = settings.restore.as_ref().map_or(0, |restore| restore.at_ms);
            Spool::create(&slot.directory, start, destination.enabled_ms.max(restored_ms))?;
        }
        let mut trail = Trail::open(Arc::clone(&slot), destination.clone())?;
        let is_first_look = !is_new && !self.failed.contains_key(&destination.id);
        if is_first_look
            && !trail.spool.state.is_ended
            && trail.spool.state.position >= self.delivery.opened_at
        {
            trail.spool.rewind()?;
        }
        slot.shared.lock().spool_error.clear();
        self.failed.remove(&destination.id);
        self.trails.insert(destination.id, trail);
        Ok(true)
    }

    fn create_directory(&self) -> io::Result<()> {
        twinkeep_sysmem::file::create_dir_all(&self.delivery.directory, 0o700)
    }

    fn save_cursor(&mut self) -> io::Result<()> {
        if self.looked != self.looked_saved {
            self.create_directory()?;
            spool::replace(&self.delivery.directory, CURSOR, self.looked.to_string().as_bytes())?;
            self.looked_saved = self.looked;
        }
        Ok(())
    }

    fn delete_unknown(&self, settings: &Settings) -> io::Result<()> {
        let known: HashSet<_> =
            settings.destinations.iter().map(|destination| destination.id).collect();
        for entry in fs::read_dir(&self.delivery.directory).into_iter().flatten() {
            let entry = entry?;
            if entry.file_name().to_string_lossy().parse().is_ok_and(|id| !known.contains(&id)) {
                fs::remove_dir_all(entry.path())?;
            }
        }
        Ok(())
    }

    /// Copies new records to the trails, and tells whether more are waiting.
    fn copy(&mut self, context: Context<'_>) -> bool {
        for _ in 0..BATCHES_MAX {
            let reading = self.trails.values().filter(|trail| trail.is_reading());
            let Some(next) = reading.map(|trail| trail.spool.state.position + 1).min() else {
                return false;
            };
            if next != self.tail.next_sequence() {
                self.tail = self.delivery.log.tail(next);
            }
            match self.tail.read(TAIL_RECORDS_MAX) {
                Ok(records) if records.is_empty() => return false,
                Ok(records) => self.distribute(&records, context),
                Err(error) => {
                    let is_damage = !matches!(
                        error,
                        TailError::Io { ref source, .. } if source.kind() != io::ErrorKind::NotFound
                    );
                    if !is_damage || !matches!(self.tail.skip_segment(), Ok(true)) {
                        if std::mem::replace(&mut self.stuck_at, next) != next {
                            tracing::error!(%error, "audit delivery cannot read the log");
                        }
                        return false;
                    }
                    tracing::error!(%error, "audit delivery skips the rest of a damaged segment");
                    let to = self.tail.next_sequence() - 1;
                    self.trails.values_mut().for_each(|trail| trail.advance(to, true));
                }
            }
        }
        true
    }

    fn distribute(&mut self, records: &[Record], context: Context<'_>) {
        let (first, last) = (records[0].stamp.sequence, records[records.len() - 1].stamp.sequence);
        let mut by_scope: HashMap<InstanceId, Vec<(&mut Trail, io::Result<()>)>> = HashMap::new();
        for trail in self.trails.values_mut() {
            trail.advance(first - 1, true);
            by_scope.entry(trail.destination.scope).or_default().push((trail, Ok(())));
        }
        let mut json = Vec::new();
        for record in records {
            json.clear();
            let mut lines = Lines { record, json: &mut json };
            let mut give = |trails: &mut Vec<(&mut Trail, io::Result<()>)>| {
                for (trail, result) in trails.iter_mut().filter(|(_, result)| result.is_ok()) {
                    *result = trail.take(&mut lines, context);
                }
            };
            match &record.entry {
                Entry::Mark(_) => by_scope.values_mut().for_each(give),
                Entry::Call(call) => {
                    by_scope.get_mut(&InstanceId::CLUSTER).into_iter().for_each(&mut give);
                    by_scope
                        .get_mut(&call.instance)
                        .filter(|_| call.instance != InstanceId::CLUSTER)
                        .into_iter()
                        .for_each(give);
                }
            }
        }
        let results = by_scope.into_values().flatten();
        let failed: Vec<_> = results
            .filter_map(|(trail, result)| Some((trail.destination.id, result.err()?)))
            .collect();
        failed.into_iter().for_each(|(id, error)| self.fail(id, &error));
        self.trails.values_mut().for_each(|trail| trail.advance(last, false));

        let buffered: usize = self.trails.values().map(|trail| trail.spool.buffered_bytes()).sum();
        if buffered > BUFFERED_BYTES_MAX {
            let average = buffered / self.trails.len();
            self.for_each(|trail| {
                if trail.spool.buffered_bytes() >= average {
                    trail.spool.release_memory()
                } else {
                    Ok(())
                }
            });
        }
    }

    fn publish(&mut self, settings: &Settings) {
        let free = (!self.trails.is_empty())
            .then(|| rustix::fs::statvfs(&self.delivery.directory).ok())
            .flatten();
        let is_low =
            free.is_some_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) < LOW_DISK_BYTES);
        for trail in self.trails.values_mut() {
            trail.publish(trail.destination.policy.backlog_bytes.min(if is_low {
                LOW_DISK_BOUND
            } else {
                u64::MAX
            }));
        }
        let refusing = self.trails.values().filter(|trail| trail.refuses());
        // A failed spool takes nothing, and stops retention.
        let failed = settings.destinations.iter().filter(|one| {
            self.failed.contains_key(&one.id) && !one.policy.drops && one.disabled.is_none()
        });
        self.delivery.set_refused(
            refusing
                .map(|trail| &trail.destination)
                .chain(failed)
                .map(|destination| destination.scope)
                .collect(),
        );
    }

    /// Runs a step of retention if one is due, and tells whether another is.
    fn retain(&mut self, settings: &Settings, is_slow_tick: bool) -> bool {
        let (limits, written) = (settings.retention, self.delivery.log.status().bytes);
        let stride = limits.max_bytes.unwrap_or(u64::MAX).min(1 << 30) / 32;
        if !is_slow_tick
            && self.retained.is_some_and(|before| before.0 == limits && written - before.1 < stride)
        {
            return false;
        }
        let (trails, mut failed) = (&mut self.trails, Vec::new());
        let resting = self.failed.values().map(|(_, saved)| *saved).min().unwrap_or(u64::MAX);
        let release = |wanted: u64| {
            let mut released = wanted.min(resting);
            for trail in trails
                .values_mut()
                .filter(|trail| !trail.spool.state.is_ended && trail.spool.saved < wanted)
            {
                failed.extend(trail.spool.save().err().map(|error| (trail.destination.id, error)));
                if trail.is_reading() || trail.spool.saved < trail.spool.state.position {
                    released = released.min(trail.spool.saved);
                }
            }
            released
        };
        // A node whose own clock jumps ahead must not delete by age.
        let now_ms = self.delivery.clock.unix_ms().min(settings.cluster_time_ms);
        let step = self.retainer.step(limits, now_ms, &*self.cluster, release);
        failed.into_iter().for_each(|(id, error)| self.fail(id, &error));
        let has_more = step.as_ref().is_ok_and(|step| step.has_more);
        self.retained = (!has_more).then_some((limits, written));
        warn(
            "apply retention to the audit log",
            step.map(|step| self.delivery.set_log_bytes(step.bytes)),
        );
        has_more
    }

    /// Tells whether every destination has its last manifest.
    pub(crate) fn has_ended(&self) -> bool {
        self.trails.values().all(|trail| trail.spool.state.is_ended)
    }
}

fn warn(action: &str, result: io::Result<()>) {
    if let Err(error) = result {
        tracing::warn!(%error, "cannot {action}");
    }
}

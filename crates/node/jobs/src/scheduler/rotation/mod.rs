//! Rotates database passwords on the leader (ADR 79).
//!
//! Each connection and each instance has its own limit of concurrent attempts, so a database that
//! hangs cannot keep others from rotating.

mod attempt;
mod logins;
mod problems;

use std::collections::HashMap;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until, timeout_at};
use twinkeep_api::maintenance::rotations_until;
use twinkeep_core::clock::{UnixMs, now_ms};
use twinkeep_core::id::InstanceId;
use twinkeep_core::secret::{RotationDue, SecretName};

use super::{INTERVAL, Scheduler};

/// How often the leader looks for due secrets. A caller of RotateSecret waits that long.
const POLL: Duration = Duration::from_millis(100);
/// The pause grows by [`POLL`] for so many due secrets, which bounds the cost of reading them.
const ENTRIES_PER_POLL: usize = 1000;
/// Most concurrent attempts. Each has up to two database sessions.
const CONNECTION_ATTEMPTS_MAX: usize = 4;
const INSTANCE_ATTEMPTS_MAX: usize = 32;
const ATTEMPTS_MAX: usize = 256;

impl Scheduler {
    pub(crate) async fn rotate_secrets(&self) {
        attempt::register_metrics();
        let (mut queue, mut attempts) = (Queue::default(), FuturesUnordered::new());
        loop {
            let mut pause = INTERVAL;
            if self.is_leader() {
                // A store that fails stops the node.
                let due =
                    rotations_until(&*self.ports.control, self.wall_ms()).await.unwrap_or_default();
                pause = POLL * u32::try_from(1 + due.len() / ENTRIES_PER_POLL).unwrap_or(1);
                for entry in queue.admit(due) {
                    attempts
                        .push(Box::pin(async move { (self.work_on_secret(&entry).await, entry) }));
                }
            }
            // Attempts outlive the leadership: one that has set a password should record that.
            let next = Instant::now() + pause;
            while let Ok(Some((is_deferred, entry))) = timeout_at(next, attempts.next()).await {
                queue.finish(entry, is_deferred);
            }
            sleep_until(next).await;
        }
    }

    /// Returns the time that `apply` would give to a step of this node.
    fn wall_ms(&self) -> UnixMs {
        now_ms(&*self.ports.control.view()).unwrap_or(0).max(self.ports.clock.unix_ms())
    }
}

/// Chooses the due secrets to work on.
#[derive(Default)]
struct Queue {
    running: Vec<RotationDue>,
    /// The secrets that wait for the cluster, and when each is tried again.
    deferred: HashMap<(InstanceId, SecretName), Instant>,
}

impl Queue {
    /// Returns the entries that start now. Deferred secrets come last and take turns, so that they
    /// cannot starve others.
    fn admit(&mut self, due: Vec<RotationDue>) -> Vec<RotationDue> {
        let deferred = std::mem::take(&mut self.deferred);
        let retry_at =
            |entry: &RotationDue| deferred.get(&(entry.instance, entry.name.clone())).copied();
        let mut due: Vec<_> = due.into_iter().map(|entry| (retry_at(&entry), entry)).collect();
        due.sort_by_key(|(at, _)| *at);
        let (now, before) = (Instant::now(), self.running.len());
        // Connections with fewer attempts come first, because several may lead to one hanging
        // server.
        for limit in 1..=CONNECTION_ATTEMPTS_MAX {
            due.retain(|(at, entry)| {
                let starts = at.is_none_or(|at| at <= now) && self.has_room(entry, limit);
                self.running.extend(starts.then(|| entry.clone()));
                !starts
            });
        }
        self.deferred.extend(
            due.into_iter().filter_map(|(at, entry)| Some(((entry.instance, entry.name), at?))),
        );
        self.running[before..].to_vec()
    }

    fn has_room(&self, entry: &RotationDue, connection_limit: usize) -> bool {
        let same_instance = || self.running.iter().filter(|one| one.instance == entry.instance);
        self.running.len() < ATTEMPTS_MAX
            && same_instance().count() < INSTANCE_ATTEMPTS_MAX
            && same_instance().filter(|one| one.connection == entry.connection).count()
                < connection_limit
            && same_instance().all(|one| one.name != entry.name)
    }

    fn finish(&mut self, entry: RotationDue, is_deferred: bool) {
        self.running.retain(|one| *one != entry);
        if is_deferred {
            self.deferred.insert((entry.instance, entry.name), Instant::now() + INTERVAL);
        }
    }
}

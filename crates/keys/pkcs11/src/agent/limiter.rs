//! Limits concurrent jobs to the available cores, for a token that computes on this host (ADR 24).
//!
//! More jobs would preempt each other inside the library's locks, and starve the node and the
//! agent's socket of CPU. A permit expires, so a slow or hanging job does not block others for
//! long, and all sessions are eventually used.

use std::num::NonZeroUsize;
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use crate::quirks::Quirks;
use crate::wire::Job;

/// How long a permit lasts.
pub(super) const PERMIT_TTL: Duration = Duration::from_millis(5);
/// The node has as much to do for a job with a secret key as the token has, and is left a core for
/// it.
const CORES_OF_SYMMETRIC: usize = 2;
/// Affinity and a container's quota can change under a running agent.
const RECOUNT_EVERY: Duration = Duration::from_secs(1);

/// A job's right to some cores, for a while. Not `Clone`: left twice, it could free another job's.
#[derive(PartialEq, Eq)]
pub(super) struct Permit {
    cores: usize,
    expires_at: Instant,
}

pub(super) struct JobLimiter {
    /// The first to run out comes first.
    taken: Vec<Permit>,
    count: fn() -> usize,
    cores: usize,
    counted_at: Instant,
}

impl JobLimiter {
    pub(super) fn of(quirks: &Quirks) -> Self {
        if !quirks.computes_on_host {
            return Self::unlimited();
        }
        Self::new(|| available_parallelism().map_or(usize::MAX, NonZeroUsize::get))
    }

    /// For a device, which takes as many jobs as it has sessions.
    pub(super) fn unlimited() -> Self {
        Self::new(|| usize::MAX)
    }

    /// `count` gives at least 1.
    pub(super) fn new(count: fn() -> usize) -> Self {
        Self { taken: Vec::new(), count, cores: count(), counted_at: Instant::now() }
    }

    /// Returns when to ask again, or `None` if a core is free.
    pub(super) fn full_until(&mut self, now: Instant) -> Option<Instant> {
        if now >= self.counted_at + RECOUNT_EVERY {
            (self.cores, self.counted_at) = ((self.count)(), now);
        }
        self.taken.retain(|permit| permit.expires_at > now);
        (self.free() == 0).then(|| self.taken[0].expires_at)
    }

    /// Issues a permit. One free core is enough for any job.
    pub(super) fn take(&mut self, job: &Job, now: Instant) -> Permit {
        let is_symmetric = matches!(job, Job::Use { operation, .. } if operation.is_symmetric());
        let cores = if is_symmetric { CORES_OF_SYMMETRIC } else { 1 };
        let expires_at = now + PERMIT_TTL;
        self.taken.push(Permit { cores, expires_at });
        Permit { cores, expires_at }
    }

    pub(super) fn release(&mut self, permit: Permit) {
        if let Some(place) = self.taken.iter().position(|taken| *taken == permit) {
            self.taken.remove(place);
        }
    }

    /// Returns how many cores are free at least.
    pub(super) fn free(&self) -> usize {
        self.cores.saturating_sub(self.taken.iter().map(|permit| permit.cores).sum())
    }
}

#[cfg(test)]
mod tests {
    use twinkeep_core::id::KeyVersionId;
    use twinkeep_core::key::Algorithm;
    use twinkeep_files::text::from_toml;

    use super::*;
    use crate::quirks::VENDORS;
    use crate::wire::Operation;

    fn sign(algorithm: Algorithm) -> Job {
        let key = KeyVersionId::from_random([1; 16]);
        Job::Use { key, operation: Operation::Sign(algorithm), data: Vec::new() }
    }

    #[test]
    fn only_softhsm_is_limited_to_the_cores() {
        let cores = available_parallelism().unwrap().get();
        for (vendor, quirks) in VENDORS {
            let free = JobLimiter::of(&from_toml(quirks).unwrap()).free();
            assert_eq!(free, if vendor == "softhsm" { cores } else { usize::MAX }, "{vendor}");
        }
    }

    #[test]
    fn secret_keys_get_half_of_the_cores_and_private_keys_all() {
        for (algorithm, expected) in
            [(Algorithm::HmacSha256, [1, 1, 2, 4]), (Algorithm::EcdsaSha256, [1, 2, 3, 8])]
        {
            let (job, now) = (sign(algorithm), Instant::now());
            let together = [1, 2, 3, 8].map(|cores| {
                let mut limiter = JobLimiter { cores, ..JobLimiter::unlimited() };
                std::iter::from_fn(|| {
                    limiter.full_until(now).is_none().then(|| limiter.take(&job, now))
                })
                .count()
            });
            assert_eq!(together, expected);
        }
    }

    #[test]
    fn released_permit_is_free_again() {
        let (mut limiter, now) = (JobLimiter::new(|| 2), Instant::now());
        let [_, mac] = [Algorithm::Ed25519, Algorithm::HmacSha256]
            .map(|algorithm| limiter.take(&sign(algorithm), now));
        assert_eq!(limiter.full_until(now), Some(now + PERMIT_TTL));
        limiter.release(mac);
        assert_eq!(limiter.free(), 1);
    }

    #[test]
    fn overdue_job_loses_its_permit_and_frees_no_other_when_it_ends() {
        let (mut limiter, now) = (JobLimiter::new(|| 1), Instant::now());
        let slow = limiter.take(&Job::Probe, now);
        assert_eq!(limiter.full_until(now + PERMIT_TTL), None);
        limiter.take(&Job::Probe, now + PERMIT_TTL);
        limiter.release(slow);
        assert_eq!(limiter.free(), 0);
    }

    #[test]
    fn cores_are_recounted() {
        let mut limiter = JobLimiter { cores: 8, ..JobLimiter::new(|| 3) };
        limiter.full_until(Instant::now() + RECOUNT_EVERY);
        assert_eq!(limiter.free(), 3);
    }
}

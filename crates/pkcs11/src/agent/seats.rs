//! How many jobs run at once in a token that computes on this machine: one for each core (ADR 26).
//!
//! More would interrupt each other inside the library's locks, and keep the node and the agent's socket from the cores. A seat
//! runs out, so a job that is slow or hangs holds up no other for long, and all sessions come into use.

use std::num::NonZeroUsize;
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use crate::quirks::Quirks;

/// Longest that a job keeps its seat.
pub(super) const TENURE: Duration = Duration::from_millis(5);
/// Affinity and a container's quota can change under a running agent.
const RECOUNT_EVERY: Duration = Duration::from_secs(1);

/// The right to a core, known by the time at which it runs out.
pub(super) struct Seat(Instant);

pub(super) struct Seats {
    /// When those run out that are taken, the earliest first.
    taken: Vec<Instant>,
    count: fn() -> usize,
    cores: usize,
    counted_at: Instant,
}

impl Seats {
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

    /// Returns a seat, or when to ask again.
    pub(super) fn take(&mut self, now: Instant) -> Result<Seat, Instant> {
        if now >= self.counted_at + RECOUNT_EVERY {
            (self.cores, self.counted_at) = ((self.count)(), now);
        }
        self.taken.retain(|end| *end > now);
        if self.free() == 0 {
            return Err(self.taken[0]);
        }
        self.taken.push(now + TENURE);
        Ok(Seat(now + TENURE))
    }

    pub(super) fn leave(&mut self, Seat(end): Seat) {
        if let Some(place) = self.taken.iter().position(|taken| *taken == end) {
            self.taken.remove(place);
        }
    }

    /// Returns how many are free at least.
    pub(super) fn free(&self) -> usize {
        self.cores.saturating_sub(self.taken.len())
    }
}

#[cfg(test)]
mod tests {
    use twinkeep_pki::text::from_toml;

    use super::*;
    use crate::quirks::VENDORS;

    #[test]
    fn softhsm_alone_is_held_to_the_cores() {
        let cores = available_parallelism().unwrap().get();
        for (vendor, quirks) in VENDORS {
            let free = Seats::of(&from_toml(quirks).unwrap()).free();
            assert_eq!(free, if vendor == "softhsm" { cores } else { usize::MAX }, "{vendor}");
        }
    }

    #[test]
    fn seat_is_free_again_when_it_is_left() {
        let (mut seats, now) = (Seats::new(|| 2), Instant::now());
        let [first, _] = [(); 2].map(|()| seats.take(now).unwrap());
        assert_eq!(seats.take(now).err(), Some(now + TENURE));
        seats.leave(first);
        assert_eq!(seats.free(), 1);
    }

    #[test]
    fn slow_job_loses_its_seat_and_frees_no_other_when_it_ends() {
        let (mut seats, now) = (Seats::new(|| 1), Instant::now());
        let slow = seats.take(now).unwrap();
        seats.take(now + TENURE).unwrap();
        seats.leave(slow);
        assert_eq!(seats.free(), 0);
    }

    #[test]
    fn cores_are_counted_anew() {
        let mut seats = Seats { cores: 8, ..Seats::new(|| 3) };
        seats.take(Instant::now() + RECOUNT_EVERY).unwrap();
        assert_eq!(seats.free(), 2);
    }
}

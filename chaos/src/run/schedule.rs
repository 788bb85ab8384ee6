//! Derives the order and timing of scenarios from the seed alone.
//!
//! Scenarios are shuffled like a deck of cards, so each runs once before any runs twice. Each
//! scenario overlaps the loss of a zone and, in half of the rounds, a third fault. A zone-loss
//! scenario runs alone in its own round, which is when no call may fail.

use std::ops::Range;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use crate::scenarios::{ALL, Class, Scenario};

/// How long a round's faults last, in milliseconds: longer than any lease and timer of a node.
const DURATION_MS: Range<u64> = 8_000..14_000;
/// When the later faults of a round begin. Early, so that faults overlap most of the time.
const LATER_MS: Range<u64> = 0..1_500;
/// How much earlier or later than the first fault they end.
const OFF_MS: u64 = 1_000;

/// An endless sequence of rounds. The first part of each is the next scenario of the shuffled
/// order.
pub(super) struct Schedule {
    random: StdRng,
    only: Option<Vec<&'static Scenario>>,
    deck: Vec<&'static Scenario>,
}

/// A scenario in a round.
pub(super) struct Part {
    pub(super) scenario: &'static Scenario,
    /// The delay after the start of the round's first fault.
    pub(super) after: Duration,
    pub(super) lasts: Duration,
    /// The seed that selects its targets.
    pub(super) seed: u64,
}

impl Schedule {
    pub(super) fn new(seed: u64, only: Option<Vec<&'static Scenario>>) -> Self {
        Self { random: StdRng::seed_from_u64(seed), only, deck: Vec::new() }
    }

    fn deal(&mut self) -> Option<&'static Scenario> {
        if self.deck.is_empty() {
            self.deck = self.only.clone().unwrap_or_else(|| ALL.iter().collect());
            self.deck.shuffle(&mut self.random);
        }
        self.deck.pop()
    }

    fn companion(&mut self, class: Class, first: &Scenario, lasts_ms: u64) -> Option<Part> {
        let fitting: Vec<_> =
            ALL.iter().filter(|one| one.class == class && one.name != first.name).collect();
        let after_ms = self.random.random_range(LATER_MS);
        let until_ms = self.random.random_range(lasts_ms - OFF_MS..lasts_ms + OFF_MS);
        let scenario = fitting.choose(&mut self.random)?;
        Some(self.part(scenario, after_ms, until_ms - after_ms))
    }

    fn part(&mut self, scenario: &'static Scenario, after_ms: u64, lasts_ms: u64) -> Part {
        let (after, lasts) = (Duration::from_millis(after_ms), Duration::from_millis(lasts_ms));
        Part { scenario, after, lasts, seed: self.random.random() }
    }
}

impl Iterator for Schedule {
    type Item = Vec<Part>;

    fn next(&mut self) -> Option<Vec<Part>> {
        let (first, lasts_ms) = (self.deal()?, self.random.random_range(DURATION_MS));
        if matches!(first.class, Class::ZoneLoss | Class::Solo) {
            return Some(vec![self.part(first, 0, lasts_ms / 2)]);
        }
        let mut parts = vec![self.part(first, 0, lasts_ms)];
        parts.extend(self.companion(Class::ZoneLoss, first, lasts_ms));
        if self.random.random() && self.only.is_none() {
            parts.extend(self.companion(Class::Passing, first, lasts_ms));
        }
        Some(parts)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn seed_decides_the_schedule() {
        let drawn = |seed| {
            let parts = Schedule::new(seed, None).take(50).flatten();
            parts
                .map(|part| (part.scenario.name, part.after, part.lasts, part.seed))
                .collect::<Vec<_>>()
        };
        assert_eq!(drawn(1), drawn(1));
        assert_ne!(drawn(1), drawn(2));
    }

    #[test]
    fn selected_scenarios_take_turns() {
        let names = ["writes_survive_hung_leader", "writes_survive_hung_zone"];
        let only = crate::scenarios::named(&names.join(",")).unwrap();
        let rounds: Vec<_> = Schedule::new(1, Some(only)).take(6).flatten().collect();
        for pair in rounds.chunks(2) {
            let drawn: BTreeSet<_> = pair.iter().map(|part| part.scenario.name).collect();
            assert_eq!(drawn, names.into());
        }
    }

    #[test]
    fn each_scenario_runs_and_overlaps_one_lost_zone_and_no_second_damaged_disk() {
        for seed in 0..100 {
            let rounds: Vec<_> = Schedule::new(seed, None).take(ALL.len()).collect();
            let firsts: BTreeSet<_> = rounds.iter().map(|parts| parts[0].scenario.name).collect();
            assert_eq!(firsts.len(), ALL.len());
            for parts in rounds.iter().filter(|parts| parts[0].scenario.class != Class::Solo) {
                let lost: Vec<_> =
                    parts.iter().filter(|part| part.scenario.class == Class::ZoneLoss).collect();
                assert!(lost.len() == 1 && lost[0].after < parts[0].lasts);
                assert!(parts[1..].iter().all(|part| part.scenario.class != Class::Leading));
            }
        }
    }
}

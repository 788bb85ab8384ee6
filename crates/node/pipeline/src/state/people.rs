//! Collects the people whose JWTs this node has verified, until a job stores them.

use std::collections::VecDeque;

use parking_lot::Mutex;
use twinkeep_core::people::{self, Person};
use twinkeep_core::record::Record as _;
use twinkeep_core::state::{Fault, Read};

/// Most people that wait. A further one is dropped, and noted again when its JWT is next verified.
const WAITING_MAX: usize = 1024;
/// Most people of one command.
const BATCH_MAX: usize = 32;

/// The people that were seen lately, in that order.
#[derive(Default)]
pub struct SeenPeople(Mutex<VecDeque<Person>>);

impl SeenPeople {
    pub(crate) fn note(&self, person: Person) {
        let mut waiting = self.0.lock();
        if waiting.len() < WAITING_MAX {
            waiting.push_back(person);
        }
    }

    /// Takes the next people that differ from their records. The day counts as a difference.
    pub fn take_changed(&self, state: &dyn Read) -> Result<Vec<Person>, Fault> {
        let (day, mut changed) = (people::today(state)?, Vec::<Person>::new());
        for _ in 0..WAITING_MAX {
            let Some(seen) = self.0.lock().pop_front() else { break };
            let seen = Person { day, ..seen };
            changed.retain(|earlier| earlier.caller != seen.caller);
            if Person::load(state, &seen.caller)?.as_ref() != Some(&seen) {
                changed.push(seen);
            }
            if changed.len() == BATCH_MAX {
                break;
            }
        }
        Ok(changed)
    }
}

#[cfg(test)]
mod tests {
    use twinkeep_testkit::memory::Memory;

    use super::*;

    #[test]
    fn queue_and_batches_are_bounded() {
        let (seen, state) = (SeenPeople::default(), Memory::default());
        for number in 0..2 * WAITING_MAX {
            let caller = format!("sso.{number}").parse().unwrap();
            seen.note(Person::new(caller, "sso".parse().unwrap(), String::new(), None));
        }
        for _ in 0..WAITING_MAX / BATCH_MAX {
            assert_eq!(seen.take_changed(&state).unwrap().len(), BATCH_MAX);
        }
        assert_eq!(seen.take_changed(&state).unwrap(), []);
    }
}

//! Checks whether a history is linearizable: whether each call can have taken effect at one moment
//! between its request and its response (Herlihy and Wing, "Linearizability: A Correctness
//! Condition for Concurrent Objects", 1990).
//!
//! This is Wing and Gong's search with Lowe's memoization ("Testing for linearizability", 2017). It
//! tries each call as the next to take effect, and skips a set of calls that has already led to the
//! same state. Check each object separately: a history is linearizable if each object's history is,
//! and the search grows with the number of overlapping calls.

use std::collections::HashSet;
use std::hash::Hash;

/// A call to an object. All times come from one clock, in any unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call<O, R> {
    /// When it was sent.
    pub called: u64,
    /// When its response arrived, and the response. `None` if the outcome is unknown: the call may
    /// have taken effect at any time since it was sent, or never.
    pub returned: Option<(u64, R)>,
    /// The request.
    pub operation: O,
}

/// An object's sequential specification.
pub trait Object: Clone + Eq + Hash {
    /// Its requests.
    type Operation;
    /// Its responses.
    type Response: PartialEq;

    /// Runs an operation and returns the response.
    fn apply(&mut self, operation: &Self::Operation) -> Self::Response;
}

/// Which calls have taken effect.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Applied(Vec<u64>);

impl Applied {
    fn none_of(count: usize) -> Self {
        Self(vec![0; count.div_ceil(64)])
    }

    fn has(&self, call: usize) -> bool {
        self.0[call / 64] & (1 << (call % 64)) != 0
    }

    fn with(&self, call: usize) -> Self {
        let mut applied = self.clone();
        applied.0[call / 64] |= 1 << (call % 64);
        applied
    }
}

/// Tells whether calls to an object, which begins as `object`, can have taken effect one after the
/// other.
#[must_use]
pub fn is_linearizable<T: Object>(object: &T, calls: &[Call<T::Operation, T::Response>]) -> bool {
    let mut seen = HashSet::new();
    let mut open = vec![(Applied::none_of(calls.len()), object.clone())];
    while let Some((applied, object)) = open.pop() {
        let left = || calls.iter().enumerate().filter(|(number, _)| !applied.has(*number));
        let answered = left().filter_map(|(_, call)| call.returned.as_ref().map(|(at, _)| *at));
        // Whoever takes effect next was sent before any answer that is left came.
        let Some(first_answer) = answered.min() else { return true };
        for (number, call) in left().filter(|(_, call)| call.called <= first_answer) {
            let mut next = object.clone();
            let response = next.apply(&call.operation);
            let fits = match &call.returned {
                Some((_, returned)) => *returned == response,
                // One that changes nothing may as well never have come: each would double the sets
                // that are tried.
                None => next != object,
            };
            let next = (applied.with(number), next);
            if fits && seen.insert(next.clone()) {
                open.push(next);
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use consistency_model::{ConsistencyTester, LinearizabilityTester, SequentialSpec};
    use proptest::prelude::*;

    use super::*;

    /// A number that is read, and replaced if it is the expected one.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
    struct Register(u8);

    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    enum Operation {
        Read,
        Write(u8),
        Swap { expected: u8, new: u8 },
    }
    use Operation::{Read, Swap, Write};

    impl Object for Register {
        type Operation = Operation;
        type Response = u8;

        fn apply(&mut self, operation: &Operation) -> u8 {
            let before = self.0;
            match *operation {
                Write(new) => self.0 = new,
                Swap { expected, new } if expected == before => self.0 = new,
                Read | Swap { .. } => {}
            }
            before
        }
    }

    impl SequentialSpec for Register {
        type Op = Operation;
        type Ret = u8;

        fn invoke(&mut self, operation: &Operation) -> u8 {
            self.apply(operation)
        }
    }

    fn call(called: u64, returned: Option<(u64, u8)>, operation: Operation) -> Call<Operation, u8> {
        Call { called, returned, operation }
    }

    fn holds(calls: &[Call<Operation, u8>]) -> bool {
        is_linearizable(&Register(0), calls)
    }

    #[test]
    fn read_of_an_overwritten_value_is_rejected() {
        let written = call(1, Some((2, 0)), Write(7));
        assert!(holds(&[written.clone(), call(3, Some((4, 7)), Read)]));
        assert!(!holds(&[written.clone(), call(3, Some((4, 0)), Read)]));
        assert!(holds(&[written, call(2, Some((4, 0)), Read)]), "they overlap");
    }

    #[test]
    fn second_read_may_not_go_back() {
        let unknown = call(1, None, Write(7));
        let reads = |one, two| {
            [unknown.clone(), call(5, Some((6, one)), Read), call(7, Some((8, two)), Read)]
        };
        for (one, two, fits) in [(0, 0, true), (0, 7, true), (7, 7, true), (7, 0, false)] {
            assert_eq!(holds(&reads(one, two)), fits, "{one}, then {two}");
        }
    }

    #[test]
    fn two_swaps_of_one_value_do_not_both_succeed() {
        let swap = |called, before| call(called, Some((9, before)), Swap { expected: 0, new: 7 });
        assert!(holds(&[swap(1, 0), swap(2, 7)]));
        assert!(!holds(&[swap(1, 0), swap(2, 0)]));
    }

    #[test]
    fn long_history_with_low_concurrency_is_checked_quickly() {
        let mut calls: Vec<_> = (0..2_000u64)
            .map(|number| {
                let (new, before) =
                    ((number % 200) as u8 + 1, (number.wrapping_sub(1) % 200) as u8 + 1);
                call(
                    10 * number,
                    Some((10 * number + 9, if number == 0 { 0 } else { before })),
                    Write(new),
                )
            })
            .collect();
        assert!(holds(&calls));
        calls[1_000].returned = Some((10_009, 0));
        assert!(!holds(&calls));
    }

    fn operation() -> impl Strategy<Value = Operation> {
        prop_oneof![
            Just(Read),
            (0u8..3).prop_map(Write),
            (0u8..3, 0u8..3).prop_map(|(expected, new)| Swap { expected, new }),
        ]
    }

    /// What three callers do: each waits for its answer before it calls again, and may give up on
    /// the last one.
    fn history() -> impl Strategy<Value = Vec<(usize, Operation, u8, bool)>> {
        // Caller, what it asks, what it is told, and whether that comes before the next event.
        prop::collection::vec((0usize..3, operation(), 0u8..3, any::<bool>()), 0..9)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5_000))]

        #[test]
        fn agrees_with_an_independent_checker(history in history()) {
            let mut other = LinearizabilityTester::new(Register(0));
            let mut calls: Vec<Call<Operation, u8>> = Vec::new();
            let mut pending: [Option<(usize, u8)>; 3] = [None; 3];
            let mut now = 0;
            for (caller, operation, told, is_quick) in history {
                now += 1;
                if let Some((number, told)) = pending[caller].take() {
                    other.on_return(caller, told).unwrap();
                    calls[number].returned = Some((now, told));
                    now += 1;
                }
                other.on_invoke(caller, operation).unwrap();
                calls.push(call(now, None, operation));
                pending[caller] = Some((calls.len() - 1, told));
                if is_quick && let Some((number, told)) = pending[caller].take() {
                    now += 1;
                    other.on_return(caller, told).unwrap();
                    calls[number].returned = Some((now, told));
                }
            }
            prop_assert_eq!(holds(&calls), other.is_consistent(), "{:?}", calls);
        }
    }
}

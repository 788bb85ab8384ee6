//! Runs a model and reports what the search found.

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::hash::Hash;

use stateright::{Checker as _, HasDiscoveries, Model};

/// The result of a search. The search is exhaustive unless it finds a violation.
pub struct Report {
    /// How many distinct states it visited.
    pub states: usize,
    /// The violated invariants, each with the actions that lead to the violation.
    pub violations: BTreeMap<&'static str, Vec<String>>,
    /// The situations that the model should reach, but did not.
    pub unreached: Vec<&'static str>,
}

impl Report {
    /// Searches breadth first in one thread, so that traces are short and repeatable.
    pub(crate) fn of<M>(model: M) -> Self
    where
        M: Model + Send + Sync + 'static,
        M::State: Clone + Debug + Hash + PartialEq + Send + Sync,
        M::Action: Clone + Debug + PartialEq,
    {
        let checker = model.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        let mut discoveries = checker.discoveries();
        let (mut violations, mut unreached) = (BTreeMap::new(), Vec::new());
        for property in checker.model().properties() {
            match (discoveries.remove(property.name), property.expectation.discovery_is_failure()) {
                (Some(path), true) => {
                    let trace = path.into_actions().into_iter().map(|action| format!("{action:?}"));
                    violations.insert(property.name, trace.collect());
                }
                (None, false) => unreached.push(property.name),
                (Some(_), false) | (None, true) => {}
            }
        }
        Self { states: checker.unique_state_count(), violations, unreached }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} states", self.states)?;
        for (invariant, trace) in &self.violations {
            write!(f, "\nviolated: {invariant}\n  {}", trace.join("\n  "))?;
        }
        Ok(())
    }
}

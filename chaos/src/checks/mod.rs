//! The invariants that every history must satisfy, whatever the faults. Each file holds one rule
//! and cites its source.
//!
//! A rule that saw no case proves nothing. Each check therefore counts its cases, and a check that
//! applies to every run fails without any.

mod available;
mod backup;
mod changes;
mod contained;
mod database;
mod decryptable;
mod durable;
mod ends;
mod idempotent;
mod linearizable;
mod monotonic;
mod promises;
mod resumed;
mod revoked;
mod root;
mod tenant;
#[cfg(test)]
mod tests;
mod unique;
mod whole;

use serde::Serialize;

use crate::history::{History, Micros};

/// The result of checking a history against one rule.
#[derive(Debug, Serialize)]
pub(crate) struct Verdict {
    /// The name of the check's file or function.
    pub(crate) name: &'static str,
    pub(crate) rule: &'static str,
    /// How many cases were checked, and what they are.
    pub(crate) cases: u64,
    pub(crate) unit: &'static str,
    pub(crate) violations: Vec<Violation>,
}

/// A case in which a rule was broken.
#[derive(Debug, Serialize)]
pub(crate) struct Violation {
    pub(crate) at: Micros,
    pub(crate) what: String,
}

/// Checks a history against every rule.
pub(crate) fn check_history(history: &History) -> Vec<Verdict> {
    let rules = [
        linearizable::check,
        durable::check,
        decryptable::check,
        revoked::check,
        idempotent::check,
        monotonic::check,
        unique::check,
        tenant::lifecycle::rotation,
        tenant::lifecycle::deletion,
        tenant::lifecycle::secrets,
        tenant::lifecycle::instances,
        tenant::tokens::check,
        tenant::audited::check,
        root::check,
        backup::check,
        database::check,
        available::check,
        resumed::check,
        whole::check,
        ends::check,
        promises::check,
        contained::check,
    ];
    rules.map(|check| check(history)).into()
}

impl Verdict {
    fn new(name: &'static str, rule: &'static str, unit: &'static str) -> Self {
        Self { name, rule, cases: 0, unit, violations: Vec::new() }
    }

    /// Counts a case, and a violation unless it holds.
    fn case(&mut self, holds: bool, at: Micros, what: impl FnOnce() -> String) {
        self.cases += 1;
        if !holds {
            self.add_violation(at, what());
        }
    }

    /// Adds a violation if a completed run had no case, because then the workload did not work.
    fn needs_cases(mut self, history: &History) -> Self {
        if self.cases == 0 && !history.is_aborted() {
            self.add_violation(history.length(), "there was no case to check".to_owned());
        }
        self
    }

    fn add_violation(&mut self, at: Micros, what: String) {
        self.violations.push(Violation { at, what });
    }
}

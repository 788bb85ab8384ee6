//! Applies a command to a private copy of the state, to show its effect before it is proposed.

use std::collections::{BTreeMap, HashMap};

use twinkeep_core::clock::UnixMs;
use twinkeep_core::groups::Membership;
use twinkeep_core::name::CallerName;
use twinkeep_core::record::{ClusterRecord, Record as _};
use twinkeep_core::signing::SignatureVerifier;
use twinkeep_core::state::{Fault, Read, Rows, Table, Write};

use super::{Apply, Stop};
use crate::command::{Command, Proposal};

/// The state as it would be after a command. Nothing is written to the store.
pub struct Trial<'a> {
    stored: &'a dyn Read,
    /// `None` marks a deleted row.
    changed: HashMap<Table, BTreeMap<Vec<u8>, Option<Vec<u8>>>>,
}

struct NoSignatures;

impl SignatureVerifier for NoSignatures {
    fn verify(&self, _: &[u8; 32], _: &[u8], _: &[u8; 64]) -> bool {
        false
    }
}

impl<'a> Trial<'a> {
    /// Returns the state after a caller's command, or `None` if the command would be refused.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn of(
        stored: &'a dyn Read,
        (actor, groups): (&CallerName, &Membership),
        command: &Command,
        wall_ms: UnixMs,
    ) -> Result<Option<Self>, Fault> {
        let Some(cluster) = ClusterRecord::load(stored, &())? else { return Ok(None) };
        let mut trial = Self { stored, changed: HashMap::new() };
        let mut apply = Apply {
            state: &mut trial,
            index: 0,
            epoch: cluster.epoch,
            signed_ms: wall_ms,
            verifier: &NoSignatures,
            cached_cluster: Some(cluster),
            groups: Membership::default(),
        };
        let proposal = Proposal::new(Some(actor.clone()), command.clone());
        match apply.command(Proposal { groups: groups.clone(), ..proposal }) {
            Ok(_) => Ok(Some(trial)),
            Err(Stop::Refused(_)) => Ok(None),
            Err(Stop::Fault(fault)) => Err(fault),
        }
    }
}

impl Read for Trial<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        match self.changed.get(&table).and_then(|rows| rows.get(key)) {
            Some(value) => Ok(value.clone()),
            None => self.stored.get(table, key),
        }
    }

    fn scan(&self, table: Table, prefix: &[u8], from: &[u8], limit: usize) -> Result<Rows, Fault> {
        let changed = self.changed.get(&table).into_iter().flatten();
        let changed = changed.filter(|(key, _)| key.starts_with(prefix) && key.as_slice() >= from);
        // Each change can delete one of the stored rows.
        let needed = limit.saturating_add(changed.clone().count());
        let stored = self.stored.scan(table, prefix, from, needed)?.into_iter();
        let mut rows: BTreeMap<_, _> = stored.map(|(key, value)| (key, Some(value))).collect();
        rows.extend(changed.map(|(key, value)| (key.clone(), value.clone())));
        Ok(rows.into_iter().filter_map(|(key, value)| Some((key, value?))).take(limit).collect())
    }
}

impl Write for Trial<'_> {
    fn put(&mut self, table: Table, key: &[u8], value: Vec<u8>) {
        self.changed.entry(table).or_default().insert(key.to_vec(), Some(value));
    }

    fn delete(&mut self, table: Table, key: &[u8]) {
        self.changed.entry(table).or_default().insert(key.to_vec(), None);
    }
}

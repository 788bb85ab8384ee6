//! The names of an instance's most recently created and deleted secrets, from which nodes update
//! their sort orders. Kept from cluster version 23. From version 26, it also tells a replayed
//! creation from one that only overlaps with the deletion of another secret.

use super::SecretName;
use crate::id::{InstanceId, Revision};
use crate::record::Record;
use crate::record::index::{load_number, store_number};
use crate::record::rules;
use crate::state::{Fault, Read, Table, Write};

/// One creation or deletion. Row of the cluster table: `secret-journal/`, instance id, the number
/// modulo [`Self::KEPT`]. The row without a number holds the last number.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct JournalEntry {
    /// The secret's instance.
    #[n(0)]
    pub instance: InstanceId,
    /// Counts the instance's entries, from 1.
    #[n(1)]
    pub number: u64,
    /// The secret's name.
    #[n(2)]
    pub name: SecretName,
    /// For a deletion, the previous revision of the [`SecretCount`](super::SecretCount).
    #[n(3)]
    pub deleted_at: Option<Revision>,
}

impl JournalEntry {
    /// What all rows start with.
    pub const PREFIX: &[u8] = b"secret-journal/";
    /// Entries of one instance. A new entry overwrites the oldest.
    pub const KEPT: u64 = 1024;

    /// Returns the number of an instance's last entry, if it has any.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn last(state: &dyn Read, instance: InstanceId) -> Result<Option<u64>, Fault> {
        Ok(Some(load_number(state, &Self::prefix(instance))?).filter(|last| *last > 0))
    }

    /// Returns the names in up to `limit` entries after a number, or `None` if one was not kept.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn names_after(
        state: &dyn Read,
        instance: InstanceId,
        after: u64,
        limit: usize,
    ) -> Result<Option<Vec<SecretName>>, Fault> {
        let Some(last) = Self::last(state, instance)?.filter(|last| *last >= after) else {
            return Ok(None);
        };
        let name = |number| {
            let entry = Self::load(state, &(instance, number))?;
            Ok(entry.filter(|entry| entry.number == number).map(|entry| entry.name))
        };
        (after..=last).skip(1).take(limit).map(name).collect()
    }

    /// Tells whether each step from revision `seen` to `now` is known to have deleted a secret with
    /// another name.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn only_others_deleted(
        state: &dyn Read,
        (instance, name): (InstanceId, &SecretName),
        seen: Revision,
        now: Revision,
    ) -> Result<bool, Fault> {
        let mut unexplained = (seen.get()..now.get()).rev().peekable();
        for number in (1..=Self::last(state, instance)?.unwrap_or(0)).rev() {
            let entry = Self::load(state, &(instance, number))?;
            let Some(entry) = entry.filter(|entry| entry.number == number) else { break };
            let Some(revision) = entry.deleted_at else { continue };
            if entry.name == *name || unexplained.next() != Some(revision.get()) {
                break;
            }
            if unexplained.peek().is_none() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Records that a secret changed, if the cluster version has the journal.
    pub fn append(
        state: &mut dyn Write,
        instance: InstanceId,
        name: &SecretName,
        deleted_at: Option<Revision>,
    ) -> Result<(), Fault> {
        if rules(state)?.has_bounded_state() {
            let number = Self::last(&*state, instance)?.unwrap_or(0).saturating_add(1);
            Self { instance, number, name: name.clone(), deleted_at }.store(state);
            store_number(state, &Self::prefix(instance), number);
        }
        Ok(())
    }

    /// Deletes the journal of a released instance.
    pub fn clear(state: &mut dyn Write, instance: InstanceId) -> Result<(), Fault> {
        for (row, _) in state.scan(Self::TABLE, &Self::prefix(instance), &[], usize::MAX)? {
            state.delete(Self::TABLE, &row);
        }
        Ok(())
    }

    fn prefix(instance: InstanceId) -> Vec<u8> {
        [Self::PREFIX, instance.as_bytes()].concat()
    }
}

impl Record for JournalEntry {
    const TABLE: Table = Table::Cluster;
    type Id = (InstanceId, u64);

    fn row((instance, number): &Self::Id) -> Vec<u8> {
        [Self::prefix(*instance).as_slice(), &(number % Self::KEPT).to_be_bytes()].concat()
    }

    fn own_row(&self) -> Vec<u8> {
        Self::row(&(self.instance, self.number))
    }
}

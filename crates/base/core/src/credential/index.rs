//! Lists and counts a caller's credentials without reading those of others, or revoked ones.
//!
//! Rows of the cluster table:
//!
//! | row key | value |
//! |---|---|
//! | `credential-by/`, caller, `/`, id | the credential's row key |
//! | `credential-live/`, caller, `/`, expiry, id | the same, until it is revoked or pruned |
//! | `credential-count/`, caller | the number of the caller's `credential-live/` rows |

use super::{Credential, CredentialId, Details};
use crate::clock::UnixMs;
use crate::name::CallerName;
use crate::record::index::{load_number, load_row, store_number};
use crate::record::{Pages, Record as _, rules};
use crate::state::{Fault, Read, Rows, Write};

impl Credential {
    /// Reads up to `limit` credentials in the order of their ids. With a `caller`, reads only
    /// that caller's.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn page(
        state: &dyn Read,
        caller: Option<&CallerName>,
        after: Option<CredentialId>,
        limit: usize,
    ) -> Result<Vec<Self>, Fault> {
        let after = after.map(|id| format!("{id}\0")).unwrap_or_default();
        let Some(caller) = caller else {
            let from = [Self::PREFIX, after.as_bytes()].concat();
            return Self::list(state, Self::PREFIX, &from, limit);
        };
        let prefix = by_caller_row(caller, "");
        let mut from = [&prefix, after.as_bytes()].concat();
        let mut found = Vec::new();
        // A short page would end the list, so a record that was just pruned is replaced.
        while found.len() < limit {
            let rows = state.scan(Self::TABLE, &prefix, &from, limit - found.len())?;
            let Some((last, _)) = rows.last() else { break };
            from = [last.as_slice(), &[0]].concat();
            found.extend(load_all(state, &rows)?);
        }
        Ok(found)
    }

    /// Reads up to `limit` credentials of a caller that are neither revoked nor expired.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn valid_of(
        state: &dyn Read,
        caller: &CallerName,
        now: UnixMs,
        limit: usize,
    ) -> Result<Vec<Self>, Fault> {
        if !rules(state)?.has_bounded_state() {
            let unexpired = Self::of_caller(state, caller, now, usize::MAX)?.into_iter();
            return Ok(unexpired.filter(|one| one.revoked_ms.is_none()).take(limit).collect());
        }
        let prefix = live_prefix(caller);
        let from = [prefix.as_slice(), &now.to_be_bytes()].concat();
        load_all(state, &state.scan(Self::TABLE, &prefix, &from, limit)?)
    }

    /// Tells whether a caller has fewer than [`Self::PER_CALLER_MAX`] valid credentials.
    pub fn has_room(state: &dyn Read, caller: &CallerName, now: UnixMs) -> Result<bool, Fault> {
        let max = Self::PER_CALLER_MAX;
        // The count includes expired credentials, so it is an upper bound. It avoids a scan, in
        // which the store steps over each recently deleted row.
        if rules(state)?.has_bounded_state() && load_number(state, &count_row(caller))? < max as u64
        {
            return Ok(true);
        }
        Ok(Self::valid_of(state, caller, now, max)?.len() < max)
    }

    /// Indexes the existing credentials, in a migration.
    pub fn build_index(state: &mut dyn Write) -> Result<(), Fault> {
        let mut pages = Pages::new(Self::PREFIX);
        while let Some(page) = pages.read::<Self>(state)? {
            page.iter().try_for_each(|credential| credential.index(state))?;
        }
        Ok(())
    }

    /// Writes the rows of a stored credential.
    pub fn index(&self, state: &mut dyn Write) -> Result<(), Fault> {
        let Some((details, by_expiry)) = self.details.as_ref().zip(self.index_row()) else {
            return Ok(());
        };
        state.put(Self::TABLE, &by_caller_row(&details.caller, self.id), self.own_row());
        // A pruned certificate has a record, but no row in the index by expiry.
        let is_live = self.revoked_ms.is_none() && state.get(Self::TABLE, &by_expiry)?.is_some();
        self.set_live(state, is_live)
    }

    /// Removes the rows of a credential, if it has any.
    pub fn unindex(&self, state: &mut dyn Write) -> Result<(), Fault> {
        if let Some(details) = &self.details {
            state.delete(Self::TABLE, &by_caller_row(&details.caller, self.id));
        }
        self.set_live(state, false)
    }

    /// Adds or removes the `credential-live/` row, and updates the count if that is a change.
    pub fn set_live(&self, state: &mut dyn Write, is_live: bool) -> Result<(), Fault> {
        let Some(Details { caller, expires_ms, .. }) = &self.details else { return Ok(()) };
        let id = self.id.to_string();
        let row =
            [live_prefix(caller).as_slice(), &expires_ms.to_be_bytes(), id.as_bytes()].concat();
        match (state.get(Self::TABLE, &row)?, is_live) {
            (None, true) => state.put(Self::TABLE, &row, self.own_row()),
            (Some(_), false) => state.delete(Self::TABLE, &row),
            _ => return Ok(()),
        }
        let count = load_number(&*state, &count_row(caller))?;
        let change = if is_live { 1 } else { -1 };
        store_number(state, &count_row(caller), count.saturating_add_signed(change));
        Ok(())
    }
}

fn load_all(state: &dyn Read, index: &Rows) -> Result<Vec<Credential>, Fault> {
    index.iter().filter_map(|(_, row)| load_row(state, row).transpose()).collect()
}

fn by_caller_row(caller: &CallerName, id: impl std::fmt::Display) -> Vec<u8> {
    format!("credential-by/{caller}/{id}").into_bytes()
}

fn live_prefix(caller: &CallerName) -> Vec<u8> {
    format!("credential-live/{caller}/").into_bytes()
}

fn count_row(caller: &CallerName) -> Vec<u8> {
    format!("credential-count/{caller}").into_bytes()
}

//! Stores and expires idempotency records.
//!
//! The expiry index has a cursor: a key that no row of the index sorts
//! before. It shows whether anything has expired without a scan, and lets a scan start after the
//! deleted rows, which the store would otherwise step over one by one. Each new record then
//! removes expired ones, so they expire at any write rate.

use twinkeep_core::clock::UnixMs;
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::Outcome;
use twinkeep_core::record::{ClusterRecord, Record, Token, rules, to_bytes};
use twinkeep_core::state::{Fault, Read, Table};

use super::{Apply, now_ms};
use crate::idempotency::TokenRecord;

/// Most expired records that one clock tick removes, so that no tick takes long.
const TOKENS_PER_TICK: usize = 512;
/// Most expired records that one new record removes. More than one, so that a backlog shrinks.
const TOKENS_PER_INSERT: usize = 2;
/// The cursor's row in [`Table::TokenExpiry`]. It sorts before the index.
const CURSOR_ROW: &[u8] = &[0];

impl Apply<'_> {
    pub(super) fn keep_outcome(
        &mut self,
        token: Token,
        principal: CallerName,
        outcome: &Outcome,
    ) -> Result<(), Fault> {
        let now = now_ms(self.state)?;
        let expires_ms = now.saturating_add(TokenRecord::TTL_MS);
        let mut record =
            TokenRecord { token, principal, outcome: outcome.clone().into(), expires_ms };
        if to_bytes(&record).len() > TokenRecord::WHOLE_BYTES_MAX
            && rules(self.state)?.has_bounded_state()
        {
            record.outcome = record.outcome.trimmed();
        }
        let row = record.expiry_row();
        self.state.put(Table::TokenExpiry, &row, Vec::new());
        record.store(self.state);
        match self.state.get(Table::TokenExpiry, CURSOR_ROW)? {
            // For example after the clock was set back.
            Some(cursor) if row < cursor => self.state.put(Table::TokenExpiry, CURSOR_ROW, row),
            Some(cursor) => self.advance_token_cursor(&cursor, now, TOKENS_PER_INSERT)?,
            None => {}
        }
        Ok(())
    }

    /// Removes expired records on a clock tick. The first tick with indexes creates the
    /// cursor.
    pub(super) fn expire_tokens(
        &mut self,
        now: UnixMs,
        cluster: &ClusterRecord,
    ) -> Result<(), Fault> {
        if !cluster.rules().has_indexes() {
            return self.delete_expired_tokens(&[], now, TOKENS_PER_TICK).map(drop);
        }
        let cursor = self.state.get(Table::TokenExpiry, CURSOR_ROW)?;
        let cursor = cursor.unwrap_or_else(|| UnixMs::MIN.to_be_bytes().to_vec());
        self.advance_token_cursor(&cursor, now, TOKENS_PER_TICK)
    }

    fn advance_token_cursor(
        &mut self,
        cursor: &[u8],
        now: UnixMs,
        limit: usize,
    ) -> Result<(), Fault> {
        if split(cursor)?.0 <= now {
            let next = self.delete_expired_tokens(cursor, now, limit)?;
            self.state.put(Table::TokenExpiry, CURSOR_ROW, next);
        }
        Ok(())
    }

    /// Deletes up to `limit` expired records, starting at `from`. Returns the next cursor.
    fn delete_expired_tokens(
        &mut self,
        from: &[u8],
        now: UnixMs,
        limit: usize,
    ) -> Result<Vec<u8>, Fault> {
        let rows = self.state.scan(Table::TokenExpiry, &[], from, limit + 1)?;
        for (deleted, (row, _)) in rows.into_iter().enumerate() {
            let (expires_ms, token_row) = split(&row)?;
            if expires_ms > now || deleted == limit {
                return Ok(row);
            }
            self.state.delete(TokenRecord::TABLE, token_row);
            self.state.delete(Table::TokenExpiry, &row);
        }
        Ok(now.saturating_add(TokenRecord::TTL_MS).to_be_bytes().to_vec())
    }
}

/// Tells whether a record may remain that expired before `time`. Always false without a cursor.
pub(super) fn has_expired_before(
    state: &(impl Read + ?Sized),
    time: UnixMs,
) -> Result<bool, Fault> {
    let Some(cursor) = state.get(Table::TokenExpiry, CURSOR_ROW)? else { return Ok(false) };
    Ok(split(&cursor)?.0 < time)
}

/// Splits a key of the index into the expiry and the record's row.
fn split(row: &[u8]) -> Result<(UnixMs, &[u8]), Fault> {
    let too_short = || Fault::new("a row of table `token-expiry` is too short");
    let (expires_ms, token_row) = row.split_first_chunk::<8>().ok_or_else(too_short)?;
    Ok((u64::from_be_bytes(*expires_ms), token_row))
}

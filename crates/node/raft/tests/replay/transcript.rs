//! Replays a log, and writes down digests of what it does.
//!
//! Each entry gets a short digest of its outcomes and of the rows that it changes, which locates
//! the first difference. Each table, and all outcomes so far, get a full digest around every raise
//! and at the end.

use std::collections::BTreeMap;

use ring::digest::{Context, SHA256};
use twinkeep_core::outcome::Outcome;
use twinkeep_core::record::{ClusterRecord, ClusterVersion, Record as _, to_bytes};
use twinkeep_core::state::{Fault, Read, Rows, Table, Write};
use twinkeep_keyring::CommandVerifier;
use twinkeep_raft::types::Payload;
use twinkeep_state::apply::{Trial, apply_entry, now_ms};
use twinkeep_state::command::{Batch, Command, SignedBatch};
use twinkeep_testkit::memory::Memory;

use crate::logs::Log;

/// The newest cluster version of the release that wrote the digests.
const FROZEN: ClusterVersion = ClusterVersion(26);
const ENTRIES_PER_LINE: usize = 24;

#[derive(Default)]
pub(crate) struct Transcript {
    /// Each piece of the text, with what to tell about a difference in it.
    pieces: Vec<(String, String)>,
    /// The applied and the refused commands at each cluster version.
    pub(crate) counts: BTreeMap<u32, (usize, usize)>,
    /// Whether a replay has differed from the state that the node stored.
    has_other_state: bool,
}

impl Transcript {
    pub(crate) fn replay(&mut self, name: &str, Log { mut state, entries, trust, mut own }: Log) {
        self.line(format!("log {name}: {} entries", entries.len()));
        let (mut all_outcomes, mut column) = (Context::new(&SHA256), 0);
        for entry in entries {
            if let Some((_, own)) = own.take_if(|(last, _)| *last < entry.log_id.index) {
                self.has_other_state |= own != state;
            }
            let Payload::Normal(payload) = entry.payload else { continue };
            let (index, commands) = (entry.log_id.index, commands(&payload.0));
            let is_raise = commands.iter().any(|one| matches!(one, Command::RaiseVersion { .. }));
            if is_raise {
                self.checkpoint(&format!("before entry {index}"), &state, &all_outcomes);
                self.raise_at_once(&state);
                column = 0;
            }
            let mut tracked = Tracked { state: &mut state, before: BTreeMap::new() };
            let outcomes = apply_entry(&mut tracked, index, &payload.0, &trust, &CommandVerifier);
            let outcomes = outcomes.unwrap();
            let (changes, encoded) = (tracked.changes(), to_bytes(&outcomes));
            all_outcomes.update(&encoded);

            let version = version(&state);
            let refused = outcomes.iter().filter(|one| matches!(one, Outcome::Refused(_))).count();
            let counts = self.counts.entry(version).or_default();
            *counts = (counts.0 + outcomes.len() - refused, counts.1 + refused);

            if column % ENTRIES_PER_LINE == 0 {
                self.line(format!("  {index}:"));
            }
            column += 1;
            let summaries: Vec<_> = commands.iter().map(Command::summary).collect();
            let rows = changes.iter().map(|((table, key), _)| (table, key.escape_ascii()));
            let rows: Vec<_> = rows.map(|(table, key)| format!("{table:?} {key}")).collect();
            let detail = format!(
                "entry {index} of {name}, at cluster version {version}: {summaries:?}\n\
                 changed rows: {rows:#?}\noutcomes: {outcomes:?}"
            );
            let values = changes.iter().flat_map(|((table, key), value)| {
                [table.name().as_bytes(), key, value.as_deref().unwrap_or(b"deleted")]
            });
            let short = &digest(values.chain([&encoded[..]]))[..4];
            self.pieces.push((format!(" {short}"), detail));
            if is_raise {
                self.checkpoint(&format!("after entry {index}"), &state, &all_outcomes);
                column = 0;
            }
        }
        self.has_other_state |= own.is_some_and(|(_, own)| own != state);
        self.checkpoint("at the end", &state, &all_outcomes);
        self.raise_at_once(&state);
    }

    pub(crate) fn text(&self) -> String {
        let text: String = self.pieces.iter().map(|(piece, _)| piece.as_str()).collect();
        format!("# Digests of a replay; see ../README.md. Never change them.{text}\n")
    }

    pub(crate) fn compare(&self, recorded: &str, file: &str) {
        let mut rest = &recorded[recorded.find('\n').unwrap()..];
        for (piece, detail) in &self.pieces {
            let Some(after) = rest.strip_prefix(piece.as_str()) else {
                let line = recorded[..recorded.len() - rest.len() + 1].matches('\n').count() + 1;
                panic!("the replay first differs from {file}:{line} in {detail}");
            };
            rest = after;
        }
        assert_eq!(rest, "\n", "the replay ends before {file} does");
        assert!(!self.has_other_state, "a replay of {file} differs from the node's own state");
    }

    fn line(&mut self, text: String) {
        self.pieces.push((format!("\n{text}"), format!("the line `{text}`")));
    }

    fn checkpoint(&mut self, place: &str, state: &Memory, outcomes: &Context) {
        let outcomes = hex::encode(&outcomes.clone().finish().as_ref()[..8]);
        self.line(format!("{place}: cluster version {}, outcomes {outcomes}", version(state)));
        self.tables(state);
    }

    /// Records the state after one raise over all remaining versions. Its migration steps run with
    /// the old version still stored, so the result differs from that of several raises.
    fn raise_at_once(&mut self, state: &Memory) {
        let cluster = ClusterRecord::load(state, &()).unwrap().unwrap();
        if cluster.version < FROZEN {
            let raise = Command::RaiseVersion { to: FROZEN, expected: cluster.revision };
            let raised = Trial::of(
                state,
                (&"admin".parse().unwrap(), &Default::default()),
                &raise,
                now_ms(state).unwrap(),
            );
            self.line(format!("if raised from {} to {}:", cluster.version.0, FROZEN.0));
            self.tables(&raised.unwrap().expect("the raise is refused"));
        }
    }

    /// Lists the tables that have rows, so that a new table changes no file.
    fn tables(&mut self, state: &impl Read) {
        for &table in Table::ALL {
            let rows = state.scan(table, &[], &[], usize::MAX).unwrap();
            if !rows.is_empty() {
                let digest = digest(rows.iter().flat_map(|(key, value)| [&key[..], &value[..]]));
                self.line(format!("  {} {} {digest}", table.name(), rows.len()));
            }
        }
    }
}

fn commands(payload: &[u8]) -> Vec<Command> {
    let batch = Batch::from_bytes(&SignedBatch::from_bytes(payload).unwrap().batch).unwrap();
    batch.commands.into_iter().map(|proposal| proposal.command).collect()
}

fn version(state: &Memory) -> u32 {
    ClusterRecord::load(state, &()).unwrap().unwrap().version.0
}

fn digest<'a>(parts: impl Iterator<Item = &'a [u8]>) -> String {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(&(part.len() as u64).to_be_bytes());
        context.update(part);
    }
    hex::encode(&context.finish().as_ref()[..8])
}

type Row = (Table, Vec<u8>);

/// A state that remembers what each written row held before.
struct Tracked<'a> {
    state: &'a mut Memory,
    before: BTreeMap<Row, Option<Vec<u8>>>,
}

impl Tracked<'_> {
    fn remember(&mut self, table: Table, key: &[u8]) {
        let value = self.state.get(table, key).unwrap();
        self.before.entry((table, key.to_vec())).or_insert(value);
    }

    /// Returns the rows that now differ, with their values.
    fn changes(self) -> Vec<(Row, Option<Vec<u8>>)> {
        let changed = self.before.into_iter().filter_map(|((table, key), before)| {
            let after = self.state.get(table, &key).unwrap();
            (after != before).then_some(((table, key), after))
        });
        changed.collect()
    }
}

impl Read for Tracked<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        self.state.get(table, key)
    }

    fn scan(&self, table: Table, prefix: &[u8], from: &[u8], limit: usize) -> Result<Rows, Fault> {
        self.state.scan(table, prefix, from, limit)
    }
}

impl Write for Tracked<'_> {
    fn put(&mut self, table: Table, key: &[u8], value: Vec<u8>) {
        self.remember(table, key);
        self.state.put(table, key, value);
    }

    fn delete(&mut self, table: Table, key: &[u8]) {
        self.remember(table, key);
        self.state.delete(table, key);
    }
}

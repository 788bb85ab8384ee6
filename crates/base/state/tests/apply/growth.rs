//! The state's size under steady use, and the work that clock ticks do in steps.

use twinkeep_core::access::Permission;
use twinkeep_core::credential::{Credential, CredentialChange, CredentialId, Details};
use twinkeep_core::id::{TokenId, ValueId};
use twinkeep_core::lifecycle::{DAY_MS, Due, KeyRotation, LifecycleChange, Task};
use twinkeep_core::record::SealedBlob;
use twinkeep_core::secret::{
    Create, JournalEntry, NewVersion, SecretChange, SecretEdit, Stage, Value,
};
use twinkeep_core::state::{Read as _, Table};
use twinkeep_state::apply::has_backlog;

use super::secrets::{raised, succeeds};
use super::*;

const KEY: KeyId = KeyId::from_bytes([1; 16]);

fn tick(node: &mut Node, unix_ms: u64) {
    node.wall_ms = unix_ms;
    succeeds(node, Command::Clock { unix_ms });
}

/// Applies commands in one entry, each with a new idempotency token.
fn apply_with_tokens(node: &mut Node, commands: Vec<Command>) {
    let first = u128::from(node.index) << 64;
    let proposals = (first..).zip(commands).map(|(number, command)| {
        let (token, digest) = (number.to_be_bytes(), Digest([0; 32]));
        let token = Token { token, operation: Permission::CreateKey, digest };
        Proposal { token: Some(token), ..Proposal::new(Some(caller("admin")), command) }
    });
    let signed = node.sign(1, &node.key, proposals.collect());
    for outcome in node.apply_signed(&signed) {
        assert!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
    }
}

/// Stores 200 idempotency records for each batch.
fn add_records(node: &mut Node, batches: usize) {
    for _ in 0..batches {
        apply_with_tokens(node, vec![LifecycleChange::Used(vec![KEY]).into(); 200]);
    }
}

fn records(node: &Node) -> usize {
    TokenRecord::all(&node.state).unwrap().len()
}

/// Returns the rows and bytes of all tables, without the journal, which has a fixed limit.
fn size(node: &Node) -> (usize, usize) {
    let table = |table: &Table| node.state.scan(*table, &[], &[], usize::MAX).unwrap();
    let mut rows: Vec<_> = Table::ALL.iter().flat_map(table).collect();
    rows.retain(|(key, _)| !key.starts_with(JournalEntry::PREFIX));
    (rows.len(), rows.iter().map(|(key, value)| key.len() + value.len()).sum())
}

/// Creates the `number`th secret, adds more versions than it keeps, and deletes it.
fn secret_lifetime(number: u64) -> Vec<Command> {
    let id = |version: u64| ValueId::from_bytes(u128::from((number << 8) | version).to_be_bytes());
    let blob = || SealedBlob::from_envelope(vec![7; 64]);
    let value = |version| Value { id: id(version), data_key: blob(), ciphertext: blob() };
    let new = |version| NewVersion { id: None, key: KEY, binary: false, value: value(version) };
    let name = format!("secret-{number:05}");
    let edit = |revision, edit| SecretChange::Edit {
        instance: INSTANCE,
        name: name.parse().unwrap(),
        expected: (id(0), Revision::new(revision).unwrap()),
        precondition: Default::default(),
        edit,
    };
    let create = SecretChange::Create(Create {
        instance: INSTANCE,
        name: name.parse().unwrap(),
        description: Default::default(),
        tags: Default::default(),
        version: new(0),
        expected: Revision::new(number).unwrap(),
    });
    let puts = (1..=12).map(|n| edit(n, SecretEdit::Put(new(n), vec![Stage::current()])));
    let changes = [create].into_iter().chain(puts).chain([edit(13, SecretEdit::ForceDelete)]);
    changes.map(Command::from).collect()
}

/// More records arrive between two ticks than one tick removes, as above 512 writes per second.
#[test]
fn state_size_levels_off_under_steady_writes_and_deletions() {
    let (mut node, mut number) = (raised(ClusterVersion::NEWEST), 0);
    let mut sizes = Vec::new();
    for day in 1..=4 {
        tick(&mut node, START_MS + day * DAY_MS);
        for _ in 0..50 {
            number += 1;
            apply_with_tokens(&mut node, secret_lifetime(number));
        }
        sizes.push(size(&node));
    }
    let ((rows, bytes), (last_rows, last_bytes)) = (sizes[1], sizes[3]);
    // Revisions take more bytes as they grow.
    assert!(last_rows == rows && last_bytes <= bytes + bytes / 100, "{sizes:?}");
}

#[test]
fn new_records_expire_old_ones_only_from_version_16() {
    for (version, left) in [(version::TENANTS, 488), (version::SCALING, 88)] {
        let mut node = raised(version);
        add_records(&mut node, 5);
        tick(&mut node, START_MS + TokenRecord::TTL_MS);
        add_records(&mut node, 1);
        assert_eq!(records(&node), left + 200, "{version:?}");
    }
}

#[test]
fn backlog_is_reported_until_ticks_have_removed_it() {
    let mut node = raised(version::SCALING);
    add_records(&mut node, 6);
    let now = START_MS + 2 * DAY_MS;
    for left in [688, 176, 0] {
        tick(&mut node, now);
        assert_eq!((records(&node), has_backlog(&node.state).unwrap()), (left, left > 0));
    }
}

#[test]
fn records_from_after_a_clock_correction_expire() {
    let mut node = raised(version::SCALING);
    let ahead_ms = START_MS + 365 * DAY_MS;
    tick(&mut node, ahead_ms);
    succeeds(&mut node, Command::SetClock { unix_ms: START_MS, expected_ms: ahead_ms });
    add_records(&mut node, 1);
    tick(&mut node, START_MS + TokenRecord::TTL_MS);
    assert_eq!(records(&node), 0);
}

#[test]
fn clock_correction_rewinds_rotations_in_steps_from_version_16() {
    let ahead_ms = START_MS + 365 * DAY_MS;
    let rotation = KeyRotation { period_days: 30, last_ms: ahead_ms };
    let left = |node: &Node| {
        let is_ahead = |key: &KeyRecord| key.lifecycle.rotation == Some(rotation);
        KeyRecord::all(&node.state).unwrap().into_iter().filter(is_ahead).count()
    };
    for (version, steps) in [(15, [0, 0, 0]), (16, [344, 88, 0])] {
        let mut node = raised(ClusterVersion(version));
        tick(&mut node, ahead_ms);
        for number in 0..600_u128 {
            let mut key = KeyRecord { id: KeyId::from_bytes(number.to_be_bytes()), ..node.key(1) };
            key.lifecycle.rotation = Some(rotation);
            key.store(&mut node.state);
            let at_ms = Task::Rotate.due_ms(&key).unwrap();
            Due { task: Task::Rotate, at_ms, key: key.id }.store(&mut node.state);
        }
        succeeds(&mut node, Command::SetClock { unix_ms: START_MS, expected_ms: ahead_ms });
        for expected in steps {
            assert_eq!((left(&node), has_backlog(&node.state).unwrap()), (expected, expected > 0));
            tick(&mut node, START_MS);
        }
    }
}

/// Gives each of 100 callers a token. Those of the first 70 last for 30 days, the others for one.
fn add_bearer_tokens(node: &mut Node) {
    for number in 0..100_u8 {
        let details = Details {
            caller: caller(&format!("job-{number:03}")),
            sha256: Digest([number; 32]),
            created_by: None,
            created_ms: START_MS,
            expires_ms: START_MS + if number < 70 { 30 * DAY_MS } else { DAY_MS },
            description: Default::default(),
            renewal_of: None,
            generation: None,
            is_final: false,
        };
        let id = CredentialId::Token(TokenId::from_bytes([number; 16]));
        succeeds(node, CredentialChange::Add(id, details).into());
    }
}

/// Ticks often enough to examine all credentials, and returns how many are left.
fn credentials_at(node: &mut Node, unix_ms: u64) -> usize {
    (0..3).for_each(|_| tick(node, unix_ms));
    Credential::list(&node.state, Credential::PREFIX, &[], usize::MAX).unwrap().len()
}

#[test]
fn expired_tokens_of_idle_callers_are_removed_from_version_16() {
    for (version, left) in [(version::TENANTS, 100), (version::SCALING, 70)] {
        let mut node = raised(version);
        tick(&mut node, START_MS);
        add_bearer_tokens(&mut node);
        for day in 1..=8 {
            assert_eq!(credentials_at(&mut node, START_MS + day * DAY_MS), 100, "day {day}");
        }
        assert_eq!(credentials_at(&mut node, START_MS + 9 * DAY_MS), left, "{version:?}");
    }
}

#[test]
fn tokens_survive_a_clock_that_jumps_ahead() {
    let mut node = raised(version::SCALING);
    add_bearer_tokens(&mut node);
    let ahead_ms = START_MS + 365 * DAY_MS;
    for day in 0..7 {
        assert_eq!(credentials_at(&mut node, ahead_ms + day * DAY_MS), 100, "day {day}");
    }
    // Nobody has set the clock back.
    assert_eq!(credentials_at(&mut node, ahead_ms + 7 * DAY_MS), 0);
}

//! A valid tenant history, with changes that violate a check and similar ones that must not.

use crate::checks::tests::broken_by;
use crate::history::{History, Micros, SECOND};
use crate::plan::Node;
use crate::tenant::events::{
    Ack, Change, Members, Propagated, Read, Record, Resource, Response, State, Token, TokenUse,
    Trail, Write,
};

const CHECKS: [(Resource, &str); 4] = [
    (Resource::RotatedKey, "rotation"),
    (Resource::DeletedKey, "deletion"),
    (Resource::Secret, "secrets"),
    (Resource::Instance, "instances"),
];
/// Each resource's changes, with the second at which they are sent, which is also their log index.
/// Each takes a second.
const CHANGES: [(u64, Change); 5] = [
    (0, Change::Create),
    (10, Change::Advance),
    (20, Change::Advance),
    (30, Change::Delete),
    (40, Change::Restore),
];
const FIRST: State = State { revision: 1, version: 1, is_deleted: false };
const NONE: [&str; 0] = [];

pub(in crate::checks) fn valid() -> History {
    let (mut history, mut records) = (History::default(), Vec::new());
    for resource in Resource::ALL {
        let mut state = FIRST;
        for (at, change) in CHANGES {
            state = state.after(change);
            let sent = at * SECOND + resource as Micros;
            let result =
                Ok(Ack { state, state_index: at, effective_everywhere: change == Change::Delete });
            history.writes.push(Write {
                resource,
                change,
                sent,
                returned: sent + SECOND,
                attempts: 1,
                result,
            });
            records.push(Record { node: 1, sequence: sent, sent, is_ok: true });
        }
        let last = Read {
            min_state_index: 40,
            is_final: true,
            ..read(resource, 50, Response::Described(state))
        };
        history.reads.extend(Node::DATA.map(|node| Read { node, ..last.clone() }));
    }
    history.tokens.push(token());
    history.members =
        [0, 25, 35, 50].map(|at| Members { at: at * SECOND, ids: vec![1, 2, 3, 4] }).into();
    history.trail = Some(Trail {
        at: 60 * SECOND,
        logged: records.clone(),
        delivered: records,
        findings: Vec::new(),
    });
    history
}

/// Its secret id is created at second 1, and its revocation is sent at 20 and acknowledged at 22.
fn token() -> Token {
    let everywhere = |at| Propagated { at: at * SECOND, is_everywhere: true };
    let calls = [token_use(10, used(1, false)), token_use(30, Response::Refused)];
    Token {
        created: everywhere(1),
        revocation_sent: Some(20 * SECOND),
        revoked: Some(everywhere(22)),
        uses: calls
            .iter()
            .flat_map(|call| Node::DATA.map(|node| TokenUse { node, ..call.clone() }))
            .collect(),
    }
}

fn token_use(at: u64, response: Response) -> TokenUse {
    TokenUse { node: Node::B1, sent: at * SECOND + 1, returned: at * SECOND + 100, response }
}

fn with_token_use(token: &Token, at: u64, response: Response) -> Vec<&'static str> {
    let token = Token { uses: vec![token_use(at, response)], ..token.clone() };
    broken_by(|history| history.tokens.insert(0, token))
}

fn read(resource: Resource, at: u64, response: Response) -> Read {
    let sent = at * SECOND;
    Read {
        resource,
        node: Node::B1,
        sent,
        returned: sent + 100,
        min_state_index: 0,
        is_final: false,
        response,
    }
}

fn used(version: u64, is_stale: bool) -> Response {
    Response::Used { version: Some(version), is_stale }
}

fn with_read(resource: Resource, at: u64, response: Response) -> Vec<&'static str> {
    broken_by(|history| history.reads.push(read(resource, at, response)))
}

fn write(history: &mut History, resource: Resource, change: Change) -> &mut Write {
    history
        .writes
        .iter_mut()
        .find(|write| (write.resource, write.change) == (resource, change))
        .unwrap()
}

fn trail(history: &mut History) -> &mut Trail {
    history.trail.as_mut().unwrap()
}

#[test]
fn change_that_is_applied_twice_or_lost_on_one_node_is_a_violation() {
    for (resource, check) in CHECKS {
        let twice = |history: &mut History| {
            let ack = write(history, resource, Change::Advance).result.as_mut().unwrap();
            ack.state = ack.state.after(Change::Advance);
        };
        assert_eq!(broken_by(twice), [check]);
        let old = read(resource, 50, Response::Described(FIRST));
        assert_eq!(broken_by(|history| history.reads.push(old.clone())), NONE);
        assert_eq!(
            broken_by(|history| history.reads.push(Read { min_state_index: 10, ..old })),
            [check]
        );
    }
}

#[test]
fn use_is_a_violation_from_an_effective_deletion_until_the_restore_is_sent() {
    for (resource, check) in CHECKS {
        assert_eq!(with_read(resource, 30, used(3, false)), NONE);
        assert_eq!(with_read(resource, 32, used(3, false)), [check]);
        assert_eq!(with_read(resource, 32, used(3, true)), [check]);
        assert_eq!(with_read(resource, 40, used(3, false)), NONE);
    }
}

#[test]
fn deletion_allows_no_later_use_even_if_it_calls_itself_pending() {
    let pending = |resource, at, is_stale| {
        broken_by(|history| {
            write(history, resource, Change::Delete)
                .result
                .as_mut()
                .unwrap()
                .effective_everywhere = false;
            history.reads.push(read(resource, at, used(3, is_stale)));
        })
    };
    for (resource, check) in CHECKS {
        assert_eq!(pending(resource, 33, false), [check]);
    }
    assert_eq!(pending(Resource::Secret, 39, true), ["secrets"]);
    assert_eq!(pending(Resource::DeletedKey, 39, true), ["deletion"]);
}

#[test]
fn old_version_is_a_violation_unless_the_node_reports_stale_state() {
    assert_eq!(with_read(Resource::Secret, 29, used(2, false)), ["secrets"]);
    assert_eq!(with_read(Resource::Secret, 29, used(1, true)), NONE);
    assert_eq!(with_read(Resource::RotatedKey, 29, used(2, false)), NONE);
    assert_eq!(with_read(Resource::RotatedKey, 29, used(1, false)), ["rotation"]);
    assert_eq!(with_read(Resource::RotatedKey, 29, used(1, true)), NONE);
}

#[test]
fn response_that_no_change_explains_is_a_violation() {
    for (resource, check) in CHECKS {
        assert_eq!(with_read(resource, 19, used(3, false)), [check]);
        assert_eq!(with_read(resource, 29, Response::Refused), [check]);
        assert_eq!(with_read(resource, 49, Response::Refused), NONE);
        assert_eq!(with_read(resource, 5, Response::Wrong(String::new())), [check]);
        assert_eq!(with_read(resource, 5, Response::Failed(String::new())), NONE);
    }
}

#[test]
fn unknown_outcome_allows_both_states_and_must_be_resolved_in_a_healthy_cluster() {
    let unknown =
        |history: &mut History| {
            write(history, Resource::Secret, Change::Restore).result = Err(String::new());
            let responses = [used(3, false), Response::Refused];
            history.reads.extend(responses.map(|response| Read {
                min_state_index: 45,
                ..read(Resource::Secret, 49, response)
            }));
        };
    assert_eq!(broken_by(unknown), ["secrets"]);
    let given_up = |history: &mut History| {
        unknown(history);
        (history.rounds[0].whole, history.trail) = (Err(String::new()), None);
    };
    assert_eq!(broken_by(given_up), ["whole"]);
}

#[test]
fn workload_that_checked_nothing_does_not_pass() {
    let all = CHECKS.map(|(_, check)| check);
    let unchanged = |history: &mut History| {
        history.writes.retain(|write| write.change == Change::Create);
        history.reads.iter_mut().for_each(|read| read.response = Response::Described(FIRST));
    };
    assert_eq!(broken_by(unchanged), all);
    assert_eq!(broken_by(|history| history.reads.retain(|read| read.node != Node::A2)), all);
    assert_eq!(
        broken_by(|history| history.reads[0].response = Response::Failed(String::new())),
        ["rotation"]
    );
    assert_eq!(broken_by(|history| history.trail = None), ["audited"]);
    assert_eq!(broken_by(|history| trail(history).logged.clear()), ["audited"]);
}

#[test]
fn history_without_the_workload_passes() {
    let without = |history: &mut History| {
        (history.writes, history.reads, history.members, history.trail) = Default::default();
    };
    assert_eq!(broken_by(without), NONE);
}

#[test]
fn missing_or_repeated_audit_record_is_a_violation() {
    assert_eq!(
        broken_by(|history| trail(history).delivered.retain(|record| record.sent != 0)),
        ["audited"]
    );
    assert_eq!(broken_by(|history| trail(history).delivered.extend_from_within(..1)), ["audited"]);
}

#[test]
fn change_may_lack_a_record_only_if_a_replaced_node_had_not_delivered_it() {
    // Node 2 is replaced between seconds 25 and 35.
    let unrecorded = |at: u64, delivered_until: u64| {
        broken_by(|history| {
            history.members[2..].iter_mut().for_each(|members| members.ids[1] = 6);
            let trail = trail(history);
            trail.logged.retain(|record| record.sent != at * SECOND);
            trail.delivered.clone_from(&trail.logged);
            trail.delivered.push(Record {
                node: 2,
                sequence: 1,
                sent: delivered_until * SECOND,
                is_ok: true,
            });
        })
    };
    assert_eq!(unrecorded(10, 15), ["audited"]);
    assert_eq!(unrecorded(20, 15), NONE);
    assert_eq!(unrecorded(20, 34), ["audited"]);
    assert_eq!(unrecorded(30, 34), NONE);
    assert_eq!(unrecorded(40, 15), ["audited"]);
}

#[test]
fn bucket_finding_is_a_violation_unless_a_lost_disk_explains_it() {
    let found = |finding: &str| broken_by(|history| trail(history).findings.push(finding.into()));
    assert_eq!(found("kst-1, dst-1, node 1: manifest 3 exists twice"), ["audited"]);
    assert_eq!(found("kst-1, dst-1, node 11: manifest 3 exists twice"), NONE);
    assert_eq!(found("Z_node-1_dst-1.jsonl.gz is in no manifest"), ["audited"]);
    assert_eq!(found("Z_node-11_dst-1.jsonl.gz is in no manifest"), NONE);
    assert_eq!(found("Z_node-11_dst-1.jsonl.gz was changed"), ["audited"]);
    assert_eq!(found("no valid manifest was found"), ["audited"]);
}

#[test]
fn token_must_work_until_its_revocation_is_sent() {
    let mut token = token();
    assert_eq!(with_token_use(&token, 1, Response::Refused), ["tokens"]);
    assert_eq!(with_token_use(&token, 1, Response::Failed(String::new())), NONE);
    assert_eq!(with_token_use(&token, 20, Response::Refused), NONE);
    token.created.is_everywhere = false;
    assert_eq!(with_token_use(&token, 1, Response::Refused), NONE);
    assert_eq!(with_token_use(&token, 19, Response::Refused), ["tokens"]);
}

#[test]
fn revoked_token_works_only_as_long_as_the_acknowledgement_allows() {
    let mut token = token();
    assert_eq!(with_token_use(&token, 21, used(1, false)), NONE);
    assert_eq!(with_token_use(&token, 22, used(1, false)), ["tokens"]);
    assert_eq!(with_token_use(&token, 22, used(1, true)), ["tokens"]);
    token.revoked.as_mut().unwrap().is_everywhere = false;
    assert_eq!(with_token_use(&token, 22, used(1, false)), NONE);
    assert_eq!(with_token_use(&token, 40, used(1, true)), NONE);
    assert_eq!(with_token_use(&token, 40, used(1, false)), ["tokens"]);
    token.revoked = None;
    assert_eq!(with_token_use(&token, 40, used(1, false)), NONE);
    assert_eq!(with_token_use(&token, 40, Response::Refused), NONE);
}

#[test]
fn every_node_must_accept_and_refuse_the_last_token() {
    assert_eq!(broken_by(|history| history.tokens.clear()), ["tokens"]);
    for call in 0..token().uses.len() {
        let failed = Response::Failed(String::new());
        assert_eq!(broken_by(|history| history.tokens[0].uses[call].response = failed), ["tokens"]);
    }
}

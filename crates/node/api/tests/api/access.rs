//! Callers and their roles.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tonic::{Code, Request};
use twinkeep_core::access::{Grant, Role, Scope};
use twinkeep_pipeline::ports::Freshness;
use twinkeep_proto::v1;

use crate::node::{MAIN, OTHER, TestNode, on_instance};
use crate::time::assert_waits;

const CSR: &str = "-----BEGIN CERTIFICATE REQUEST-----\n";

fn grant(role: v1::Role) -> v1::Grant {
    v1::Grant { role: role.into(), ..Default::default() }
}

fn give(caller: &str, grants: Vec<v1::Grant>) -> v1::GrantRolesRequest {
    v1::GrantRolesRequest { caller: caller.to_owned(), grants, ..Default::default() }
}

#[tokio::test]
async fn granted_role_works_at_once_and_revoked_one_no_more() {
    let node = TestNode::start().await;
    let mut access = node.access("admin");
    let draw = v1::GenerateRandomRequest { length_bytes: 8, ..Default::default() };
    let denied = node.crypto("app").generate_random(draw).await.unwrap_err();
    assert_eq!(denied.code(), Code::PermissionDenied);
    let grants = vec![grant(v1::Role::KeyUser)];
    let given = access.grant_roles(give("app", grants.clone())).await.unwrap().into_inner();
    assert_eq!(given.binding.unwrap().grants, grants);
    node.crypto("app").generate_random(draw).await.unwrap();
    let request = v1::RevokeRolesRequest { caller: "app".to_owned(), grants, ..Default::default() };
    let taken = access.revoke_roles(request).await.unwrap().into_inner();
    assert!(taken.binding.unwrap().grants.is_empty());
    let denied = node.crypto("app").generate_random(draw).await.unwrap_err();
    assert_eq!(denied.code(), Code::PermissionDenied);
}

#[tokio::test]
async fn late_copy_of_a_request_does_not_give_back_a_role_that_was_revoked_since() {
    let node = TestNode::start().await;
    let mut access = node.access("admin");
    let grants = vec![grant(v1::Role::KeyUser)];
    let give = v1::GrantRolesRequest {
        idempotency_token: vec![7; 16].into(),
        ..give("app", grants.clone())
    };
    access.grant_roles(give.clone()).await.unwrap();
    let take = v1::RevokeRolesRequest { caller: "app".to_owned(), grants, ..Default::default() };
    access.revoke_roles(take).await.unwrap();
    access.grant_roles(give).await.unwrap();
    let draw = v1::GenerateRandomRequest { length_bytes: 8, ..Default::default() };
    let denied = node.crypto("app").generate_random(draw).await.unwrap_err();
    assert_eq!(denied.code(), Code::PermissionDenied);
}

#[tokio::test]
async fn admin_of_one_instance_gives_roles_there_and_nowhere_else() {
    let node = TestNode::start().await;
    node.bind("narrow", &[on_instance(Role::Admin, MAIN)]);
    node.bind("app", &[on_instance(Role::KeyUser, OTHER)]);
    let mut access = node.access("narrow");
    let within = v1::Grant { instance_id: MAIN.to_string(), ..grant(v1::Role::KeyUser) };
    let given = access.grant_roles(give("app", vec![within.clone()])).await.unwrap().into_inner();
    // What the caller holds elsewhere is kept, and not shown.
    assert_eq!(given.binding.unwrap().grants, std::slice::from_ref(&within));
    let request = v1::ListRoleBindingsRequest::default();
    let all = node.access("auditor").list_role_bindings(request).await.unwrap();
    let all = all.into_inner().bindings;
    assert_eq!(all.iter().find(|binding| binding.caller == "app").unwrap().grants.len(), 2);

    let beside = v1::Grant { instance_id: OTHER.to_string(), ..grant(v1::Role::KeyUser) };
    for beyond in [vec![grant(v1::Role::KeyUser)], vec![beside.clone()], vec![within, beside]] {
        let status = access.grant_roles(give("app", beyond)).await.unwrap_err();
        assert_eq!(status.code(), Code::PermissionDenied);
    }
    let request = v1::IssueCallerCertificateRequest {
        caller: "admin".to_owned(),
        csr_pem: CSR.to_owned(),
        ..Default::default()
    };
    let status = access.issue_caller_certificate(request).await.unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied, "naming callers is becoming any of them");
}

#[tokio::test]
async fn admin_cannot_leave_the_role_to_an_unproven_name() {
    let node = TestNode::start().await;
    let typo = give("adnim", vec![grant(v1::Role::Admin)]);
    node.access("admin").grant_roles(typo).await.unwrap();
    let request = v1::RevokeRolesRequest {
        caller: "admin".to_owned(),
        grants: vec![grant(v1::Role::Admin)],
        ..Default::default()
    };
    let status = node.access("admin").revoke_roles(request).await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition);
    assert!(status.message().contains("grant the role to another caller"), "{}", status.message());
}

#[tokio::test]
async fn grant_race_loses_no_grant() {
    let node = TestNode::start().await;
    node.control.before_each(
        10,
        Box::new(|control| {
            control.bind("app", &[]);
            control.bind("app", &[on_instance(Role::KeyUser, MAIN)]);
        }),
    );
    let given = node.access("admin").grant_roles(give("app", vec![grant(v1::Role::Auditor)])).await;
    assert_eq!(given.unwrap().into_inner().binding.unwrap().grants.len(), 2);
}

/// With a change under way all the time, an administrator could otherwise outlast every revocation.
#[tokio::test]
async fn revoked_admin_cannot_take_the_role_back() {
    let node = TestNode::start().await;
    let admin = Grant { role: Role::Admin, scope: Scope::Cluster };
    node.bind("second", &[admin]);
    node.control.before_next(|control| control.bind("second", &[]));
    let mut access = node.access("second");
    let refused = access.grant_roles(give("second", vec![grant(v1::Role::Admin)])).await;
    assert_eq!(refused.unwrap_err().code(), Code::Aborted);
    let again = access.grant_roles(give("second", vec![grant(v1::Role::Admin)])).await;
    assert_eq!(again.unwrap_err().code(), Code::PermissionDenied);
}

/// This node may be behind the revision that the caller names, or ahead of it.
#[tokio::test]
async fn grants_of_one_revision_are_not_written_over_another() {
    let node = TestNode::start().await;
    node.bind("app", &[on_instance(Role::KeyUser, MAIN)]);
    let mut access = node.access("admin");
    let at = |expected_revision| v1::GrantRolesRequest {
        expected_revision,
        ..give("app", vec![grant(v1::Role::Auditor)])
    };
    let proposals = node.control.proposals.load(Ordering::Relaxed);
    let ahead = access.grant_roles(at(2)).await.unwrap_err();
    assert_eq!(ahead.message(), "the record is at revision 1, not at 2");
    assert_eq!(node.control.proposals.load(Ordering::Relaxed), proposals);
    let request = v1::GrantRolesRequest { idempotency_token: vec![7; 16].into(), ..at(1) };
    let given = access.grant_roles(request.clone()).await.unwrap().into_inner().binding;
    assert_eq!(given.as_ref().unwrap().grants.len(), 2);
    // The same request is not taken for somebody else's change.
    assert_eq!(access.grant_roles(request).await.unwrap().into_inner().binding, given);
}

#[tokio::test(start_paused = true)]
async fn isolated_node_makes_no_change_and_issues_no_certificate() {
    let node = TestNode::start().await;
    let age = Some(Duration::from_secs(60));
    node.control.set_freshness(Freshness::Stale { age });
    let issue = v1::IssueCallerCertificateRequest {
        caller: "app".to_owned(),
        csr_pem: CSR.to_owned(),
        ..Default::default()
    };
    let within = move |time| {
        let mut request = Request::new(issue.clone());
        request.set_timeout(time);
        request
    };
    let mut access = node.access("admin");
    let refused = access.issue_caller_certificate(within(Duration::from_millis(300))).await;
    let refused = refused.unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable, "{refused:?}");
    assert!(refused.message().starts_with("no leader is accepting writes"), "{refused:?}");

    // One that is new again goes on.
    let mut waiting = Box::pin(access.issue_caller_certificate(within(Duration::from_secs(10))));
    assert_waits(&mut waiting, Duration::from_secs(1)).await;
    node.control.set_freshness(Freshness::Fresh);
    waiting.await.unwrap();
}

#[tokio::test]
async fn invalid_grants_are_refused_with_the_reason() {
    let node = TestNode::start().await;
    let both = v1::Grant {
        instance_id: MAIN.to_string(),
        key_id: "key-00000000000000000000000000000000".to_owned(),
        ..grant(v1::Role::KeyUser)
    };
    for (caller, grants, text) in [
        ("app", vec![], "grants is missing; give at least one"),
        ("app", vec![v1::Grant::default()], "role is missing; specify one of the defined values"),
        ("app", vec![both], "instance_id and key_id cannot be combined; "),
        (
            "App!",
            vec![grant(v1::Role::Admin)],
            "caller: a caller's name must have 1 to 64 characters",
        ),
    ] {
        let status = node.access("admin").grant_roles(give(caller, grants)).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument);
        assert!(status.message().starts_with(text), "{}", status.message());
    }
}

#[tokio::test]
async fn certificate_has_the_requested_name_and_lifetime() {
    let node = TestNode::start().await;
    let request = |csr_pem: &str, lifetime_s| v1::IssueCallerCertificateRequest {
        caller: "app".to_owned(),
        csr_pem: csr_pem.to_owned(),
        lifetime_s,
        ..Default::default()
    };
    let mut access = node.access("admin");
    let issued = access.issue_caller_certificate(request(CSR, 3600)).await.unwrap().into_inner();
    assert_eq!(issued.certificate_chain_pem, "certificate of app");
    assert_eq!(issued.not_after_unix_ms, crate::node::START_MS + 3_600_000);
    let long = access.issue_caller_certificate(request(CSR, 398 * 86_400)).await.unwrap_err();
    assert_eq!(long.code(), Code::InvalidArgument);
    assert!(long.message().contains("397 days"), "{}", long.message());
    let rubbish = access.issue_caller_certificate(request("rubbish", 0)).await.unwrap_err();
    assert_eq!(rubbish.code(), Code::InvalidArgument);
    assert!(rubbish.message().starts_with("csr_pem: "), "{}", rubbish.message());
}

#[tokio::test]
async fn unsealer_is_granted_only_on_the_cluster() {
    let node = TestNode::start().await;
    let mut access = node.access("admin");
    let key_id = node.key(v1::KeySpec::Aes256).await.key_id;
    let unsealer = grant(v1::Role::Unsealer);
    let scoped = v1::Grant { instance_id: MAIN.to_string(), ..unsealer.clone() };
    for narrow in [scoped.clone(), v1::Grant { key_id, ..unsealer.clone() }] {
        let status = access.grant_roles(give("ann", vec![narrow])).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument);
        assert!(status.message().contains("UNSEALER applies to the whole cluster"), "{status}");
    }

    // A stored grant with a scope can still be replaced.
    node.bind("ann", &[on_instance(Role::Unsealer, MAIN)]);
    access.grant_roles(give("ann", vec![unsealer.clone()])).await.unwrap();
    let request = v1::RevokeRolesRequest {
        caller: "ann".to_owned(),
        grants: vec![scoped],
        ..Default::default()
    };
    let left = access.revoke_roles(request).await.unwrap().into_inner();
    assert_eq!(left.binding.unwrap().grants, [unsealer]);
}

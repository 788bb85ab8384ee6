//! The last-seen names and groups of people, and who may see them.

use std::sync::atomic::Ordering;

use serde_json::{Value, json};
use twinkeep_api::maintenance::record_people;
use twinkeep_core::access::Role;

use crate::groups::Company;
use crate::node::{Json, MAIN, OTHER, on_instance};

async fn start() -> Company {
    let company = Company::start().await;
    let mut issuer = company.issuer("sso", "groups");
    issuer["issuer"]["displayClaim"] = "name".into();
    let shared = json!({
        "claims": [{"name": "sub", "pattern": "job"}], "caller": "ci", "defaultInstanceId": "main",
    });
    issuer["issuer"]["rules"].as_array_mut().unwrap().insert(0, shared);
    company.node.ok("admin", "PutJwtIssuer", issuer).await;
    company
}

/// Calls with a JWT, runs the job, and returns how many commands both proposed.
async fn see(company: &Company, claims: Value) -> u64 {
    let node = &company.node;
    let before = node.control.proposals.load(Ordering::Relaxed);
    node.ok(&company.with(claims), "GetCallerIdentity", json!({})).await;
    assert_eq!(node.control.proposals.load(Ordering::Relaxed), before, "the call has written");
    record_people(node.operations.ports(), node.operations.caches(), true).await.unwrap();
    node.control.proposals.load(Ordering::Relaxed) - before
}

async fn people(node: &Json, search: &str) -> Vec<Value> {
    let listed = node.ok("admin", "ListPeople", json!({"search": search})).await;
    listed["people"].as_array().cloned().unwrap_or_default()
}

#[tokio::test]
async fn person_is_stored_as_plain_text_and_only_after_a_change() {
    let company = start().await;
    let node = &company.node;
    assert_eq!(see(&company, json!({"name": "Ann Lee", "groups": ["b", "a:1", "*"]})).await, 1);
    assert_eq!(see(&company, json!({"name": "Ann Lee", "groups": ["a:1", "b"]})).await, 0);
    assert_eq!(see(&company, json!({"sub": "job", "name": "Ann Lee"})).await, 0);
    assert_eq!(see(&company, json!({"sub": "eve", "name": "a\u{1b}[2J\u{202e}\n"})).await, 1);
    for search in ["ann l", "SSO.ANN", "sso:A:1"] {
        let [ann] = people(node, search).await.try_into().unwrap();
        assert_eq!([&ann["caller"], &ann["displayName"]], ["sso.ann", "Ann Lee"]);
        assert_eq!(ann["groups"], json!(["group:sso:a:1", "group:sso:b"]));
    }
    let [_, eve] = people(node, "").await.try_into().unwrap();
    assert_eq!(eve["displayName"], r"a\u{1b}[2J\u{202e}\n");
    assert_eq!(eve["hasUnknownGroups"], true);
    let second = node.ok("admin", "ListPeople", json!({"pageToken": "sso.ann"})).await;
    assert_eq!(second["people"], json!([eve]));

    let many = Vec::from_iter((0..100).map(|number| format!("{number:0100}")));
    assert_eq!(see(&company, json!({"name": "Ann Lee", "groups": many})).await, 1);
    let [ann] = people(node, "ann").await.try_into().unwrap();
    assert_eq!(ann["groups"].as_array().unwrap().len(), 81);
    assert_eq!(ann["hasUnknownGroups"], true);
    let long = json!({"search": "x".repeat(257)});
    assert_ne!(node.reason("admin", "ListPeople", long).await, "OK");
}

#[tokio::test]
async fn tenant_sees_only_the_names_of_people_with_access_in_its_instance() {
    let mut company = start().await;
    for (sub, group) in [("ann", "pay"), ("bob", "data"), ("cy", "root"), ("dee", "none")] {
        see(&company, json!({"sub": sub, "name": sub.to_uppercase(), "groups": [group]})).await;
    }
    company.grant("admin", "group:sso:pay", "KEY_USER", "main").await;
    company.grant("admin", "group:partner:none", "KEY_USER", "main").await;
    company.grant("admin", "sso.bob", "KEY_USER", "other").await;
    company.grant("admin", "group:sso:root", "AUDITOR", "").await;
    company.node.bind("good", &[on_instance(Role::KeyUser, MAIN)]);
    company.node.bind("evil", &[on_instance(Role::Admin, OTHER)]);
    let dee = company.with(json!({"sub": "dee", "groups": []}));
    let asked = json!({"callers": ["sso.ann", "sso.bob", "sso.cy", "sso.dee", "group:sso:pay"]});
    for (caller, endpoint, names) in [
        ("admin", None, ["ANN", "BOB", "CY", "DEE", ""]),
        ("admin", Some(OTHER), ["", "BOB", "CY", "", ""]),
        ("good", None, ["ANN", "", "CY", "", ""]),
        ("evil", None, ["", "BOB", "CY", "", ""]),
        (dee.as_str(), None, ["", "", "", "DEE", ""]),
        ("stranger", None, [""; 5]),
    ] {
        company.node.endpoint = endpoint;
        let found = company.node.ok(caller, "ListDisplayNames", asked.clone()).await;
        assert_eq!(found["displayNames"], json!(names), "{caller}");
    }
    let node = &company.node;
    assert_eq!(node.reason("evil", "ListPeople", json!({})).await, "PERMISSION_DENIED");
    let many = json!({"callers": vec!["sso.ann"; 201]});
    assert_ne!(node.reason("admin", "ListDisplayNames", many).await, "OK");
}

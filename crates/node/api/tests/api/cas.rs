//! CA rotation. The caller `NAME#g1` has a certificate of generation 1.

use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::{Value, json};
use twinkeep_core::ca::{CaChange, CaEdit, CaRecord};
use twinkeep_core::record::Record as _;
use twinkeep_pipeline::ports::ControlPlane as _;

use crate::node::Json;

const NEW_ADMIN: &str = "admin#g1";

fn step(name: &str) -> Value {
    json!({"step": format!("CA_STEP_{name}")})
}

/// A request for the certificate that calls as `name`.
fn csr(name: &str) -> String {
    format!("-----BEGIN CERTIFICATE REQUEST-----{name}")
}

async fn switched() -> Json {
    let node = Json::start().await;
    node.ok("admin", "RotateCa", step("START")).await;
    node.ok("admin", "RotateCa", step("SWITCH")).await;
    node
}

/// Returns each listed caller, whether it has used an old certificate, and whether it needs one.
async fn old_callers(node: &Json) -> Vec<(String, bool, bool)> {
    let request = twinkeep_proto::v1::DescribeCasRequest::default();
    let cas = node.clusters(NEW_ADMIN).describe_cas(request).await.unwrap().into_inner();
    let listed = cas.old_callers.into_iter();
    listed.map(|old| (old.caller, old.last_used_unix_ms != 0, old.needs_certificate)).collect()
}

#[tokio::test]
async fn each_step_is_repeatable_and_refused_in_the_wrong_phase() {
    let node = Json::start().await;
    let wrong = "CA_ROTATION_STATE";
    for (caller, name, expected) in [
        ("admin", "SWITCH", wrong),
        ("admin", "SWITCH_BACK", wrong),
        ("admin", "START", "CA_PHASE_TRUSTING"),
        ("admin", "RETIRE", wrong),
        ("admin", "SWITCH", "CA_PHASE_SWITCHED"),
        (NEW_ADMIN, "START", wrong),
        (NEW_ADMIN, "CANCEL", wrong),
        ("admin", "SWITCH_BACK", "CA_PHASE_TRUSTING"),
    ] {
        let first = node.call(caller, "RotateCa", step(name)).await;
        assert_eq!(first.get("reason").unwrap_or(&first["phase"]), expected, "{name}: {first}");
        if expected != wrong {
            assert_eq!(first["changed"], true, "{name}: {first}");
            let again = node.ok(caller, "RotateCa", step(name)).await;
            assert!(again["phase"] == expected && again["changed"] != true, "{name}: {again}");
        }
    }
    node.fails("admin", "RotateCa", json!({}), "INVALID_FIELD", "step").await;
    let short = json!({"step": "CA_STEP_START", "lifetimeDays": 399});
    node.fails("admin", "RotateCa", short, "INVALID_FIELD", "400 to 7300").await;
}

#[tokio::test]
async fn cancelled_generation_is_refused_and_its_number_is_not_reused() {
    let node = Json::start().await;
    let roots =
        |response: &Value, field: &str| response[field].as_str().unwrap().matches("BEGIN").count();
    assert_eq!(roots(&node.ok("admin", "RotateCa", step("START")).await, "endpointRootsPem"), 2);
    let instance = node.ok("admin", "DescribeInstance", json!({"instanceId": "main"})).await;
    assert_eq!(roots(&instance, "caCertificatePem"), 2);

    assert_eq!(roots(&node.ok("admin", "RotateCa", step("CANCEL")).await, "endpointRootsPem"), 1);
    node.ok("admin", "RotateCa", step("START")).await;
    assert_eq!(node.ok("auditor", "DescribeCas", json!({})).await["other"]["generation"], 2);
    assert_eq!(node.reason(NEW_ADMIN, "GetStatus", json!({})).await, "CREDENTIAL_REVOKED");
}

#[tokio::test]
async fn retirement_waits_for_callers_to_renew_and_then_ends_old_certificates() {
    let node = Json::start().await;
    node.ok(
        "admin",
        "IssueCallerCertificate",
        json!({"caller": "auditor", "csrPem": csr("auditor")}),
    )
    .await;
    node.ok("admin", "RotateCa", step("START")).await;
    node.ok("admin", "RotateCa", step("SWITCH")).await;
    node.ok("key-user", "GetCallerIdentity", json!({})).await;
    let (auditor, user) =
        (("auditor".to_owned(), false, true), ("key-user".to_owned(), true, false));
    assert_eq!(old_callers(&node).await, [auditor, user.clone()]);
    node.fails(NEW_ADMIN, "RotateCa", step("RETIRE"), "OLD_CERTIFICATES_IN_USE", "auditor").await;

    for name in ["auditor", "key-user"] {
        node.ok(name, "RenewCertificate", json!({"csrPem": csr(&format!("{name}#g1"))})).await;
    }
    assert_eq!(old_callers(&node).await, []);

    // A process that has not loaded its renewed certificate is listed again, until that is revoked.
    node.clock.advance(Duration::from_secs(600));
    let identity = node.ok("key-user", "GetCallerIdentity", json!({})).await;
    assert_eq!(old_callers(&node).await, [user]);
    let revoke = json!({"serial": identity["credentialId"], "onlyThis": true});
    node.ok(NEW_ADMIN, "RevokeCertificate", revoke).await;

    let barriers = node.control.barriers.load(Ordering::Relaxed);
    let retired = node.ok(NEW_ADMIN, "RotateCa", step("RETIRE")).await;
    assert!(
        retired["phase"] == "CA_PHASE_IDLE" && retired["effectiveEverywhere"] == true,
        "{retired}"
    );
    assert_eq!(node.control.barriers.load(Ordering::Relaxed), barriers + 1);
    node.fails("auditor", "GetCallerIdentity", json!({}), "CREDENTIAL_REVOKED", "retired").await;
    node.ok("auditor#g1", "GetCallerIdentity", json!({})).await;
}

#[tokio::test]
async fn force_overrides_other_callers_but_not_the_admins_own_certificate() {
    let node = switched().await;
    let forced = json!({"step": "CA_STEP_RETIRE", "force": true});
    node.fails("admin", "RotateCa", forced.clone(), "LAST_ADMIN", "renew-certificate").await;
    assert_eq!(node.reason(NEW_ADMIN, "RotateCa", step("RETIRE")).await, "OLD_CERTIFICATES_IN_USE");
    node.ok(NEW_ADMIN, "RotateCa", forced).await;
    assert_eq!(node.reason("admin", "GetStatus", json!({})).await, "CREDENTIAL_REVOKED");
}

#[tokio::test]
async fn call_in_flight_fails_once_its_ca_is_retired() {
    let node = switched().await;
    let expected = CaRecord::load(&*node.control.view(), &()).unwrap().map(|cas| cas.revision);
    let key_id = node.key(twinkeep_proto::v1::KeySpec::Aes256).await.key_id;
    node.control.before_lease(move |control| {
        control.apply(None, CaChange { edit: CaEdit::DropOther, expected }.into());
    });
    let encrypt = json!({"keyId": key_id, "plaintext": "eA=="});
    assert_eq!(node.reason("key-user", "Encrypt", encrypt).await, "CONCURRENT_CHANGE");
}

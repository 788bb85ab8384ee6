//! An instance's admin can try a password only on the HSM that is assigned to the instance.

use serde_json::{Value, json};
use twinkeep_core::access::Role;
use twinkeep_core::hsm::{Access, Findings, HsmCiphertext, HsmCluster, Site};
use twinkeep_core::id::{InstanceId, KeyVersionId, NodeId};
use twinkeep_core::record::{
    InstanceKind, InstanceRecord, InstanceStatus, NodeRecord, Record as _,
};

use crate::node::{Json, MAIN, OTHER, on_instance};

/// Valid from 2026-12-31 to 2036.
pub(crate) const SECURITY_DOMAIN: &str = "\
-----BEGIN CERTIFICATE-----
MIIBPDCB76ADAgECAhRXz1H0J/TuHzUr5U1JW2DHtM02TjAFBgMrZXAwFDESMBAG
A1UEAwwJSFNNIG93bmVyMB4XDTI2MTIzMTExMDIwNFoXDTM2MTIyODExMDIwNFow
FDESMBAGA1UEAwwJSFNNIG93bmVyMCowBQYDK2VwAyEAXudgN2w0JTg4cUwF+tw4
oItSVKsBprvBGWC2g1hSDvSjUzBRMB0GA1UdDgQWBBS0xMMAlTNxscNvVoHqOZIX
tWXewTAfBgNVHSMEGDAWgBS0xMMAlTNxscNvVoHqOZIXtWXewTAPBgNVHRMBAf8E
BTADAQH/MAUGAytlcANBACr/a4mtLwEl2yIgvz4Vc7Y1hkf1TMl8XXcSwmF3eiJd
cyPlc2XS4dvQ3NHVzdfVGM9Ycinoored3YX2RNPKLAU=
-----END CERTIFICATE-----
";
/// The test node has no HSM, so this is the reason of every call that reaches one.
const TRIED: &str = "HSM_REJECTED";

/// Both instances are hardware instances. `main` was connected to `hsm-main` before, and `eve`
/// manages `other`. Zone b has two vSwitches.
pub(crate) async fn start() -> Json {
    let node = Json::start().await;
    node.bind("bob", &[on_instance(Role::Admin, MAIN)]);
    node.bind("eve", &[on_instance(Role::Admin, OTHER)]);
    node.control.write(|state| {
        for (id, vswitch) in [(2, "vsw-b"), (3, "vsw-c")] {
            let mut record = NodeRecord::load(&*state, &NodeId::FIRST).unwrap().unwrap();
            record.id = NodeId::new(id).unwrap();
            record.placement.zone = "zone-b".parse().unwrap();
            record.placement.vswitch = vswitch.parse().unwrap();
            record.placement.cidr = format!("127.0.{id}.0/24").parse().unwrap();
            record.store(state);
        }
        let hardware = |id: InstanceId, status, hsm| InstanceRecord {
            kind: InstanceKind::Hardware,
            status,
            hsm,
            ..InstanceRecord::load(&*state, &id).unwrap().unwrap()
        };
        let records = [
            hardware(MAIN, InstanceStatus::Disconnected, Some(Box::new(connection("hsm-main")))),
            hardware(OTHER, InstanceStatus::Uninitialized, None),
        ];
        records.iter().for_each(|record| record.store(state));
    });
    node
}

fn connection(endpoint: &str) -> HsmCluster {
    let site = |(zone, vswitch): (&str, &str)| Site {
        zone: zone.parse().unwrap(),
        vswitch: vswitch.parse().unwrap(),
        endpoints: vec![endpoint.parse().unwrap()],
        addresses: Vec::new(),
    };
    HsmCluster {
        access: Access {
            sites: [("zone-a", "vsw-a"), ("zone-b", "vsw-b")].map(site).into(),
            user: "kmsuser".into(),
            security_domain: Vec::new(),
            rotate_after: 1000,
        },
        findings: Findings {
            token: "token".into(),
            probe: HsmCiphertext { key: KeyVersionId::from_random([1; 16]), bytes: Vec::new() },
            bad_tag_code: String::new(),
            offers: Vec::new(),
            derives: false,
            data_bytes_max: 1,
        },
    }
}

/// Returns an AssignHsm request with the same endpoints in both zones.
pub(crate) fn login(instance: &str, endpoints: &[&str], user: &str) -> Value {
    json!({"instanceId": instance, "user": user, "zones": [
        {"zone": "zone-a", "endpoints": endpoints},
        {"zone": "zone-b", "vswitch": "vsw-b", "endpoints": endpoints},
    ]})
}

async fn connect(node: &Json, caller: &str, mut request: Value) -> String {
    request["password"] = json!("guess");
    request["securityDomainPem"] = json!(SECURITY_DOMAIN);
    node.reason(caller, "ConnectHsm", request).await
}

/// Each wrong password brought the other tenant's HSM user closer to a lockout.
#[tokio::test]
async fn instance_admin_cannot_try_a_password_on_another_token() {
    let node = start().await;
    let mut other_vswitch = login("main", &["hsm-main"], "");
    other_vswitch["zones"][1]["vswitch"] = json!("vsw-c");
    let applied = node.control.applied();
    for (caller, request) in [
        ("eve", login("other", &["hsm-main"], "")),
        ("eve", login("other", &["hsm-seal"], "")),
        ("bob", login("main", &["hsm-seal"], "")),
        ("bob", login("main", &["hsm-main", "hsm-seal"], "")),
        ("bob", login("main", &["hsm-main"], "eve")),
        ("bob", other_vswitch),
    ] {
        assert_eq!(connect(&node, caller, request.clone()).await, "NOT_ASSIGNED", "{request}");
    }
    assert!(!node.hsms.was_asked());
    assert_eq!(node.control.applied(), applied);

    // The last connection counts as assigned, and a cluster admin needs no assignment.
    assert_eq!(connect(&node, "bob", json!({"instanceId": "main"})).await, TRIED);
    assert_eq!(connect(&node, "bob", login("main", &["hsm-main"], "kmsuser")).await, TRIED);
    assert_eq!(connect(&node, "admin", login("other", &["hsm-main"], "")).await, TRIED);
    assert_eq!(connect(&node, "eve", login("other", &["hsm-main"], "")).await, "NOT_ASSIGNED");
}

#[tokio::test]
async fn cluster_admin_assigns_and_withdraws_without_a_password() {
    let node = start().await;
    let own = login("other", &["hsm-1", "hsm-2"], "eve");
    assert_eq!(node.reason("eve", "AssignHsm", own.clone()).await, "PERMISSION_DENIED");
    node.ok("admin", "AssignHsm", own).await;
    let described = node.call("eve", "DescribeHsm", json!({"instanceId": "other"})).await;
    assert_eq!(described["assignment"]["user"], "eve");
    assert_eq!(described["assignment"]["zones"][1]["endpoints"], json!(["hsm-1", "hsm-2"]));
    assert_eq!(connect(&node, "eve", login("other", &["hsm-1"], "kmsuser")).await, "NOT_ASSIGNED");
    assert!(!node.hsms.was_asked());
    assert_eq!(connect(&node, "eve", json!({"instanceId": "other"})).await, TRIED);
    assert_eq!(connect(&node, "eve", login("other", &["hsm-2"], "")).await, TRIED);

    node.ok("admin", "AssignHsm", json!({"instanceId": "main", "withdraw": true})).await;
    assert_eq!(connect(&node, "bob", json!({"instanceId": "main"})).await, "NOT_ASSIGNED");
    node.ok("admin", "AssignHsm", login("other", &["hsm-main"], "")).await;
}

#[tokio::test]
async fn hsm_user_of_the_seal_or_of_another_instance_is_not_assigned() {
    let node = start().await;
    for (endpoint, user, owner) in [
        ("hsm-main", "", "instance main"),
        ("hsm-main", "KMSUSER", "main"),
        ("hsm-seal", "", "seal"),
    ] {
        let request = login("other", &["hsm-1", endpoint], user);
        node.fails("admin", "AssignHsm", request, "IN_USE", owner).await;
    }
    node.ok("admin", "AssignHsm", login("other", &["hsm-main", "hsm-seal"], "eve")).await;
    node.fails("admin", "AssignHsm", json!({"instanceId": "other"}), "INVALID_FIELD", "zones")
        .await;
}

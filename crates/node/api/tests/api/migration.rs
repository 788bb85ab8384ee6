//! A node whose cluster version is below those that it serves.

use serde_json::json;
use twinkeep_api::XksStatus;
use twinkeep_core::record::{ClusterRecord, ClusterVersion, InstanceRecord, Record as _};
use twinkeep_pipeline::ports::ControlPlane as _;
use twinkeep_proto::v1::method;
use twinkeep_state::command::Command;

use crate::node::{Json, MAIN};

async fn unmigrated() -> Json {
    let node = Json::start().await;
    node.control.write(|state| {
        let cluster = ClusterRecord::load(state, &()).unwrap().unwrap();
        ClusterRecord { version: ClusterVersion(25), ..cluster }.store(state);
        let mut instance = InstanceRecord::load(state, &MAIN).unwrap().unwrap();
        instance.settings.serves_xks = true;
        instance.store(state);
    });
    node
}

#[tokio::test]
async fn only_examining_and_sealing_are_served_until_the_migration() {
    let node = unmigrated().await;
    let mut served = Vec::new();
    for method in method::ALL.iter().filter(|method| !method.server_streaming) {
        // Without a role, so that the node stays unsealed.
        if node.reason("nobody", method.name, json!({})).await != "MIGRATION_REQUIRED" {
            served.push(method.name);
        }
    }
    served.sort_unstable();
    assert_eq!(served, ["Diagnose", "GetStatus", "ListMembers", "Seal", "Unseal"]);
    node.fails("admin", "ListKeys", json!({}), "MIGRATION_REQUIRED", "--socket").await;
    assert_eq!(node.ok("admin", "GetStatus", json!({})).await["needsMigration"], true);
    assert_eq!(node.operations.directory().xks_status(MAIN), Some(XksStatus::Unavailable));

    let expected = ClusterRecord::load(&*node.control.view(), &()).unwrap().unwrap().revision;
    node.control.apply(None, Command::RaiseVersion { to: ClusterVersion::NEWEST, expected });
    node.ok("admin", "ListKeys", json!({"instanceId": "main"})).await;
    assert_eq!(node.operations.directory().xks_status(MAIN), Some(XksStatus::Active));
}

//! Bucket URLs that older nodes cannot parse.

use serde_json::json;
use twinkeep_core::record::{ClusterRecord, ClusterVersion, Record as _};

use crate::node::Json;

#[tokio::test]
async fn custom_domain_needs_cluster_version_15() {
    let node = Json::start().await;
    node.control.write(|state| {
        let mut cluster = ClusterRecord::load(state, &()).unwrap().unwrap();
        cluster.version = ClusterVersion(14);
        cluster.store(state);
    });
    let mut body = json!({
        "bucket": "oss://logs?region=r&endpoint=http://127.0.0.1:1&addressing=cname",
        "accessKeyId": "id",
        "secretAccessKey": "secret",
    });
    let too_low = "CLUSTER_VERSION_TOO_LOW";
    assert_eq!(node.reason("operator", "SetSnapshotSchedule", body.clone()).await, too_low);
    body["instanceId"] = json!("main");
    assert_eq!(node.reason("admin", "EnableAuditDelivery", body).await, too_low);
}

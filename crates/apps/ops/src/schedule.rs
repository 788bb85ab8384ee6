//! Tests a backup's location from every data node.

use std::time::Duration;

use anyhow::ensure;
use tokio::time::{Instant, sleep};
use twinkeep_cli_base::ui::output::plain;
use twinkeep_client::{Client, v1};

/// How long a call that tests the bucket may take, unless `--timeout` says otherwise.
pub const TEST_CALL: Duration = Duration::from_secs(15);
const TEST_PAUSE: Duration = Duration::from_millis(500);

/// Sets the schedule only once every data node has tested the bucket.
pub(crate) async fn test_and_set(
    client: &Client,
    request: v1::SetSnapshotScheduleRequest,
) -> anyhow::Result<()> {
    let patient = |client: Client| client.with_deadline(TEST_CALL);
    // A node that has just been started or unsealed may need a moment.
    let deadline = Instant::now() + TEST_CALL;
    while let Some(node) = test(client, &request, patient).await?.pop() {
        ensure!(Instant::now() < deadline, "{node}. The schedule was not changed");
        sleep(TEST_PAUSE).await;
    }
    patient(client.clone()).set_snapshot_schedule(request).await?;
    Ok(())
}

/// Tests the bucket from every data node, and describes those that ran no test. `patient` gives
/// each call its deadline.
pub async fn test(
    client: &Client,
    request: &v1::SetSnapshotScheduleRequest,
    patient: impl Fn(Client) -> Client + Copy,
) -> anyhow::Result<Vec<String>> {
    // Any data node may become the leader, so a missing allow-list entry must show now and not
    // during a zone loss.
    let test = &v1::SetSnapshotScheduleRequest { validate_only: true, ..request.clone() };
    let test =
        |node: Client| async move { patient(node).set_snapshot_schedule(test.clone()).await };
    let mut untested = Vec::new();
    for (v1::Endpoint { node_id, .. }, result) in client.at_every_node(test).await? {
        match result {
            Ok(_) => {}
            Err(error) if error.reason() == Some(v1::ErrorReason::BucketRejected) => {
                return Err(anyhow::Error::new(error).context(format!(
                    "node {node_id} cannot use the bucket, and the schedule was not changed"
                )));
            }
            Err(error) => {
                untested.push(plain(&format!("node {node_id} did not test the bucket: {error}")))
            }
        }
    }
    Ok(untested)
}

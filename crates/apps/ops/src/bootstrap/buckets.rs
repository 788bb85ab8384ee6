//! Keeps a change of the voters from stopping the backup.

use anyhow::bail;
use twinkeep_cli_base::service::status::from_leader;
use twinkeep_client::{Client, v1};

use super::prepare::Prepared;
use super::reconfigure::at;
use crate::schedule::TEST_CALL;

/// Refuses to promote a node that would stop the backup when it becomes the leader. An outage that
/// also affects the leader must not delay the replacement of a node. `next` is tested instead of
/// the current location.
pub(super) async fn check_new_voters(
    ops: &Client,
    nodes: &[Prepared<'_>],
    next: Option<&v1::SetSnapshotScheduleRequest>,
) -> anyhow::Result<()> {
    let status = from_leader(ops, false).await?;
    let Some(schedule) = status.snapshot_schedule.filter(|schedule| !schedule.paused) else {
        return Ok(());
    };
    let leader = status.members.iter().find(|member| member.node_id == status.leader_node_id);
    let place = leader.and_then(|member| member.placement.as_ref());
    let Some(leader) = place.and_then(|place| ops.at(&place.client_address)) else { return Ok(()) };
    for node in nodes.iter().filter(|node| node.host.node.is_data() && !node.host.node.learner) {
        let (host, member) = (node.host, node.find_in(&status.members));
        if member.is_some_and(|member| member.standing() == v1::Standing::Learner)
            && let Err(error) = test_backup(&at(ops, host)?, next).await
            && error.reason() == Some(v1::ErrorReason::BucketRejected)
            && (next.is_some() || test_backup(&leader, None).await.is_ok())
        {
            let restart = match node.change {
                Some(_) => {
                    "\nIts new settings are not applied yet: set `learner = true` on it for one \
                     run of bootstrap with --apply-changes"
                }
                None => "",
            };
            bail!(
                "{host} cannot back up to {}, so no node was promoted: {error}\nAll data nodes \
                 need the same bucket or shared file system. Allow and mount it on this host, or \
                 move the backup with `twinkeep backup schedule set --bucket URL \
                 --replace`{restart}",
                next.map_or(&schedule.bucket, |next| &next.bucket)
            );
        }
    }
    Ok(())
}

async fn test_backup(
    node: &Client,
    next: Option<&v1::SetSnapshotScheduleRequest>,
) -> Result<(), twinkeep_client::Error> {
    let request =
        v1::SetSnapshotScheduleRequest { validate_only: true, ..next.cloned().unwrap_or_default() };
    node.with_deadline(TEST_CALL).set_snapshot_schedule(request).await.map(drop)
}

//! GetStatus.

use twinkeep_core::clock::now_ms;
use twinkeep_core::grace;
use twinkeep_core::health::{Disk, LinkFault, Report, View};
use twinkeep_core::record::{ClusterRecord, NodeRecord, Record as _, RecoveryRecord};
use twinkeep_core::topology::is_single_zone;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::ports::Freshness;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::Cluster;
use super::zones::leadership;
use crate::handlers::convert;

impl Handle<op::GetStatus> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        _: &v1::GetStatusRequest,
    ) -> Result<v1::GetStatusResponse, CallError> {
        call.on_cluster()?;
        let control = self.changes.control();
        let applied_index = control.applied_index();
        let view = control.view();
        let record = ClusterRecord::load(&*view, &())?;
        let record = record.ok_or_else(|| CallError::Missing("the cluster record".to_owned()))?;
        let node = self.cluster.status();
        let keep_serving_s = keep_serving_s(control);
        let is_in_grace = match control.freshness() {
            Freshness::Stale { age: Some(age) } => grace::any_is_running(&*view, age)?,
            Freshness::Stale { age: None } => false,
            Freshness::Fresh => true,
        };
        Ok(v1::GetStatusResponse {
            cluster_id: record.id.to_string(),
            incarnation: record.incarnation.get(),
            node_id: node.node.get(),
            leader_node_id: node.leader.map_or(0, |leader| leader.get()),
            leader_address: control
                .leader()
                .map(|leader| leader.address.to_string())
                .unwrap_or_default(),
            term: node.term,
            last_log_index: node.last_log_index,
            committed_index: node.committed_index,
            applied_index,
            sealed: node.sealed,
            seal: Some(self.cluster.seal_status()),
            disk_unconfirmed: !control.is_disk_confirmed(),
            cluster_version: record.version.0,
            needs_migration: record.version.needs_migration(),
            timing_profile: record.timing_profile().to_string(),
            rate_limits: super::rate_limits::current(&*view)?,
            cluster_time_unix_ms: now_ms(&*view)?,
            software_version: node.software_version.to_owned(),
            members: self.members()?,
            snapshot_schedule: self.snapshot_schedule()?,
            backup_disabled: self.backups()?.is_disabled(),
            single_zone: is_single_zone(&NodeRecord::all(&*view)?, record.incarnation),
            observations: Some(v1::Observations {
                keep_serving_s,
                grace_ended: !is_in_grace && keep_serving_s == 0,
                ..observations(&node.health, self.audit.status().outage.is_some())
            }),
            state_index: 0,
            approvals_min: record.approvals_min.into(),
            replication: control
                .replication()
                .map(|status| convert::replication(&status, control.usable_up_to())),
            leadership: Some(leadership(&*view)?),
            majority_zone: RecoveryRecord::permanent_preferred_zone(&*view, &record)?
                .map(|zone| zone.to_string())
                .unwrap_or_default(),
        })
    }
}

fn observations(view: &View, audit_blocked: bool) -> v1::Observations {
    let results = |(node, report): (&u64, &Report)| v1::ProbeResults {
        node_id: *node,
        disk_slow: report.disk == Disk::Slow,
        disk_hung: report.disk == Disk::Hung,
        disk_full: report.is_disk_full,
        abstains: report.abstains,
        starting: report.is_starting,
        down_node_ids: report.peers_with(LinkFault::Down),
        unstable_node_ids: report.peers_with(LinkFault::Unstable),
    };
    v1::Observations {
        state_fresh: !view.is_stale,
        leader_confirmed: view.is_confirmed_leader,
        commit_stalled: view.is_commit_stalled,
        probes: view.reports.iter().map(results).collect(),
        audit_blocked,
        ..Default::default()
    }
}

/// Returns the seconds that are left of an operator's override, rounded up.
pub(super) fn keep_serving_s(control: &dyn twinkeep_pipeline::ports::ControlPlane) -> u32 {
    control.keep_serving_left().as_millis().div_ceil(1000).try_into().unwrap_or(u32::MAX)
}

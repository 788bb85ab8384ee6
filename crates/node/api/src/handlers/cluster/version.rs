//! RaiseClusterVersion.

use twinkeep_core::audit::Retention;
use twinkeep_core::record::ClusterVersion;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::ports::RaisedVersion;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::Cluster;
use crate::handlers::convert;

impl Handle<op::RaiseClusterVersion> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::RaiseClusterVersionRequest,
    ) -> Result<v1::RaiseClusterVersionResponse, CallError> {
        call.on_cluster()?;
        let to = match request.to {
            0 => None,
            to if to <= ClusterVersion::NEWEST.0 => Some(ClusterVersion(to)),
            to => {
                let (field, number) = ("to", u64::from(to));
                let range = "this node does not support that version; use 0 for the newest \
                             supported version";
                return Err(Invalid::OutOfRange { field, number, range }.into());
            }
        };
        let retention = request.limit_audit_logs.map(Retention::chosen);
        self.changes.require_approval(call, None).await?;
        let raised =
            self.cluster.raise_version(call.caller(), to, retention, call.deadline()).await?;
        self.changes.discard_approval(call).await;
        let RaisedVersion { from, to, reached } = raised;
        Ok(v1::RaiseClusterVersionResponse {
            from: from.0,
            to: to.0,
            durability: convert::durability(reached),
            state_index: reached.index,
        })
    }
}

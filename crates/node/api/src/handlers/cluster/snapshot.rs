//! SaveSnapshot.

use futures::{StreamExt as _, stream};
use twinkeep_pipeline::error::{CallError, ClusterError};
use twinkeep_pipeline::ports::SavedSnapshot;
use twinkeep_pipeline::{AdmittedCall, HandleStream, ResponseStream, operation as op};
use twinkeep_proto::v1;

use super::Cluster;

impl HandleStream<op::SaveSnapshot> for Cluster {
    async fn open(
        &self,
        call: &AdmittedCall,
        _: &v1::SaveSnapshotRequest,
    ) -> Result<ResponseStream<op::SaveSnapshot>, CallError> {
        call.on_cluster()?;
        let saved = self.cluster.save_snapshot(call.deadline()).await?;
        let SavedSnapshot { cluster, incarnation, index, saved_ms, bytes, root, data } = saved;
        let metadata = v1::SavedSnapshot {
            cluster_id: cluster.to_string(),
            incarnation: incarnation.get(),
            index,
            saved_unix_ms: saved_ms,
            bytes,
            root_key: root.map(|label| label.to_string()).unwrap_or_default(),
        };
        let first = v1::SaveSnapshotResponse {
            snapshot: Some(metadata),
            data: bytes::Bytes::new(),
            state_index: index,
        };
        let rest = data.map(move |data| match data {
            Ok(data) => Ok(v1::SaveSnapshotResponse { snapshot: None, data, state_index: index }),
            Err(failed) => Err(ClusterError::Failed(failed.into()).into()),
        });
        Ok(stream::once(async { Ok(first) }).chain(rest).boxed())
    }
}

//! ListInstances. It reads no instance that the caller may not see, so other tenants do not affect
//! its pages.

use std::collections::BTreeSet;

use twinkeep_core::access::{Resource, Scope};
use twinkeep_core::id::InstanceId;
use twinkeep_core::record::{InstanceRecord, Record as _};
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::state::page;
use twinkeep_pipeline::state::page::Row;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::Instances;

/// Returns the instances that the caller may see, or `None` for all.
fn visible(call: &AdmittedCall) -> Option<BTreeSet<InstanceId>> {
    if call.sees(Resource::Cluster) {
        return None;
    }
    let granted = call.binding().grants.iter().filter_map(|grant| match grant.scope {
        Scope::Instance(id) => Some(id),
        Scope::Cluster | Scope::Key(_) => None,
    });
    let candidates = granted.chain(call.endpoint_instance());
    Some(candidates.filter(|id| call.sees(Resource::Instance(*id))).collect())
}

impl Handle<op::ListInstances> for Instances {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ListInstancesRequest,
    ) -> Result<v1::ListInstancesResponse, CallError> {
        let size = field::page_size(request.page_size)?;
        let after: Option<InstanceId> = field::optional("page_token", &request.page_token)?;
        let visible = visible(call);
        let row = |id: InstanceId, instance: Option<InstanceRecord>| {
            let instance = instance.filter(|instance| !instance.is_released());
            let shown = instance.map(|instance| (self.shown(&instance), self.health(&instance)));
            (id, shown.map_or(Row::Excluded, Row::Shown))
        };
        let chunk = |after: Option<InstanceId>, limit: usize| -> Result<Vec<_>, CallError> {
            let view = self.changes.control().view();
            let Some(ids) = &visible else {
                let all =
                    page::records_after::<InstanceRecord>(&*view, &[], after.as_ref(), limit)?;
                return Ok(all.into_iter().map(|one| row(one.id, Some(one))).collect());
            };
            let mut rows = Vec::new();
            for id in ids.iter().filter(|id| Some(**id) > after).take(limit) {
                rows.push(row(*id, InstanceRecord::load(&*view, id)?));
            }
            Ok(rows)
        };
        let page = page::scan(after, size, None, |_| 0, chunk).await?;
        let (instances, health) = page.shown.into_iter().unzip();
        Ok(v1::ListInstancesResponse {
            instances,
            health,
            next_page_token: page.next_token,
            state_index: 0,
        })
    }
}

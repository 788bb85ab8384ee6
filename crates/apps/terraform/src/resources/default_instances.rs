//! `twinkeep_default_instances`.

use anyhow::{Result, ensure};
use twinkeep_client::v1;

use super::role_binding::binding;
use super::{Resource, SHARED_RECORDS, already_exists, checks};
use crate::connection::Session;
use crate::model::plan::Change;
use crate::model::schema::Type::{Set, Text};
use crate::model::schema::{Schema, output, required};
use crate::model::value::{Value, object};

pub(super) struct DefaultInstances;

#[async_trait::async_trait]
impl Resource for DefaultInstances {
    fn schema(&self) -> Schema {
        let attributes = vec![
            required("caller", Text, "The caller's name.").check(checks::name).forces_replacement(),
            required("instance_ids", Set, "1 to 64 instances.").check(checks::instance_id),
            output("id", Text, "The caller's name."),
        ];
        let description = "Pins the instances in which a caller's unqualified names resolve. It \
                           gives no access.";
        Schema { description, attributes }
    }

    async fn create(&self, session: &Session, wanted: &Value) -> Result<String> {
        let caller = wanted["caller"].as_str();
        let _serialized = SHARED_RECORDS.lock().await;
        // Otherwise it would overwrite instances that the plan did not show.
        ensure!(!binding(session, caller).await?.default_instances_pinned, already_exists(caller));
        set(session, caller, wanted["instance_ids"].strings()).await?;
        Ok(caller.to_owned())
    }

    async fn read(&self, session: &Session, state: &Value) -> Result<Option<Value>> {
        let caller = state["id"].as_str();
        let v1::RoleBinding { default_instances_pinned, default_instance_ids, .. } =
            binding(session, caller).await?;
        let observed = object! { id: caller, caller: caller, instance_ids: default_instance_ids };
        Ok(default_instances_pinned.then_some(observed))
    }

    async fn update(&self, session: &Session, _: Change<'_>, wanted: &Value) -> Result<()> {
        let _serialized = SHARED_RECORDS.lock().await;
        set(session, wanted["caller"].as_str(), wanted["instance_ids"].strings()).await
    }

    async fn delete(&self, session: &Session, state: &Value) -> Result<()> {
        let _serialized = SHARED_RECORDS.lock().await;
        set(session, state["id"].as_str(), Vec::new()).await
    }
}

async fn set(session: &Session, caller: &str, instance_ids: Vec<String>) -> Result<()> {
    let request = v1::SetDefaultInstancesRequest {
        caller: caller.to_owned(),
        instance_ids,
        ..Default::default()
    };
    let response = session.client.set_default_instances(request).await?;
    Session::require_in_force(&response.pending_in)?;
    Ok(())
}

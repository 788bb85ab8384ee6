//! `twinkeep_alias`.

use anyhow::{Context as _, Result};
use twinkeep_client::v1;
use twinkeep_core::lifecycle::AliasName;

use super::{Resource, SHARED_RECORDS, checks, created, fields, found, key};
use crate::connection::Session;
use crate::model::plan::Change;
use crate::model::schema::Type::Text;
use crate::model::schema::{Schema, output, required};
use crate::model::value::{Value, object};

pub(super) struct Alias;

#[async_trait::async_trait]
impl Resource for Alias {
    fn schema(&self) -> Schema {
        let attributes = vec![
            fields::instance_id(),
            required("name", Text, "`alias/NAME`.")
                .check(checks::parses::<AliasName>)
                .forces_replacement(),
            required("key_id", Text, "A key of the instance.").check(checks::key_id),
            output("id", Text, "`INSTANCE_ID/alias/NAME`."),
        ];
        Schema { description: "A name for a key.", attributes }
    }

    async fn create(&self, session: &Session, wanted: &Value) -> Result<String> {
        let id = format!("{}/{}", wanted["instance_id"].as_str(), wanted["name"].as_str());
        let request = v1::CreateAliasRequest {
            alias: id.clone(),
            key_id: wanted["key_id"].string(),
            ..Default::default()
        };
        let _serialized = SHARED_RECORDS.lock().await;
        let response = created(&id, session.client.create_alias(request).await)?;
        Session::require_in_force(&response.pending_in)?;
        Ok(id)
    }

    async fn read(&self, session: &Session, state: &Value) -> Result<Option<Value>> {
        let id = state["id"].as_str();
        let (_, name) = id.split_once("/alias/").context("write the id as INSTANCE/alias/NAME")?;
        let Some(key) = key::find(session, id).await? else { return Ok(None) };
        Ok(Some(object! {
            id: format!("{}/alias/{name}", key.instance_id),
            name: format!("alias/{name}"),
            instance_id: key.instance_id,
            key_id: key.key_id,
        }))
    }

    async fn update(&self, session: &Session, change: Change<'_>, wanted: &Value) -> Result<()> {
        let request = v1::UpdateAliasRequest {
            alias: change.old["id"].string(),
            key_id: wanted["key_id"].string(),
            ..Default::default()
        };
        let _serialized = SHARED_RECORDS.lock().await;
        let response = session.client.update_alias(request).await?;
        Session::require_in_force(&response.pending_in)?;
        Ok(())
    }

    async fn delete(&self, session: &Session, state: &Value) -> Result<()> {
        let request = v1::DeleteAliasRequest { alias: state["id"].string(), ..Default::default() };
        let _serialized = SHARED_RECORDS.lock().await;
        if let Some(response) = found(session.client.delete_alias(request).await)? {
            Session::require_in_force(&response.pending_in)?;
        }
        Ok(())
    }
}

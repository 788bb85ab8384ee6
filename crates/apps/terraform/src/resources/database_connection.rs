//! `twinkeep_database_connection`.

use anyhow::Result;
use twinkeep_client::v1;
use twinkeep_core::name::ConnectionName;
use twinkeep_core::secret::SecretName;

use super::fields::Named as _;
use super::secret::address;
use super::{Resource, SHARED_RECORDS, checks, created, fields, found};
use crate::connection::Session;
use crate::model::plan::Change;
use crate::model::schema::Type::{Set, Text};
use crate::model::schema::{Schema, optional, output, required};
use crate::model::value::{Value, object};

pub(super) struct DatabaseConnection;

#[async_trait::async_trait]
impl Resource for DatabaseConnection {
    fn schema(&self) -> Schema {
        let attributes = vec![
            fields::instance_id(),
            required("name", Text, "Unique in the instance.")
                .check(checks::parses::<ConnectionName>)
                .forces_replacement(),
            required("engine", Text, "`POSTGRESQL` or `MARIADB`.").check(v1::DatabaseEngine::check),
            required("address", Text, "`HOST:PORT`. A new address needs a cluster admin.")
                .normalized(),
            optional(
                "database",
                Text,
                "The database to log in to; by default `postgres`, or none in MariaDB.",
            ),
            optional(
                "ca_certificate_pem",
                Text,
                "The server's CAs; by default the nodes' system CAs.",
            )
            .normalized(),
            optional(
                "admin_secret",
                Text,
                "The name of the secret with an administrator's credential.",
            )
            .check(checks::parses::<SecretName>),
            optional("accounts", Set, "The accounts that secrets may rotate, including clones."),
            output("id", Text, "`INSTANCE_ID/NAME`."),
        ];
        Schema {
            description: "A database server whose passwords secrets can rotate. Each change tests \
                          the connection.",
            attributes,
        }
    }

    async fn create(&self, session: &Session, wanted: &Value) -> Result<String> {
        let id = format!("{}/{}", wanted["instance_id"].as_str(), wanted["name"].as_str());
        let _serialized = SHARED_RECORDS.lock().await;
        created(&id, session.client.put_database_connection(request(wanted, Some(0))).await)?;
        Ok(id)
    }

    async fn read(&self, session: &Session, state: &Value) -> Result<Option<Value>> {
        let (instance_id, name) = address(state)?;
        let request = v1::ListDatabaseConnectionsRequest {
            instance_id,
            name: name.clone(),
            ..Default::default()
        };
        let listed =
            found(session.client.list_database_connections(request).await)?.unwrap_or_default();
        let Some(connection) = listed.connections.into_iter().find(|one| one.name == name) else {
            return Ok(None);
        };
        let engine = connection.engine().name();
        let accounts: Vec<_> = connection.accounts.into_iter().map(|one| one.name).collect();
        Ok(Some(object! {
            id: format!("{}/{name}", connection.instance_id),
            instance_id: connection.instance_id,
            name: name,
            engine: engine,
            address: connection.address,
            database: connection.database,
            ca_certificate_pem: connection.ca_certificate_pem,
            admin_secret: connection.admin_secret,
            accounts: accounts,
        }))
    }

    async fn update(&self, session: &Session, _change: Change<'_>, wanted: &Value) -> Result<()> {
        let _serialized = SHARED_RECORDS.lock().await;
        session.client.put_database_connection(request(wanted, None)).await?;
        Ok(())
    }

    async fn delete(&self, session: &Session, state: &Value) -> Result<()> {
        let (instance_id, name) = address(state)?;
        let request =
            v1::DeleteDatabaseConnectionRequest { instance_id, name, ..Default::default() };
        let _serialized = SHARED_RECORDS.lock().await;
        found(session.client.delete_database_connection(request).await)?;
        Ok(())
    }
}

fn request(wanted: &Value, expected_revision: Option<u64>) -> v1::PutDatabaseConnectionRequest {
    v1::PutDatabaseConnectionRequest {
        instance_id: wanted["instance_id"].string(),
        name: wanted["name"].string(),
        engine: v1::DatabaseEngine::number(wanted["engine"].as_str()),
        address: wanted["address"].string(),
        database: wanted["database"].string(),
        ca_certificate_pem: wanted["ca_certificate_pem"].string(),
        admin_secret: wanted["admin_secret"].string(),
        accounts: wanted["accounts"].strings(),
        expected_revision,
        replace: true,
        ..Default::default()
    }
}

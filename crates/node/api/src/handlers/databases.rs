//! Database connections: `twinkeep.v1.DatabaseService`.

use prost::Message as _;
use twinkeep_core::access::{Permission, Resource};
use twinkeep_core::address::HostPort;
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::ConnectionName;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::Record as _;
use twinkeep_core::secret::{
    AccountName, Database, DatabaseConnection, DatabaseEngine, RotationChange, RotationRefusal,
    Secret, SecretCount,
};
use twinkeep_core::state::Read;
use twinkeep_database::Check;
use twinkeep_pipeline::change::{Changes, unexpected_outcome};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::parse::database_credential::Credential;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::reference::InstanceRef;
use twinkeep_pipeline::ports::{Ports, driver};
use twinkeep_pipeline::state::page;
use twinkeep_pipeline::state::page::{Row, records_after};
use twinkeep_pipeline::state::records::Cached;
use twinkeep_pipeline::{AdmittedCall, Authorized, Handle, operation as op};
use twinkeep_pki::pem;
use twinkeep_proto::v1;
use twinkeep_state::command::Command;

use super::convert::durability;
use super::crypto::Crypto;
use super::removal;
use crate::maintenance::RotationTarget;
use crate::maintenance::secrets::connections::load;

const CA_BYTES_MAX: usize = 16 << 10;
const NOT_ASSIGNED: &str = "address: only a cluster admin can change a connection's address, or \
                            create the instance's first connection to an address";

/// `twinkeep.v1.DatabaseService`.
pub(crate) struct Connections {
    changes: Changes,
    crypto: Crypto,
    ports: Ports,
}

/// A validated request of PutDatabaseConnection.
struct Put {
    instance: InstanceId,
    name: ConnectionName,
    database: Database,
    expected_revision: Option<u64>,
    replace: bool,
}

impl Handle<op::PutDatabaseConnection> for Connections {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::PutDatabaseConnectionRequest,
    ) -> Result<v1::PutDatabaseConnectionResponse, CallError> {
        let put = Put {
            instance: authorize(call, &request.instance_id)?,
            name: field::parse("name", &request.name)?,
            database: settings(request)?,
            expected_revision: request.expected_revision,
            replace: request.replace,
        };
        let token = self.changes.token(call, request)?;
        let (applied, reached) = match self.changes.replay(call, token.as_ref()).await? {
            Some(earlier) => earlier,
            None => {
                let command = || put.command(call, &*self.ports.control.view());
                // Nothing is sent to an address before the command's checks have passed.
                command()?;
                if call.sees(Resource::Cluster) {
                    self.check_unshared(&put).await?;
                }
                // The test sends the administrator's password to the address.
                self.changes.require_approval(call, Some(&command()?)).await?;
                Box::pin(self.test(call, &put)).await?;
                // A copy of this request may have been applied during the test.
                self.changes.propose_on_latest(call, token, &command).await?
            }
        };
        let Applied::Connection(connection) = applied else {
            return Err(unexpected_outcome(applied));
        };
        Ok(v1::PutDatabaseConnectionResponse {
            connection: Some(shown(*connection)),
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::ListDatabaseConnections> for Connections {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ListDatabaseConnectionsRequest,
    ) -> Result<v1::ListDatabaseConnectionsResponse, CallError> {
        let instance = authorize(call, &request.instance_id)?;
        let size = field::page_size(request.page_size)?;
        let after = field::optional("page_token", &request.page_token)?;
        if let Some(name) = field::optional("name", &request.name)? {
            let connections = vec![shown(load(&*self.ports.control.view(), instance, &name)?)];
            return Ok(v1::ListDatabaseConnectionsResponse { connections, ..Default::default() });
        }
        let chunk = |after: Option<ConnectionName>, limit: usize| -> Result<Vec<_>, CallError> {
            let (prefix, after) =
                (DatabaseConnection::prefix(instance), after.map(|name| (instance, name)));
            let rows: Vec<DatabaseConnection> =
                records_after(&*self.ports.control.view(), &prefix, after.as_ref(), limit)?;
            Ok(rows.into_iter().map(|one| (one.name.clone(), Row::Shown(shown(one)))).collect())
        };
        let page =
            page::scan(after, size, None, v1::DatabaseConnection::encoded_len, chunk).await?;
        Ok(v1::ListDatabaseConnectionsResponse {
            connections: page.shown,
            next_page_token: page.next_token,
            state_index: 0,
        })
    }
}

impl Handle<op::DeleteDatabaseConnection> for Connections {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::DeleteDatabaseConnectionRequest,
    ) -> Result<v1::DeleteDatabaseConnectionResponse, CallError> {
        let instance = authorize(call, &request.instance_id)?;
        let name: ConnectionName = field::parse("name", &request.name)?;
        let command = || {
            let expected = SecretCount::of(&*self.ports.control.view(), instance)?.revision;
            Ok(RotationChange::Connection {
                instance,
                name: name.clone(),
                database: None,
                expected,
            }
            .into())
        };
        let token = self.changes.token(call, request)?;
        let (_, reached) = self.changes.propose_on_latest(call, token, &command).await?;
        Ok(v1::DeleteDatabaseConnectionResponse {
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Connections {
    pub(crate) fn new(crypto: Crypto, ports: &Ports) -> Self {
        Self { changes: Changes::new(ports), crypto, ports: ports.clone() }
    }

    async fn test(&self, call: &AdmittedCall, put: &Put) -> Result<(), CallError> {
        let failed = CallError::database("the connection test");
        let Some(admin) = put.admin(call)? else {
            return self.ports.databases.probe(&put.database).await.map_err(failed);
        };
        let value = self.crypto.current_secret_value(&admin, self.ports.clock.unix_ms()).await?;
        let admin = Credential::parse(&value).map_err(|problem| Invalid::Text {
            field: "admin_secret",
            problem: problem.to_owned(),
        })?;
        let mut accounts = put.database.accounts.clone();
        let old = DatabaseConnection::load(
            &*self.ports.control.view(),
            &(put.instance, put.name.clone()),
        )?;
        // One account's problem must not keep the others from a new primary or a new CA.
        if let Some(DatabaseConnection { database: old, .. }) = old
            && (old.address != put.database.address || old.ca_pem != put.database.ca_pem)
        {
            accounts.retain(|account| !old.accounts.contains(account));
        }
        let names: Vec<_> = accounts.iter().map(AccountName::as_str).collect();
        let checks = [
            Check::Server,
            Check::Administrator,
            Check::Accounts { names: &names, interval: None },
        ];
        self.ports.databases.test_login(&put.database, admin.login(), &checks).await.map_err(failed)
    }

    /// Refuses a new account that another instance rotates, and so has the password of. Listing an
    /// account does not count, because any tenant can list any name. For cluster admins only: the
    /// result of an instance admin's call must not depend on other tenants.
    async fn check_unshared(&self, put: &Put) -> Result<(), CallError> {
        let (mut new, mut after) = (put.database.clone(), None);
        let old = DatabaseConnection::load(
            &*self.ports.control.view(),
            &(put.instance, put.name.clone()),
        )?;
        if let Some(old) = old.filter(|old| old.database.address == new.address) {
            new.accounts.retain(|account| !old.database.accounts.contains(account));
        }
        loop {
            let chunk: Vec<DatabaseConnection> = records_after(
                &*self.ports.control.view(),
                DatabaseConnection::PREFIX,
                after.as_ref(),
                64,
            )?;
            let Some(last) = chunk.last() else { return Ok(()) };
            after = Some((last.instance, last.name.clone()));
            for DatabaseConnection { instance, database, claims, .. } in chunk {
                if instance != put.instance
                    && database.address == new.address
                    && let Some(account) = claims.keys().find(|one| new.accounts.contains(*one))
                {
                    return Err(CallError::DatabaseAccountShared(account.clone(), instance));
                }
            }
            tokio::task::yield_now().await;
        }
    }
}

impl Put {
    /// Checks the assignment, the precondition and the use of the administrator secret.
    fn command(&self, call: &AdmittedCall, view: &dyn Read) -> Result<Command, CallError> {
        let (instance, name) = (self.instance, self.name.clone());
        let expected = SecretCount::of(view, instance)?.revision;
        let all = DatabaseConnection::of_instance(view, instance)?;
        let old = all.iter().find(|one| one.name == name);
        match (self.expected_revision, old.map(|old| old.revision)) {
            (Some(0), Some(_)) => return Err(RotationRefusal::ConnectionExists(name).into()),
            (Some(number), found) if field::revision(number) != found => {
                return Err(
                    Refusal::RevisionMismatch { expected: field::revision(number), found }.into()
                );
            }
            _ => {}
        }
        let has_address = |one: &DatabaseConnection| one.database.address == self.database.address;
        let is_assigned = old.map_or_else(|| all.iter().any(has_address), has_address);
        if !is_assigned && !call.sees(Resource::Cluster) {
            return Err(CallError::NotAssigned(NOT_ASSIGNED));
        }
        if let Some(admin) = self.admin(call)?
            && let Some(rotation) = &admin.resource().rotation
        {
            let (secret, connection) =
                (&admin.resource().name, &load(view, instance, &rotation.connection)?);
            RotationTarget { secret, connection, accounts: &rotation.accounts }
                .check_admin_of(&name, &self.database)?;
        }
        // The leader will send these passwords to the new address.
        for secret in old.iter().filter(|old| !has_address(old)).flat_map(|old| old.claims.values())
        {
            call.on_secret(Some(instance.into()), secret)?
                .also_require(Permission::GetSecretValue)?;
        }
        removal::check(old.map(|old| &old.database), &self.database, self.replace)?;
        let database = Some(self.database.clone());
        Ok(RotationChange::Connection { instance, name, database, expected }.into())
    }

    /// Authorizes the administrator secret. Whoever chooses where it is sent must be allowed to
    /// read it.
    fn admin<'a>(
        &self,
        call: &'a AdmittedCall,
    ) -> Result<Option<Authorized<'a, Cached<Secret>>>, CallError> {
        let Some(name) = &self.database.admin else { return Ok(None) };
        let admin = call.on_secret(Some(self.instance.into()), name)?;
        admin.also_require(Permission::GetSecretValue)?;
        Ok(Some(admin))
    }
}

fn authorize(call: &AdmittedCall, instance: &str) -> Result<InstanceId, CallError> {
    let instance: InstanceRef = match field::optional("instance_id", instance)? {
        Some(named) => named,
        None => call.default_instance()?.into(),
    };
    Ok(call.on_instance(instance)?.resource().id)
}

fn settings(request: &v1::PutDatabaseConnectionRequest) -> Result<Database, CallError> {
    let engine = match request.engine() {
        v1::DatabaseEngine::Postgresql => DatabaseEngine::Postgres,
        v1::DatabaseEngine::Mariadb => DatabaseEngine::MariaDb,
        v1::DatabaseEngine::Unspecified => {
            return Err(
                Invalid::Missing { field: "engine", hint: "choose PostgreSQL or MariaDB" }.into()
            );
        }
    };
    let accounts: Vec<AccountName> =
        field::list("accounts", &request.accounts, DatabaseConnection::ACCOUNTS_MAX)?;
    for account in &accounts {
        field::parse_with("accounts", account.as_str(), |name| driver(engine).check_account(name))?;
    }
    if request.database.len() > 256 || request.database.contains(char::is_control) {
        let problem =
            "a database's name has at most 256 bytes and no control characters".to_owned();
        return Err(Invalid::Text { field: "database", problem }.into());
    }
    Ok(Database {
        engine,
        address: field::parse::<HostPort>("address", request.address.trim())?.to_string(),
        name: request.database.clone(),
        ca_pem: certificates(&request.ca_certificate_pem)?,
        admin: field::optional("admin_secret", &request.admin_secret)?,
        accounts: accounts.into_iter().collect(),
    })
}

/// Returns only the certificates of a PEM file, which may also hold a private key.
fn certificates(text: &str) -> Result<String, CallError> {
    const FIELD: &str = "ca_certificate_pem";
    check(FIELD, text.len(), CA_BYTES_MAX, "give only the CA of this database")?;
    if text.is_empty() {
        return Ok(String::new());
    }
    let chain = field::parse_with(FIELD, text, |text| pem::read_certificates(text.as_bytes()))?;
    Ok(pem::certificates(&chain))
}

pub(super) fn shown(
    DatabaseConnection { instance, name, database, revision, claims }: DatabaseConnection,
) -> v1::DatabaseConnection {
    let engine = match database.engine {
        DatabaseEngine::Postgres => v1::DatabaseEngine::Postgresql,
        DatabaseEngine::MariaDb => v1::DatabaseEngine::Mariadb,
    };
    let account = |account: &AccountName| v1::DatabaseAccount {
        name: account.to_string(),
        secret_name: claims.get(account).map(ToString::to_string).unwrap_or_default(),
    };
    v1::DatabaseConnection {
        instance_id: instance.to_string(),
        name: name.to_string(),
        engine: engine.into(),
        address: database.address,
        database: database.name,
        ca_certificate_pem: database.ca_pem,
        admin_secret: database.admin.map(|name| name.to_string()).unwrap_or_default(),
        accounts: database.accounts.iter().map(account).collect(),
        revision: revision.get(),
    }
}

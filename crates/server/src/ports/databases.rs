//! Connects the database port to the PostgreSQL and MariaDB drivers.

use std::sync::Arc;

use twinkeep_core::secret::Database;
use twinkeep_database::{Check, Error, Login, Server, Session};
use twinkeep_outbound::Guard;
use twinkeep_pipeline::ports::{DatabaseSession, Databases, driver};

/// The PostgreSQL and MariaDB servers that an allow-list permits.
pub(crate) struct SqlDatabases(pub(crate) Arc<Guard>);

impl SqlDatabases {
    fn server(
        &self,
        Database { engine, address, name, ca_pem, .. }: &Database,
    ) -> Result<Server, Error> {
        Server::new(Arc::clone(&self.0), driver(*engine), address, name, ca_pem)
    }
}

#[tonic::async_trait]
impl Databases for SqlDatabases {
    async fn probe(&self, database: &Database) -> Result<(), Error> {
        self.server(database)?.probe().await
    }

    async fn connect(
        &self,
        database: &Database,
        login: Login<'_>,
    ) -> Result<Box<dyn DatabaseSession>, Error> {
        Ok(Box::new(SqlSession(self.server(database)?.connect(login).await?)))
    }
}

struct SqlSession(Session);

#[tonic::async_trait]
impl DatabaseSession for SqlSession {
    async fn check(&mut self, checks: &[Check<'_>]) -> Result<(), Error> {
        for check in checks {
            self.0.check(*check).await?;
        }
        Ok(())
    }

    async fn other_databases(&mut self, account: &str) -> Result<Vec<String>, Error> {
        self.0.other_databases(account).await
    }

    async fn lock(&mut self, name: &str) -> Result<(), Error> {
        self.0.lock(name).await
    }

    async fn create_account(&mut self, new: Login<'_>, like: &str) -> Result<(), Error> {
        self.0.create_account(new, like).await
    }

    async fn set_password(&mut self, login: Login<'_>) -> Result<(), Error> {
        self.0.set_password(login).await
    }

    async fn close(self: Box<Self>) {
        self.0.close().await;
    }
}

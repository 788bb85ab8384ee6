//! `twinkeep database`.

mod view;

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Context as _;
use twinkeep_client::{Client, v1};

use self::view::{Described, Listed};
use super::access::read_certificates;
use crate::context::Context;
use crate::service::instance_names;
use crate::ui::exit::Usage;
use crate::ui::names::Named as _;
use crate::ui::output::{said, show};
use crate::ui::parse::not_empty;

const NO_CONNECTION: &str = "the response has no connection";

/// Manages database connections.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Database {
    /// Test and create a connection. An instance's first connection to an address needs a cluster
    /// admin.
    Create {
        #[command(flatten)]
        which: Which,
        /// postgresql or mariadb.
        #[arg(long, value_parser = v1::DatabaseEngine::parse)]
        engine: v1::DatabaseEngine,
        /// The server. The data nodes' `outbound.allow` must permit it, and its TLS certificate
        /// must name the host.
        #[arg(long, value_name = "HOST:PORT")]
        address: String,
        #[command(flatten)]
        settings: Settings,
    },
    /// Test and change a connection. Settings that are not given stay unchanged.
    Update(Update),
    /// Show a connection, its accounts and their secrets.
    Describe(Which),
    /// List an instance's connections.
    List {
        /// The instance, by id or name; needed if you have access to several.
        #[arg(long, value_parser = not_empty)]
        instance: Option<String>,
    },
    /// Delete a connection that no secret uses. The database is not changed.
    Delete(Which),
}

/// Identifies a database connection.
#[derive(Debug, clap::Args)]
pub(crate) struct Which {
    /// The connection's name: 1 to 64 characters from a-z, 0-9, `-`, `.` and `_`.
    #[arg(value_parser = not_empty)]
    name: String,
    /// Its instance, by id or name; needed if you have access to several.
    #[arg(long, value_parser = not_empty)]
    instance: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Settings {
    /// The database to log in to. A new connection defaults to `postgres`, or to none in MariaDB.
    #[arg(long, value_name = "NAME")]
    database: Option<String>,
    /// The server's CA certificates, in PEM. A new connection defaults to the nodes' system CAs.
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// The secret that holds an administrator's `username` and `password` in JSON. Two-account
    /// rotation needs it.
    #[arg(long, value_name = "NAME", value_parser = not_empty)]
    admin_secret: Option<String>,
    /// Allow secrets to rotate this account. Can be repeated.
    #[arg(long = "account", value_name = "NAME")]
    accounts: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Update {
    #[command(flatten)]
    which: Which,
    /// A new address. Needs a cluster admin.
    #[arg(long, value_name = "HOST:PORT")]
    address: Option<String>,
    #[command(flatten)]
    settings: Settings,
    /// Remove an account from the connection. Can be repeated.
    #[arg(long, value_name = "NAME")]
    remove_account: Vec<String>,
    /// Use no administrator: each account changes its own password.
    #[arg(long, conflicts_with = "admin_secret")]
    no_admin_secret: bool,
    /// Trust the nodes' system CAs.
    #[arg(long, conflicts_with = "ca_file")]
    system_cas: bool,
}

impl Database {
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let (client, format) = (context.client()?, context.format());
        match self {
            Self::Create { which: Which { name, instance }, engine, address, settings } => {
                let (instance_id, engine) = (instance.unwrap_or_default(), engine.into());
                let new = v1::DatabaseConnection {
                    instance_id,
                    name,
                    engine,
                    address,
                    ..Default::default()
                };
                show(format, &settings.put(&client, new).await?)
            }
            Self::Update(update) => show(format, &update.run(&client).await?),
            Self::Describe(which) => {
                let connection = which.load(&client).await?;
                instance_names::load(&client, format).await;
                show(format, &Described::of(connection, None))
            }
            Self::List { instance } => {
                show(format, &Listed::of(list(&client, instance, String::new()).await?))
            }
            Self::Delete(Which { name, instance }) => {
                let (message, instance_id) =
                    (format!("deleted connection {name}"), instance.unwrap_or_default());
                let request =
                    v1::DeleteDatabaseConnectionRequest { instance_id, name, ..Default::default() };
                client.delete_database_connection(request).await?;
                said(format, message)
            }
        }
    }
}

impl Which {
    async fn load(self, client: &Client) -> anyhow::Result<v1::DatabaseConnection> {
        list(client, self.instance, self.name).await?.pop().context(NO_CONNECTION)
    }
}

impl Update {
    async fn run(self, client: &Client) -> anyhow::Result<Described> {
        let mut connection = self.which.load(client).await?;
        connection.address = self.address.unwrap_or(connection.address);
        for name in self.remove_account {
            let unlisted =
                || Usage(format!("--remove-account: the connection does not list {name:?}"));
            let position = connection.accounts.iter().position(|account| account.name == name);
            connection.accounts.remove(position.ok_or_else(unlisted)?);
        }
        if self.no_admin_secret {
            connection.admin_secret.clear();
        }
        if self.system_cas {
            connection.ca_certificate_pem.clear();
        }
        self.settings.put(client, connection).await
    }
}

impl Settings {
    /// Stores `base` with these settings, unless its revision has changed.
    async fn put(self, client: &Client, base: v1::DatabaseConnection) -> anyhow::Result<Described> {
        let ca = self.ca_file.as_deref().map(read_certificates).transpose()?;
        let listed = base.accounts.into_iter().map(|account| account.name);
        let accounts: BTreeSet<_> = listed.chain(self.accounts).collect();
        let request = v1::PutDatabaseConnectionRequest {
            instance_id: base.instance_id,
            name: base.name,
            engine: base.engine,
            address: base.address,
            database: self.database.unwrap_or(base.database),
            ca_certificate_pem: ca.unwrap_or(base.ca_certificate_pem),
            admin_secret: self.admin_secret.unwrap_or(base.admin_secret),
            accounts: accounts.into_iter().collect(),
            expected_revision: Some(base.revision),
            // `base` has every stored setting that no flag names.
            replace: true,
            ..Default::default()
        };
        let response = client.put_database_connection(request).await?;
        Ok(Described::of(response.connection.context(NO_CONNECTION)?, Some(response.durability)))
    }
}

async fn list(
    client: &Client,
    instance: Option<String>,
    name: String,
) -> anyhow::Result<Vec<v1::DatabaseConnection>> {
    let (mut connections, instance_id) = (Vec::new(), instance.unwrap_or_default());
    let mut request =
        v1::ListDatabaseConnectionsRequest { instance_id, name, ..Default::default() };
    loop {
        let page = client.list_database_connections(request.clone()).await?;
        connections.extend(page.connections);
        if page.next_page_token.is_empty() {
            return Ok(connections);
        }
        request.page_token = page.next_page_token;
    }
}

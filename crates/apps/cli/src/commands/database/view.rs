//! Database connections as the commands show them.

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::v1;

use crate::service::instance_names;
use crate::ui::effect::durable;
use crate::ui::names::Named as _;
use crate::ui::output::{Show, columns, plain};

#[derive(Serialize)]
struct View {
    name: String,
    instance_id: String,
    engine: &'static str,
    address: String,
    database: String,
    ca_certificate_pem: String,
    admin_secret: String,
    accounts: Vec<Account>,
    revision: u64,
}

#[derive(Serialize)]
struct Account {
    name: String,
    secret_name: String,
}

impl View {
    fn of(connection: v1::DatabaseConnection) -> Self {
        let account = |v1::DatabaseAccount { name, secret_name }| Account { name, secret_name };
        Self {
            name: connection.name,
            instance_id: connection.instance_id,
            engine: v1::DatabaseEngine::name(connection.engine),
            address: connection.address,
            database: connection.database,
            ca_certificate_pem: connection.ca_certificate_pem,
            admin_secret: connection.admin_secret,
            accounts: connection.accounts.into_iter().map(account).collect(),
            revision: connection.revision,
        }
    }
}

#[derive(Serialize)]
pub(super) struct Described {
    connection: View,
    #[serde(skip_serializing_if = "Option::is_none")]
    durability: Option<&'static str>,
}

impl Described {
    pub(super) fn of(connection: v1::DatabaseConnection, durability: Option<i32>) -> Self {
        Self { connection: View::of(connection), durability: durability.map(v1::Durability::name) }
    }
}

impl Show for Described {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let connection = &self.connection;
        let lines = [
            ("connection", connection.name.as_str()),
            ("instance", &instance_names::label(&connection.instance_id)),
            ("engine", connection.engine),
            ("address", &connection.address),
            ("database", &connection.database),
            ("CA", if connection.ca_certificate_pem.is_empty() { "system" } else { "custom" }),
            ("admin secret", &connection.admin_secret),
        ];
        for (label, text) in lines.into_iter().filter(|(_, text)| !text.is_empty()) {
            writeln!(out, "{label:12} {}", plain(text))?;
        }
        for Account { name, secret_name } in &connection.accounts {
            let separator = if secret_name.is_empty() { "" } else { ", rotated by " };
            writeln!(out, "account      {}{separator}{}", plain(name), plain(secret_name))?;
        }
        durable(out, self.durability)
    }
}

#[derive(Serialize)]
pub(super) struct Listed {
    connections: Vec<View>,
}

impl Listed {
    pub(super) fn of(connections: Vec<v1::DatabaseConnection>) -> Self {
        Self { connections: connections.into_iter().map(View::of).collect() }
    }
}

impl Show for Listed {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.connections.is_empty() {
            return writeln!(
                out,
                "no database connections; add one with `twinkeep database create`"
            );
        }
        let row = |one: &View| {
            [
                one.name.as_str(),
                one.engine,
                &one.address,
                &one.accounts.len().to_string(),
                &one.admin_secret,
            ]
            .map(str::to_owned)
        };
        let rows: Vec<_> = self.connections.iter().map(row).collect();
        columns(out, ["NAME", "ENGINE", "ADDRESS", "ACCOUNTS", "ADMIN SECRET"], &rows)
    }
}

//! The database connections through which secrets rotate passwords.

use twinkeep_client::v1::{self, DatabaseEngine, ErrorReason};
use twinkeep_core::access::Permission as P;

use crate::pages::directory::Directory;
use crate::problem::{Problem, Result};
use crate::request::{On, Reply, Request, done};
use crate::view::{Action, Block, Card, Cell, Choice, Field, Form, Kind, Page, facts, row, url};

const ENGINES: [(DatabaseEngine, &str); 2] =
    [(DatabaseEngine::Postgresql, "PostgreSQL"), (DatabaseEngine::Mariadb, "MariaDB")];

fn href(page: &str, instance: &str, name: &str) -> String {
    url(&format!("secrets/{page}"), &[("instance", instance), ("connection", name)])
}

/// Returns the link to an instance's connections.
pub(super) fn link(r: &Request<'_>, instance: &str) -> Action {
    r.action(
        t!("rotation-connections"),
        href("databases", instance, ""),
        P::ListDatabaseConnections,
        On::Instance(instance),
    )
}

fn engine(connection: &v1::DatabaseConnection) -> &'static str {
    ENGINES
        .iter()
        .find(|(engine, _)| *engine == connection.engine())
        .map_or(t!("unknown"), |(_, name)| name)
}

fn secret(instance: &str, name: &str) -> Cell {
    match name {
        "" => t!("none").into(),
        _ => {
            Cell::name(name, "", &url("secrets/view", &[("instance", instance), ("secret", name)]))
        }
    }
}

/// Returns the connection with this name, or all of the instance's, which are at most 256.
pub(super) async fn find(
    r: &Request<'_>,
    instance: &str,
    name: &str,
) -> Result<Vec<v1::DatabaseConnection>> {
    let (instance_id, name) = (instance.to_owned(), name.to_owned());
    let mut request =
        v1::ListDatabaseConnectionsRequest { instance_id, name, ..Default::default() };
    let mut connections = Vec::new();
    loop {
        let page = r.client.list_database_connections(request.clone()).await?;
        connections.extend(page.connections);
        if page.next_page_token.is_empty() {
            return Ok(connections);
        }
        request.page_token = page.next_page_token;
    }
}

async fn load(r: &Request<'_>) -> Result<v1::DatabaseConnection> {
    let name = r.query.text("connection");
    let found = find(r, &r.query.text("instance"), &name).await?;
    found.into_iter().find(|one| one.name == name).ok_or_else(Problem::no_page)
}

pub(crate) async fn list(r: &Request<'_>) -> Result<Reply> {
    let instance = Directory::load(r).await?.selected(r);
    let id = &instance.instance_id;
    let line = |one: &v1::DatabaseConnection| {
        row![
            Cell::name(&one.name, "", &href("database", id, &one.name)),
            engine(one),
            &one.address,
            one.accounts.len().to_string()
        ]
    };
    let headings =
        [t!("name"), t!("rotation-engine"), t!("rotation-address"), t!("rotation-accounts")];
    let table = Block::table(&headings, find(r, id, "").await?.iter().map(line))
        .or_empty(t!("rotation-no-connections"), t!("rotation-no-connections-hint"));
    let mut page = Page::new(
        t!("rotation-connections"),
        t!("rotation-connections-summary", instance = instance.name),
    );
    page.parent = Some(Action::link(t!("secrets"), url("secrets", &[("instance", id)])));
    let create = href("edit-database", id, "");
    page.actions = vec![
        r.action(
            t!("rotation-create-connection"),
            create,
            P::PutDatabaseConnection,
            On::Instance(id),
        )
        .primary(),
    ];
    page.cards = vec![Card::new("", [table])];
    Ok(page.into())
}

pub(crate) async fn show(r: &Request<'_>) -> Result<Reply> {
    let connection = &load(r).await?;
    let id = &connection.instance_id;
    let action = |label, page, permission| {
        r.action(label, href(page, id, &connection.name), permission, On::Instance(id))
    };
    let has_ca = !connection.ca_certificate_pem.is_empty();
    let facts = facts![
        (t!("rotation-engine"), engine(connection)),
        (t!("rotation-address"), &connection.address),
        (t!("rotation-database"), &connection.database),
        (
            t!("rotation-ca"),
            if has_ca { t!("rotation-ca-custom") } else { t!("rotation-ca-system") }
        ),
        (t!("rotation-admin-secret"), secret(id, &connection.admin_secret)),
    ];
    let rows = connection.accounts.iter().map(|one| row![&one.name, secret(id, &one.secret_name)]);
    let accounts = Block::table(&[t!("name"), t!("secret")], rows)
        .or_empty(t!("rotation-no-accounts"), t!("rotation-no-accounts-hint"));
    let mut page = Page::new(&connection.name, "");
    page.parent = Some(link(r, id));
    page.actions = vec![
        action(t!("edit"), "edit-database", P::PutDatabaseConnection),
        action(t!("delete"), "delete-database", P::DeleteDatabaseConnection).danger(),
    ];
    page.cards =
        vec![Card::new(t!("details"), [facts]), Card::new(t!("rotation-accounts"), [accounts])];
    Ok(page.into())
}

fn fields(old: &v1::DatabaseConnection) -> [Field; 7] {
    let engines = ENGINES.map(|(engine, name)| Choice::new(engine as i32, name));
    let accounts: Vec<_> = old.accounts.iter().map(|one| one.name.as_str()).collect();
    [
        Field::new(Kind::Radios, "engine", t!("rotation-engine"))
            .choices(engines)
            .value(old.engine),
        Field::text("address", t!("rotation-address"))
            .hint(t!("rotation-address-hint"))
            .value(&old.address)
            .required()
            .reasons(&[ErrorReason::NotAssigned]),
        Field::text("database", t!("rotation-database"))
            .hint(t!("rotation-database-hint"))
            .value(&old.database),
        Field::new(Kind::Area, "ca_certificate_pem", t!("rotation-ca"))
            .hint(t!("rotation-ca-hint"))
            .value(&old.ca_certificate_pem),
        Field::text("admin_secret", t!("rotation-admin-secret"))
            .hint(t!("rotation-admin-secret-hint"))
            .value(&old.admin_secret)
            .reasons(&[ErrorReason::NotFound]),
        Field::new(Kind::Area, "accounts", t!("rotation-accounts"))
            .hint(t!("rotation-accounts-hint"))
            .value(accounts.join("\n")),
        Field::new(Kind::Hidden, "revision", "").value(old.revision),
    ]
}

pub(crate) async fn edit(r: &Request<'_>) -> Result<Reply> {
    let (instance, is_new) = (&r.query.text("instance"), !r.query.has("connection"));
    let form = |back: &Action| Form::new(t!("rotation-test-and-save"), "", back);
    let (form, old) = if is_new {
        let name = Field::text("name", t!("name"))
            .hint(t!("rotation-name-hint"))
            .required()
            .reasons(&[ErrorReason::AlreadyExists]);
        let new = v1::DatabaseConnection {
            name: r.form.text("name"),
            engine: DatabaseEngine::Postgresql.into(),
            ..Default::default()
        };
        (form(&link(r, instance)).titled(t!("rotation-create-connection")).with([name]), new)
    } else {
        let old = load(r).await?;
        let back = Action::link(&old.name, href("database", instance, &old.name));
        (form(&back).titled(t!("rotation-edit-connection")), old)
    };
    let action = async {
        let accounts = r.form.text("accounts");
        let request = v1::PutDatabaseConnectionRequest {
            instance_id: instance.clone(),
            name: old.name.clone(),
            engine: r.form.variant("engine")?,
            address: r.form.text("address"),
            database: r.form.text("database"),
            ca_certificate_pem: r.form.text("ca_certificate_pem"),
            admin_secret: r.form.text("admin_secret"),
            accounts: accounts
                .lines()
                .map(str::trim)
                .filter(|name| !name.is_empty())
                .map(Into::into)
                .collect(),
            expected_revision: Some(r.form.count("revision")?.into()),
            replace: true,
            ..Default::default()
        };
        r.client.put_database_connection(request).await?;
        done(&href("database", instance, &old.name), t!("rotation-connection-saved"))
    };
    form.with(fields(&old)).run(r, action).await
}

pub(crate) async fn delete(r: &Request<'_>) -> Result<Reply> {
    let v1::DatabaseConnection { instance_id, name, .. } = load(r).await?;
    let back = Action::link(&name, href("database", &instance_id, &name));
    let action = async {
        let next = href("databases", &instance_id, "");
        let request =
            v1::DeleteDatabaseConnectionRequest { instance_id, name, ..Default::default() };
        r.client.delete_database_connection(request).await?;
        done(&next, t!("rotation-connection-deleted"))
    };
    Form::new(t!("rotation-delete-connection"), t!("rotation-delete-connection-summary"), &back)
        .confirm(&back.label)
        .run(r, action)
        .await
}

//! PostgreSQL, through tokio-postgres.

mod checks;

use std::error::Error as _;

use bytes::BytesMut;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tokio_postgres::config::{SslMode, SslNegotiation};
use tokio_postgres::error::SqlState;
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{Client, Config};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::error::sanitize;
use crate::server::Socket;
use crate::{CALL_MAX, Error, IDLE_MAX, LOCK_WAIT, Login, Server};

/// An acknowledged password must survive a crash of the server. Only `remote_apply` is stronger
/// than `on`: synchronous standbys then accept the password at once.
const COMMIT_DURABLY: &str = "SELECT set_config('synchronous_commit', 'on', false)
    WHERE current_setting('synchronous_commit') <> 'remote_apply'";

pub(crate) struct Session {
    client: Client,
    user: String,
    /// Owns the socket, and is aborted on drop.
    connection: JoinSet<Result<(), tokio_postgres::Error>>,
}

pub(crate) async fn probe(server: &Server) -> Result<(), Error> {
    Ok(server.start_tls(request_tls(server).await?).await?.shutdown().await?)
}

/// Sends the SSLRequest. tokio-postgres would report any other kind of server as PostgreSQL without
/// TLS.
async fn request_tls(server: &Server) -> Result<Socket, Error> {
    let (mut socket, mut request) = (server.dial().await?, BytesMut::new());
    postgres_protocol::message::frontend::ssl_request(&mut request);
    socket.write_all(&request).await?;
    match socket.read_u8().await? {
        b'S' => Ok(socket),
        b'N' => Err(Error::no_tls()),
        _ => Err(Error::Protocol("PostgreSQL".into())),
    }
}

/// Overrides the defaults that the owner of a role or database can set.
fn session_options() -> String {
    [
        // A second account acts as the first by default, and could not change its own password.
        "role=none",
        // Otherwise the database's owner could run code as the administrator.
        "search_path=pg_catalog,pg_temp",
        "default_transaction_read_only=off",
        &format!("lock_timeout={}", LOCK_WAIT.as_millis()),
        &format!("statement_timeout={}", CALL_MAX.as_millis()),
        &format!("idle_session_timeout={}", IDLE_MAX.as_millis()),
    ]
    .map(|option| format!("-c {option}"))
    .join(" ")
}

impl Session {
    pub(crate) async fn open(server: &Server, login: Login<'_>) -> Result<Self, Error> {
        let mut config = Config::new();
        config.user(login.account).password(login.password);
        config.dbname(server.database.as_deref().unwrap_or("postgres"));
        config.application_name("twinkeep").options(session_options());
        config.ssl_mode(SslMode::Require).ssl_negotiation(SslNegotiation::Direct);
        let mut tls = MakeRustlsConnect::new((*server.tls).clone());
        let Ok(tls) = MakeTlsConnect::<Socket>::make_tls_connect(&mut tls, &server.name.to_str());
        let (client, driver) = match config.connect_raw(request_tls(server).await?, tls).await {
            Err(error) if error.code() == Some(&SqlState::INVALID_PASSWORD) => {
                return Err(Error::WrongPassword(login.account.into()));
            }
            connected => connected?,
        };
        let mut connection = JoinSet::new();
        connection.spawn(driver);
        Ok(Self { client, user: login.account.into(), connection })
    }

    pub(crate) async fn lock(&self, key: i64) -> Result<(), Error> {
        Ok(self.client.batch_execute(&format!("SELECT pg_advisory_lock({key})")).await?)
    }

    pub(crate) async fn create_account(&self, new: Login<'_>, like: &str) -> Result<(), Error> {
        let (role, original) = (escape_identifier(new.account), escape_identifier(like));
        let query = "SELECT pg_has_role(oid, $2::name, 'member') FROM pg_roles WHERE rolname = $1";
        if let Some(existing) = self.client.query_opt(query, &[&new.account, &like]).await? {
            let unrelated = format!(
                "role {role} exists and is not a member of {original}; drop it or grant the \
                 membership"
            );
            return if existing.try_get(0)? { Ok(()) } else { Err(Error::Rejected(unrelated)) };
        }
        // The new role acts as the original, which therefore owns the tables that either creates.
        let mut statements = vec![
            COMMIT_DURABLY.to_owned(),
            format!("CREATE ROLE {role} LOGIN IN ROLE {original} PASSWORD {}", verifier(new)),
            format!("ALTER ROLE {role} SET role = {}", escape_literal(like)),
        ];
        statements.extend(self.copy_settings(like, &role).await?);
        // One query is one transaction.
        Ok(self.client.batch_execute(&statements.join(";")).await?)
    }

    /// Returns statements that copy a role's settings, such as `search_path`. Members do not
    /// inherit them.
    async fn copy_settings(&self, from: &str, to_quoted: &str) -> Result<Vec<String>, Error> {
        let query = "SELECT coalesce('IN DATABASE ' || quote_ident(datname), ''), \
                     unnest(setconfig)
            FROM pg_db_role_setting JOIN pg_roles r ON r.oid = setrole
            LEFT JOIN pg_database d ON d.oid = setdatabase WHERE rolname = $1";
        let mut statements = Vec::new();
        for row in self.client.query(query, &[&from]).await? {
            let (scope, setting): (&str, &str) = (row.try_get(0)?, row.try_get(1)?);
            let Some((name, value)) = setting.split_once('=') else { continue };
            let alter = format!("ALTER ROLE {to_quoted} {scope} SET {}", escape_identifier(name));
            let literal = escape_literal(value);
            statements.push(match name {
                // SET would take the whole list for one element.
                "search_path" | "temp_tablespaces" => {
                    format!(
                        "SELECT pg_catalog.set_config('{name}', {literal}, true); {alter} FROM \
                         CURRENT; RESET {name}"
                    )
                }
                // FROM CURRENT would need the privilege to read these settings.
                "session_preload_libraries" | "local_preload_libraries" if !value.is_empty() => {
                    format!("{alter} = {}", self.list_literals(value).await?)
                }
                _ => format!("{alter} = {literal}"),
            });
        }
        Ok(statements)
    }

    /// Rewrites a stored list, such as `a, "b,c"`, as literals: `'a', 'b,c'`.
    async fn list_literals(&self, list: &str) -> Result<String, Error> {
        let query = concat!(
            "SELECT string_agg(",
            r#"quote_literal(coalesce(replace(m[1], '""', '"'), btrim(m[2]))), ', ')
            FROM regexp_matches($1, '"((?:[^"]|"")*)"|([^", ][^",]*)', 'g') m"#,
        );
        Ok(self.client.query_one(query, &[&list]).await?.try_get(0)?)
    }

    pub(crate) async fn set_password(&self, login: Login<'_>) -> Result<(), Error> {
        let role = escape_identifier(login.account);
        let statement = format!("{COMMIT_DURABLY}; ALTER ROLE {role} PASSWORD {}", verifier(login));
        Ok(self.client.batch_execute(&statement).await?)
    }

    pub(crate) async fn close(mut self) -> Result<(), Error> {
        drop(self.client);
        self.connection.join_next().await;
        Ok(())
    }
}

fn verifier(login: Login<'_>) -> String {
    escape_literal(&postgres_protocol::password::scram_sha_256(login.password.as_bytes()))
}

impl From<tokio_postgres::Error> for Error {
    fn from(error: tokio_postgres::Error) -> Self {
        let Some(response) = error.as_db_error() else {
            return match error.source().map(|cause| (cause, cause.downcast_ref())) {
                Some((_, Some(io))) => Self::from_io(io),
                Some((cause, None)) => Self::Rejected(sanitize(&format!("{error}: {cause}"))),
                None if error.is_closed() => Self::closed(),
                None => Self::Protocol("PostgreSQL".into()),
            };
        };
        let (code, message) = (response.code().code(), response.message());
        let detail = response.detail().map(|detail| format!(". {detail}")).unwrap_or_default();
        let text = sanitize(&format!("PostgreSQL error {code}: {message}{detail}"));
        match code.get(..2) {
            _ if *response.code() == SqlState::LOCK_NOT_AVAILABLE => Self::Locked,
            // Connection exception, insufficient resources, operator intervention.
            Some("08" | "53" | "57") => Self::Unavailable(text),
            _ => Self::Rejected(text),
        }
    }
}

//! Where a database is, and how connections to it are opened.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt as _, Join, Take};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use twinkeep_outbound::{self as outbound, Guard};

use crate::session::{Driver, with_deadline};
use crate::{Engine, Error, Login, RECEIVED_BYTES_MAX, Session, mariadb, postgres};

/// A TCP connection that ends after [`RECEIVED_BYTES_MAX`].
pub(crate) type Socket = Join<Take<OwnedReadHalf>, OwnedWriteHalf>;

/// A database server.
#[derive(Clone, Debug)]
pub struct Server {
    guard: Arc<Guard>,
    engine: Engine,
    pub(crate) name: ServerName<'static>,
    port: u16,
    pub(crate) database: Option<String>,
    pub(crate) tls: Arc<ClientConfig>,
}

impl Server {
    /// Checks the settings without connecting. `address` is `HOST:PORT`. An empty `database`
    /// selects `postgres`, or none in MariaDB. An empty `ca_pem` selects the system's CAs.
    ///
    /// # Errors
    /// [`Error::Invalid`].
    pub fn new(
        guard: Arc<Guard>,
        engine: Engine,
        address: &str,
        database: &str,
        ca_pem: &str,
    ) -> Result<Self, Error> {
        let (name, port) = parse_address(address).ok_or_else(|| {
            Error::Invalid("the address must be HOST:PORT, such as db.example.com:5432".into())
        })?;
        if database.contains(char::is_control) {
            return Err(Error::Invalid(
                "the database name must not contain control characters".into(),
            ));
        }
        let database = (!database.is_empty()).then(|| database.to_owned());
        let tls = outbound::trusting(ca_pem).map_err(|error| Error::Invalid(error.to_string()))?;
        Ok(Self { guard, engine, name, port, database, tls: Arc::new(tls) })
    }

    /// Checks the address, the engine and the certificate, without logging in.
    ///
    /// # Errors
    /// The first step that failed.
    pub async fn probe(&self) -> Result<(), Error> {
        with_deadline(async {
            match self.engine {
                Engine::Postgres => postgres::probe(self).await,
                Engine::MariaDb => mariadb::probe(self).await,
            }
        })
        .await
    }

    /// Logs in and out.
    ///
    /// # Errors
    /// As [`Self::connect`].
    pub async fn test_login(&self, login: Login<'_>) -> Result<(), Error> {
        self.connect(login).await?.close().await;
        Ok(())
    }

    /// Logs in.
    ///
    /// # Errors
    /// [`Error::WrongPassword`], or the earlier step that failed.
    pub async fn connect(&self, login: Login<'_>) -> Result<Session, Error> {
        self.engine.check_account(login.account)?;
        let driver = with_deadline(async {
            Ok(match self.engine {
                Engine::Postgres => Driver::Postgres(postgres::Session::open(self, login).await?),
                Engine::MariaDb => Driver::MariaDb(mariadb::Session::open(self, login).await?),
            })
        });
        Ok(Session::new(self.engine, driver.await?))
    }

    pub(crate) async fn dial(&self) -> Result<Socket, Error> {
        let name = self.name.to_str();
        let host = if name.contains(':') { format!("[{name}]") } else { name.into_owned() };
        let (reader, writer) = match outbound::dial(Some(&self.guard), &host, self.port, true).await
        {
            Ok(stream) => stream.into_split(),
            Err(outbound::Error::Denied(denied)) => return Err(Error::Denied(denied)),
            Err(error) => return Err(Error::Unavailable(error.to_string())),
        };
        Ok(tokio::io::join(reader.take(RECEIVED_BYTES_MAX.into()), writer))
    }

    pub(crate) async fn start_tls(&self, socket: Socket) -> Result<TlsStream<Socket>, Error> {
        Ok(TlsConnector::from(Arc::clone(&self.tls)).connect(self.name.clone(), socket).await?)
    }
}

fn parse_address(address: &str) -> Option<(ServerName<'static>, u16)> {
    if let Ok(address) = address.parse::<std::net::SocketAddr>() {
        return Some((address.ip().into(), address.port()));
    }
    let (host, port) = address.split_once(':')?;
    Some((host.to_owned().try_into().ok()?, port.parse().ok()?))
}

//! The part of MariaDB's protocol that rotation needs: TLS, `mysql_native_password` and text queries. See ADR 80.

use bytes::BytesMut;
use mysql_common::auth::plugins::mysql_native_password::scramble_native;
use mysql_common::collations::CollationId;
use mysql_common::constants::{CapabilityFlags, Command};
use mysql_common::io::ParseBuf;
use mysql_common::packets::{AuthPlugin, AuthSwitchRequest, HandshakeResponse, SslRequest};
use mysql_common::proto::MySerialize as _;
use mysql_common::proto::codec::PacketCodec;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio_rustls::client::TlsStream;

use super::parse;
use crate::error::sanitize;
use crate::server::Socket;
use crate::{Error, Login, RECEIVED_BYTES_MAX, Server};

/// Leaves out multiple statements and LOAD DATA LOCAL.
const CAPABILITIES: CapabilityFlags = CapabilityFlags::CLIENT_PROTOCOL_41
    .union(CapabilityFlags::CLIENT_SSL)
    .union(CapabilityFlags::CLIENT_SECURE_CONNECTION)
    .union(CapabilityFlags::CLIENT_PLUGIN_AUTH)
    .union(CapabilityFlags::CLIENT_CONNECT_WITH_DB);
const OK: u8 = 0;
/// Ends the columns and the rows. During login, requests another authentication plugin.
const EOF: u8 = 0xfe;
/// The server picks either code for an account that does not exist.
const ACCESS_DENIED: [u16; 2] = [1045, 1698];
/// Too many connections, shutdown in progress, connection killed.
const UNAVAILABLE: [u16; 3] = [1040, 1053, 1927];

pub(super) struct Connection<S = Box<TlsStream<Socket>>> {
    stream: S,
    codec: PacketCodec,
    received: BytesMut,
    /// Stays set if a query is abandoned, whose response the next query must not take for its own.
    is_waiting: bool,
}

impl Connection {
    /// Connects and starts TLS. Returns the nonce for [`Self::log_in`].
    pub(super) async fn open(server: &Server) -> Result<(Self, Vec<u8>), Error> {
        let mut codec = PacketCodec::default();
        codec.max_allowed_packet = RECEIVED_BYTES_MAX as usize;
        let mut plain = Connection::new(server.dial().await?, codec);
        let greeting = parse::greeting(&plain.read().await?).ok_or_else(malformed)?;
        if !greeting.has_tls {
            return Err(Error::no_tls());
        }
        let (mut request, collation) = (Vec::new(), CollationId::UTF8MB4_GENERAL_CI as u8);
        SslRequest::new(CAPABILITIES, RECEIVED_BYTES_MAX, collation).serialize(&mut request);
        plain.write(&request).await?;
        // Bytes received before TLS are dropped with their buffer.
        let stream = Box::new(server.start_tls(plain.stream).await?);
        Ok((Self::new(stream, plain.codec), greeting.nonce))
    }

    pub(super) async fn log_in(
        &mut self,
        login: Login<'_>,
        database: &str,
        nonce: &[u8],
    ) -> Result<(), Error> {
        let proof = |nonce: &[u8]| scramble_native(nonce, login.password.as_bytes()).map(Vec::from);
        let mut request = Vec::new();
        HandshakeResponse::new(
            proof(nonce),
            (10, 6, 0),
            Some(login.account.as_bytes()),
            Some(database.as_bytes()),
            Some(AuthPlugin::MysqlNativePassword),
            CAPABILITIES,
            None,
            RECEIVED_BYTES_MAX,
        )
        .serialize(&mut request);
        self.write(&request).await?;
        let mut response = self.read_packet().await?;
        if let Ok(switch) = ParseBuf(&response).parse::<AuthSwitchRequest<'_>>(()) {
            if switch.auth_plugin() != AuthPlugin::MysqlNativePassword {
                let account = login.account;
                return Err(Error::Rejected(format!(
                    "account {account:?} must exist and use the mysql_native_password plugin"
                )));
            }
            self.write(&proof(switch.plugin_data()).unwrap_or_default()).await?;
            response = self.read_packet().await?;
        }
        match parse::error(&response) {
            Some((code, _)) if ACCESS_DENIED.contains(&code) => {
                Err(Error::WrongPassword(login.account.into()))
            }
            Some((code, message)) => Err(server_error(code, &message)),
            None if response.starts_with(&[OK]) => Ok(()),
            None => Err(malformed()),
        }
    }

    /// Runs one statement, and returns the first column of its rows.
    pub(super) async fn query(&mut self, statement: &str) -> Result<Vec<String>, Error> {
        self.send(Command::COM_QUERY, statement).await?;
        let mut rows = Vec::new();
        if !self.read().await?.starts_with(&[OK]) {
            while self.read_until_eof().await?.is_some() {}
            while let Some(row) = self.read_until_eof().await? {
                rows.push(parse::first_column(&row).ok_or_else(malformed)?);
            }
        }
        self.is_waiting = false;
        Ok(rows)
    }

    pub(super) async fn close(mut self) -> Result<(), Error> {
        self.send(Command::COM_QUIT, "").await
    }

    async fn send(&mut self, command: Command, argument: &str) -> Result<(), Error> {
        if std::mem::replace(&mut self.is_waiting, true) {
            return Err(Error::closed());
        }
        self.codec.reset_seq_id();
        self.write(&[&[command as u8], argument.as_bytes()].concat()).await
    }

    async fn read_until_eof(&mut self) -> Result<Option<Vec<u8>>, Error> {
        Ok(Some(self.read().await?).filter(|packet| !packet.starts_with(&[EOF])))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    fn new(stream: S, codec: PacketCodec) -> Self {
        Self { stream, codec, received: BytesMut::new(), is_waiting: false }
    }

    /// Reads a packet, and fails if it is an error packet.
    async fn read(&mut self) -> Result<Vec<u8>, Error> {
        let packet = self.read_packet().await?;
        let Some((code, message)) = parse::error(&packet) else { return Ok(packet) };
        self.is_waiting = false;
        Err(server_error(code, &message))
    }

    async fn read_packet(&mut self) -> Result<Vec<u8>, Error> {
        let mut packet = Vec::new();
        while !self.codec.decode(&mut self.received, &mut packet).map_err(|_| malformed())? {
            if self.stream.read_buf(&mut self.received).await? == 0 {
                return Err(Error::closed());
            }
        }
        Ok(packet)
    }

    async fn write(&mut self, mut packet: &[u8]) -> Result<(), Error> {
        let mut framed = BytesMut::new();
        self.codec
            .encode(&mut packet, &mut framed)
            .map_err(|error| Error::Invalid(error.to_string()))?;
        self.stream.write_all(&framed).await?;
        Ok(self.stream.flush().await?)
    }
}

fn server_error(code: u16, message: &str) -> Error {
    let text = sanitize(&format!("MariaDB error {code}: {message}"));
    if UNAVAILABLE.contains(&code) { Error::Unavailable(text) } else { Error::Rejected(text) }
}

fn malformed() -> Error {
    Error::Protocol("MariaDB".into())
}

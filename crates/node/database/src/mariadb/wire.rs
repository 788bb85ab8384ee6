//! The part of MariaDB's protocol that rotation needs: TLS, `mysql_native_password` and text
//! queries. See ADR 80.

use bytes::{Buf as _, BytesMut};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY as SHA1, digest};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio_rustls::client::TlsStream;

use super::parse::{self, CLIENT_SSL, HEADER_BYTES};
use crate::error::sanitize;
use crate::server::Socket;
use crate::{Error, Login, RECEIVED_BYTES_MAX, Server};

const CLIENT_CONNECT_WITH_DB: u32 = 0x8;
const CLIENT_PROTOCOL_41: u32 = 0x200;
const CLIENT_SECURE_CONNECTION: u32 = 0x8000;
const CLIENT_PLUGIN_AUTH: u32 = 0x8_0000;
/// Leaves out multiple statements and LOAD DATA LOCAL.
const CAPABILITIES: u32 = CLIENT_CONNECT_WITH_DB
    | CLIENT_PROTOCOL_41
    | CLIENT_SSL
    | CLIENT_SECURE_CONNECTION
    | CLIENT_PLUGIN_AUTH;
const UTF8MB4_GENERAL_CI: u8 = 45;
const NATIVE_PASSWORD: &str = "mysql_native_password";
/// Longest packet in either direction.
const PACKET_BYTES_MAX: usize = RECEIVED_BYTES_MAX as usize;
const _: () = assert!(PACKET_BYTES_MAX < 0xff_ffff, "longer packets are sent in several parts");
const COM_QUIT: u8 = 1;
const COM_QUERY: u8 = 3;
const OK: u8 = 0;
/// Ends the columns and the rows. During login, requests another authentication plugin.
const EOF: u8 = 0xfe;
/// The server picks either code for an account that does not exist.
const ACCESS_DENIED: [u16; 2] = [1045, 1698];
/// Too many connections, shutdown in progress, connection killed.
const UNAVAILABLE: [u16; 3] = [1040, 1053, 1927];
/// The password has expired. Such a session cannot take the lock or check the server.
const EXPIRED: [u16; 2] = [1820, 1862];

pub(super) struct Connection<S = Box<TlsStream<Socket>>> {
    stream: S,
    /// The sequence number of the next packet, sent or received.
    sequence: u8,
    received: BytesMut,
    /// Stays set if a query is abandoned, whose response the next query must not take for its own.
    is_waiting: bool,
}

impl Connection {
    /// Connects and starts TLS. Returns the nonce for [`Self::log_in`].
    pub(super) async fn open(server: &Server) -> Result<(Self, Vec<u8>), Error> {
        let mut plain = Connection::new(server.dial().await?, 0);
        let greeting = parse::greeting(&plain.read().await?).ok_or_else(malformed)?;
        if greeting.is_mysql {
            return Err(Error::Rejected(
                "MySQL is not supported; the server must be MariaDB".into(),
            ));
        }
        if !greeting.has_tls {
            return Err(Error::no_tls());
        }
        plain.write(&tls_request()).await?;
        // Bytes received before TLS are dropped with their buffer.
        let stream = Box::new(server.start_tls(plain.stream).await?);
        Ok((Self::new(stream, plain.sequence), greeting.nonce))
    }

    pub(super) async fn log_in(
        &mut self,
        login: Login<'_>,
        database: &str,
        nonce: &[u8],
    ) -> Result<(), Error> {
        self.write(&login_request(login, database, nonce)).await?;
        let mut response = self.read_packet().await?;
        if let Some((plugin, nonce)) = parse::auth_switch(&response) {
            if plugin != NATIVE_PASSWORD.as_bytes() {
                let account = login.account;
                return Err(Error::Rejected(format!(
                    "account {account:?} must exist and use the mysql_native_password plugin"
                )));
            }
            self.write(&proof(login.password, nonce)).await?;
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
        self.send(COM_QUERY, statement).await?;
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
        self.send(COM_QUIT, "").await
    }

    async fn send(&mut self, command: u8, argument: &str) -> Result<(), Error> {
        if std::mem::replace(&mut self.is_waiting, true) {
            return Err(Error::closed());
        }
        self.sequence = 0;
        self.write(&[&[command], argument.as_bytes()].concat()).await
    }

    async fn read_until_eof(&mut self) -> Result<Option<Vec<u8>>, Error> {
        Ok(Some(self.read().await?).filter(|packet| !packet.starts_with(&[EOF])))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    fn new(stream: S, sequence: u8) -> Self {
        Self { stream, sequence, received: BytesMut::new(), is_waiting: false }
    }

    /// Reads a packet, and fails if it is an error packet.
    async fn read(&mut self) -> Result<Vec<u8>, Error> {
        let packet = self.read_packet().await?;
        let Some((code, message)) = parse::error(&packet) else { return Ok(packet) };
        self.is_waiting = false;
        Err(server_error(code, &message))
    }

    async fn read_packet(&mut self) -> Result<Vec<u8>, Error> {
        loop {
            if let Some(header) = parse::header(&self.received) {
                if header.length > PACKET_BYTES_MAX || header.sequence != self.sequence {
                    return Err(malformed());
                }
                if self.received.len() >= HEADER_BYTES + header.length {
                    self.sequence = self.sequence.wrapping_add(1);
                    self.received.advance(HEADER_BYTES);
                    return Ok(self.received.split_to(header.length).to_vec());
                }
            }
            if self.stream.read_buf(&mut self.received).await? == 0 {
                return Err(Error::closed());
            }
        }
    }

    async fn write(&mut self, packet: &[u8]) -> Result<(), Error> {
        if packet.len() > PACKET_BYTES_MAX {
            return Err(Error::Invalid(format!("a statement exceeds {PACKET_BYTES_MAX} bytes")));
        }
        let [low, middle, high, ..] = packet.len().to_le_bytes();
        let framed = [&[low, middle, high, self.sequence], packet].concat();
        self.sequence = self.sequence.wrapping_add(1);
        self.stream.write_all(&framed).await?;
        Ok(self.stream.flush().await?)
    }
}

/// Returns the request to start TLS, which is also the start of the login request.
fn tls_request() -> Vec<u8> {
    let (capabilities, packet_max) = (CAPABILITIES.to_le_bytes(), RECEIVED_BYTES_MAX.to_le_bytes());
    [&capabilities[..], &packet_max, &[UTF8MB4_GENERAL_CI], &[0; 23]].concat()
}

fn login_request(login: Login<'_>, database: &str, nonce: &[u8]) -> Vec<u8> {
    // A name ends at its first NUL, so that it cannot supply the fields after it.
    let name = |text: &str| text.bytes().take_while(|byte| *byte != 0).chain([0]).collect();
    let proof = proof(login.password, nonce);
    let length = u8::try_from(proof.len()).expect("SHA-1 has 20 bytes");
    [tls_request(), name(login.account), vec![length], proof, name(database), name(NATIVE_PASSWORD)]
        .concat()
}

/// Returns the response of `mysql_native_password` to a nonce. It is empty for an empty password.
fn proof(password: &str, nonce: &[u8]) -> Vec<u8> {
    if password.is_empty() {
        return Vec::new();
    }
    let hash = digest(&SHA1, password.as_bytes());
    let mask = digest(&SHA1, &[nonce, digest(&SHA1, hash.as_ref()).as_ref()].concat());
    hash.as_ref().iter().zip(mask.as_ref()).map(|(hash, mask)| hash ^ mask).collect()
}

fn server_error(code: u16, message: &str) -> Error {
    if EXPIRED.contains(&code) {
        return Error::Rejected(
            "the password has expired; set it again in the database, or run `twinkeep secret \
             rotate --force` with a working administrator secret"
                .into(),
        );
    }
    let text = sanitize(&format!("MariaDB error {code}: {message}"));
    if UNAVAILABLE.contains(&code) { Error::Unavailable(text) } else { Error::Rejected(text) }
}

fn malformed() -> Error {
    Error::Protocol("MariaDB".into())
}

#[cfg(test)]
mod tests {
    use tokio::io::{DuplexStream, duplex};

    use super::*;

    const NONCE: &[u8] = b"abcdefghijklmnopqrst";
    /// The proof of `password` for [`NONCE`], computed with Python's hashlib.
    const PROOF: &str = "bfdd49584b917d42c758edd2a7a541f721843041";

    /// Returns a connection whose server sends these bytes one at a time, and then closes it.
    fn receiving(bytes: &'static [u8], sequence: u8) -> Connection<DuplexStream> {
        let (client, mut server) = duplex(1);
        tokio::spawn(async move { server.write_all(bytes).await });
        Connection::new(client, sequence)
    }

    #[test]
    fn login_request_has_the_known_bytes() {
        let start = [&b"\x08\x8a\x08\0\0\0\x10\0\x2d"[..], &[0; 23]].concat();
        assert_eq!(tls_request(), start);
        let proof = hex::decode(PROOF).unwrap();
        assert_eq!(
            login_request(Login { account: "app", password: "password" }, "shop", NONCE),
            [&start[..], b"app\0\x14", &proof, b"shop\0mysql_native_password\0"].concat()
        );
        assert_eq!(
            login_request(Login { account: "app\0x", password: "" }, "", NONCE),
            [&start[..], b"app\0\0\0mysql_native_password\0"].concat()
        );
    }

    #[tokio::test]
    async fn packets_are_reassembled_and_their_numbers_wrap() {
        let mut connection = receiving(b"\x02\0\0\xffab\0\0\0\0\x02\0\0\x01a", 0xff);
        assert_eq!(connection.read_packet().await, Ok(b"ab".to_vec()));
        assert_eq!(connection.read_packet().await, Ok(Vec::new()));
        assert_eq!(connection.read_packet().await, Err(Error::closed()));
    }

    #[tokio::test]
    async fn oversized_or_misnumbered_packet_is_refused() {
        assert_eq!(receiving(b"\x01\0\x10\0", 0).read_packet().await, Err(malformed()));
        assert_eq!(receiving(b"\x01\0\0\x01a", 0).read_packet().await, Err(malformed()));
    }

    #[tokio::test]
    async fn sent_packets_are_numbered_and_bounded() {
        let mut connection = Connection::new(std::io::Cursor::new(Vec::new()), 1);
        connection.write(b"ab").await.unwrap();
        let oversized = connection.write(&vec![0; PACKET_BYTES_MAX + 1]).await;
        assert!(matches!(oversized, Err(Error::Invalid(_))));
        connection.write(b"").await.unwrap();
        assert_eq!(connection.stream.into_inner(), b"\x02\0\0\x01ab\0\0\0\x02");
    }
}

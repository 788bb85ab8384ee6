//! Calls the JSON API through the agent's Unix socket. The agent does the zone failover.
//!
//! Each call has its own connection, so a fork, a closed descriptor or a restart of the agent
//! leaves nothing to repair. Every call that the module makes is safe to repeat.

use std::io::{self, ErrorKind, Read, Write as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cryptoki_sys::*;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use socket2::{Domain, SockAddr, Socket, Type};
use zeroize::Zeroizing;

use crate::{Result, explain};

/// systemd restarts the agent after one second.
const RECONNECT_FOR: Duration = Duration::from_secs(3);
const RECONNECT_PAUSE: Duration = Duration::from_millis(20);
/// The agent retries for 5 s, and a node gives a call 10 s.
const TIMEOUT: Duration = Duration::from_secs(16);
const RESPONSE_BYTES_MAX: u64 = 16 << 20;
/// Holds any response with a plaintext, so that no reallocation leaves a copy.
const RESPONSE_CAPACITY: usize = 2048;

/// A bearer token of printable ASCII.
pub(crate) type Bearer = Zeroizing<String>;

pub(crate) struct Agent {
    pub(crate) socket: PathBuf,
    pub(crate) bearer: Bearer,
    /// Whether the bearer is an earlier token, because the token file cannot be read.
    pub(crate) is_outdated: bool,
}

#[derive(Deserialize)]
struct Refusal {
    code: String,
    reason: String,
    message: String,
}

impl Agent {
    /// Makes a call. `subject` names the key or instance in an error message.
    pub(crate) fn call<T: DeserializeOwned>(
        &self,
        rpc: &str,
        subject: &str,
        body: &Value,
    ) -> Result<T> {
        self.request(rpc, body).map_err(|failure| report(rpc, subject, failure))
    }

    /// Makes a call that the caller need not be allowed. Returns `None` if it is rejected.
    pub(crate) fn try_call<T: DeserializeOwned>(
        &self,
        rpc: &str,
        subject: &str,
        body: &Value,
    ) -> Result<Option<T>> {
        match self.request(rpc, body) {
            Err((CKR_FUNCTION_REJECTED | CKR_FUNCTION_FAILED, _)) => Ok(None),
            result => result.map(Some).map_err(|failure| report(rpc, subject, failure)),
        }
    }

    fn request<T: DeserializeOwned>(&self, rpc: &str, body: &Value) -> Result<T, (CK_RV, String)> {
        let body = body.to_string();
        // The module has no metrics, so it tells the agent.
        let outdated = if self.is_outdated { "X-Twinkeep-Token-Outdated: 1\r\n" } else { "" };
        let head = format!(
            "POST /v1/{rpc} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nUser-Agent: \
             twinkeep-pkcs11/{}\r\nContent-Type: application/json\r\nContent-Length: \
             {}\r\n{outdated}Authorization: Bearer ",
            env!("CARGO_PKG_VERSION"),
            body.len()
        );
        let request = Zeroizing::new([&head, self.bearer.as_str(), "\r\n\r\n", &body].concat());
        let (status, body) = self.send(request.as_bytes()).map_err(|error| {
            let socket = self.socket.display();
            let advice = "check that `twinkeep agent` runs with this proxy.socket";
            (CKR_DEVICE_ERROR, format!("no response from {socket}: {error}; {advice}"))
        })?;
        let malformed = |_| (CKR_DEVICE_ERROR, format!("unexpected response (HTTP {status})"));
        if status == 200 {
            return serde_json::from_slice(&body).map_err(malformed);
        }
        let refusal: Refusal = serde_json::from_slice(&body).map_err(malformed)?;
        let code = refusal.return_code();
        let note = match self.is_outdated && code == CKR_PIN_INCORRECT {
            true => "; this is an earlier token, because this process cannot read its token-file",
            false => "",
        };
        Err((code, refusal.message + note))
    }

    fn send(&self, request: &[u8]) -> io::Result<(u16, Zeroizing<Vec<u8>>)> {
        use ErrorKind::{InvalidInput, PermissionDenied, WouldBlock};
        let mut first_failure = None;
        loop {
            let error = match self.exchange(request) {
                Ok(response) => return Ok(response),
                Err(error) if error.kind() == WouldBlock => return Err(ErrorKind::TimedOut.into()),
                Err(error) => error,
            };
            let waited = first_failure.get_or_insert_with(Instant::now).elapsed();
            if waited > RECONNECT_FOR || matches!(error.kind(), InvalidInput | PermissionDenied) {
                return Err(error);
            }
            std::thread::sleep(RECONNECT_PAUSE);
        }
    }

    fn exchange(&self, request: &[u8]) -> io::Result<(u16, Zeroizing<Vec<u8>>)> {
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        // This also limits `connect`, which blocks while the agent's backlog is full.
        socket.set_write_timeout(Some(TIMEOUT))?;
        socket.connect(&SockAddr::unix(&self.socket)?)?;
        // `UnixStream` writes with MSG_NOSIGNAL. The program may not ignore SIGPIPE.
        let mut stream = UnixStream::from(socket);
        stream.write_all(request)?;
        let mut response = Zeroizing::new(Vec::with_capacity(RESPONSE_CAPACITY));
        let reader = UntilDeadline(stream, Instant::now() + TIMEOUT);
        reader.take(RESPONSE_BYTES_MAX).read_to_end(&mut response)?;
        let (status, body) = split_response(&response).ok_or(ErrorKind::UnexpectedEof)?;
        Ok((status, body.to_vec().into()))
    }
}

/// A socket's own timeout starts again with each read, and a periodic signal causes many.
struct UntilDeadline(UnixStream, Instant);

impl Read for UntilDeadline {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = self.1.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(ErrorKind::WouldBlock.into());
        }
        self.0.set_read_timeout(Some(left))?;
        self.0.read(buffer)
    }
}

impl Refusal {
    fn return_code(&self) -> CK_RV {
        match (self.code.as_str(), self.reason.as_str()) {
            (_, "INVALID_CIPHERTEXT") => CKR_ENCRYPTED_DATA_INVALID,
            ("UNAUTHENTICATED", _) => CKR_PIN_INCORRECT,
            ("PERMISSION_DENIED" | "NOT_FOUND" | "FAILED_PRECONDITION", _) => CKR_FUNCTION_REJECTED,
            ("INVALID_ARGUMENT", _) => CKR_FUNCTION_FAILED,
            _ => CKR_DEVICE_ERROR,
        }
    }
}

fn report(rpc: &str, subject: &str, (code, cause): (CK_RV, String)) -> CK_RV {
    explain(code, format!("{rpc} {subject}: {cause}"))
}

/// Returns the status and body of a complete response. The agent always sends a length.
pub(crate) fn split_response(bytes: &[u8]) -> Option<(u16, &[u8])> {
    let mut headers = [httparse::EMPTY_HEADER; 32];
    let mut head = httparse::Response::new(&mut headers);
    let httparse::Status::Complete(start) = head.parse(bytes).ok()? else { return None };
    let length = head.headers.iter().find(|one| one.name.eq_ignore_ascii_case("content-length"))?;
    let length: usize = str::from_utf8(length.value).ok()?.parse().ok()?;
    Some((head.code?, bytes[start..].get(..length)?))
}

/// Deserializes a `bytes` field.
pub(crate) fn base64<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<u8>, D::Error> {
    STANDARD.decode(<&str>::deserialize(input)?).map_err(D::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_do_not_extend_the_deadline() {
        let (own, mut agent) = UnixStream::pair().unwrap();
        let mut reader = UntilDeadline(own, Instant::now() + Duration::from_millis(50));
        let trickle = std::thread::spawn(move || {
            while agent.write_all(b"x").is_ok() {
                std::thread::sleep(Duration::from_millis(1));
            }
        });
        let result = reader.by_ref().take(5000).read_to_end(&mut Vec::new());
        assert_eq!(result.unwrap_err().kind(), ErrorKind::WouldBlock);
        drop(reader);
        trickle.join().unwrap();
    }
}

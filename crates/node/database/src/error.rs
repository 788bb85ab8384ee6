//! Errors that are safe to store and show: one short line without passwords or verifiers.

use std::io;

use rustls::CertificateError;
use twinkeep_outbound::Denied;

/// Most bytes kept of a server's message.
const MESSAGE_BYTES_MAX: usize = 300;

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// An argument is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The allow-list does not permit the address.
    #[error(transparent)]
    Denied(Denied),
    /// The server is down, unreachable or slow. A statement that was sent may have taken effect.
    #[error("{0}")]
    Unavailable(String),
    /// The server has no TLS, or its certificate is not trusted.
    #[error("TLS failed: {0}")]
    Tls(String),
    /// The server does not speak this engine's protocol.
    #[error("the response is not valid for {0}; check the engine and the port")]
    Protocol(String),
    /// The password is wrong or the account does not exist. Servers do not say which.
    #[error("the database rejected the password of account {0:?}, or has no such account")]
    WrongPassword(String),
    /// Another session holds the lock.
    #[error("another database session holds the lock")]
    Locked,
    /// The server returned any other error.
    #[error("{0}")]
    Rejected(String),
}

impl Error {
    pub(crate) fn no_tls() -> Self {
        Self::Tls("the database does not offer TLS; configure a server certificate".into())
    }

    pub(crate) fn closed() -> Self {
        Self::Unavailable("the connection to the database closed".into())
    }

    pub(crate) fn from_io(error: &io::Error) -> Self {
        match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature,
            )) => Self::Tls(
                "the database's certificate is from an unknown CA; set the connection's CA \
                 certificate"
                    .into(),
            ),
            Some(tls) => Self::Tls(sanitize(&tls.to_string())),
            None if error.kind() == io::ErrorKind::UnexpectedEof => Self::closed(),
            None => Self::Unavailable(format!(
                "the connection to the database failed: {}",
                sanitize(&error.to_string())
            )),
        }
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::from_io(&error)
    }
}

/// Returns a server's message as one short line. Syntax errors quote the statement, so the line
/// ends before any verifier.
pub(crate) fn sanitize(message: &str) -> String {
    let verifiers = ["SCRAM-SHA-256$", "'*"].into_iter().filter_map(|start| message.find(start));
    let end = verifiers.fold(message.floor_char_boundary(MESSAGE_BYTES_MAX), usize::min);
    message[..end].replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_one_short_line_without_verifiers() {
        assert_eq!(sanitize("error\n\x1bnear '*2470C0C06DEE'"), "error  near ");
        assert_eq!(sanitize("near SCRAM-SHA-256$4096:c2FsdA=="), "near ");
        assert_eq!(sanitize(&format!("a{}", "表".repeat(200))).len(), 298);
    }
}

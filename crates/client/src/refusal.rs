//! Refused certificates: which node, which side refused, why, and the remedy.
//!
//! | TLS error                                     | fault                     |
//! |-----------------------------------------------|---------------------------|
//! | expired, or not valid yet                     | [`Fault::NotValidNow`]    |
//! | unknown CA, or a bad signature                | [`Fault::UnknownIssuer`]  |
//! | revoked                                       | [`Fault::Revoked`]        |
//! | host name mismatch                            | [`Fault::OtherName`]      |
//! | valid, but rejected by the node's own rules   | [`Fault::NotACaller`]     |
//! | no certificate was presented                  | [`Fault::Missing`]        |
//! | valid, but of another cluster                 | [`Fault::OtherCluster`]   |
//! | valid, but of an older incarnation            | [`Fault::OldIncarnation`] |
//! | the key is not a pinned node key              | [`Fault::NotPinned`]      |
//! | any other certificate error                   | [`Fault::Other`]          |
//!
//! A node sends only a TLS alert (RFC 8446, 6.2); its logs have the details. Alerts about anything
//! else, such as the protocol version, are not refusals, because the cause is not a certificate.

use std::borrow::Cow;
use std::error::Error as StdError;
use std::fmt;
use std::io;
use std::iter::successors;

use rustls::{AlertDescription, CertificateError, OtherError};
use twinkeep_pki::{Fenced, NotPinned};

/// A connection to a node failed because one side refused the other's certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The node's `address:port`.
    pub address: String,
    /// The side that refused.
    pub by: Refuser,
    /// What is wrong with the certificate.
    pub fault: Fault,
}

/// The side of a connection that refused a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Refuser {
    /// The node refused the caller's certificate.
    Node,
    /// This client refused the node's certificate.
    Client,
}

/// What is wrong with a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// The certificate has expired or is not valid yet, by the clock of the side that refused it.
    NotValidNow,
    /// The certificate's CA is not trusted; for example, it belongs to another cluster.
    UnknownIssuer,
    /// The certificate was revoked.
    Revoked,
    /// The node's certificate does not cover the host name or address that was called. The text
    /// lists those that it covers.
    OtherName(String),
    /// The certificate is not a caller certificate of the node's cluster.
    NotACaller,
    /// The node requires a certificate, and none was presented.
    Missing,
    /// The node belongs to a different cluster than this client has connected to before.
    OtherCluster {
        /// The node's cluster, `clu-` and 32 hex digits.
        found: String,
        /// The cluster that this client expects.
        known: String,
    },
    /// The node belongs to an incarnation that a forced recovery has replaced. It must not serve
    /// callers, because its state may have been abandoned.
    OldIncarnation {
        /// The node's incarnation.
        found: u64,
        /// The newest incarnation that this client has seen.
        newest: u64,
    },
    /// Any other certificate error, as TLS describes it.
    Other(String),
    /// The node's key is none of [`Builder::node_keys`](crate::Builder::node_keys).
    NotPinned,
}

impl Refusal {
    /// Extracts a refusal from the error of a call to `address`; `None` if the cause is different.
    pub(crate) fn of(address: &str, error: &(dyn StdError + 'static)) -> Option<Self> {
        let causes = successors(Some(error), |&cause| cause.source());
        // `io::Error::source` skips the wrapped error, so look inside each `io::Error`.
        let held = |cause: &io::Error| cause.get_ref()?.downcast_ref().and_then(refused);
        let (by, fault) = causes.filter_map(|cause| cause.downcast_ref()).find_map(held)?;
        Some(Self { address: address.to_owned(), by, fault })
    }

    fn why(&self) -> Cow<'_, str> {
        Cow::Borrowed(match (&self.fault, self.by) {
            (Fault::NotValidNow, Refuser::Node) => {
                "it has expired, or is not valid yet, by the node's clock"
            }
            (Fault::NotValidNow, Refuser::Client) => {
                "it has expired, or is not valid yet, by this machine's clock"
            }
            (Fault::UnknownIssuer, Refuser::Node) => {
                "it was not issued by the caller CA of the node's cluster"
            }
            (Fault::UnknownIssuer, Refuser::Client) => {
                "it does not chain to this client's root certificates"
            }
            (Fault::Revoked, _) => "it was revoked",
            (Fault::NotACaller, _) => "it is not a caller certificate of the node's cluster",
            (Fault::Missing, _) => "no certificate was presented",
            (Fault::NotPinned, _) => "its key is not a pinned node key",
            (Fault::OtherName(text) | Fault::Other(text), _) => text,
            (Fault::OtherCluster { found, known }, _) => {
                return format!("it belongs to cluster {found}, but this client expects {known}")
                    .into();
            }
            (Fault::OldIncarnation { found, newest }, _) => {
                return format!(
                    "it belongs to incarnation {found} of the cluster, which has since been \
                     recovered: this client has seen incarnation {newest}"
                )
                .into();
            }
        })
    }

    /// Returns a hint on how to fix the problem.
    #[must_use]
    pub fn way_out(&self) -> &'static str {
        match (self.by, &self.fault) {
            (Refuser::Node, Fault::NotValidNow) => {
                "an admin can issue a new certificate with `twinkeep access issue-certificate \
                 NAME`; if this one has not expired, compare the clocks of both machines"
            }
            (Refuser::Node, Fault::Revoked) => {
                "an admin revoked the certificate, and can issue a new one with `twinkeep access \
                 issue-certificate NAME`"
            }
            (Refuser::Node, Fault::Missing) => {
                "call with a certificate and its private key, which an admin issues with `twinkeep \
                 access issue-certificate NAME`"
            }
            (Refuser::Node, _) => {
                "the certificate may belong to another cluster; an admin of this cluster can issue \
                 one with `twinkeep access issue-certificate NAME`"
            }
            (Refuser::Client, Fault::NotValidNow) => {
                "compare the clocks of both machines; nodes renew their certificates \
                 automatically, so check the node's logs for renewal errors"
            }
            (Refuser::Client, Fault::OtherName(_)) => {
                "use a name or address that is listed in the node's certificate"
            }
            (Refuser::Client, Fault::OldIncarnation { .. }) => {
                "call the nodes of the recovered cluster; this node must be wiped, and can then \
                 join as a new node"
            }
            (Refuser::Client, Fault::OtherCluster { .. }) => {
                "check the endpoints; to use another cluster, build a new client with a different \
                 memory file"
            }
            (Refuser::Client, Fault::NotPinned) => {
                "the node joined after the keys were pinned, or another server responds at this \
                 address"
            }
            (Refuser::Client, _) => {
                "check that `root` is this cluster's endpoint root, and that the port is the \
                 client port"
            }
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { address, by, .. } = self;
        match by {
            Refuser::Node => write!(f, "{address} refuses this caller's certificate: ")?,
            Refuser::Client => write!(f, "this client refuses the certificate of {address}: ")?,
        }
        f.write_str(&self.why())
    }
}

fn refused(error: &rustls::Error) -> Option<(Refuser, Fault)> {
    Some(match error {
        rustls::Error::AlertReceived(alert) => (Refuser::Node, by_node(*alert)?),
        rustls::Error::InvalidCertificate(error) => (Refuser::Client, by_client(error)),
        _ => return None,
    })
}

/// Interprets a node's alert; `None` if it is not about the caller's certificate.
fn by_node(alert: AlertDescription) -> Option<Fault> {
    Some(match alert {
        AlertDescription::CertificateExpired => Fault::NotValidNow,
        // `DecryptError` means that the issuer's name is known but its signature does not verify.
        AlertDescription::UnknownCA | AlertDescription::DecryptError => Fault::UnknownIssuer,
        AlertDescription::CertificateRevoked => Fault::Revoked,
        AlertDescription::CertificateUnknown | AlertDescription::AccessDenied => Fault::NotACaller,
        AlertDescription::CertificateRequired => Fault::Missing,
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::BadCertificateStatusResponse => {
            Fault::Other(format!("the node does not accept it as a caller certificate ({alert:?})"))
        }
        _ => return None,
    })
}

fn by_client(error: &CertificateError) -> Fault {
    match error {
        CertificateError::Expired
        | CertificateError::ExpiredContext { .. }
        | CertificateError::NotValidYet
        | CertificateError::NotValidYetContext { .. } => Fault::NotValidNow,
        CertificateError::UnknownIssuer | CertificateError::BadSignature => Fault::UnknownIssuer,
        CertificateError::Revoked => Fault::Revoked,
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            Fault::OtherName(error.to_string())
        }
        CertificateError::Other(OtherError(why)) if why.is::<NotPinned>() => Fault::NotPinned,
        CertificateError::Other(OtherError(why)) => {
            why.downcast_ref().map_or_else(|| Fault::Other(why.to_string()), from_fence)
        }
        _ => Fault::Other(error.to_string()),
    }
}

/// Converts a rejection by the client's incarnation fence.
fn from_fence(fenced: &Fenced) -> Fault {
    match fenced {
        Fenced::OtherCluster { found, known } => {
            Fault::OtherCluster { found: found.to_string(), known: known.to_string() }
        }
        Fenced::OldIncarnation { found, newest } => {
            Fault::OldIncarnation { found: found.get(), newest: newest.get() }
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic::{ConnectError, Status};

    use super::*;

    fn refusal(error: rustls::Error) -> Option<Refusal> {
        let error = io::Error::new(io::ErrorKind::InvalidData, error);
        Refusal::of("node:1", &Status::from_error(Box::new(ConnectError(Box::new(error)))))
    }

    #[test]
    fn refusal_names_the_node_side_cause_and_remedy() {
        for (error, says, hint) in [
            (
                rustls::Error::AlertReceived(AlertDescription::CertificateExpired),
                "node:1 refuses this caller's certificate: it has expired",
                "issue-certificate",
            ),
            (
                rustls::Error::AlertReceived(AlertDescription::UnknownCA),
                "node:1 refuses this caller's certificate: it was not issued by the caller CA",
                "issue-certificate",
            ),
            (
                rustls::Error::AlertReceived(AlertDescription::CertificateRevoked),
                "node:1 refuses this caller's certificate: it was revoked",
                "revoked the certificate",
            ),
            (
                rustls::Error::AlertReceived(AlertDescription::CertificateRequired),
                "node:1 refuses this caller's certificate: no certificate was presented",
                "call with a certificate",
            ),
            (
                rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer),
                "this client refuses the certificate of node:1: it does not chain to this \
                 client's root",
                "`root`",
            ),
            (
                rustls::Error::InvalidCertificate(CertificateError::NotValidYet),
                "this client refuses the certificate of node:1: it has expired, or is not valid \
                 yet, by this",
                "clocks",
            ),
        ] {
            let refusal = refusal(error).unwrap();
            assert!(refusal.to_string().starts_with(says), "{refusal}");
            assert!(refusal.way_out().contains(hint), "{}", refusal.way_out());
        }
    }

    #[test]
    fn other_failures_are_not_refusals() {
        for error in [
            rustls::Error::AlertReceived(AlertDescription::ProtocolVersion),
            rustls::Error::AlertReceived(AlertDescription::InternalError),
            rustls::Error::DecryptError,
        ] {
            assert_eq!(refusal(error), None);
        }
        let broken = io::Error::from(io::ErrorKind::ConnectionReset);
        assert_eq!(Refusal::of("node:1", &broken), None);
    }
}

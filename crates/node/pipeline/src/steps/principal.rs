//! The sender of a call, as the front end has verified it.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use twinkeep_audit::Text;
use twinkeep_audit::call::{self, PrincipalKind};
use twinkeep_core::access_key::AccessKeyId;
use twinkeep_core::id::{ClusterId, InstanceId};
use twinkeep_core::name::CallerName;
use twinkeep_core::state::Fault;
use twinkeep_net::budget::Account;
use twinkeep_net::{ConnectInfo, SpareSlot};
use twinkeep_pki::{Facts, Identity};

use super::bearer::{Bearer, LastToken};
use crate::error::Unauthenticated;
use crate::state::caller::Caller;
use crate::state::client_key::ParsedClientKey;
use crate::state::records::{Cached, Records};

/// The credential that a call comes with. The pipeline resolves it to a caller.
#[derive(Debug, Clone, Default)]
pub enum Principal {
    /// None.
    #[default]
    Anonymous,
    /// A client certificate that TLS has verified.
    Certificate(Facts),
    /// The signature of an AccessKey; see
    /// `Directory::authenticate`.
    AccessKey(Signed),
    /// The signature of a client key; see
    /// `Directory::authenticate_client_key`.
    ClientKey(ClientSigned),
    /// A bearer token, which the pipeline checks.
    Bearer(Bearer),
    /// A signature that was not accepted, and why.
    Rejected(&'static str),
}

/// Proof that a request was signed with an AccessKey.
#[derive(Debug, Clone)]
pub struct Signed {
    /// The AccessKey that signed the request.
    pub id: AccessKeyId,
    /// Its owner.
    pub caller: CallerName,
}

impl Signed {
    /// Returns the caller that owns the AccessKey.
    #[must_use]
    pub const fn caller(&self) -> &CallerName {
        &self.caller
    }
}

/// Proof that a request was signed with a client key.
#[derive(Clone)]
pub struct ClientSigned(pub Cached<ParsedClientKey>);

impl fmt::Debug for ClientSigned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClientSigned").field(&self.0.record.id).finish()
    }
}

/// The sender of a call.
#[derive(Debug, Clone, Default)]
pub struct Peer {
    /// The TCP peer; `None` on a local socket.
    pub remote: Option<SocketAddr>,
    /// Its credential.
    pub principal: Principal,
    /// A token that came with a client certificate.
    pub extra_token: Option<Bearer>,
    /// The instance that the TLS handshake named (SNI).
    pub instance: Option<InstanceId>,
    /// Set if the connection was opened over the port's limit.
    pub spare: Option<Arc<SpareSlot>>,
    /// The memory of its connection; `None` on a local socket.
    pub account: Option<Arc<Account>>,
    /// Shared by the requests of the connection.
    pub last_token: LastToken,
    /// The request, if it was sent to the Vault API.
    pub vault_request: Option<Arc<twinkeep_core::policy::VaultRequest>>,
}

impl From<&ConnectInfo> for Peer {
    fn from(info: &ConnectInfo) -> Self {
        Self {
            remote: Some(info.remote()),
            instance: info.instance(),
            spare: info.spare().cloned(),
            account: None,
            last_token: LastToken::for_connection(),
            vault_request: None,
            extra_token: None,
            principal: info.peer().cloned().map_or(Principal::Anonymous, Principal::Certificate),
        }
    }
}

impl Peer {
    /// Returns the sender of a request with this `authorization` header. Beside a client
    /// certificate, the header authenticates nobody, but it must not name another caller.
    #[must_use]
    pub fn with_authorization(
        self,
        header: Option<&[u8]>,
        connection: Option<&ConnectInfo>,
    ) -> Self {
        match (&self.principal, header) {
            (Principal::Anonymous, Some(header)) => Self {
                principal: Bearer::parse(header, connection, &self.last_token)
                    .map_or_else(Principal::Rejected, Principal::Bearer),
                ..self
            },
            (Principal::Certificate(_), Some(header)) => {
                Self { extra_token: Bearer::parse(header, None, &self.last_token).ok(), ..self }
            }
            _ => self,
        }
    }

    /// Returns the instance to which its token is confined. The token must have been checked.
    pub fn token_instance(&self) -> Option<InstanceId> {
        match &self.principal {
            Principal::Bearer(bearer) => *bearer.0.instance.get()?,
            _ => None,
        }
    }

    /// Returns a caller with the access that this credential gives it. A token must have been
    /// checked.
    pub fn access(&self, name: &CallerName, records: &Records) -> Result<Cached<Caller>, Fault> {
        let groups = match &self.principal {
            Principal::Bearer(bearer) => bearer.0.groups.lock().clone(),
            _ => None,
        };
        records.caller_in(name, self.token_instance(), groups.as_deref())
    }

    /// Returns the client certificate, if the peer presented one.
    pub const fn certificate(&self) -> Option<&Facts> {
        match &self.principal {
            Principal::Anonymous
            | Principal::AccessKey(_)
            | Principal::ClientKey(_)
            | Principal::Bearer(_)
            | Principal::Rejected(_) => None,
            Principal::Certificate(facts) => Some(facts),
        }
    }

    pub(super) const fn access_key(&self) -> Option<&AccessKeyId> {
        match &self.principal {
            Principal::AccessKey(signed) => Some(&signed.id),
            _ => None,
        }
    }

    /// Returns the caller, if the certificate is a currently valid caller certificate of this
    /// cluster. Checked for each message, since a connection may outlive its certificate.
    pub fn caller(
        &self,
        cluster: ClusterId,
        now_unix_s: u64,
    ) -> Result<CallerName, Unauthenticated> {
        let facts = match &self.principal {
            Principal::Anonymous | Principal::Bearer(_) => {
                return Err(Unauthenticated::NoCertificate);
            }
            Principal::Rejected(why) => return Err(Unauthenticated::Signature(why)),
            Principal::AccessKey(signed) => return Ok(signed.caller.clone()),
            Principal::ClientKey(signed) => return Ok(signed.0.record.access_point.clone()),
            Principal::Certificate(facts) => facts,
        };
        if facts.identity.cluster() != cluster {
            return Err(Unauthenticated::OtherCluster);
        }
        let Identity::Caller { name, .. } = &facts.identity else {
            return Err(Unauthenticated::NotACaller);
        };
        if !facts.valid_at(now_unix_s) {
            return Err(Unauthenticated::NotValidNow);
        }
        Ok(name.clone())
    }

    /// Returns the principal of an audit record.
    pub(crate) fn principal(&self, caller: Option<&CallerName>) -> call::Principal {
        let credential = match &self.principal {
            Principal::ClientKey(signed) => Some(signed.0.sha256),
            _ => self.certificate().map(|facts| facts.spki_sha256),
        };
        match caller {
            Some(name) => call::Principal {
                kind: PrincipalKind::Caller,
                name: Text::shared(name.to_shared()),
                credential,
            },
            None => {
                call::Principal { kind: PrincipalKind::Nobody, name: Text::new(""), credential }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use twinkeep_core::id::{Incarnation, NodeId};

    use super::*;

    const OURS: ClusterId = ClusterId::from_bytes([1; 16]);
    const OTHER: ClusterId = ClusterId::from_bytes([2; 16]);

    fn peer(identity: Identity) -> Peer {
        let certificate = Facts {
            identity,
            spki_sha256: [7; 32],
            generation: 0,
            is_final: false,
            not_before_unix: 100,
            not_after_unix: 200,
            serial: twinkeep_core::credential::Serial([1; 16]),
        };
        Peer { principal: Principal::Certificate(certificate), ..Peer::default() }
    }

    fn caller(cluster: ClusterId) -> Peer {
        peer(Identity::Caller { cluster, name: CallerName::parse("app").unwrap() })
    }

    #[test]
    fn only_a_valid_caller_certificate_of_this_cluster_names_a_caller() {
        assert_eq!(caller(OURS).caller(OURS, 150).unwrap().as_str(), "app");
        let node =
            Identity::Node { cluster: OURS, node: NodeId::FIRST, incarnation: Incarnation::FIRST };
        for (peer, now, refused) in [
            (Peer::default(), 150, Unauthenticated::NoCertificate),
            (peer(node), 150, Unauthenticated::NotACaller),
            (caller(OTHER), 150, Unauthenticated::OtherCluster),
            (caller(OURS), 99, Unauthenticated::NotValidNow),
            (caller(OURS), 201, Unauthenticated::NotValidNow),
        ] {
            assert_eq!(peer.caller(OURS, now), Err(refused));
        }
    }
}

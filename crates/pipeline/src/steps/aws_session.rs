//! The temporary credentials of AWS STS (ADR 99): who gets them, and how a request proves them.

use twinkeep_core::access::Permission;
use twinkeep_core::access_key::AccessKeyId;
use twinkeep_core::login::{Claims, LoginRole, Method, SESSION_TTL_S_MAX, SessionName, Via};
use twinkeep_proto::v1;
use zeroize::Zeroizing;

use super::login::{short_lived, source, unless_stale};
use super::{Bearer, Gate, Peer, Principal, Signed};
use crate::error::{CallError, Invalid, Unauthenticated};
use crate::parse::field;
use crate::ports::Freshness;
use crate::state::logins::mac_key;
use crate::state::records::Records;

/// One text for both causes, so that a caller learns nothing about another tenant's roles.
const NOT_TRUSTED: &str = "the role does not exist or does not name you as a source caller; see `twinkeep access login-role describe sts/NAME`";

/// The result of checking a request that is signed with temporary credentials.
#[derive(Debug)]
pub enum SessionCheck {
    /// The request can run with this principal.
    Valid(Principal, Box<Claims>),
    /// The signature is right, but every call with this principal fails, and says why.
    Refused(Principal),
    /// The session token is not authentic, or belongs to another AccessKey id.
    Unknown,
    /// The sender lacks the secret.
    WrongSignature,
}

impl Gate {
    /// Checks temporary credentials. `verify` checks the request's signature against the secret.
    /// Returns `None` if this node cannot tell, because it is sealed or its state may be old.
    pub fn check_session(
        &self,
        id: &AccessKeyId,
        session_token: &str,
        peer: &Peer,
        verify: impl FnOnce(&[u8]) -> bool,
    ) -> Option<SessionCheck> {
        let records = &self.caches.records;
        self.caches.logins.vault.generation()?;
        let key = mac_key(&*self.caches.logins.vault, records).ok()?;
        let claims = key
            .as_ref()
            .and_then(|key| key.verify_session(session_token))
            .filter(|claims| claims.access_key_id() == *id);
        let Some((key, claims)) = key.zip(claims) else {
            return (records.control().freshness() == Freshness::Fresh)
                .then_some(SessionCheck::Unknown);
        };
        if !verify(key.session_secret(session_token).as_bytes()) {
            return Some(SessionCheck::WrongSignature);
        }
        // The request continues with a bearer token that never leaves this node, so that every rule
        // for short-lived tokens applies to it.
        let bearer = Bearer::new(Zeroizing::new(key.issue(&claims)), None);
        match short_lived(&bearer.0, peer, &self.caches, self.clock.unix_ms()) {
            Ok(_) => Some(SessionCheck::Valid(Principal::Bearer(bearer), Box::new(claims))),
            Err(CallError::Unauthenticated(refusal)) => {
                bearer.0.refusal.get_or_init(|| refusal);
                Some(SessionCheck::Refused(Principal::Bearer(bearer)))
            }
            Err(_) => None,
        }
    }
}

/// Checks that the caller of an AccessKey may assume a role.
pub(super) fn assume(
    role: Option<LoginRole>,
    signed: &Signed,
    peer: &Peer,
    records: &Records,
) -> Result<(LoginRole, Via), CallError> {
    if records.caller(&signed.caller)?.denying_statement(Permission::Login, source(peer)).is_some()
    {
        return Err(CallError::DeniedByPolicy(Permission::Login));
    }
    let trusts = |role: &LoginRole| matches!(&role.settings.method, Method::Callers(all) if all.contains(&signed.caller));
    match (role.filter(trusts), records.control().freshness()) {
        (Some(role), _) => Ok((role, Via::AccessKey(signed.id.clone()))),
        (None, Freshness::Fresh) => Err(CallError::NeedsMoreAccess(NOT_TRUSTED)),
        (None, _) => Err(unless_stale(Unauthenticated::Signature(NOT_TRUSTED), records)),
    }
}

/// Returns the name of a new session, and its validity period in seconds.
pub(super) fn terms(
    wanted: &v1::AwsSession,
    role: &LoginRole,
) -> Result<(SessionName, u32), Invalid> {
    let settings = &role.settings;
    role.key
        .check_sts(settings)
        .map_err(|problem| Invalid::Text { field: "role", problem: problem.to_owned() })?;
    let max_s = match settings.max_ttl_s {
        0 => SESSION_TTL_S_MAX,
        max_s => max_s.min(SESSION_TTL_S_MAX),
    };
    if wanted.ttl_s > max_s {
        let problem = format!("this role's sessions last at most {max_s} seconds; ask for less");
        return Err(Invalid::Text { field: "aws_session.ttl_s", problem });
    }
    let ttl_s = if wanted.ttl_s == 0 { settings.ttl_s.min(max_s) } else { wanted.ttl_s };
    Ok((field::parse("aws_session.name", &wanted.name)?, ttl_s))
}

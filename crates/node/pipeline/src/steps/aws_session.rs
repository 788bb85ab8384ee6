//! The temporary credentials of AWS STS (ADR 99): who gets them, and how a request proves them.

use std::sync::Arc;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use twinkeep_core::access::Permission;
use twinkeep_core::access_key::AccessKeyId;
use twinkeep_core::login::{LoginRole, Method, SESSION_TTL_S_MAX, SessionName, Via};
use twinkeep_proto::v1;
use zeroize::Zeroizing;

use super::audit::PendingRecord;
use super::login::{short_lived, source, unless_stale};
use super::{Bearer, Gate, Peer, Principal, Proof, Signed};
use crate::error::{CallError, Invalid, Unauthenticated};
use crate::parse::field;
use crate::ports::Freshness;
use crate::state::Caches;
use crate::state::logins::{ShortLived, mac_key};
use crate::state::records::Records;
use crate::state::signing_keys::{Session, Signature, SignatureError};

/// One text for both causes, so that a caller learns nothing about another tenant's roles.
const NOT_TRUSTED: &str = "the role does not exist or does not name you as a source caller; see \
                           `twinkeep access login-role describe sts/NAME`";
const NO_LEADER: &str =
    "this node has not heard from a leader, so it cannot check your policies; call another node";

/// The sender of a request that is correctly signed with temporary credentials.
#[derive(Debug)]
pub struct SessionCheck {
    /// The principal of its calls.
    pub principal: Principal,
    /// `None` if the session is expired, revoked or not valid here. Every call then fails, and says
    /// why.
    pub token: Option<Arc<ShortLived>>,
}

impl Gate {
    /// Verifies a signature of temporary credentials.
    pub fn check_session(
        &self,
        id: &AccessKeyId,
        session_token: &str,
        peer: &Peer,
        signature: &Signature<'_>,
    ) -> Result<SessionCheck, SignatureError> {
        let Caches { records, signing_keys, logins, .. } = &*self.caches;
        if let Some(cached) = signing_keys.find(id, signature.scheme, records)
            && let Some(session) = &cached.session
            && verify_slices_are_equal(session.token.as_bytes(), session_token.as_bytes()).is_ok()
            && signature.matches(&cached.key)
        {
            return self.session_of(session.bearer.clone(), peer);
        }
        let origin = signing_keys.session_origin(records)?;
        let mac_key =
            mac_key(&*logins.custody, records).map_err(|_| SignatureError::Unavailable)?;
        let claims = mac_key
            .as_ref()
            .and_then(|key| key.verify_session(session_token))
            .filter(|claims| claims.access_key_id() == *id);
        let Some((mac_key, claims)) = mac_key.zip(claims) else {
            return Err(match records.control().freshness() {
                Freshness::Fresh => SignatureError::Unknown,
                _ => SignatureError::Unavailable,
            });
        };
        let key = signature.scheme.derive(mac_key.session_secret(session_token).as_bytes());
        if !signature.matches(&key) {
            return Err(SignatureError::Mismatch);
        }
        let bearer = Zeroizing::new(mac_key.issue(&claims));
        let checked = self.session_of(bearer.clone(), peer)?;
        if let Some(state) = checked.token.clone() {
            let session =
                Session { token: Zeroizing::new(session_token.to_owned()), bearer, state };
            signing_keys.keep_session((signature.scheme, key), session, origin, records);
        }
        Ok(checked)
    }

    /// The request continues with a bearer token that never leaves this node, so that every rule
    /// for short-lived tokens applies to it.
    fn session_of(
        &self,
        bearer: Zeroizing<String>,
        peer: &Peer,
    ) -> Result<SessionCheck, SignatureError> {
        let bearer = Bearer::new(&bearer);
        let known = short_lived(&bearer.0, peer, &self.caches, self.clock.unix_ms());
        let token = match known.map(|known| known.proof) {
            Ok(Proof::ShortLived(token)) => Some(token),
            Err(CallError::Unauthenticated(refusal)) => {
                bearer.0.refusal.get_or_init(|| refusal);
                None
            }
            _ => return Err(SignatureError::Unavailable),
        };
        Ok(SessionCheck { principal: Principal::Bearer(bearer), token })
    }
}

/// Checks that the caller of an AccessKey may assume a role.
pub(super) fn assume(
    role: Option<LoginRole>,
    signed: &Signed,
    record: &PendingRecord,
    records: &Records,
) -> Result<(LoginRole, Via), CallError> {
    let trusts = |role: &LoginRole| {
        matches!(
            &role.settings.method,
            Method::Callers(all) if all.contains(&signed.caller)
        )
    };
    let role = role.filter(trusts).ok_or_else(|| match records.control().freshness() {
        Freshness::Fresh => CallError::NeedsMoreAccess(NOT_TRUSTED),
        _ => unless_stale(Unauthenticated::Signature(NOT_TRUSTED), records),
    })?;
    // The caller's policies are not checked again when the session is used.
    if records.control().freshness() != Freshness::Fresh {
        return Err(Unauthenticated::Unverifiable(NO_LEADER).into());
    }
    let caller = records.caller_in(&signed.caller, None, None)?;
    if let Some(deny) = caller.binding.denies_login_to(role.key.instance, source(&record.peer)) {
        record.annotate(|fields| {
            fields.instance = Some(role.key.instance);
            fields.detail("login-role", &role.key);
            fields.denied_by(deny);
        });
        return Err(CallError::DeniedByPolicy(Permission::Login));
    }
    Ok((role, Via::AccessKey(signed.id.clone())))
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

//! Checks of a sender's credential outside a call's admission.

use std::time::Duration;

use twinkeep_core::login::RoleIdentity;
use twinkeep_core::name::CallerName;

use super::authenticate::Authenticated;
use super::gate::Gate;
use super::principal::{Peer, Principal};
use crate::error::{CallError, Unauthenticated};

impl Gate {
    pub(super) fn time_left(
        &self,
        authenticated: &Authenticated,
        peer: &Peer,
    ) -> Result<Duration, Unauthenticated> {
        if matches!(authenticated.holds(&self.caches.records), Ok(false)) {
            return Err(Unauthenticated::Signature(
                "the credential was revoked, its holder was offboarded, its CA was retired, or its \
                 JWT issuer has changed",
            ));
        }
        authenticated.time_left(peer, self.cluster, self.clock.unix_ms())
    }

    /// Tells whether a sender has a certificate that is not known to be revoked, or a valid bearer
    /// token. Its connection then counts against its caller. Unlike [`Self::accepts`], this has no
    /// effect on the call, which may wait for newer state.
    pub async fn has_valid_credential(&self, peer: &Peer) -> bool {
        let now_ms = self.clock.unix_ms();
        let Some(facts) = peer.certificate() else {
            let known = Authenticated::of(peer, &self.caches, self.cluster, now_ms).await;
            let known = known.and_then(|known| known.unless_offboarded(&self.caches.records));
            return known.map(|one| self.claim_connection(peer, &one.name, one.instance())).is_ok();
        };
        let id = twinkeep_core::credential::CredentialId::Certificate(facts.serial);
        let is_valid = !self.caches.records.is_revoked(id).is_ok_and(|is_revoked| *is_revoked);
        if is_valid && let Ok(name) = peer.caller(self.cluster, now_ms / 1000) {
            if matches!(self.caches.records.offboarded_until(&name), Ok((u64::MAX, _))) {
                return false;
            }
            self.claim_connection(peer, &name, None);
        }
        is_valid
    }

    /// Checks a credential ahead of its call. If a bearer token fails, so will the call, whatever
    /// happens in between.
    pub async fn accepts(&self, peer: &Peer) -> bool {
        peer.certificate().is_some() || self.bearer_caller(peer).await.is_some()
    }

    /// As [`Self::accepts`], for a bearer token only; returns its caller and its login role.
    pub async fn bearer_caller(&self, peer: &Peer) -> Option<(CallerName, Option<RoleIdentity>)> {
        let Principal::Bearer(bearer) = &peer.principal else { return None };
        let known = Authenticated::of(peer, &self.caches, self.cluster, self.clock.unix_ms()).await;
        let refusal = match known.and_then(|known| known.unless_offboarded(&self.caches.records)) {
            Ok(known) => {
                self.claim_connection(peer, &known.name, known.instance());
                return Some((known.name.clone(), known.role().cloned()));
            }
            Err(CallError::Unauthenticated(refusal)) => refusal,
            Err(_) => {
                Unauthenticated::Unverifiable("this node cannot read its state; call another node")
            }
        };
        bearer.0.refusal.get_or_init(|| refusal);
        None
    }
}

//! Refuses the credentials of offboarded callers and subjects (ADR 129).

use twinkeep_core::clock::UnixMs;
use twinkeep_core::credential::{Credential, CredentialId};
use twinkeep_core::name::CallerName;
use twinkeep_core::record::Record as _;
use twinkeep_core::state::Fault;

use super::AdmittedCall;
use super::authenticate::{Authenticated, Proof};
use crate::error::{CallError, Unauthenticated};
use crate::state::records::{Records, Stamped};

impl Authenticated {
    /// Returns the names that block the credential if they are offboarded.
    fn names(&self) -> impl Iterator<Item = &CallerName> {
        let holder = match &self.proof {
            Proof::Jwt(verified, _) => Some(&verified.holder),
            Proof::ShortLived(token) => token.claims.holder.as_ref(),
            _ => None,
        };
        let others = holder.into_iter().flat_map(|holder| &holder.names);
        [&self.name].into_iter().chain(others.filter(|name| **name != self.name))
    }

    /// Returns the stamp of the offboardings, unless one blocks the credential.
    fn clearance(&self, records: &Records) -> Result<Option<Stamped>, Fault> {
        // The other credentials were revoked one by one, or are the identity provider's.
        let issued_ms = match &self.proof {
            Proof::ShortLived(token) => token.claims.issued_ms,
            _ => UnixMs::MAX - 1,
        };
        let mut earliest = None;
        for name in self.names() {
            let (until_ms, stamp) = records.offboarded_until(name)?;
            if issued_ms < until_ms || self.is_unrecorded_before(until_ms, records)? {
                return Ok(None);
            }
            earliest.get_or_insert(stamp);
        }
        Ok(earliest)
    }

    /// Tells whether it is an older certificate that an offboarding could not revoke, such as the
    /// one from `init`. A recorded certificate does not depend on the clock of its issuer.
    fn is_unrecorded_before(&self, until_ms: UnixMs, records: &Records) -> Result<bool, Fault> {
        let Proof::Certificate(serial, _, issued) = &self.proof else { return Ok(false) };
        let id = CredentialId::Certificate(*serial);
        Ok(issued.at_ms < until_ms && Credential::load(&*records.control().view(), &id)?.is_none())
    }

    pub(super) fn unless_offboarded(mut self, records: &Records) -> Result<Self, CallError> {
        self.cleared = Some(self.clearance(records)?.ok_or(Unauthenticated::Offboarded)?);
        Ok(self)
    }

    pub(super) fn is_offboarded(&self, records: &Records) -> Result<bool, Fault> {
        let is_current = self.cleared.is_some_and(|stamp| stamp.holds(&**records.control()));
        Ok(!is_current && self.clearance(records)?.is_none())
    }
}

impl AdmittedCall {
    /// Tells whether offboarding a name would block this call's own credential.
    pub fn is_known_as(&self, name: &CallerName) -> bool {
        self.authenticated.names().any(|own| own == name)
    }
}

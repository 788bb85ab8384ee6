//! Finds the callers that depend on the CA generation that does not issue.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use twinkeep_core::clock::UnixMs;
use twinkeep_core::credential::{Credential, CredentialId};
use twinkeep_core::name::CallerName;
use twinkeep_core::record::Record as _;
use twinkeep_core::state::Fault;

use super::Cluster;

/// Credentials that are read before other tasks get to run.
const PAGE: usize = 256;
/// A certificate's creation time is rounded down to a second.
const CREATED_RESOLUTION_MS: u64 = 1000;

/// Why a caller depends on the other generation.
#[derive(Debug, Default)]
pub(super) struct Dependence {
    /// Its last use of such a certificate on this node, or 0.
    pub(super) last_used_ms: UnixMs,
    /// Whether all its valid recorded certificates are of that generation.
    pub(super) needs_certificate: bool,
}

/// The valid recorded certificates of the two generations.
#[derive(Default)]
struct Recorded {
    with_other: BTreeSet<CallerName>,
    with_issuing: BTreeSet<CallerName>,
    /// When each chain of renewals last got a certificate of the issuing generation.
    renewed_ms: HashMap<CredentialId, UnixMs>,
}

impl Cluster {
    /// Returns the callers that may fail once generation `other` is no longer trusted.
    pub(super) async fn old_callers(
        &self,
        issuing: u32,
        other: u32,
    ) -> Result<BTreeMap<CallerName, Dependence>, Fault> {
        let now_ms = self.clock.unix_ms();
        let recorded = self.recorded_certificates(issuing, other, now_ms).await?;
        let mut callers = BTreeMap::<CallerName, Dependence>::new();
        for caller in recorded.with_other.difference(&recorded.with_issuing) {
            callers.entry(caller.clone()).or_default().needs_certificate = true;
        }
        for used in self.caches.old_callers.recent(other, now_ms) {
            let id = CredentialId::Certificate(used.serial);
            let record = Credential::load(&*self.changes.control().view(), &id)?;
            let is_revoked = record.as_ref().is_some_and(|record| record.revoked_ms.is_some());
            // The call that renews a certificate is itself a use of it.
            let renewed_ms = recorded.renewed_ms.get(&record.map_or(id, |record| record.chain()));
            let is_renewed = renewed_ms
                .is_some_and(|at_ms| used.at_ms < at_ms.saturating_add(CREATED_RESOLUTION_MS));
            if !is_revoked && !is_renewed {
                let dependence = callers.entry(used.caller).or_default();
                dependence.last_used_ms = dependence.last_used_ms.max(used.at_ms);
            }
        }
        Ok(callers)
    }

    async fn recorded_certificates(
        &self,
        issuing: u32,
        other: u32,
        now_ms: UnixMs,
    ) -> Result<Recorded, Fault> {
        let (mut recorded, mut from) = (Recorded::default(), Vec::<u8>::new());
        loop {
            let page =
                Credential::list(&*self.changes.control().view(), Credential::PREFIX, &from, PAGE)?;
            let Some(last) = page.last() else { return Ok(recorded) };
            from = last.own_row();
            from.push(0);
            for credential in page {
                let chain = credential.chain();
                let Credential {
                    id: CredentialId::Certificate(_),
                    details: Some(details),
                    revoked_ms: None,
                } = credential
                else {
                    continue;
                };
                if details.expires_ms < now_ms {
                    continue;
                }
                let generation = details.generation.unwrap_or(0);
                if generation == issuing {
                    let renewed_ms = recorded.renewed_ms.entry(chain).or_default();
                    *renewed_ms = details.created_ms.max(*renewed_ms);
                    recorded.with_issuing.insert(details.caller);
                } else if generation == other {
                    recorded.with_other.insert(details.caller);
                }
            }
            tokio::task::yield_now().await;
        }
    }
}

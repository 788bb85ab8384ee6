//! DescribeCas and RotateCa.

use std::time::Duration;

use twinkeep_core::ca::{self, CaChange, CaEdit, CaRecord, CaRefusal, CaSet};
use twinkeep_core::clock::UnixMs;
use twinkeep_core::outcome::Refusal;
use twinkeep_core::record::Record as _;
use twinkeep_pipeline::change::{Done, Effect};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::OLD_CALLERS_LISTED_MAX;
use twinkeep_pipeline::{AdmittedCall, Handle, Proof, deadline, operation as op};
use twinkeep_pki::certificate::{created_ms, end_unix};
use twinkeep_pki::pem;
use twinkeep_proto::v1::{self, CaPhase, CaStep};

use super::Cluster;
use crate::handlers::convert;

const NO_STEP: Invalid =
    Invalid::Missing { field: "step", hint: "give START, SWITCH, SWITCH_BACK, RETIRE or CANCEL" };

/// The trusted generations.
struct Trusted {
    issuing: CaSet,
    other: Option<CaSet>,
}

impl Trusted {
    fn phase(&self) -> CaPhase {
        match &self.other {
            None => CaPhase::Idle,
            Some(other) if other.generation > self.issuing.generation => CaPhase::Trusting,
            Some(_) => CaPhase::Switched,
        }
    }

    fn endpoint_roots_pem(&self) -> String {
        std::iter::once(&self.issuing).chain(&self.other).map(endpoint_root_pem).collect()
    }
}

fn endpoint_root_pem(set: &CaSet) -> String {
    pem::certificates(&[set.roots.endpoint.clone().into()])
}

/// Returns when a generation expires. Its three CAs have the same validity.
fn end_ms(set: &CaSet) -> Option<UnixMs> {
    let end_s = end_unix(&set.roots.node.as_slice().into()).ok()?;
    Some(end_s.saturating_mul(1000))
}

fn described(set: &CaSet) -> v1::CaGeneration {
    v1::CaGeneration {
        generation: set.generation,
        not_after_unix_ms: end_ms(set).unwrap_or(0),
        endpoint_root_pem: endpoint_root_pem(set),
    }
}

impl Handle<op::DescribeCas> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        _: &v1::DescribeCasRequest,
    ) -> Result<v1::DescribeCasResponse, CallError> {
        call.on_cluster()?;
        let trusted = self.trusted_cas()?;
        let callers = match &trusted.other {
            Some(other) => self.old_callers(trusted.issuing.generation, other.generation).await?,
            None => Default::default(),
        };
        let more_old_callers = callers.len() > OLD_CALLERS_LISTED_MAX;
        let listed = callers.into_iter().take(OLD_CALLERS_LISTED_MAX);
        let old_callers = listed.map(|(caller, dependence)| v1::OldCaller {
            caller: caller.to_string(),
            last_used_unix_ms: dependence.last_used_ms,
            needs_certificate: dependence.needs_certificate,
        });
        Ok(v1::DescribeCasResponse {
            phase: trusted.phase().into(),
            issuing: Some(described(&trusted.issuing)),
            other: trusted.other.as_ref().map(described),
            endpoint_roots_pem: trusted.endpoint_roots_pem(),
            node_id: self.cluster.status().node.get(),
            endpoint_generation: self.cluster.diagnose().endpoint_generation,
            old_callers: old_callers.collect(),
            more_old_callers,
            state_index: 0,
        })
    }
}

impl Handle<op::RotateCa> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::RotateCaRequest,
    ) -> Result<v1::RotateCaResponse, CallError> {
        call.on_cluster()?;
        let lifetime =
            ca::lifetime(request.lifetime_days).map_err(|range| Invalid::OutOfRange {
                field: "lifetime_days",
                number: request.lifetime_days.into(),
                range,
            })?;
        self.changes.still_allowed(call).await?;
        let control = self.changes.control();
        control.catch_up(call.deadline()).await?;
        let (changed, reached) = loop {
            // Read first: if the generations below are newer, the revision no longer matches.
            let record = CaRecord::load(&*control.view(), &())?;
            let last = record.as_ref().map_or(0, |record| record.last);
            let Some(edit) = self.ca_edit(call, request, last, lifetime).await? else {
                break (false, control.acknowledged(call.deadline()).await?);
            };
            let change = CaChange { edit, expected: record.map(|record| record.revision) };
            let done = self.changes.propose(call, None, change.into()).await?;
            let (Done::Applied(_, reached) | Done::Refused(_, reached)) = done;
            self.changes.caught_up(call, reached).await?;
            let is_conflict = matches!(done, Done::Refused(Refusal::RevisionMismatch { .. }, _));
            if !is_conflict || deadline::now() >= call.deadline() {
                break (true, done.applied()?.1);
            }
            call.audit_record().retried();
        };
        let Effect { effective_everywhere, pending_in } = match request.step() {
            // Also without a change, because an earlier attempt may have ended before its barrier.
            CaStep::Retire | CaStep::Cancel => {
                self.changes.everywhere_for_all_keys(call, reached).await?
            }
            _ => Effect::EVERYWHERE,
        };
        let trusted = self.trusted_cas()?;
        Ok(v1::RotateCaResponse {
            phase: trusted.phase().into(),
            issuing_generation: trusted.issuing.generation,
            endpoint_roots_pem: trusted.endpoint_roots_pem(),
            changed,
            effective_everywhere,
            pending_in,
            durability: convert::durability(reached),
            state_index: reached.index,
        })
    }
}

impl Cluster {
    fn trusted_cas(&self) -> Result<Trusted, CallError> {
        let cluster = self.changes.cluster()?;
        let mut sets = ca::trusted(&*self.changes.control().view(), &cluster)?.into_iter();
        let issuing = sets.next().ok_or_else(|| CallError::Missing("the CAs".to_owned()))?;
        Ok(Trusted { issuing, other: sets.next() })
    }

    /// Returns the edit that takes the requested step; `None` if its result already holds. `last`
    /// is the highest generation so far.
    async fn ca_edit(
        &self,
        call: &AdmittedCall,
        request: &v1::RotateCaRequest,
        last: u32,
        lifetime: Duration,
    ) -> Result<Option<CaEdit>, CallError> {
        let trusted = self.trusted_cas()?;
        let is_switched = trusted.phase() == CaPhase::Switched;
        let Trusted { issuing, other } = trusted;
        match (request.step(), other, is_switched) {
            (CaStep::Unspecified, ..) => Err(NO_STEP.into()),
            (CaStep::Start | CaStep::SwitchBack, Some(_), false)
            | (CaStep::Switch, Some(_), true)
            | (CaStep::Retire | CaStep::Cancel, None, _) => Ok(None),
            (CaStep::Start, None, _) => {
                let view = self.changes.control().view();
                let (set, keys) = self.issuer.new_cas(&*view, last.saturating_add(1), lifetime)?;
                let first_created_ms =
                    created_ms(&issuing.roots.node).unwrap_or_else(|| self.clock.unix_ms());
                Ok(Some(CaEdit::Start { set, keys, first_created_ms }))
            }
            (CaStep::Switch, Some(other), false) | (CaStep::SwitchBack, Some(other), true) => {
                if end_ms(&other).is_some_and(|end_ms| end_ms <= self.clock.unix_ms()) {
                    return Err(CallError::CaPhase(
                        "the other CAs have expired; retire or cancel them, and start a new \
                         rotation",
                    ));
                }
                Ok(Some(CaEdit::Swap))
            }
            (CaStep::Retire, Some(other), true) | (CaStep::Cancel, Some(other), false) => {
                self.check_ca_unused(call, issuing.generation, other.generation, request.force)
                    .await?;
                Ok(Some(CaEdit::DropOther))
            }
            (CaStep::Start, Some(_), true) => Err(Refusal::from(CaRefusal::InProgress).into()),
            (CaStep::Switch | CaStep::SwitchBack, None, _) => {
                Err(Refusal::from(CaRefusal::NotStarted).into())
            }
            (CaStep::Retire, Some(_), false) => Err(CallError::CaPhase(
                "the old CAs still issue certificates; run `twinkeep cluster rotate-ca switch` \
                 first",
            )),
            (CaStep::Cancel, Some(_), true) => Err(CallError::CaPhase(
                "the new CAs issue certificates; run `twinkeep cluster rotate-ca switch --back` \
                 first",
            )),
        }
    }

    /// Refuses to drop a generation that this call or, unless forced, another caller depends on.
    async fn check_ca_unused(
        &self,
        call: &AdmittedCall,
        issuing: u32,
        other: u32,
        force: bool,
    ) -> Result<(), CallError> {
        if matches!(call.credential().0, Proof::Certificate(_, _, by) if by.generation == other) {
            return Err(CallError::OwnLockout(
                "the certificate of this call would no longer be trusted; renew it first with \
                 `twinkeep access renew-certificate`",
            ));
        }
        if force {
            return Ok(());
        }
        match self.old_callers(issuing, other).await?.into_keys().next() {
            Some(caller) => Err(CallError::OldCertificatesInUse(caller)),
            None => Ok(()),
        }
    }
}

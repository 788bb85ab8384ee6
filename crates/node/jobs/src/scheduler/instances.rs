//! Scheduled work on instances: auto-renewal and release. The instance table finds those that
//! are due.

use std::sync::Arc;
use std::time::Duration;

use metrics::counter;
use tokio::time::sleep;
use twinkeep_api::maintenance::{propose, random_id, renewed, show_metrics};
use twinkeep_audit::call::ATTEMPTED;
use twinkeep_core::clock::{UnixMs, now_ms};
use twinkeep_core::id::RequestId;
use twinkeep_core::instance::{InstanceChange, InstanceEdit, Release, Terms};
use twinkeep_core::lifecycle::DAY_MS;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::InstanceRecord;
use twinkeep_core::state::Fault;
use twinkeep_pipeline::Actor;
use twinkeep_pipeline::change::unexpected_outcome;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::metrics::SCHEDULED_TASKS_TOTAL;

use super::Scheduler;

const INTERVAL: Duration = Duration::from_secs(3);
/// How long before its end date an instance is renewed automatically.
const RENEW_BEFORE_MS: u64 = 7 * DAY_MS;
const RENEW: &str = "renew-instance";
const RELEASE: &str = "release-instance";

fn is_renewal_due(terms: Terms, now: UnixMs) -> bool {
    terms.auto_renew_months.is_some()
        && terms.expires_ms.is_some_and(|at_ms| at_ms <= now + RENEW_BEFORE_MS)
}

impl Scheduler {
    pub(crate) async fn run_instance_tasks(&self) {
        let count =
            |task, outcome| counter!(SCHEDULED_TASKS_TOTAL, "task" => task, "outcome" => outcome);
        // Registered at zero, so that an alert sees the first failure as an increase.
        [RENEW, RELEASE].into_iter().for_each(|task| count(task, "failed").increment(0));
        loop {
            // A store that fails stops the node.
            drop(self.show_instance_metrics());
            let due = self.due_instances().unwrap_or_default();
            for instance in due {
                let (id, settings) = (instance.id, &instance.settings);
                let (task, result) = match (settings.release, settings.terms.auto_renew_months) {
                    (Some(_), _) if !instance.is_released() && self.is_leader() => {
                        (RELEASE, self.release(InstanceRecord::clone(&instance)).await)
                    }
                    (None, Some(months)) if self.is_leader() => {
                        (RENEW, self.renew(&instance, months).await)
                    }
                    _ => continue,
                };
                match result {
                    Ok(true) => count(task, "done").increment(1),
                    // The next pass sees whether work is left.
                    Ok(false)
                    | Err(
                        CallError::Refused(
                            Refusal::RevisionMismatch { .. } | Refusal::Lifecycle(_),
                        )
                        | CallError::Control(_)
                        | CallError::ConcurrentChange,
                    ) => {}
                    Err(error) => {
                        tracing::warn!(
                            instance = %id,
                            task,
                            %error,
                            "scheduled work failed and will be retried"
                        );
                        count(task, "failed").increment(1);
                    }
                }
            }
            sleep(INTERVAL).await;
        }
    }

    fn show_instance_metrics(&self) -> Result<(), Fault> {
        let instances = self.ports.instances.current()?;
        show_metrics(&self.caches, &instances, self.ports.clock.unix_ms())
    }

    /// Returns the instances whose renewal or release is due, if this node is the leader.
    fn due_instances(&self) -> Result<Vec<Arc<InstanceRecord>>, Fault> {
        if !self.is_leader() {
            return Ok(Vec::new());
        }
        let now = now_ms(&*self.ports.control.view())?;
        self.ports.instances.select(|instance| match instance.settings.release {
            Some(Release::Pending(at_ms)) => at_ms <= now,
            Some(Release::Running(_)) => true,
            Some(Release::Done(_)) => false,
            None => is_renewal_due(instance.settings.terms, now),
        })
    }

    async fn edit_instance(
        &self,
        instance: &InstanceRecord,
        edit: InstanceEdit,
    ) -> Result<InstanceRecord, CallError> {
        match propose(
            &self.ports,
            InstanceChange::Edit { instance: instance.id, edit, expected: instance.revision },
        )
        .await?
        {
            Applied::Instance(instance) => Ok(*instance),
            other => Err(unexpected_outcome(other)),
        }
    }

    /// Returns whether it was due.
    async fn renew(&self, instance: &InstanceRecord, months: u32) -> Result<bool, CallError> {
        let (terms, now) = (instance.settings.terms, now_ms(&*self.ports.control.view())?);
        if !is_renewal_due(terms, now) {
            return Ok(false);
        }
        self.edit_instance(instance, InstanceEdit::SetTerms(renewed(terms, months, now)?)).await?;
        Actor::cluster(RequestId::from_bytes(random_id()?))
            .record_instance_task(&self.ports, instance.id, "ScheduledRenewal", "OK")
            .await?;
        Ok(true)
    }

    /// Takes all steps that are possible now. Returns whether the release has finished.
    async fn release(&self, mut instance: InstanceRecord) -> Result<bool, CallError> {
        let (actor, id) = (Actor::cluster(RequestId::from_bytes(random_id()?)), instance.id);
        let record =
            |outcome| actor.record_instance_task(&self.ports, id, "ScheduledRelease", outcome);
        loop {
            let is_due = instance.is_release_due(&*self.ports.control.view())?;
            if !is_due {
                break;
            }
            if instance.settings.pending_release_ms().is_some() {
                if instance.hsm.is_some()
                    && instance.status == twinkeep_core::record::InstanceStatus::Disconnected
                {
                    tracing::warn!(
                        instance = %id,
                        "the instance is released while disconnected, so its keys stay in the HSM"
                    );
                }
                // First, because this node may fail before it learns the outcome.
                record(ATTEMPTED).await?;
            }
            instance = self.edit_instance(&instance, InstanceEdit::ContinueRelease).await?;
        }
        if instance.is_released() {
            tracing::info!(instance = %id, "an instance was released");
            record("OK").await?;
        }
        Ok(instance.is_released())
    }
}

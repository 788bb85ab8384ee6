//! Retires key versions as their keys' rules say, and destroys those that are due (ADR 132).

use tokio::time::sleep;
use twinkeep_api::maintenance::{AgedVersions, collect_uses, propose, random_id};
use twinkeep_audit::call::ATTEMPTED;
use twinkeep_core::clock::now_ms;
use twinkeep_core::id::{KeyId, KeyVersionNumber, RequestId};
use twinkeep_core::lifecycle::{
    Hold, LifecycleChange, LifecycleEdit, Retire, Retired, Task, VersionChange,
};
use twinkeep_core::outcome::Applied;
use twinkeep_core::record::{KeyRecord, Record as _};
use twinkeep_pipeline::Actor;
use twinkeep_pipeline::change::unexpected_outcome;
use twinkeep_pipeline::error::CallError;

use super::{INTERVAL, Scheduler, count};

/// How often the rules are applied, by the replicated clock.
const RULES_EVERY_MS: u64 = 600_000;
/// Most versions of one key that a pass retires.
const VERSIONS_MAX: usize = 256;

impl Scheduler {
    pub(crate) async fn retire_versions(&self) {
        let task = Task::RetireVersions;
        let (done, failed) = (count(task.as_str(), "done"), count(task.as_str(), "failed"));
        let mut last_ms = 0;
        loop {
            sleep(INTERVAL).await;
            let now = now_ms(&*self.ports.control.view()).unwrap_or(last_ms);
            // A hold means that the clock or the state is in doubt.
            if now.abs_diff(last_ms) < RULES_EVERY_MS
                || !self.is_leader()
                || self.load::<Hold>().is_some()
            {
                continue;
            }
            last_ms = now;
            let (mut after, mut collection) = (None, None);
            while let Some(page) = self.next_due(task, after.as_ref()) {
                after = page.last().copied();
                for due in page {
                    match Box::pin(self.apply_rule(due.key, &mut collection)).await {
                        Ok(has_retired) => done.increment(has_retired.into()),
                        Err(CallError::Refused(_) | CallError::Control(_)) => {}
                        Err(error) => {
                            tracing::warn!(key = %due.key, %error, "a retirement rule failed");
                            failed.increment(1);
                        }
                    }
                    tokio::task::yield_now().await;
                }
            }
        }
    }

    /// Tells whether any version was retired. The first key that needs a `collection` starts it.
    async fn apply_rule(&self, id: KeyId, collection: &mut Option<u64>) -> Result<bool, CallError> {
        let control = &self.ports.control;
        let Some(key) = KeyRecord::load(&*control.view(), &id)? else { return Ok(false) };
        let Some(aged) = AgedVersions::of(&*control.view(), &key)? else { return Ok(false) };
        let collection = match *collection {
            Some(started) => started,
            None => *collection.insert(collect_uses(&self.ports, &self.caches).await?.collection),
        };
        let unused = aged.unused(&*control.view(), collection)?;
        let numbers: Vec<_> = unused.iter().take(VERSIONS_MAX).map(|one| one.number).collect();
        if numbers.is_empty() {
            return Ok(false);
        }
        self.propose_retirement(&key, Retire::ByRule(numbers.clone())).await?;
        let rule = key.lifecycle.retirement.rule;
        let operation = match rule.map(|rule| rule.change(key.lifecycle.protected)) {
            Some(VersionChange::ScheduleDestruction(_)) => "RuleSchedulesVersionDestruction",
            _ => "RuleDisablesVersion",
        };
        let actor = Actor::cluster(RequestId::from_bytes(random_id()?));
        actor.record_versions(&self.ports, &key, operation, &numbers, "OK").await?;
        Ok(true)
    }

    pub(super) async fn destroy_versions(
        &self,
        key: &KeyRecord,
        actor: &Actor,
    ) -> Result<(), CallError> {
        let (ports, operation) = (&self.ports, "ScheduledVersionDestruction");
        let now = now_ms(&*ports.control.view())?;
        let is_due = |number: &KeyVersionNumber| {
            let state = key.lifecycle.retirement.state(*number);
            matches!(state, Some(Retired::PendingDestruction(at_ms)) if at_ms <= now)
        };
        let all: Vec<_> =
            self.caches.records.versions(key.id)?.iter().map(|one| one.number).collect();
        let due: Vec<_> = all.iter().copied().filter(is_due).collect();
        // First, because this node may fail before it learns the outcome.
        actor.record_versions(ports, key, operation, &due, ATTEMPTED).await?;
        let after = self.propose_retirement(key, Retire::DestroyDue).await?.lifecycle.retirement;
        let destroyed: Vec<_> =
            all.into_iter().filter(|one| after.state(*one) == Some(Retired::Destroyed)).collect();
        tracing::info!(key = %key.id, count = destroyed.len(), "key versions were destroyed");
        actor.record_versions(ports, key, operation, &destroyed, "OK").await
    }

    async fn propose_retirement(
        &self,
        key: &KeyRecord,
        retire: Retire,
    ) -> Result<Box<KeyRecord>, CallError> {
        let (edit, expected) = (LifecycleEdit::Retire(retire), key.revision);
        match propose(&self.ports, LifecycleChange::Edit { key: key.id, edit, expected }).await? {
            Applied::Key(key) => Ok(key),
            other => Err(unexpected_outcome(other)),
        }
    }
}

//! Deletes secrets whose recovery window has ended.

use futures::future::join_all;
use metrics::counter;
use tokio::time::sleep;
use twinkeep_api::maintenance::{propose, random_id};
use twinkeep_audit::call::ATTEMPTED;
use twinkeep_core::clock::now_ms;
use twinkeep_core::id::RequestId;
use twinkeep_core::lifecycle::Hold;
use twinkeep_core::secret::{Precondition, SecretChange, SecretDue, SecretEdit};
use twinkeep_pipeline::Actor;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::metrics::SCHEDULED_TASKS_TOTAL;

use super::{CONCURRENCY, INTERVAL, Scheduler};

impl Scheduler {
    pub(crate) async fn delete_secrets(&self) {
        let count = |outcome| {
            counter!(
                SCHEDULED_TASKS_TOTAL,
                "task" => "delete-secret",
                "outcome" => outcome
            )
        };
        let (done, failed) = (count("done"), count("failed"));
        loop {
            let results = join_all(
                self.due_secrets().into_iter().flatten().map(|due| self.delete_secret(due)),
            )
            .await;
            if results.is_empty() || results.iter().any(Result::is_err) {
                sleep(INTERVAL).await;
            }
            for result in results {
                match result {
                    Ok(()) => done.increment(1),
                    // The secret or the leader changed meanwhile. The next pass sees whether work
                    // is left.
                    Err(
                        CallError::Refused(_) | CallError::Control(_) | CallError::ConcurrentChange,
                    ) => {}
                    Err(error) => {
                        tracing::warn!(
                            %error,
                            "the deletion of a secret failed and will be retried"
                        );
                        failed.increment(1);
                    }
                }
            }
        }
    }

    fn due_secrets(&self) -> Option<Vec<SecretDue>> {
        if !self.is_leader() || self.load::<Hold>().is_some() {
            return None;
        }
        let view = self.ports.control.view();
        let (now, mut due) = (now_ms(&*view).ok()?, SecretDue::first(&*view, CONCURRENCY).ok()?);
        due.retain(|due| due.at_ms <= now);
        Some(due)
    }

    async fn delete_secret(
        &self,
        SecretDue { instance, name, .. }: SecretDue,
    ) -> Result<(), CallError> {
        let secret =
            self.caches.records.secret(instance, &name)?.ok_or(CallError::ConcurrentChange)?;
        let actor = Actor::cluster(RequestId::from_bytes(random_id()?));
        // First, because this node may fail before it learns the outcome.
        actor.record_secret_deletion(&self.ports, &secret, ATTEMPTED).await?;
        let expected = (secret.origin, secret.revision);
        propose(
            &self.ports,
            SecretChange::Edit {
                instance,
                name,
                expected,
                precondition: Precondition::default(),
                edit: SecretEdit::DeleteDue,
            },
        )
        .await?;
        actor.record_secret_deletion(&self.ports, &secret, "OK").await
    }
}

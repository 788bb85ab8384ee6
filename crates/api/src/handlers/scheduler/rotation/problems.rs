//! The rotations that need attention, for metrics and `doctor`.

use std::collections::BTreeSet;
use std::time::Duration;

use metrics::gauge;
use tokio::time::sleep;
use twinkeep_core::clock::UnixMs;
use twinkeep_core::secret::RotationDue;
use twinkeep_pipeline::AdmittedCall;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::metrics::ROTATION_PROBLEM_SECRETS;
use twinkeep_proto::v1;

use super::{Scheduler, entries_until};

const REPORT_EVERY: Duration = Duration::from_secs(10);
/// Longer than the default grace period, which a rotation waits out after the loss of a node.
const OVERDUE_AFTER_MS: u64 = 2 * 3_600_000;
/// Most instances and secrets that a diagnosis names for one problem.
const NAMED_MAX: usize = 20;

/// Tells whether a secret has a problem at a time.
type Test = fn(&RotationDue, UnixMs) -> bool;

const PROBLEMS: [(&str, Test); 3] = [
    ("failing", |entry, _| entry.is_failing),
    ("paused", |entry, _| entry.is_paused),
    ("overdue", |entry, now| {
        now.saturating_sub(entry.at_ms.max(entry.changed_ms)) > OVERDUE_AFTER_MS
    }),
];

impl Scheduler {
    /// Runs on every node, so that the alerts do not depend on a leader.
    pub(in super::super) async fn report_rotation_problems(&self) {
        loop {
            // A store that fails stops the node.
            let entries =
                entries_until(&*self.ports.control, UnixMs::MAX).await.unwrap_or_default();
            let now = self.ports.clock.unix_ms();
            for (kind, applies) in PROBLEMS {
                let count = entries.iter().filter(|entry| applies(entry, now)).count();
                gauge!(ROTATION_PROBLEM_SECRETS, "problem" => kind).set(count as f64);
            }
            drop(entries);
            sleep(REPORT_EVERY).await;
        }
    }
}

/// Returns the problems that some secret has. An operator may not list secrets, and sees only their
/// instances.
pub(crate) async fn rotation_problems(
    call: &AdmittedCall,
    now: UnixMs,
) -> Result<Vec<v1::RotationProblem>, CallError> {
    let entries = entries_until(&**call.records().control(), UnixMs::MAX).await?;
    let mut problems = Vec::new();
    for (kind, applies) in PROBLEMS {
        let affected: Vec<_> = entries.iter().filter(|entry| applies(entry, now)).collect();
        let instances: BTreeSet<_> = affected.iter().map(|entry| entry.instance).collect();
        let mut secrets = Vec::new();
        for RotationDue { instance, name, .. } in affected.iter().take(NAMED_MAX) {
            if call.records().secret(*instance, name)?.is_some_and(|secret| call.may_list(&secret))
            {
                secrets.push(format!("{instance}/{name}"));
            }
        }
        problems.push(v1::RotationProblem {
            kind: kind.to_owned(),
            count: affected.len() as u64,
            instance_ids: instances.iter().take(NAMED_MAX).map(ToString::to_string).collect(),
            secrets,
        });
    }
    problems.retain(|problem| problem.count > 0);
    Ok(problems)
}

//! The rotations that need attention, for metrics and `doctor`.

use std::collections::BTreeSet;

use twinkeep_core::clock::UnixMs;
use twinkeep_core::secret::RotationDue;
use twinkeep_core::state::Fault;
use twinkeep_pipeline::AdmittedCall;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::ports::ControlPlane;
use twinkeep_pipeline::state::page::records_after;
use twinkeep_proto::v1;

/// Index entries that are read before other work gets to run.
const CHUNK: usize = 64;
/// Longer than the default grace period, which a rotation waits out after the loss of a node.
const OVERDUE_AFTER_MS: u64 = 2 * 3_600_000;
/// Most instances and secrets that a diagnosis names for one problem.
const NAMED_MAX: usize = 20;

/// Tells whether a secret has a problem at a time.
type Test = fn(&RotationDue, UnixMs) -> bool;

/// The kinds of problem, each with its name.
pub const ROTATION_PROBLEMS: [(&str, Test); 3] = [
    ("failing", |entry, _| entry.is_failing),
    ("paused", |entry, _| entry.is_paused),
    ("overdue", |entry, now| {
        now.saturating_sub(entry.at_ms.max(entry.changed_ms)) > OVERDUE_AFTER_MS
    }),
];

/// Returns the problems that some secret has. An operator may not list secrets, and sees only their
/// instances.
pub(crate) async fn rotation_problems(
    call: &AdmittedCall,
    now: UnixMs,
) -> Result<Vec<v1::RotationProblem>, CallError> {
    let entries = rotations_until(&**call.records().control(), UnixMs::MAX).await?;
    let mut problems = Vec::new();
    for (kind, applies) in ROTATION_PROBLEMS {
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

/// Reads the index of due rotations up to a time.
pub async fn rotations_until(
    control: &dyn ControlPlane,
    until_ms: UnixMs,
) -> Result<Vec<RotationDue>, Fault> {
    let mut entries: Vec<RotationDue> = Vec::new();
    loop {
        let mut chunk: Vec<RotationDue> =
            records_after(&*control.view(), RotationDue::PREFIX, entries.last(), CHUNK)?;
        chunk.retain(|entry| entry.at_ms <= until_ms);
        let is_last = chunk.len() < CHUNK;
        entries.append(&mut chunk);
        if is_last {
            return Ok(entries);
        }
        tokio::task::yield_now().await;
    }
}

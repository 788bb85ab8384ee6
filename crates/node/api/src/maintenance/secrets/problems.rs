//! The rotations that need attention, for metrics and `doctor`.

use std::collections::BTreeSet;

use twinkeep_core::clock::UnixMs;
use twinkeep_core::id::InstanceId;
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
pub const ROTATION_PROBLEMS: [(&str, Test); 4] = [
    ("failing", |entry, _| entry.is_failing),
    ("paused", |entry, _| entry.is_paused),
    ("overdue", |entry, now| {
        now.saturating_sub(entry.at_ms.max(entry.changed_ms)) > OVERDUE_AFTER_MS
    }),
    ("login", |entry, _| entry.login_failed_ms.is_some()),
];

/// The secrets with one kind of problem.
#[derive(Default)]
struct Affected {
    count: u64,
    /// The lowest [`NAMED_MAX`] ids.
    instances: BTreeSet<InstanceId>,
    /// The first [`NAMED_MAX`] entries.
    named: Vec<RotationDue>,
}

impl Affected {
    fn add(&mut self, entry: &RotationDue) {
        self.count += 1;
        self.instances.insert(entry.instance);
        if self.instances.len() > NAMED_MAX {
            self.instances.pop_last();
        }
        if self.named.len() < NAMED_MAX {
            self.named.push(entry.clone());
        }
    }
}

/// Returns the problems that some secret has. An operator may not list secrets, and sees only their
/// instances.
pub(crate) async fn rotation_problems(
    call: &AdmittedCall,
    now: UnixMs,
) -> Result<Vec<v1::RotationProblem>, CallError> {
    let mut all = ROTATION_PROBLEMS.map(|(kind, applies)| (kind, applies, Affected::default()));
    scan_rotations(&**call.records().control(), UnixMs::MAX, |entry| {
        for (_, applies, affected) in &mut all {
            if applies(entry, now) {
                affected.add(entry);
            }
        }
    })
    .await?;
    let mut problems = Vec::new();
    for (kind, _, Affected { count, instances, named }) in all {
        let mut secrets = Vec::new();
        for RotationDue { instance, name, .. } in &named {
            if call.records().secret(*instance, name)?.is_some_and(|secret| call.may_list(&secret))
            {
                secrets.push(format!("{instance}/{name}"));
            }
        }
        problems.push(v1::RotationProblem {
            kind: kind.to_owned(),
            count,
            instance_ids: instances.iter().map(ToString::to_string).collect(),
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
    let mut entries = Vec::new();
    scan_rotations(control, until_ms, |entry| entries.push(entry.clone())).await?;
    Ok(entries)
}

/// Visits the index of due rotations up to a time, with only one chunk in memory.
pub async fn scan_rotations(
    control: &dyn ControlPlane,
    until_ms: UnixMs,
    mut visit: impl FnMut(&RotationDue) + Send,
) -> Result<(), Fault> {
    let mut last = None;
    loop {
        let mut chunk: Vec<RotationDue> =
            records_after(&*control.view(), RotationDue::PREFIX, last.as_ref(), CHUNK)?;
        chunk.retain(|entry| entry.at_ms <= until_ms);
        chunk.iter().for_each(&mut visit);
        if chunk.len() < CHUNK {
            return Ok(());
        }
        last = chunk.pop();
        tokio::task::yield_now().await;
    }
}

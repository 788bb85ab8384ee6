//! The continuous backup verifies and reaches the last acknowledged write. A node that is restored
//! from it has every key, and decrypts with them (docs/operations/backups.md, "Continuous backup").
//!
//! A declared gap is no violation: a root rotation causes one, and the next snapshot has its
//! writes.

use super::Verdict;
use crate::history::{Backup, History, Restored, Workload};

pub(super) fn check(history: &History) -> Verdict {
    let mut verdict =
        Verdict::new("backup", "the backup verifies, and a restore has every key", "keys");
    if !history.started.contains(&Workload::Backup) {
        return verdict;
    }
    let Some(backup) = &history.backup else { return verdict.needs_cases(history) };
    let Backup { at, acknowledged_index, chain, restored, .. } = backup;
    for finding in &chain.findings {
        verdict.add_violation(*at, finding.clone());
    }
    if chain.last_index < *acknowledged_index {
        let end = chain.last_index;
        let what = format!("the backup ends at entry {end}, before {acknowledged_index}");
        verdict.add_violation(*at, what);
    }
    match restored {
        Ok(restored) => check_restored(backup, restored, &mut verdict),
        Err(why) => verdict.add_violation(*at, format!("the restore failed: {why}")),
    }
    verdict.needs_cases(history)
}

fn check_restored(backup: &Backup, Restored { keys, opened }: &Restored, verdict: &mut Verdict) {
    for (key, revision) in &backup.keys {
        let found = keys.get(key);
        verdict.case(found >= Some(revision), backup.at, || {
            format!("{key} was at revision {revision}, and the restored node has {found:?}")
        });
    }
    if opened.right == 0 || !opened.wrong.is_empty() {
        let (right, wrong) = (opened.right, &opened.wrong);
        let what = format!("the restored node decrypted {right} ciphertexts; failed: {wrong:?}");
        verdict.add_violation(backup.at, what);
    }
}

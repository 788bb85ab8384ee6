//! Finds the incarnations that went on after a restore had left them behind, such as the old host
//! of a move that was cancelled. Only the operator can choose between them (ADR 113).

use twinkeep_core::record::{Record as _, RecoveryRecord, RestoreHistory, RestoreRecord};

use super::report::time;
use super::source::{Base, Replayed};

/// Returns the earlier incarnations with writes that no restore or recovery in the base's past has
/// kept or knowingly given up.
pub(super) fn find<'a>(
    base: &Base<'_>,
    others: &'a [Replayed],
) -> anyhow::Result<Vec<&'a Replayed>> {
    let state = base.state.latest();
    let known = RestoreHistory::load(&state, &())?.unwrap_or_default().ends;
    let recoveries = RecoveryRecord::history(&state)?;
    let restored_ms = RestoreRecord::load(&state, &())?.map_or(0, |restore| restore.at_ms);
    let is_rival = |other: &&Replayed| {
        let (folder, (index, at_ms)) = (other.folder, other.last_write);
        let end = known.iter().find(|end| end.id() == (folder.incarnation, folder.restore));
        let mut orders = recoveries.iter().filter_map(|recovery| recovery.order.as_ref());
        let recovered = orders.find(|order| order.ends == folder.incarnation);
        let seen = end.map(|end| end.listed).max(recovered.map(|order| order.last.index));
        // A restore that read no log, such as one from a file, gave up every write before it.
        let has_read_log = end.is_some_and(|end| end.sha256.is_some());
        let is_earlier = folder != base.folder && folder.incarnation <= base.folder.incarnation;
        is_earlier && Some(index) > seen && (has_read_log || at_ms > restored_ms)
    };
    Ok(others.iter().filter(is_rival).collect())
}

/// Describes each history, with the flag that selects it. `own` is the end of the base's history.
pub(super) fn refusal(base: &Base<'_>, own: &Replayed, rivals: &[&Replayed]) -> String {
    let rivals = rivals.iter().rev().map(|rival| (*rival, rival.snapshot));
    let lines = [(own, base.name)].into_iter().chain(rivals).map(|(end, snapshot)| {
        format!(
            "incarnation {}, last write or snapshot at {}, complete until {}: pass --name \
             {snapshot}",
            end.folder.incarnation,
            time(end.last_write.1),
            time(end.complete_ms)
        )
    });
    format!(
        "the bucket has several histories, and a restore keeps the writes of only one. The \
         revocations of all are applied. Choose one:\n{}",
        Vec::from_iter(lines).join("\n")
    )
}

//! Finds the incarnations that went on after a restore had left them behind, such as the old host
//! of a move that was cancelled. Only the operator can choose between them (ADR 113).

use twinkeep_core::id::Incarnation;
use twinkeep_core::record::{Record as _, RecoveryRecord, RestoreHistory, RestoreRecord};
use twinkeep_delivery::snapshots::Departure;

use super::catalog::Catalog;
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

/// Returns the refusal if an incarnation that the base's restore replaced was running afterwards,
/// and has left for another location. Its later writes are not in this bucket.
pub(super) fn departed(
    base: &Base<'_>,
    departures: &[Departure],
    skipped: &[Incarnation],
    catalog: &Catalog,
) -> anyhow::Result<Option<String>> {
    let Some(restore) = RestoreRecord::load(&base.state.latest(), &())? else { return Ok(None) };
    let is_rival = |one: &&Departure| {
        one.incarnation < restore.begins
            && one.at_ms > restore.at_ms
            && !skipped.contains(&one.incarnation)
    };
    let last = departures.iter().filter(is_rival).max_by_key(|one| one.at_ms);
    Ok(last.map(|&Departure { incarnation, at_ms, .. }| {
        let its_last = catalog.names().filter(|name| name.incarnation == incarnation).max();
        let choices = [base.name].into_iter().chain(its_last);
        let choices =
            choices.map(|name| format!("incarnation {}: pass --name {name}", name.incarnation));
        format!(
            "the bucket has several histories: incarnation {incarnation} ran again after a restore \
             had replaced it, and stopped using this location at {}. Restore from its current \
             location, or choose one of the histories here:\n{}",
            time(at_ms),
            Vec::from_iter(choices).join("\n")
        )
    }))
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

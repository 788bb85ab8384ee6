use std::sync::mpsc;

use super::*;

fn ignore() -> Done {
    Box::new(|_| ())
}

fn entries(range: std::ops::Range<u64>) -> Vec<(u64, Bytes)> {
    range.map(|index| (index, Bytes::from(index.to_string()))).collect()
}

fn when_synced(queue: &Queue, index: u64) -> mpsc::Receiver<Result<(), WriteError>> {
    let (sender, receiver) = mpsc::channel();
    queue.when_synced(index, Box::new(move |result| sender.send(result).unwrap()));
    receiver
}

fn queue() -> Queue {
    Queue::new(Recovered::default())
}

#[test]
fn gap_is_refused_and_changes_nothing() {
    let queue = queue();
    queue.append(entries(3..6), ignore()).unwrap();
    for bad in [entries(7..8), entries(5..6), [entries(6..7), entries(8..9)].concat()] {
        let attached = Some((Note::Acknowledged, Bytes::new()));
        let refused = queue.append_with_note(bad, attached, ignore());
        assert!(matches!(refused, Err(WriteError::Gap { .. })));
    }
    assert!(queue.lock().view.notes.iter().all(Option::is_none));
    assert_eq!(queue.lock().view.entries, Some((3, 5)));
    assert_eq!(queue.take(Instant::now()).unwrap().changes.len(), 1);
}

#[test]
fn log_does_not_end_below_what_was_purged() {
    let queue = queue();
    queue.append(entries(1..9), ignore()).unwrap();
    queue.purge(4, Bytes::new(), ignore()).unwrap();
    let refused = queue.truncate_after(Some(3), ignore()).unwrap_err();
    assert!(matches!(refused, WriteError::Purged { purged: 4, wanted: Some(3) }));
    queue.truncate_after(Some(4), ignore()).unwrap();
    assert_eq!(queue.lock().view.entries, None);
    assert_eq!(queue.lock().view.last(), Some(4));
    queue.append(entries(5..6), ignore()).unwrap();
}

#[test]
fn purging_beyond_the_end_moves_the_end() {
    let queue = queue();
    queue.append(entries(1..3), ignore()).unwrap();
    queue.purge(10, Bytes::new(), ignore()).unwrap();
    assert_eq!(queue.lock().view.last(), Some(10));
    assert!(queue.append(entries(3..4), ignore()).is_err());
    queue.append(entries(11..12), ignore()).unwrap();
}

#[test]
fn older_purge_or_snapshot_does_not_override_a_newer_one() {
    let queue = queue();
    queue.append(entries(1..9), ignore()).unwrap();
    queue.purge(6, Bytes::from("new"), ignore()).unwrap();
    queue.purge(2, Bytes::from("old"), ignore()).unwrap();
    queue.snapshot(20, ignore()).unwrap();
    queue.snapshot(10, ignore()).unwrap();
    let changes = queue.take(Instant::now()).unwrap().changes;
    assert!(matches!(changes[1].change, Change::Purge { upto: 6, .. }));
    assert!(matches!(&changes[2].change, Change::Append(entries, None) if entries.is_empty()));
    assert!(matches!(changes[4].change, Change::Snapshot(20)));
    assert_eq!(queue.lock().view.purged, Some((6, Bytes::from("new"))));
}

#[test]
fn replacement_stays_in_the_tail_when_the_replaced_entry_is_synced() {
    let queue = queue();
    queue.append(entries(1..3), ignore()).unwrap();
    let first = queue.take(Instant::now()).unwrap();
    queue.truncate_after(Some(1), ignore()).unwrap();
    queue.append(vec![(2, Bytes::from("new"))], ignore()).unwrap();
    queue.synced(&first.changes);
    let inner = queue.lock();
    assert_eq!(inner.view.tail.len(), 1);
    assert_eq!(inner.view.tail[&2].1, "new");
}

#[test]
fn synced_entries_stay_in_memory_for_a_while_and_removed_ones_do_not() {
    let queue = queue();
    let read = |range| {
        let found = queue.lock().view.in_memory(range);
        found.into_iter().map(|(index, _)| index).collect::<Vec<_>>()
    };
    queue.append(entries(1..300), ignore()).unwrap();
    queue.synced(&queue.take(Instant::now()).unwrap().changes);
    queue.append(entries(300..302), ignore()).unwrap();
    assert_eq!(read(0..400), (44..302).collect::<Vec<_>>());
    queue.truncate_after(Some(297), ignore()).unwrap();
    queue.append(vec![(298, Bytes::from("new"))], ignore()).unwrap();
    assert_eq!(read(296..400), [296, 297, 298]);
    assert_eq!(queue.lock().view.in_memory(298..299)[0].1, "new");
    queue.purge(296, Bytes::new(), ignore()).unwrap();
    assert_eq!(read(0..400), [297, 298]);
    queue.purge(298, Bytes::new(), ignore()).unwrap();
    assert_eq!(read(0..400), []);
    let big = Bytes::from(vec![0; RECENT_BYTES_MAX]);
    queue.append(vec![(299, Bytes::new()), (300, big.clone()), (301, big)], ignore()).unwrap();
    queue.synced(&queue.take(Instant::now()).unwrap().changes);
    assert_eq!(read(0..400), [301]);
}

#[test]
fn failure_returns_pending_changes_and_refuses_new_ones() {
    let queue = queue();
    queue.append(entries(1..2), ignore()).unwrap();
    let (_, waiting) = queue.fail(Failure::WriterGone);
    assert_eq!(waiting.len(), 1);
    assert!(matches!(queue.vote(Bytes::new(), ignore()), Err(WriteError::Failed(_))));
    assert!(queue.take(Instant::now()).is_none());
}

#[test]
fn entries_are_waited_for_until_their_own_batch_is_synced() {
    let queue = queue();
    queue.append(entries(1..3), ignore()).unwrap();
    let first = queue.take(Instant::now()).unwrap();
    queue.append(entries(3..4), ignore()).unwrap();
    let second = queue.take(Instant::now()).unwrap();
    let (until_2, until_3) = (when_synced(&queue, 2), when_synced(&queue, 3));
    assert!(until_2.try_recv().is_err());
    queue.synced(&first.changes);
    until_2.try_recv().unwrap().unwrap();
    assert!(until_3.try_recv().is_err());
    queue.synced(&second.changes);
    until_3.try_recv().unwrap().unwrap();
    when_synced(&queue, 9).try_recv().unwrap().unwrap();
}

#[test]
fn failure_ends_the_wait_for_a_sync() {
    let queue = queue();
    queue.append(entries(1..2), ignore()).unwrap();
    let before = when_synced(&queue, 1);
    queue.fail(Failure::WriterGone);
    for result in [before, when_synced(&queue, 1)] {
        assert!(matches!(result.try_recv(), Ok(Err(WriteError::Failed(_)))));
    }
}

/// Regression: a node crashed between two batches. The first batch marked the entries of the
/// second as committed, so the log was rejected for having lost them.
#[test]
fn commit_marker_is_not_written_before_its_entries() {
    let queue = queue();
    let big = Bytes::from(vec![0; BATCH_BYTES_MAX]);
    queue.append(vec![(1, big.clone())], ignore()).unwrap();
    queue.append(vec![(2, big)], ignore()).unwrap();
    queue.lock().view.set_committed(2, Bytes::new());
    assert_eq!(queue.take(Instant::now()).unwrap().committed, None);
    assert_eq!(queue.take(Instant::now()).unwrap().committed, Some((2, Bytes::new())));
}

#[test]
fn held_note_shares_the_next_sync_or_gets_its_own_afterwards() {
    let (queue, note) = (queue(), || vec![(Note::ALL[0], Bytes::new())]);
    let far = Instant::now() + std::time::Duration::from_secs(3600);
    queue.notes(note(), ignore()).unwrap();
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| queue.take(far).unwrap().changes.len());
        // A writer that does not hold the note takes it meanwhile.
        std::thread::sleep(std::time::Duration::from_millis(50));
        queue.append(entries(1..2), ignore()).unwrap();
        assert_eq!(writer.join().unwrap(), 2);
    });
    queue.notes(note(), ignore()).unwrap();
    assert_eq!(queue.take(Instant::now()).unwrap().changes.len(), 1);
    queue.notes(note(), ignore()).unwrap();
    queue.close();
    assert_eq!(queue.take(far).unwrap().changes.len(), 1);
}

#[test]
fn probe_is_never_held() {
    let (queue, later) = (queue(), Instant::now() + std::time::Duration::from_secs(30));
    queue.notes(Vec::new(), ignore()).unwrap();
    assert_eq!(queue.take(later).unwrap().changes.len(), 1);
    assert!(Instant::now() < later);
}

#[test]
fn batch_takes_no_more_than_its_limit() {
    let queue = queue();
    let big = Bytes::from(vec![0; BATCH_BYTES_MAX / 2 + 1]);
    for index in 1..=4 {
        queue.append(vec![(index, big.clone())], ignore()).unwrap();
    }
    assert_eq!(queue.take(Instant::now()).unwrap().changes.len(), 2);
    assert_eq!(queue.take(Instant::now()).unwrap().changes.len(), 2);
}

//! The state never runs ahead of this node's own synced log.

use std::sync::mpsc;
use std::time::Duration;

use openraft::storage::{EntryResponder, RaftStateMachine};
use tempfile::TempDir;
use tokio::time::sleep;
use twinkeep_raft::Opened;
use twinkeep_raft::codec::encode_entry;
use twinkeep_raft::types::{Entry, LeaderId, LogId, Payload, TypeConfig};

use crate::support::{TestSigner, stores};

fn blank(index: u64) -> Entry {
    Entry { log_id: LogId::new(LeaderId { term: 1, node_id: 2 }, index), payload: Payload::Blank }
}

/// An entry can be committed by other voters while this node's disk is still writing it. If the
/// node applied it then, a power cut would leave the state ahead of the log, and the node would
/// refuse to start.
#[tokio::test(flavor = "multi_thread")]
async fn committed_entry_is_applied_once_this_disk_has_it() {
    let folder = TempDir::new().unwrap();
    let stores = stores(folder.path(), 1, TestSigner::new(1, false));
    let Opened { mut state_machine, .. } = stores.open().unwrap();
    let (release, released) = mpsc::channel::<()>();
    let row = |index| vec![(index, encode_entry(&blank(index)).into())];
    // The writer runs callbacks in order: while it blocks here, it syncs nothing else.
    let (report, stalled) = mpsc::channel();
    let stall = Box::new(move |_| {
        report.send(()).unwrap();
        released.recv().unwrap();
    });
    stores.log.append(row(0), stall).unwrap();
    stalled.recv().unwrap();
    stores.log.append(row(1), Box::new(|_| ())).unwrap();

    let applying = tokio::spawn(async move {
        let run: Vec<std::io::Result<EntryResponder<TypeConfig>>> =
            vec![Ok((blank(0), None)), Ok((blank(1), None))];
        state_machine.apply(futures::stream::iter(run)).await
    });
    sleep(Duration::from_millis(200)).await;
    assert_eq!(stores.state.applied().unwrap(), None);
    assert!(!applying.is_finished());
    release.send(()).unwrap();
    applying.await.unwrap().unwrap();
    assert_eq!(stores.state.applied().unwrap().map(|applied| applied.index), Some(1));
}

//! A steady writer for each kind of write, for rolling restarts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use twinkeep_tests::writes::{WriteKind, Writer};

use super::ms;

/// Between two writes of a kind. Without it, eight writers would saturate two cores.
const PAUSE: Duration = Duration::from_millis(50);
/// Longest wait for an acknowledgement.
const WAIT_MAX: Duration = Duration::from_secs(20);

/// One write, from its first attempt to its acknowledgement.
#[derive(Debug)]
pub(crate) struct Wait {
    kind: WriteKind,
    sent: Instant,
    ended: Instant,
    /// Of the attempts that failed.
    pub(crate) errors: Vec<String>,
}

/// The running writers.
pub(crate) struct KindWriters {
    tasks: JoinSet<anyhow::Result<Vec<Wait>>>,
    stop: Arc<AtomicBool>,
}

impl KindWriters {
    pub(crate) fn start(writers: Vec<Writer>) -> Self {
        let (mut tasks, stop) = (JoinSet::new(), Arc::new(AtomicBool::new(false)));
        for writer in writers {
            tasks.spawn(run(writer, Arc::clone(&stop)));
        }
        Self { tasks, stop }
    }

    /// Waits for the writes in flight, and returns all writes.
    pub(crate) async fn stop(self) -> anyhow::Result<Vec<Wait>> {
        self.stop.store(true, Ordering::Relaxed);
        let mut waits = Vec::new();
        for of_writer in self.tasks.join_all().await {
            waits.extend(of_writer?);
        }
        Ok(waits)
    }
}

async fn run(mut writer: Writer, stop: Arc<AtomicBool>) -> anyhow::Result<Vec<Wait>> {
    let mut waits = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let sent = Instant::now();
        let errors = writer.until_acknowledged(WAIT_MAX).await?;
        waits.push(Wait { kind: writer.kind(), sent, ended: Instant::now(), errors });
        sleep(PAUSE).await;
    }
    Ok(waits)
}

/// Returns each kind's longest wait that overlaps a period, in milliseconds.
pub(crate) fn longest_ms(waits: &[Wait], from: Instant, to: Instant) -> BTreeMap<WriteKind, f64> {
    let mut longest = BTreeMap::new();
    for wait in waits.iter().filter(|wait| wait.ended > from && wait.sent < to) {
        let of_kind = longest.entry(wait.kind).or_insert(0.0);
        *of_kind = f64::max(*of_kind, ms(wait.ended - wait.sent));
    }
    longest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stall_of_one_kind_is_not_hidden_by_other_kinds() {
        use WriteKind::{CreateKey, TagKey};
        let began = Instant::now();
        let at = |ms| began + Duration::from_millis(ms);
        let waits = [(CreateKey, 0, 90), (CreateKey, 140, 150), (TagKey, 50, 4050)].map(
            |(kind, sent, ended)| Wait { kind, sent: at(sent), ended: at(ended), errors: vec![] },
        );
        let expected = BTreeMap::from([(CreateKey, 10.0), (TagKey, 4000.0)]);
        assert_eq!(longest_ms(&waits, at(100), at(200)), expected);
    }
}

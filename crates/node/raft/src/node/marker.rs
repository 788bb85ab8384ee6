//! Below cluster version 27, a log entry makes new key versions usable: the durability marker.
//! Nodes of release 0.5.0 know no watermark, so this is needed while such a node may be a member.

use std::convert::Infallible;
use std::future::pending;
use std::sync::atomic::Ordering;

use twinkeep_state::command::Command;

use super::Shared;
use super::leader::Leader;

impl Shared {
    /// Waits until the key versions created so far are usable, and returns an index of at least
    /// `index` that reflects that. Returns `None` if the leadership ends first.
    pub(super) async fn marked(&self, leader: &Leader, index: u64) -> Option<u64> {
        if self.replication.applied().borrow().has_watermark {
            return Some(index);
        }
        let unmarked = self.replication.last_created.load(Ordering::Acquire);
        let mut gate = leader.gate.subscribe();
        tokio::select! {
            biased;
            applied = self.replication.until_usable(unmarked) => Some(applied.max(index)),
            _ = gate.wait_for(Option::is_none) => None,
        }
    }

    pub(super) async fn propose_markers(&self, leader: &Leader) -> Infallible {
        let mut gate = leader.gate.subscribe();
        while !self.replication.applied().borrow().has_watermark {
            let status = gate.borrow_and_update().unwrap_or_default();
            let usable = self.replication.usable_up_to();
            let is_due = usable < self.replication.last_created.load(Ordering::Acquire);
            match status.released.filter(|upto| is_due && *upto > usable && self.is_initialized()) {
                Some(upto) => {
                    let judged_under = status.revision;
                    self.propose_internal(Command::ZoneDurable { upto, judged_under }).await;
                }
                None => drop(gate.changed().await),
            }
        }
        pending().await
    }
}

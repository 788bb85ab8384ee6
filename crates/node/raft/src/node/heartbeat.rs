//! Heartbeats at the same rate in every timing profile.
//!
//! openraft cancels a heartbeat after one interval, so a distant voter needs a long interval. Sync
//! leases, and voters that run the default profile, still need frequent heartbeats. The leader
//! triggers those itself.

use std::sync::Arc;

use tokio::time::sleep;

use super::Shared;
use crate::observe::until_raft_leads;
use crate::timing::HEARTBEAT;

impl Shared {
    /// Triggers heartbeats while this node leads, until Raft stops. Like its own, openraft skips
    /// them during a transfer and in the pause after a loss of quorum, and keeps at most one in
    /// flight per peer.
    pub(super) async fn trigger_heartbeats(self: Arc<Self>) {
        while until_raft_leads(&self.raft).await && self.raft.trigger().heartbeat().await.is_ok() {
            sleep(HEARTBEAT).await;
        }
    }
}

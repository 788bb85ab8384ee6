//! The one verdict on a cluster's health. Status, `doctor` and the console only render it.

mod observed;
mod summary;

use serde::Serialize;

pub use self::observed::{Member, Observed, OwnState};

/// How a cluster is as a whole. The JSON form is the field `health` of `cluster status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Verdict {
    /// The severity.
    pub level: Severity,
    /// What callers can do.
    #[serde(flatten)]
    pub service: Service,
    /// Why no write can commit, if that is so.
    #[serde(skip)]
    pub outage: Option<Outage>,
    /// The first data zone whose nodes are all down or cannot use keys.
    #[serde(skip)]
    pub zone_not_serving: Option<String>,
    /// The faults in one line, or else the losses that the cluster survives.
    pub summary: String,
}

/// The severity of a cluster's faults.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Severity {
    /// Every node works, and the cluster survives the losses that its layout allows.
    Healthy,
    /// The cluster works, but needs attention.
    Degraded,
    /// Writes are blocked, or no node can use keys.
    Down,
}

/// What callers can do right now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Service {
    /// Whether a node that responds can use keys.
    pub keys_usable: bool,
    /// Whether writes succeed.
    pub writes_work: bool,
}

/// Why no write can commit. If several apply, the verdict has the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outage {
    /// Too few voters are up.
    NoMajority {
        /// The number of voters that are up.
        up: usize,
        /// The number of voters.
        all: usize,
        /// The size of a majority.
        needed: usize,
    },
    /// Every data node that responded is sealed.
    AllSealed,
    /// Every running data voter is sealed, so none can sign entries.
    NoUnsealedVoter,
    /// No node that responded knows a leader.
    NoLeader,
    /// The leader lacks a majority with working disks and links.
    NoWorkingMajority,
}

impl Verdict {
    /// Judges a cluster.
    #[must_use]
    pub fn of(cluster: &Observed<'_>) -> Self {
        let outage = Outage::of(cluster);
        let keys_usable = cluster.members.iter().any(Member::uses_keys);
        let service = Service { keys_usable, writes_work: keys_usable && outage.is_none() };
        let faults = summary::faults(cluster, service, outage);
        let (level, summary) = match (faults.is_empty(), service.writes_work) {
            (true, _) => (Severity::Healthy, summary::without_faults(cluster)),
            (false, true) => (Severity::Degraded, faults.join("; ")),
            (false, false) => (Severity::Down, faults.join("; ")),
        };
        let zone_not_serving = cluster.zone_not_serving().map(str::to_owned);
        Self { level, service, outage, zone_not_serving, summary }
    }
}

impl Service {
    /// Returns the opening sentence of `doctor` and of the status.
    #[must_use]
    pub fn sentence(self) -> &'static str {
        match (self.keys_usable, self.writes_work) {
            (true, true) => "keys can be used, and writes work",
            (true, false) => "keys can be used for their grace period, but writes are blocked",
            (false, _) => "no key can be used, and writes are blocked",
        }
    }
}

impl Outage {
    fn of(cluster: &Observed<'_>) -> Option<Self> {
        // A follower knows nothing of the other followers, so under a leader "unknown" is no fault.
        let runs = |node: &&Member| node.is_up.unwrap_or(cluster.has_leader || node.is_witness);
        let running = || cluster.voters().filter(runs);
        let (up, all) = (running().count(), cluster.voters().count());
        let needed = all / 2 + 1;
        let responding = || cluster.members.iter().filter(|node| node.own.is_some());
        if up < needed {
            Some(Self::NoMajority { up, all, needed })
        } else if responding().next().is_some() && responding().all(Member::is_sealed) {
            Some(Self::AllSealed)
        } else if running().all(|node| node.is_witness || node.is_sealed()) {
            Some(Self::NoUnsealedVoter)
        } else if !cluster.has_leader {
            Some(Self::NoLeader)
        } else {
            cluster.survey.are_writes_blocked.then_some(Self::NoWorkingMajority)
        }
    }
}

#[cfg(test)]
mod tests;

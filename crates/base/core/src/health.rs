//! Combines what the nodes observe into one verdict on the cluster, and predicts which losses
//! writes survive (ADR 108).
//!
//! Status, `doctor` and the checks before maintenance use this module. No node evicts a peer by it.
//! A witness may lie, so its report adds warnings but never decides whether writes work.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The most faults that one message lists.
const FAULTS_MAX: usize = 8;

/// How fast a node's disk syncs its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Disk {
    /// Fast enough for the timing profile.
    #[default]
    Working,
    /// So slow that the node's vote may come too late for an election.
    Slow,
    /// A sync does not return.
    Hung,
}

impl Disk {
    /// Reads the two flags of the wire formats.
    #[must_use]
    pub fn of(is_slow: bool, is_hung: bool) -> Self {
        match (is_slow, is_hung) {
            (_, true) => Self::Hung,
            (true, false) => Self::Slow,
            (false, false) => Self::Working,
        }
    }
}

/// What keeps a data node from serving calls. The node's `/readyz` and the cluster's verdict both
/// decide by [`Self::is_ready`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeReadiness {
    /// Whether it is sealed.
    pub is_sealed: bool,
    /// Whether it waits for its peers to confirm that its state is not an old copy.
    pub is_unconfirmed: bool,
    /// Whether its release does not serve the cluster's version.
    pub needs_migration: bool,
    /// Whether its audit log accepts no records. Every call needs one.
    pub is_audit_blocked: bool,
    /// Whether its disk hangs. An idle node writes no audit record that would show this.
    pub is_disk_hung: bool,
}

impl NodeReadiness {
    /// Tells whether nothing keeps the node from serving calls.
    #[must_use]
    pub fn is_ready(self) -> bool {
        self == Self::default()
    }
}

/// What is wrong with the connections that one node opens to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkFault {
    /// They fail often, or large messages take too long.
    Unstable,
    /// They fail, or carry no large messages.
    Down,
}

/// The results of a node's probes of its own disk and of its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Its disk.
    pub disk: Disk,
    /// Whether its disk has almost no free space.
    pub is_disk_full: bool,
    /// Whether it does not vote yet after a restart.
    pub abstains: bool,
    /// Whether it started so recently that its peers' reports may still describe its downtime.
    pub is_starting: bool,
    /// The peers that it has trouble reaching.
    pub links: BTreeMap<u64, LinkFault>,
}

impl Report {
    /// The most peers that are read from one list.
    const PEERS_MAX: usize = 256;

    /// Reads the two lists of the wire formats.
    #[must_use]
    pub fn links_of(unstable: &[u64], down: &[u64]) -> BTreeMap<u64, LinkFault> {
        let lists = [(unstable, LinkFault::Unstable), (down, LinkFault::Down)].into_iter();
        let peers = lists.flat_map(|(peers, fault)| {
            peers.iter().take(Self::PEERS_MAX).map(move |peer| (*peer, fault))
        });
        peers.collect()
    }

    /// Returns the peers whose link has this fault.
    #[must_use]
    pub fn peers_with(&self, fault: LinkFault) -> Vec<u64> {
        self.links.iter().filter(|(_, found)| **found == fault).map(|(peer, _)| *peer).collect()
    }
}

/// The cluster as one data node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// The node.
    pub node: u64,
    /// Its term.
    pub term: u64,
    /// The leader that it knows, which may be itself.
    pub leader: Option<u64>,
    /// Whether it leads, and a majority has recently acknowledged that.
    pub is_confirmed_leader: bool,
    /// Whether it leads, and an entry has waited too long for a majority.
    pub is_commit_stalled: bool,
    /// Whether its freshness lease has expired.
    pub is_stale: bool,
    /// If it leads, the voters that respond but delay entries or are left behind.
    pub lagging: BTreeSet<u64>,
    /// Its own report, and those of the peers that have recently responded to it.
    pub reports: BTreeMap<u64, Report>,
}

/// A voter, as far as a majority is concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Voter {
    /// Its node id.
    pub id: u64,
    /// Whether it is a data node that can sign entries.
    pub can_lead: bool,
}

/// A faulty link between two running nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokenLink {
    /// The node that opens the connections.
    pub from: u64,
    /// The node that accepts them.
    pub to: u64,
    /// Whether the opposite direction has the same fault.
    pub is_mutual: bool,
    /// What is wrong.
    pub fault: LinkFault,
}

impl BrokenLink {
    /// Tells whether the node is at either end.
    #[must_use]
    pub fn touches(&self, node: u64) -> bool {
        self.from == node || self.to == node
    }

    /// Describes the link, with `label` as the name of each node.
    pub fn describe<L: fmt::Display>(&self, label: impl Fn(u64) -> L) -> String {
        let (from, to) = (label(self.from), label(self.to));
        let state = if self.fault == LinkFault::Down { "down" } else { "unstable" };
        match self.is_mutual {
            true => format!("the link between nodes {from} and {to} is {state}"),
            false => format!("the link from node {from} to node {to} is {state}"),
        }
    }
}

/// The combined views of all nodes that responded. The default knows of no fault.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Survey {
    /// Whether writes are known to fail or to wait.
    pub are_writes_blocked: bool,
    /// The faulty links. Links to nodes that are down are left out.
    pub links: Vec<BrokenLink>,
    /// The nodes whose disk is slow or hung.
    pub disks: BTreeMap<u64, Disk>,
    /// The nodes whose disk has almost no free space.
    pub full: BTreeSet<u64>,
    /// The voters that lag although their disk and their link to the leader seem to work.
    pub lagging: BTreeSet<u64>,
    /// The data nodes whose freshness lease has expired.
    pub stale: BTreeSet<u64>,
    /// The nodes that do not vote yet.
    pub abstaining: BTreeSet<u64>,
    /// The nodes that responded, or have recently responded to a node that did.
    pub running: BTreeSet<u64>,
}

impl Survey {
    /// Combines the views. In `voters`, exactly the witnesses cannot lead.
    #[must_use]
    pub fn of(views: &[View], voters: &[Voter]) -> Self {
        let Self { are_writes_blocked, .. } = Self::trusted(views, voters);
        // A witness could hide its links by pretending to start.
        let warnings = |report: &Report| Report { is_starting: false, ..report.clone() };
        Self { are_writes_blocked, ..Self::combine(views, voters, warnings) }
    }

    /// As [`Self::of`], but ignores what a witness reports. Refusals depend on this, except
    /// that they believe a witness whose disk hangs.
    #[must_use]
    pub fn trusted(views: &[View], voters: &[Voter]) -> Self {
        Self::combine(views, voters, |_| Report::default())
    }

    fn combine(views: &[View], voters: &[Voter], of_witness: impl Fn(&Report) -> Report) -> Self {
        let mut reports = newest_reports(views);
        for witness in voters.iter().filter(|voter| !voter.can_lead) {
            reports.entry(witness.id).and_modify(|report| *report = of_witness(report));
        }
        let running: BTreeSet<_> =
            reports.keys().copied().chain(views.iter().map(|view| view.node)).collect();
        let links = broken_links(&reports, &running);
        let faulty = reports.iter().filter(|(_, report)| report.disk != Disk::Working);
        let disks: BTreeMap<_, _> = faulty.map(|(node, report)| (*node, report.disk)).collect();
        let leader = views.iter().filter(|view| view.is_confirmed_leader).max_by_key(|v| v.term);
        let lagging = leader.iter().flat_map(|leader| {
            leader.lagging.iter().copied().filter(|node| {
                let is_cause = |link: &BrokenLink| link.touches(*node) && link.touches(leader.node);
                !disks.contains_key(node) && !links.iter().any(is_cause)
            })
        });
        let abstaining = reports.iter().filter(|(_, report)| report.abstains);
        let mut survey = Self {
            are_writes_blocked: false,
            full: reports.iter().filter(|(_, of)| of.is_disk_full).map(|(node, _)| *node).collect(),
            lagging: lagging.collect(),
            stale: views.iter().filter(|view| view.is_stale).map(|view| view.node).collect(),
            abstaining: abstaining.map(|(node, _)| *node).collect(),
            links,
            disks,
            running,
        };
        survey.are_writes_blocked = match leader {
            Some(leader) => leader.is_commit_stalled || !survey.has_majority(leader, voters),
            None => !follows_absent_leader(views),
        };
        survey
    }

    /// Returns how many of the voters in `left` may still fail before writes stop, or `None` if
    /// writes are not sure to work with only those. `all` is the number of voters.
    ///
    /// Writes are guaranteed only if a majority, with a node that can lead, has working disks and
    /// working links among its members. They may also work with less.
    #[must_use]
    pub fn slack(&self, left: &[Voter], all: usize) -> Option<usize> {
        let works = |voter: &&Voter| {
            let id = &voter.id;
            !(self.disks.contains_key(id)
                || self.lagging.contains(id)
                || self.abstaining.contains(id))
        };
        let working: Vec<_> = left.iter().filter(works).copied().collect();
        let majority = all / 2 + 1;
        self.largest_connected(&working, majority).map(|size| size - majority)
    }

    /// Describes the faults of the nodes in `among`, and of the links between them.
    pub fn faults<L: fmt::Display>(
        &self,
        among: impl Fn(u64) -> bool,
        label: impl Fn(u64) -> L,
    ) -> Vec<String> {
        let disks = self.disks.iter().filter(|(node, _)| among(**node)).map(|(node, disk)| {
            let state = if *disk == Disk::Hung { "hangs" } else { "is too slow" };
            format!("the disk of node {} {state}", label(*node))
        });
        let links = self.links.iter().filter(|link| among(link.from) && among(link.to));
        let mut faults: Vec<_> = disks.chain(links.map(|link| link.describe(&label))).collect();
        if faults.len() > FAULTS_MAX {
            let more = faults.split_off(FAULTS_MAX).len();
            faults.push(format!("and {more} more"));
        }
        faults
    }

    /// Returns the size of the largest subset that can lead and has no broken link, if that has at
    /// least `size_min` voters.
    fn largest_connected(&self, voters: &[Voter], size_min: usize) -> Option<usize> {
        if voters.len() < size_min || !voters.iter().any(|voter| voter.can_lead) {
            return None;
        }
        let has = |node| voters.iter().any(|voter| voter.id == node);
        let Some(link) = self.links.iter().find(|link| has(link.from) && has(link.to)) else {
            return Some(voters.len());
        };
        let without = |end| {
            let rest: Vec<_> = voters.iter().filter(|voter| voter.id != end).copied().collect();
            self.largest_connected(&rest, size_min)
        };
        without(link.from).max(without(link.to))
    }

    /// Tells whether a write could commit, which an idle leader cannot know from its log.
    fn has_majority(&self, leader: &View, voters: &[Voter]) -> bool {
        let links = leader.reports.get(&leader.node).map(|own| &own.links);
        let is_hung = |voter: &Voter| self.disks.get(&voter.id) == Some(&Disk::Hung);
        let stores = |voter: &&Voter| {
            !is_hung(voter) && links.is_none_or(|to| to.get(&voter.id) != Some(&LinkFault::Down))
        };
        // If only the leader is at fault, the first write makes it resign.
        let running = voters.iter().filter(|voter| self.running.contains(&voter.id));
        2 * voters.iter().filter(stores).count() > voters.len()
            || self.slack(&running.copied().collect::<Vec<_>>(), voters.len()).is_some()
    }
}

/// Returns each node's own report, or else a copy that a peer has.
fn newest_reports(views: &[View]) -> BTreeMap<u64, Report> {
    let copies = views.iter().flat_map(|view| &view.reports);
    let own = views.iter().filter_map(|view| view.reports.get_key_value(&view.node));
    let mut reports = BTreeMap::new();
    reports.extend(copies.chain(own).map(|(node, report)| (*node, report.clone())));
    reports
}

fn broken_links(reports: &BTreeMap<u64, Report>, running: &BTreeSet<u64>) -> Vec<BrokenLink> {
    let is_settled = |node: u64| {
        running.contains(&node) && reports.get(&node).is_none_or(|report| !report.is_starting)
    };
    let fault = |from, to| reports.get(&from)?.links.get(&to).copied().filter(|_| is_settled(to));
    let pairs = running.iter().flat_map(|from| running.iter().map(move |to| (*from, *to)));
    let link = |(from, to)| {
        let found = fault(from, to)?;
        let is_mutual = fault(to, from) == Some(found);
        (!is_mutual || from < to).then_some(BrokenLink { from, to, is_mutual, fault: found })
    };
    pairs.filter_map(link).collect()
}

/// Tells whether a node holds a freshness lease, which takes a majority, and follows a leader that
/// gave no view.
fn follows_absent_leader(views: &[View]) -> bool {
    let is_absent = |leader| views.iter().all(|view| view.node != leader);
    views.iter().any(|view| !view.is_stale && view.leader.is_some_and(is_absent))
}

#[cfg(test)]
mod tests;

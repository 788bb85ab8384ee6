//! How each node's chain of manifests ends: what restores require of it, and what acknowledgements
//! excuse. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use twinkeep_audit::signed::PublicKey;

use super::{Chains, Link, SLACK_MS, replaced_before_joining, time};
use crate::acknowledgement::{Acknowledgement, LostNode};
use crate::manifest::{Manifest, Restored};

/// Identifies a trail within a scope.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct TrailId {
    pub(super) destination: String,
    pub(super) restore: Option<String>,
}

impl TrailId {
    pub(super) fn of(manifest: &Manifest) -> Self {
        let restore = manifest.restore.as_ref().map(|restore| restore.id.clone());
        Self { destination: manifest.destination.clone(), restore }
    }

    fn of_lost(lost: &LostNode) -> Self {
        Self { destination: lost.destination.clone(), restore: lost.restore.clone() }
    }

    /// Returns how a finding about a node begins.
    pub(super) fn whose(&self, scope: &str, node: u64) -> String {
        let restore = self.restore.as_ref().map(|id| format!(", restore {id}")).unwrap_or_default();
        format!("{scope}, {}{restore}, node {node}", self.destination)
    }
}

/// What is wrong with the end of a node's chain.
pub(super) enum Problem {
    /// The node is a member, and may still catch up.
    Behind(String),
    /// Only an acknowledgement resolves it, unless the node is merely late with its first manifest.
    Lost(String),
}

/// The result for a node whose chain does not end properly.
pub(super) enum Verdict {
    /// It is acknowledged.
    Gap(String),
    Finding(String, Option<LostNode>),
}

/// An object that is in no manifest.
pub(super) struct Unlisted {
    pub(super) name: String,
    /// As in [`LostNode::unverified`]; `None` if the object was not read.
    pub(super) fingerprint: Option<String>,
}

/// The valid documents of one scope, and the objects that they do not list.
pub(super) struct Evidence<'a> {
    pub(super) scope: &'a str,
    pub(super) since_ms: Option<u64>,
    /// Each chain is sorted by number.
    pub(super) trails: BTreeMap<TrailId, Chains>,
    /// With the keys that signed them.
    pub(super) acknowledgements: Vec<(Acknowledgement, PublicKey)>,
    pub(super) unlisted: Vec<Unlisted>,
}

impl Evidence<'_> {
    pub(super) fn chain(&self, id: &TrailId, node: u64) -> &[Link] {
        self.trails.get(id).and_then(|chains| chains.get(&node)).map_or(&[][..], Vec::as_slice)
    }

    /// Returns the restore that began a trail and the trail before it, unless the destination was
    /// enabled after that restore.
    fn origin(&self, id: &TrailId) -> Option<(&Restored, TrailId)> {
        let links = self.trails.get(id)?.values().flatten();
        let mut restores = links.filter_map(|link| link.manifest.restore.as_ref());
        let restore = restores.find(|restore| !restore.former_nodes.is_empty())?;
        let destination = id.destination.clone();
        Some((restore, TrailId { destination, restore: restore.previous.clone() }))
    }

    /// As [`Self::origin`], if that restore is in the range to check.
    pub(super) fn required_by(&self, id: &TrailId) -> Option<(&Restored, TrailId)> {
        self.origin(id).filter(|(restore, _)| self.is_in_range(restore.at_unix_ms))
    }

    /// Returns the restores in range that continued a trail. Copies make that more than one.
    pub(super) fn successors(&self, id: &TrailId) -> Vec<&Restored> {
        let siblings = self.trails.keys().filter(|other| other.destination == id.destination);
        let required = siblings.filter_map(|other| self.required_by(other));
        required.filter(|(_, previous)| previous == id).map(|(restore, _)| restore).collect()
    }

    /// Returns the ids of the restores after which a former node went on delivering.
    pub(super) fn copies(&self) -> BTreeSet<&str> {
        let mut copies = BTreeSet::new();
        for (restore, previous) in self.trails.keys().filter_map(|id| self.origin(id)) {
            let ends = restore.former_nodes.iter().map(|node| self.chain(&previous, *node).last());
            if ends.flatten().any(|link| link.manifest.end_unix_ms > restore.at_unix_ms) {
                copies.insert(restore.id.as_str());
            }
        }
        copies
    }

    fn is_in_range(&self, unix_ms: u64) -> bool {
        self.since_ms.is_none_or(|since_ms| unix_ms >= since_ms)
    }

    /// Returns a finding for each acknowledged manifest that is no longer in the bucket.
    pub(super) fn broken_acknowledgements(&self) -> Vec<String> {
        let mut findings = Vec::new();
        for (Acknowledgement { lost, .. }, _) in &self.acknowledgements {
            let id = TrailId::of_lost(lost);
            if lost.last_number > 0
                && self.is_in_range(lost.last_end_unix_ms)
                && !self.chain(&id, lost.node).iter().any(|link| is_named(link, lost))
            {
                findings.push(format!(
                    "{}: manifest {} was in the bucket when the node's loss was acknowledged, and \
                     is now missing or different",
                    id.whose(self.scope, lost.node),
                    lost.last_number
                ));
            }
        }
        findings
    }

    /// Tells whether this very object was there when its node's loss was acknowledged.
    pub(super) fn is_acknowledged(&self, object: &Unlisted) -> bool {
        self.acknowledgements.iter().any(|(Acknowledgement { lost, .. }, key)| {
            object.fingerprint.as_ref().is_some_and(|one| lost.unverified.contains(one))
                && lost.was_uploading(&object.name)
                && !self.was_replaced(&TrailId::of_lost(lost), lost.node, *key)
        })
    }

    /// Decides whether a problem with the end of a node's chain is a finding or an acknowledged
    /// gap.
    pub(super) fn judge(&self, id: &TrailId, node: u64, problem: Problem) -> Verdict {
        let last = self.chain(id, node).last();
        let matches_end = |lost: &LostNode| match last {
            Some(link) => is_named(link, lost),
            None => lost.last_number == 0 || !self.is_in_range(lost.last_end_unix_ms),
        };
        let mut remedy = "if the node is gone, see `twinkeep audit acknowledge`";
        for (acknowledgement, key) in &self.acknowledgements {
            let lost = &acknowledgement.lost;
            if lost.node != node || TrailId::of_lost(lost) != *id || !matches_end(lost) {
                continue;
            }
            if !self.was_replaced(id, node, *key) {
                return Verdict::Gap(describe(acknowledgement));
            }
            remedy = "its acknowledgement is signed by a key that had been replaced, and needs a \
                      newer one";
        }
        let whose = id.whose(self.scope, node);
        match problem {
            Problem::Behind(problem) => Verdict::Finding(format!("{whose}: {problem}"), None),
            Problem::Lost(problem) => {
                let mut lost = LostNode {
                    scope: self.scope.to_owned(),
                    destination: id.destination.clone(),
                    restore: id.restore.clone(),
                    node,
                    last_number: last.map_or(0, |link| link.manifest.number),
                    last_sha256: last.map(|link| link.sha256.clone()).unwrap_or_default(),
                    last_end_unix_ms: last.map_or(0, |link| link.manifest.end_unix_ms),
                    unverified: Vec::new(),
                };
                let trailing = self.unlisted.iter().filter(|one| lost.was_uploading(&one.name));
                let fingerprints = trailing.filter_map(|one| one.fingerprint.clone());
                let unverified: Vec<_> = fingerprints.take(LostNode::UNVERIFIED_MAX).collect();
                lost.unverified = unverified;
                Verdict::Finding(format!("{whose}: {problem}; {remedy}"), Some(lost))
            }
        }
    }

    /// Whoever had an earlier root key can still sign with its audit key, and must not be able to
    /// excuse the deletion of later manifests.
    fn was_replaced(&self, id: &TrailId, node: u64, key: PublicKey) -> bool {
        let mut pairs = self.chain(id, node).windows(2);
        pairs.any(|pair| pair[0].key == key && pair[1].key != key)
            || self
                .trails
                .get(id)
                .is_some_and(|chains| replaced_before_joining(chains, node).contains(&key))
    }
}

/// Checks a node's newest manifest against the trail's, and against the restores that followed.
pub(super) fn problem(
    last: Option<&Manifest>,
    newest: &Manifest,
    is_disabled: bool,
    successors: &[&Restored],
) -> Option<Problem> {
    let Some(last) = last else { return Some(Problem::Lost("it has no manifests".to_owned())) };
    if last.last.is_some() {
        return None;
    }
    let until = time(last.end_unix_ms);
    if let Some(restore) = successors.iter().find(|one| last.end_unix_ms <= one.at_unix_ms) {
        return Some(Problem::Lost(format!(
            "its last manifest is missing: its manifests stop at {until}, before the restore at {}",
            time(restore.at_unix_ms)
        )));
    }
    if is_disabled || !newest.nodes.contains(&last.node) {
        return Some(Problem::Lost(format!(
            "its last manifest is missing, and its records after {until} may be too"
        )));
    }
    let interval_ms = u64::from(last.interval_s.max(newest.interval_s)) * 1000;
    let is_behind =
        newest.end_unix_ms - last.end_unix_ms > interval_ms + SLACK_MS.min(interval_ms + 5000);
    is_behind.then(|| {
        Problem::Behind(format!(
            "its manifests stop at {until}, while other nodes' go on; it is down, or they were \
             deleted"
        ))
    })
}

fn is_named(link: &Link, lost: &LostNode) -> bool {
    link.manifest.number == lost.last_number && link.sha256 == lost.last_sha256
}

fn describe(Acknowledgement { lost, by, at_unix_ms, reason }: &Acknowledgement) -> String {
    let extent = match lost.last_number {
        0 => "without manifests".to_owned(),
        _ => format!("after {}", time(lost.last_end_unix_ms)),
    };
    format!(
        "node {}, {extent}: {by} acknowledged its loss at {}: {reason}",
        lost.node,
        time(*at_unix_ms)
    )
}

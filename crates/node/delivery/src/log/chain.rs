//! Decides which objects are replayed, and what is wrong with the others. No I/O.

use std::collections::HashMap;
use std::fmt;
use std::path::Path;

use twinkeep_audit::signed::PublicKey;
use twinkeep_core::id::Epoch;
use twinkeep_core::root::RootLabel;

use super::name::{Folder, Name};
use super::object::{self, Cause, Header, Link, Opened};
use crate::receipts::Reference;

/// Most findings of a scan or a report.
pub(super) const FINDINGS_MAX: usize = 1000;

/// What to look for.
pub struct Scan<'a> {
    /// The log's folder.
    pub folder: Folder,
    /// The snapshot's root key.
    pub root: Option<RootLabel>,
    /// The snapshot's index.
    pub from: u64,
    /// The last index that is needed. The chain's last object may go beyond it.
    pub until: Option<u64>,
    /// The trusted audit keys.
    pub keys: &'a [PublicKey],
    /// An existing directory that gets each valid object, named by its SHA-256 in hex.
    pub spool: Option<&'a Path>,
    /// Called with the number of objects that were read, and their total.
    pub progress: &'a (dyn Fn(u64, u64) + Sync),
}

/// A valid object in a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The path below the URL's prefix.
    pub path: String,
    /// The signed header.
    pub header: Header,
    /// The hash of the whole object.
    pub sha256: [u8; 32],
    /// Earlier objects other than the one that it follows; `None` before cluster version 23.
    pub requires: Option<Vec<Reference>>,
}

/// An object that is invalid, or that the chain does not reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The object's path.
    pub path: String,
    /// What is wrong.
    pub problem: String,
    /// Whether the bucket has, or had, needed entries beyond the chain's end.
    pub loses_entries: bool,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path, self.problem)
    }
}

/// The result of a scan.
#[derive(Clone, Debug, Default)]
pub struct Chain {
    /// In replay order. The first may also hold entries that the snapshot has.
    pub objects: Vec<Stored>,
    /// Those that lose entries come first.
    pub findings: Vec<Finding>,
    /// The highest epoch that an object of the cluster claims, whoever signed it. `None` stands for
    /// the first.
    pub claimed_epoch: Option<Epoch>,
}

/// A valid object with the key that signed it, or why the object is invalid.
pub(super) type Checked = Result<(Stored, PublicKey), String>;

/// Checks one object by itself.
pub(super) fn check(name: Name, bytes: &[u8], keys: &[PublicKey]) -> Checked {
    let Opened { header, requires, key, .. } =
        object::open_all(bytes).map_err(|error| format!("it was changed: {error}"))?;
    if header.folder.cluster != name.folder.cluster {
        return Err(format!("it is foreign: it belongs to cluster {}", header.folder.cluster));
    }
    if !keys.contains(&key) {
        return Err(format!(
            "it is signed by another key, {key}; after a root key rotation, verification needs \
             the keys from `twinkeep audit public-key --all`, and a restore needs a later snapshot"
        ));
    }
    let sha256 = object::sha256(bytes);
    let path = header.path(&sha256);
    if path != name.path() {
        return Err(format!("it was moved from {path}"));
    }
    Ok((Stored { path, header, sha256, requires }, key))
}

/// A valid object's position in the tree.
struct Vertex {
    stored: Stored,
    key: PublicKey,
    /// The position of the object that it follows.
    parent: Option<usize>,
    is_reachable: bool,
    /// Why its chain began, if every object since then is present.
    cause: Option<Cause>,
}

/// Links each object to the one that it follows.
fn tree(mut valid: Vec<(Stored, PublicKey)>, scan: &Scan<'_>) -> Vec<Vertex> {
    // Parents come first. The hash makes the result independent of the order of downloads.
    valid.sort_unstable_by_key(|(Stored { header, sha256, .. }, _)| {
        (header.last, header.after, header.complete_ms, *sha256)
    });
    let mut tree: Vec<Vertex> = Vec::with_capacity(valid.len());
    let mut positions: HashMap<[u8; 32], usize> = HashMap::new();
    for (stored, key) in valid {
        let Header { root, after, last, link, .. } = stored.header;
        let (parent, cause) = match link {
            Link::Begins(cause) => (None, Some(cause)),
            Link::Follows(previous) => {
                let fits =
                    |at: &usize| tree[*at].key == key && tree[*at].stored.header.last == after;
                let parent = positions.get(&previous).copied().filter(fits);
                (parent, parent.and_then(|at| tree[at].cause))
            }
        };
        let is_reachable = root == scan.root
            && scan.until.is_none_or(|until| after < until)
            && ((after..=last).contains(&scan.from)
                || parent.is_some_and(|at| tree[at].is_reachable));
        positions.insert(stored.sha256, tree.len());
        tree.push(Vertex { stored, key, parent, is_reachable, cause });
    }
    tree
}

/// Returns the objects from the snapshot to the furthest one that is reachable.
fn longest(tree: &[Vertex], from: u64) -> Vec<Stored> {
    let reachable = tree.iter().filter(|vertex| vertex.is_reachable);
    let tip = reachable.max_by_key(|one| (one.stored.header.last, one.stored.header.complete_ms));
    let path = std::iter::successors(tip, |vertex| {
        vertex.parent.filter(|_| vertex.stored.header.after > from).map(|at| &tree[at])
    });
    let mut objects: Vec<_> = path.map(|vertex| vertex.stored.clone()).collect();
    objects.reverse();
    objects
}

/// Describes the first valid object beyond the chain's end.
pub(super) fn break_before(stored: &Stored, cause: Option<Cause>, end: u64) -> Finding {
    let after = stored.header.after;
    let mut problem = if after > end {
        format!("entries {} to {after} are missing before it", end + 1)
    } else {
        format!("it does not continue the chain, which ends at entry {end}")
    };
    if let Some(cause) = cause {
        problem += &format!("; it is part of a new chain ({cause}), which needs a later snapshot");
    }
    Finding { path: stored.path.clone(), problem, loses_entries: true }
}

/// Returns the chain, and whether its first finding is a break that a leader declared by beginning
/// a new chain.
pub(super) fn decide(checked: Vec<(Name, Checked)>, scan: &Scan<'_>) -> (Chain, bool) {
    let (mut valid, mut invalid) = (Vec::new(), Vec::new());
    for (name, outcome) in checked {
        match outcome {
            Ok(object) => valid.push(object),
            Err(problem) => invalid.push((name, problem)),
        }
    }
    let tree = tree(valid, scan);
    let objects = longest(&tree, scan.from);
    let end = objects.last().map_or(scan.from, |stored| stored.header.last);
    let is_short = scan.until.is_none_or(|until| end < until);

    let beyond = tree.iter().filter(|vertex| is_short && vertex.stored.header.last > end);
    let next = beyond.min_by_key(|vertex| vertex.stored.header.after);
    let mut findings =
        Vec::from_iter(next.map(|vertex| break_before(&vertex.stored, vertex.cause, end)));
    invalid.retain(|(name, _)| is_short || scan.until.is_none_or(|until| name.after < until));
    invalid.sort_unstable_by_key(|(name, _)| (name.last <= end, name.last, name.after, name.hash));
    let invalid = invalid.into_iter().take(FINDINGS_MAX - findings.len());
    findings.extend(invalid.map(|(name, problem)| Finding {
        path: name.path(),
        problem,
        loses_entries: is_short && name.last > end,
    }));
    let chain = Chain { objects, findings, claimed_epoch: None };
    (chain, next.is_some_and(|vertex| vertex.cause.is_some()))
}

//! Switches a node's data folder from one cluster incarnation to the next.
//!
//! A forced recovery ends an incarnation. On each surviving node, the files of that incarnation
//! move to `ended-<n>/`, where they stay for inspection. The marker `ended.toml` is written before
//! the first move and records the progress:
//!
//! | `state`  | the node                                                                  |
//! |----------|---------------------------------------------------------------------------|
//! | `moving` | was about to move its files; the recovery must be run again               |
//! | `empty`  | has moved its files, and joins once it has `recovery-pass.toml`           |
//! | `begun`  | has started the next incarnation                                          |
//! | `lost`   | was excluded by a recovery order that it received, and never starts again |
//!
//! A folder whose `identity.toml` names the new incarnation belongs to that incarnation, whatever
//! else it contains.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, bail};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use twinkeep_core::recovery::RecoveryOrder;
use twinkeep_files::text::from_toml;
use twinkeep_raft::NodeIdentity;

use crate::identity::{DataDir, Identity};

/// The marker that records the end of an incarnation on this node.
const MARKER_FILE: &str = "ended.toml";
/// The marker of a node that was removed while it was offline. Holds `<incarnation>/<id>`.
const REMOVED_FILE: &str = "removed";
/// The join pass of a node that joins the next incarnation, or that replaces a damaged node.
pub(crate) const RECOVERY_PASS: &str = "recovery-pass.toml";
/// Names the timing profile of a node's first start.
pub(crate) const FIRST_PROFILE: &str = "first-timing-profile";
/// The folder in which the first node of a new incarnation is built.
pub(crate) const STAGING_DIR: &str = "next";
/// The files that belong to one incarnation, in the order in which they are moved. The identity is
/// last, so its location shows whether the move is complete. The node and endpoint private keys are
/// not listed, because they are kept.
const INCARNATION_FILES: [&str; 12] = [
    "node.pem",
    "node-root.pem",
    "pass.toml",
    RECOVERY_PASS,
    FIRST_PROFILE,
    "endpoint.pem",
    "log",
    "state",
    "snapshots",
    "audit",
    "audit.head",
    "identity.toml",
];

/// Deletes the staging folder if it exists, and returns its path.
pub(crate) fn clear_staging_dir(data: &DataDir) -> anyhow::Result<PathBuf> {
    let next = data.path(STAGING_DIR);
    if next.exists() {
        fs::remove_dir_all(&next).with_context(|| format!("cannot remove {}", next.display()))?;
    }
    Ok(next)
}

/// Tells whether the folder holds any file of a node, even of a node that never joined.
pub(crate) fn is_used(data: &DataDir) -> bool {
    INCARNATION_FILES.iter().any(|name| data.path(name).exists())
}

/// Finishes a [`promote_staged`] that was interrupted between two moves. Returns whether there was
/// anything to finish.
pub(crate) fn resume_promote_staged(data: &DataDir) -> anyhow::Result<bool> {
    let was_interrupted = is_partly_promoted(data);
    if was_interrupted {
        promote_staged(data)?;
    }
    Ok(was_interrupted)
}

fn is_partly_promoted(data: &DataDir) -> bool {
    let has_identity = |folder: PathBuf| folder.join("identity.toml").exists();
    has_identity(data.path(STAGING_DIR)) && !has_identity(data.path("")) && is_used(data)
}

/// Moves the staged files from `next/` into a data folder that has never held a node. The identity
/// moves last, so that an interrupted move is not mistaken for a complete node.
pub(crate) fn promote_staged(data: &DataDir) -> anyhow::Result<()> {
    let next = data.path(STAGING_DIR);
    for name in INCARNATION_FILES {
        let new = next.join(name);
        if new.exists() {
            rename(&new, &data.path(name))?;
        }
    }
    fs::remove_dir_all(&next).with_context(|| format!("cannot remove {}", next.display()))?;
    data.sync()
}

/// How far a node has progressed in ending an incarnation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum RecoveryProgress {
    /// The files are about to be moved.
    Moving,
    /// The files are moved, and the node waits for a join pass.
    Empty,
    /// The files are moved, and the node has started the next incarnation.
    Begun,
    /// The recovery excluded the node.
    Lost,
}

/// The contents of `ended.toml`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct RecoveryMarker {
    /// How far this node has progressed.
    pub(crate) state: RecoveryProgress,
    /// The incarnation that ended.
    ends: u64,
    /// The new incarnation.
    begins: u64,
    /// SHA-256 of the order that the operators signed, hex.
    order: String,
}

impl RecoveryMarker {
    /// Creates the marker for a recovery order.
    pub(crate) fn new(state: RecoveryProgress, order: &RecoveryOrder) -> Self {
        let (ends, begins) = (order.ends.get(), order.ends.get().saturating_add(1));
        Self { state, ends, begins, order: order_digest(order) }
    }

    /// Reads the marker; `None` if the folder has never been through a recovery.
    pub(crate) fn read(data: &DataDir) -> anyhow::Result<Option<Self>> {
        let path = data.path(MARKER_FILE);
        if !path.exists() {
            return Ok(None);
        }
        let text =
            fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let ended = from_toml(&text);
        ended.map(Some).with_context(|| format!("{} is damaged; restore it", path.display()))
    }

    /// Durably saves the marker with a new state.
    pub(crate) fn save_as(&self, state: RecoveryProgress, data: &DataDir) -> anyhow::Result<()> {
        Self { state, ..self.clone() }.save(data)
    }

    /// Durably saves the marker.
    pub(crate) fn save(&self, data: &DataDir) -> anyhow::Result<()> {
        data.write(MARKER_FILE, toml::to_string(self)?.as_bytes())
    }

    /// Tells whether the marker was written for `order`.
    pub(crate) fn is_for_order(&self, order: &RecoveryOrder) -> bool {
        self.order == order_digest(order)
    }

    /// Tells whether `identity` belongs to the new incarnation or to a later one.
    pub(crate) fn is_superseded_by(&self, identity: &Identity) -> anyhow::Result<bool> {
        Ok(identity.incarnation()?.get() >= self.begins)
    }

    /// Returns the folder with the files of the ended incarnation.
    pub(crate) fn folder(&self, data: &DataDir) -> PathBuf {
        data.path(&format!("ended-{}", self.ends))
    }

    /// Archives the files of the ended incarnation, and moves the files in `next/` into their
    /// place. Resumes an interrupted attempt.
    pub(crate) fn switch(&self, data: &DataDir) -> anyhow::Result<()> {
        crate::admin::seal_files::delete_enrollment(data)?;
        let (ended, next) = (self.folder(data), data.path(STAGING_DIR));
        twinkeep_sysmem::file::create_dir_all(&ended, 0o777)
            .with_context(|| format!("cannot create {}", ended.display()))?;
        for name in INCARNATION_FILES {
            let (current, archived, new) = (data.path(name), ended.join(name), next.join(name));
            // If the archived file exists, the current file already belongs to the next
            // incarnation.
            if current.exists() && !archived.exists() {
                rename(&current, &archived)?;
            }
            if new.exists() {
                rename(&new, &current)?;
            }
        }
        if next.exists() {
            fs::remove_dir_all(&next)
                .with_context(|| format!("cannot remove {}", next.display()))?;
        }
        data.sync()
    }

    /// Moves the files of the ended incarnation back, which reverts the recovery on this node.
    /// Resumes an interrupted attempt. Until the undo is complete, the recovery can also still be
    /// resumed.
    pub(crate) fn undo(&self, data: &DataDir) -> anyhow::Result<()> {
        clear_staging_dir(data)?;
        self.save_as(RecoveryProgress::Moving, data)?;
        let ended = self.folder(data);
        for name in INCARNATION_FILES {
            let archived = ended.join(name);
            if archived.exists() {
                rename(&archived, &data.path(name))?;
            }
        }
        data.sync()?;
        let path = data.path(MARKER_FILE);
        fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))?;
        data.sync()
    }
}

fn order_digest(order: &RecoveryOrder) -> String {
    hex::encode(digest(&SHA256, &order.message()))
}

/// Moves a file durably, so that a power cut cannot reorder two moves.
fn rename(from: &std::path::Path, to: &std::path::Path) -> anyhow::Result<()> {
    twinkeep_sysmem::file::rename(from, to)
        .with_context(|| format!("cannot move {} to {}", from.display(), to.display()))
}

/// Durably records that the node was removed while it was offline.
pub(crate) fn record_removal(data: &DataDir, me: NodeIdentity) -> anyhow::Result<()> {
    data.write(REMOVED_FILE, format!("{}/{}", me.incarnation, me.node).as_bytes())
}

/// Tells whether the node was removed while it was offline. Compares ids, because the folder may
/// now hold another node.
fn was_removed(data: &DataDir, identity: &Identity) -> anyhow::Result<bool> {
    let path = data.path(REMOVED_FILE);
    if !path.exists() {
        return Ok(false);
    }
    let removed =
        fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(removed == format!("{}/{}", identity.incarnation()?, identity.node()?))
}

/// Refuses to start a node that was removed while it was offline, or whose incarnation has ended.
pub(crate) fn check(data: &DataDir, identity: Option<&Identity>) -> anyhow::Result<()> {
    if let Some(identity) = identity
        && was_removed(data, identity)?
    {
        bail!(
            "this node was removed from the cluster while it was offline, and cannot serve \
             requests: wipe {}",
            data.path("").display()
        );
    }
    let Some(ended) = RecoveryMarker::read(data)? else {
        if is_partly_promoted(data) {
            bail!("a restore was interrupted on this node: run `twinkeep backup restore` again");
        }
        return Ok(());
    };
    if let Some(identity) = identity
        && ended.is_superseded_by(identity)?
    {
        return Ok(());
    }
    let RecoveryMarker { ends, begins, .. } = ended;
    match ended.state {
        RecoveryProgress::Lost => bail!(
            "this node was excluded by a recovery: the cluster continues without it as \
             incarnation {begins}. Its data is unchanged; `twinkeep recover export` lists the \
             changes that only this node has. To reuse the machine, give it an empty data folder \
             and admit it as a fresh node"
        ),
        RecoveryProgress::Empty if data.path(RECOVERY_PASS).exists() => Ok(()),
        RecoveryProgress::Empty => bail!(
            "incarnation {ends} of the cluster has ended on this node. Copy the pass that \
             `twinkeep recover apply` wrote on the node that provides the state to {}, and \
             restart. If no node can provide the state any more, `twinkeep recover undo` restores \
             this node's previous incarnation",
            data.path(RECOVERY_PASS).display()
        ),
        RecoveryProgress::Moving | RecoveryProgress::Begun => bail!(
            "a recovery of this node was started but not finished: run `twinkeep recover apply` \
             again with the same order"
        ),
    }
}

#[cfg(test)]
mod tests {
    use twinkeep_core::id::{ClusterId, Incarnation, NodeId};
    use twinkeep_core::recovery::LastEntry;
    use twinkeep_state::apply::Trust;

    use super::*;

    fn identity(incarnation: u64) -> Identity {
        let trust = Trust { cluster: ClusterId::from_bytes([7; 16]), genesis_key: [9; 32] };
        let identity = Identity::new(&trust, NodeId::FIRST, NodeId::FIRST);
        identity.for_incarnation(Incarnation::new(incarnation).unwrap(), NodeId::FIRST)
    }

    fn folder() -> (tempfile::TempDir, DataDir) {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::open(&dir.path().join("n")).unwrap();
        for name in ["log", "state", "snapshots", "audit"] {
            fs::create_dir(data.path(name)).unwrap();
            fs::write(data.path(name).join("of"), "1").unwrap();
        }
        data.save_identity(&identity(1)).unwrap();
        data.write("node.key", b"key").unwrap();
        data.write(RECOVERY_PASS, b"of an earlier recovery").unwrap();
        (dir, data)
    }

    fn next(data: &DataDir) {
        let next = data.path(STAGING_DIR);
        for name in ["log", "state", "snapshots"] {
            fs::create_dir_all(next.join(name)).unwrap();
            fs::write(next.join(name).join("of"), "2").unwrap();
        }
        fs::write(next.join("identity.toml"), fs::read(data.path("identity.toml")).unwrap())
            .unwrap();
    }

    fn ended(state: RecoveryProgress) -> RecoveryMarker {
        let order = RecoveryOrder {
            cluster: ClusterId::from_bytes([7; 16]),
            ends: Incarnation::FIRST,
            last: LastEntry { term: 3, leader: 1, index: 77 },
            complete_until_ms: 0,
            expires_ms: 1,
            survivors: Vec::new(),
            lost: Vec::new(),
        };
        RecoveryMarker::new(state, &order)
    }

    #[test]
    fn interrupted_switch_is_finished_by_a_retry() {
        // Each step is one rename. A retry must give the same result after any number of steps.
        for steps in 0..=14 {
            let (_dir, data) = folder();
            next(&data);
            let (archived, new) = (data.path("ended-1"), data.path(STAGING_DIR));
            fs::create_dir_all(&archived).unwrap();
            let moves = INCARNATION_FILES.iter().flat_map(|name| {
                [(data.path(name), archived.join(name)), (new.join(name), data.path(name))]
            });
            let moves = moves.filter(|(from, _)| from.exists()).collect::<Vec<_>>();
            for (from, to) in moves.into_iter().take(steps) {
                fs::rename(from, to).unwrap();
            }
            ended(RecoveryProgress::Moving).switch(&data).unwrap();
            for name in ["log", "state", "snapshots"] {
                let of =
                    |folder: PathBuf| fs::read_to_string(folder.join(name).join("of")).unwrap();
                assert_eq!(
                    (of(data.path("")), of(archived.clone())),
                    ("2".into(), "1".into()),
                    "{steps}"
                );
            }
            assert!(!data.path("audit").exists() && archived.join("audit").exists());
            assert!(data.path("node.key").exists() && !new.exists());
            assert!(!data.path(RECOVERY_PASS).exists(), "the pass is not for a later incarnation");
        }
    }

    #[test]
    fn undo_restores_the_previous_incarnation_even_after_an_interruption() {
        for steps in 0..=10 {
            let (_dir, data) = folder();
            let ended = ended(RecoveryProgress::Moving);
            ended.save(&data).unwrap();
            ended.switch(&data).unwrap();
            ended.save_as(RecoveryProgress::Empty, &data).unwrap();
            assert!(!data.has_identity());
            let archived = ended.folder(&data);
            for name in
                INCARNATION_FILES.iter().filter(|name| archived.join(name).exists()).take(steps)
            {
                fs::rename(archived.join(name), data.path(name)).unwrap();
            }
            ended.undo(&data).unwrap();
            assert_eq!(data.identity().unwrap(), Some(identity(1)), "{steps}");
            assert!(["log", "state", "snapshots", "audit"].iter().all(|n| data.path(n).exists()));
            check(&data, Some(&identity(1))).unwrap();
        }
    }

    #[test]
    fn interrupted_promotion_is_finished_by_a_retry() {
        for steps in 0..=4 {
            let dir = tempfile::tempdir().unwrap();
            let data = DataDir::open(&dir.path().join("n")).unwrap();
            data.save_identity(&identity(2)).unwrap();
            next(&data);
            fs::remove_file(data.path("identity.toml")).unwrap();
            let new = data.path(STAGING_DIR);
            let moves = INCARNATION_FILES.iter().filter(|name| new.join(name).exists());
            for name in moves.collect::<Vec<_>>().into_iter().take(steps) {
                fs::rename(new.join(name), data.path(name)).unwrap();
            }
            assert_eq!(check(&data, None).is_err(), (1..4).contains(&steps), "{steps}");
            // Before the first move, starting over loses nothing. After the last move, nothing is
            // left to do.
            assert_eq!(resume_promote_staged(&data).unwrap(), (1..4).contains(&steps), "{steps}");
            if steps > 0 {
                assert_eq!(data.identity().unwrap(), Some(identity(2)), "{steps}");
                assert!(["log", "state", "snapshots"].iter().all(|name| data.path(name).exists()));
            }
        }
    }

    #[test]
    fn node_of_an_ended_incarnation_refuses_to_start_with_a_hint() {
        let (_dir, data) = folder();
        fs::remove_file(data.path(RECOVERY_PASS)).unwrap();
        check(&data, Some(&identity(1))).unwrap();
        for (state, part) in [
            (RecoveryProgress::Lost, "this node was excluded by a recovery"),
            (RecoveryProgress::Empty, "recovery-pass.toml"),
            (RecoveryProgress::Moving, "run `twinkeep recover apply` again"),
        ] {
            ended(state).save(&data).unwrap();
            let error = check(&data, Some(&identity(1))).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
            check(&data, Some(&identity(2))).unwrap();
        }
        ended(RecoveryProgress::Empty).save(&data).unwrap();
        data.write(RECOVERY_PASS, b"").unwrap();
        check(&data, None).unwrap();
    }
}

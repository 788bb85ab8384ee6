//! Decides the next step of a ceremony whose order is written. No I/O.

use std::path::Path;

use twinkeep_cli_base::ui::output::shown;
use twinkeep_client::{Detail, Error, v1};
use twinkeep_core::root::{Group, RootOrder};
use twinkeep_orders::{RootOrderFile, root_order};

use super::directory::Signatures;
use super::order::why_outdated;
use super::report::State;
use crate::procedure::{self, Next, Observed, Refusal, look, step};

/// How long after its order's expiry a ceremony can still be reported as a success.
const REPORT_AGE_MAX_MS: u64 = 7 * 24 * 3600 * 1000;

/// The switch to the root key that an order describes.
#[derive(Clone, Copy)]
pub(super) struct Goal<'a> {
    pub(super) order: &'a RootOrder,
    /// The order's file, for messages.
    pub(super) path: &'a Path,
    /// Whether a lost key may be replaced although people may have confirmed it.
    pub(super) restage: bool,
    /// Whether a switch may revoke every credential.
    pub(super) yes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Look {
    Root,
    /// Checks that the new admin's key, if it is in the directory, is the one in the order.
    AdminKey,
    Approvals,
    /// Finds out whether a node holds the staged key, and whether its handout is saved.
    StagedKey,
    Confirmations,
    /// Checks that somebody has the new admin's key.
    AdminHasKey,
    /// Waits until the data nodes hold the staged key.
    Nodes,
    /// Connects as the new admin.
    NewAdmin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    Stage,
    /// Replaces a staged key that no node holds.
    Restage,
    SaveHandout,
    /// Saves the new admin's certificate, which the cluster returns only until the switch.
    SaveCredential,
    Switch,
    /// Follows the nodes and the re-wrapping, and records the result.
    Follow,
}

#[derive(Default)]
pub(super) struct Facts {
    pub(super) root: v1::DescribeRootResponse,
    pub(super) now_ms: u64,
    pub(super) approvals: Signatures,
    /// If no node that responds holds the staged key, what to do about that.
    pub(super) lost: Option<String>,
    pub(super) has_handout: bool,
    pub(super) confirmations: Signatures,
    pub(super) is_admin_elsewhere: bool,
}

impl procedure::Goal for Goal<'_> {
    type Facts = Facts;
    type Look = Look;
    type Step = Step;
    type People = State;

    fn next(&self, seen: &Observed<Self>) -> Result<Next<Self>, Refusal> {
        let (facts @ Facts { root, .. }, order) = (&seen.facts, self.order);
        let (is_recovery, has_switched) =
            (order.compromised.is_some(), seen.steps.contains(&Step::Switch));
        if has_switched && is_recovery {
            look!(seen, Look::NewAdmin);
            if facts.is_admin_elsewhere {
                return Ok(Next::WaitFor(State::Rewrapping));
            }
        }
        look!(seen, Look::Root);
        if has_switched || rotation(order, root).is_some() {
            step!(seen, Step::Follow);
            return Ok(Next::Done);
        }
        self.check_current(facts)?;
        look!(seen, Look::AdminKey);
        if root.staged.is_none() {
            look!(seen, Look::Approvals);
            if !is_quorum(&order.approvers, &facts.approvals) {
                return Ok(Next::WaitFor(State::WaitingForApprovals));
            }
            step!(seen, Step::Stage);
        }
        staged(order, root)?;
        look!(seen, Look::StagedKey);
        if let Some(remedy) = &facts.lost {
            if facts.has_handout && !self.restage {
                return Err(conflict(remedy.clone()));
            }
            step!(seen, Step::Restage);
        }
        if facts.lost.is_some() || !facts.has_handout {
            look!(seen, Look::Nodes);
            step!(seen, Step::SaveHandout);
        }
        look!(seen, Look::Confirmations);
        let mut groups = [Some(&order.operators), order.holders.as_ref()].into_iter().flatten();
        let waiting = match groups.all(|group| is_quorum(group, &facts.confirmations)) {
            true => (is_recovery && !self.yes).then_some(State::WaitingForYes),
            false => Some(State::WaitingForConfirmations),
        };
        if waiting.is_none() {
            look!(seen, Look::AdminHasKey);
            look!(seen, Look::Nodes);
        }
        if is_recovery {
            step!(seen, Step::SaveCredential);
        }
        Ok(waiting.map_or(Next::Do(Step::Switch), Next::WaitFor))
    }

    fn after(step: Step, seen: &mut Observed<Self>) {
        if matches!(step, Step::Stage | Step::Restage | Step::Switch) {
            seen.looks.remove(&Look::Root);
        }
    }
}

impl Goal<'_> {
    fn check_current(&self, Facts { root, now_ms, .. }: &Facts) -> anyhow::Result<()> {
        let remedy = match root.staged {
            Some(_) => staged(self.order, root).map(|_| "add --cancel, then start again")?,
            None => "start again",
        };
        match why_outdated(self.order, root, *now_ms)? {
            None => Ok(()),
            Some(why) => Err(conflict(format!(
                "{} cannot be used, because {why}; {remedy} with a new directory",
                shown(self.path)
            ))),
        }
    }
}

/// Returns the switch that carried out an order.
pub(super) fn rotation<'r>(
    order: &RootOrder,
    root: &'r v1::DescribeRootResponse,
) -> Option<&'r v1::RootRotation> {
    let digest = root_order::digest(order);
    root.rotations.iter().find(|rotation| rotation.order_sha256[..] == digest[..])
}

/// Tells whether a run comes so late that it is meant as another ceremony. The directory does not
/// show that if the last run ended during the re-wrapping, or was of release 0.5.0.
pub(super) fn is_long_past(order: &RootOrder, now_ms: u64) -> bool {
    now_ms.saturating_sub(order.expires_ms) > REPORT_AGE_MAX_MS
}

/// Returns the staged ceremony, which must be that of the order.
pub(super) fn staged<'r>(
    order: &RootOrder,
    root: &'r v1::DescribeRootResponse,
) -> anyhow::Result<&'r v1::StagedRoot> {
    let Some(staged) = &root.staged else {
        return Err(conflict("the order is no longer staged; run the command again"));
    };
    if RootOrderFile::parse(&staged.order)?.order() != order {
        return Err(conflict(format!(
            "{} has staged another order; run this command with an empty directory to continue or \
             cancel it",
            staged.starter
        )));
    }
    Ok(staged)
}

fn is_quorum(group: &Group, signatures: &Signatures) -> bool {
    let signed = group.members.iter().filter(|person| signatures.contains_key(&person.name));
    signed.count() >= usize::from(group.threshold)
}

/// Returns an error with the exit code of a state conflict.
pub(super) fn conflict(message: impl Into<Detail>) -> anyhow::Error {
    Error::Precondition(message.into()).into()
}

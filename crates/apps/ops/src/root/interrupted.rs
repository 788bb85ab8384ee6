//! Runs the real planner and loop against a fake cluster, with a fault at every step.

use std::path::Path;

use anyhow::ensure;
use twinkeep_client::v1;
use twinkeep_core::admission::Approval;
use twinkeep_core::record::Operator;
use twinkeep_core::root::{NewAdmin, RootOrder};
use twinkeep_orders::{RootOrderFile, root_order};

use super::directory::Signatures;
use super::order::Wish;
use super::plan::{Facts, Goal, Look, Step};
use super::report::State;
use super::tests::{EXPIRES_MS, cluster, order};
use crate::faults::{Fake, Fault, Faulty, KILLED, Schedule, schedules};
use crate::procedure::Hosts;

/// A cluster and a ceremony's directory. A number is that of a staged key.
#[derive(Clone)]
struct World<'a> {
    goal: Goal<'a>,
    root: v1::DescribeRootResponse,
    now_ms: u64,
    staged: u8,
    /// Whether a node has the staged key in memory.
    is_held: bool,
    is_node_down: bool,
    is_approved: bool,
    handout: u8,
    confirmed: u8,
    credential: u8,
    is_followed: bool,
    failing: Option<Look>,
}

type Trial<'a> = Faulty<Goal<'a>, World<'a>>;

impl<'a> World<'a> {
    fn new(order: &'a RootOrder) -> Self {
        Self {
            goal: Goal { order, path: Path::new("root.order"), restage: false, yes: false },
            root: cluster(),
            now_ms: 0,
            staged: 0,
            is_held: false,
            is_node_down: false,
            is_approved: false,
            handout: 0,
            confirmed: 0,
            credential: 0,
            is_followed: false,
            failing: None,
        }
    }

    fn signatures(&self, are_given: bool) -> Signatures {
        let sign = |one: &Operator| {
            (one.name.clone(), Approval { operator: one.name.clone(), signature: [0; 64] })
        };
        self.goal.order.operators.members.iter().filter(|_| are_given).map(sign).collect()
    }
}

impl<'a> Hosts<Goal<'a>> for World<'a> {
    async fn look(&mut self, look: Look, facts: &mut Facts) -> anyhow::Result<()> {
        ensure!(self.failing != Some(look), "the check {look:?} fails");
        match look {
            Look::Root => (facts.root, facts.now_ms) = (self.root.clone(), self.now_ms),
            Look::Approvals => facts.approvals = self.signatures(self.is_approved),
            Look::StagedKey => {
                facts.lost = (!self.is_held).then(|| "add --restage".to_owned());
                facts.has_handout = self.handout == self.staged;
            }
            Look::Confirmations => {
                facts.confirmations = self.signatures(self.confirmed == self.handout)
            }
            Look::Nodes => {
                ensure!(self.is_held, "add --restage");
                ensure!(!self.is_node_down, "start and unseal those nodes");
            }
            Look::AdminKey | Look::AdminHasKey | Look::NewAdmin => {}
        }
        Ok(())
    }

    async fn perform(&mut self, step: Step, _: &Facts) -> anyhow::Result<Option<State>> {
        self.begin(step)?;
        match step {
            Step::SaveHandout => self.handout = self.staged,
            Step::SaveCredential => self.credential = self.staged,
            Step::Follow => self.is_followed = true,
            Step::Stage | Step::Restage | Step::Switch => {}
        }
        Ok(None)
    }
}

impl<'a> Fake<Goal<'a>> for World<'a> {
    fn begin(&mut self, step: Step) -> anyhow::Result<()> {
        let order = self.goal.order;
        match step {
            Step::Stage | Step::Restage if !self.is_held => {
                assert!(self.is_approved && self.root.rotations.is_empty());
                let is_handed_out = self.staged != 0 && self.handout == self.staged;
                assert!(!is_handed_out || self.goal.restage, "confirmed shares become useless");
                (self.staged, self.is_held) = (self.staged + 1, true);
                self.root.next_order_number = order.number + 1;
                self.root.staged = Some(v1::StagedRoot {
                    order: RootOrderFile::new(order.clone())?.to_text(),
                    order_number: order.number,
                    ..Default::default()
                });
            }
            Step::Switch if self.root.rotations.is_empty() => {
                ensure!(self.is_held, "add --restage");
                ensure!(!self.is_node_down, "start and unseal those nodes");
                assert_eq!([self.handout, self.confirmed], [self.staged; 2], "the key is lost");
                let can_call = self.goal.yes && self.credential == self.staged;
                assert!(order.compromised.is_none() || can_call, "nobody can call the cluster");
                let order_sha256 = root_order::digest(order).to_vec().into();
                self.root.rotations.push(v1::RootRotation { order_sha256, ..Default::default() });
                self.root.staged = None;
            }
            Step::Follow => assert_eq!(self.root.rotations.len(), 1),
            _ => {}
        }
        Ok(())
    }

    /// Stops one data node, or restarts all of them.
    fn lose_host(&mut self, choice: usize) {
        self.is_node_down = true;
        self.is_held &= choice == 0;
    }
}

/// Returns a routine order, and one that recovers from a compromise.
fn orders() -> [RootOrder; 2] {
    let routine = order(&Wish::default());
    let compromised = Some(NewAdmin { caller: "root".parse().unwrap(), spki_sha256: [7; 32] });
    [RootOrder { compromised, ..routine.clone() }, routine]
}

/// Runs once, and then does what that run asks of people. Returns whether the ceremony is complete.
fn run_and_follow(trial: &mut Trial<'_>) -> bool {
    let goal = trial.fake.goal;
    let (ended, world) = (trial.run(&goal), &mut trial.fake);
    match ended {
        Ok(None) => return true,
        Ok(Some(State::WaitingForApprovals)) => world.is_approved = true,
        Ok(Some(State::WaitingForConfirmations)) => world.confirmed = world.handout,
        Ok(Some(State::WaitingForYes)) => world.goal.yes = true,
        Err(text) if text == KILLED => {}
        Err(text) if text.contains("--restage") => world.goal.restage = true,
        Err(text) if text.contains("start and unseal") => world.is_node_down = false,
        other => panic!("{other:?} names nothing to do"),
    }
    false
}

fn finish(trial: &mut Trial<'_>) -> bool {
    (0..30).any(|_| run_and_follow(trial))
}

fn count_steps(order: &RootOrder) -> usize {
    let mut trial = Trial::new(World::new(order), Schedule::new());
    assert!(finish(&mut trial));
    trial.count
}

#[test]
fn rotation_survives_a_fault_at_every_step() {
    for order in &orders() {
        for schedule in schedules(count_steps(order), 2) {
            let mut trial = Trial::new(World::new(order), schedule.clone());
            assert!(finish(&mut trial) && trial.fake.is_followed, "{schedule:?}");
        }
    }
}

#[test]
fn no_change_precedes_a_refusal_that_could_have_been_known() {
    type Mistake = fn(&mut World<'_>);
    let mistakes: [(Mistake, &str); 4] = [
        (|world| world.now_ms = EXPIRES_MS, "it has expired"),
        (|world| world.root.incarnation += 1, "recovered or restored"),
        (|world| world.root.members.clear(), "members have changed"),
        (|world| world.failing = Some(Look::AdminKey), "AdminKey"),
    ];
    for order in &orders() {
        // The last step follows the switch, and nothing can be refused then.
        for step in 0..count_steps(order) - 1 {
            let mut trial = Trial::new(World::new(order), [(step, Fault::KillBefore)].into());
            while trial.count <= step {
                run_and_follow(&mut trial);
            }
            for (make, refusal) in mistakes {
                let mut trial = Trial::new(trial.fake.clone(), Schedule::new());
                make(&mut trial.fake);
                let goal = trial.fake.goal;
                assert!(trial.run(&goal).unwrap_err().contains(refusal), "{refusal}");
                assert_eq!(trial.last_run, [], "{refusal}");
            }
        }
    }
}

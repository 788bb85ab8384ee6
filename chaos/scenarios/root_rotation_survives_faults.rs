//! The root key is rotated. The round's faults meet the order, the staging, or the switch and the
//! re-wrap. Meanwhile the starter does not wait for nodes that lack the new key.
//!
//! Guarantee: the ceremony completes after the faults, and every data node uses the new key. That
//! includes a node that is then replaced and restarted, with only the new shares available.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use twinkeep_client::{Client, v1};

use crate::history::{Event, RootRotation, RootState};
use crate::load::pinned;
use crate::machine::{MachineFault, OTHER_BUILD, Request};
use crate::plan::Node;
use crate::run::Runner;
use crate::testbed::{self, FaultSpec, Progress, RootCeremony, caller, poll, until};

/// Time between two runs of the starter's command during the faults.
const PAUSE: Duration = Duration::from_millis(500);
const CALL_MAX: Duration = Duration::from_secs(5);
/// Longest wait for one step without faults, and for the rest of the ceremony with its re-wrap.
const STEP_MAX: Duration = Duration::from_secs(30);
const COMPLETE_MAX: Duration = Duration::from_secs(120);

type NodeStates = Vec<(Node, Result<RootState, String>)>;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    if Path::new(OTHER_BUILD).exists() {
        runner.begin("skipped: another build may not know root rotation".to_owned());
        return Ok(());
    }
    let (runs_before, first_step) =
        runner.one_of(&[(0, "order"), (1, "staging"), (2, "switch"), (2, "switch")]);
    let (delay, replaced) = (runner.time(0..2_500), runner.one_of(&Node::DATA));
    let clients = runner.block_on(async {
        let client = |node| {
            let client = pinned(caller("admin"), runner.plan(), node)?;
            anyhow::Ok((node, client.with_deadline(CALL_MAX)))
        };
        Node::DATA.into_iter().map(client).collect::<anyhow::Result<Vec<_>>>()
    })?;
    let describe = || clients[0].1.describe_root(v1::DescribeRootRequest::default());
    let root = until(STEP_MAX, || Ok(runner.block_on(describe())?))?;
    let data_members = root.members.iter().filter(|member| member.role() == v1::NodeRole::Data);
    let data_ids: Vec<_> = data_members.map(|member| member.node_id).collect();
    let old_label = root.root_key.context("the response has no root key")?.label;
    let ceremony = RootCeremony::new(format!("root-{}", runner.now()));
    for _ in 0..runs_before {
        until(STEP_MAX, || ceremony.advance(&[]))?;
    }

    runner.begin(format!("root rotation, from the {first_step}"));
    runner.wait(delay);
    let is_switched_during_faults = advance_during_faults(runner, &ceremony, &data_ids)?;
    runner.until_alone();
    let new_label = until(COMPLETE_MAX, || complete(&ceremony));
    let mut nodes = Vec::new();
    if let Ok(label) = &new_label {
        nodes = settle(runner, &clients, label, unseal_all)?;
        if is_settled(&nodes, label) {
            ceremony.discard_old_keys(label)?;
            replace_and_restart(runner, replaced)?;
            nodes = settle(runner, &clients, label, || Ok(()))?;
        }
    }
    runner.record(&Event::RootRotation(RootRotation {
        at: runner.now(),
        old_label,
        new_label: new_label.map_err(|error| format!("{error:#}")),
        is_switched_during_faults,
        nodes,
    }));
    Ok(())
}

/// Repeats the starter's command, which may fail, and tells whether it has reported the switch in
/// time.
fn advance_during_faults(
    runner: &Runner<'_>,
    ceremony: &RootCeremony,
    without: &[u64],
) -> anyhow::Result<bool> {
    let mut is_switched = false;
    while !runner.is_over() {
        let progress = ceremony.advance(without);
        is_switched |= !runner.is_over()
            && matches!(
                progress,
                Ok(Progress::WaitingForNodes | Progress::Rewrapping | Progress::Complete { .. })
            );
        unseal_all()?;
        runner.wait(PAUSE);
    }
    Ok(is_switched)
}

/// Runs the starter's command once. Returns the new key's label if the ceremony is complete.
fn complete(ceremony: &RootCeremony) -> anyhow::Result<String> {
    unseal_all()?;
    match ceremony.advance(&[])? {
        Progress::Complete { label } => Ok(label),
        progress => bail!("its state is {progress:?}"),
    }
}

/// A running node that lacks the new key seals itself when it applies the switch.
fn unseal_all() -> anyhow::Result<()> {
    Node::DATA.into_iter().try_for_each(|node| testbed::ask::<()>(node, &Request::Unseal))
}

fn replace_and_restart(runner: &mut Runner<'_>, node: Node) -> anyhow::Result<()> {
    testbed::ask::<()>(node, &Request::Disable)?;
    runner.heal(node);
    runner.hold([FaultSpec::Machine(node, MachineFault::Killed)])?;
    runner.release()
}

/// Waits until every data node uses only the new key, and returns their last states.
fn settle(
    runner: &Runner<'_>,
    clients: &[(Node, Client)],
    label: &str,
    before_each_poll: fn() -> anyhow::Result<()>,
) -> anyhow::Result<NodeStates> {
    let read = || -> anyhow::Result<NodeStates> {
        before_each_poll()?;
        let states = clients.iter().map(|(node, client)| {
            (*node, runner.block_on(root_state(client)).map_err(|error| format!("{error:#}")))
        });
        Ok(states.collect())
    };
    poll(STEP_MAX, read, |nodes| is_settled(nodes, label))
}

fn is_settled(nodes: &NodeStates, label: &str) -> bool {
    nodes.iter().all(|(_, state)| state.as_ref().is_ok_and(|state| state.uses_only(label)))
}

async fn root_state(client: &Client) -> anyhow::Result<RootState> {
    // In this order: a node that applies the switch between the calls must not count as unsealed.
    let root = client.describe_root(v1::DescribeRootRequest::default()).await?;
    let status = client.get_status(v1::GetStatusRequest::default()).await?;
    Ok(RootState {
        label: root.root_key.context("the response has no root key")?.label,
        is_sealed: status.sealed,
        is_rewrapping: root.rewrap.is_some(),
    })
}

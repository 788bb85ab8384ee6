//! Zones a and b are cut from each other while both reach the witness, and the leader's zone loses
//! a node. The other zone and the witness are the only majority.
//!
//! Guarantee: that majority accepts a write while the faults are still in force.

use std::time::Duration;

use anyhow::Context;
use twinkeep_client::v1;

use super::parted_zones_split_no_history::cut;
use crate::load::with_all_nodes;
use crate::machine::MachineFault;
use crate::plan::{Node, Zone};
use crate::run::Runner;
use crate::testbed::{FaultSpec, caller, main_instance};

/// The simulation allows 5 s. Containers share their cores with the load and the checks.
const WRITE_MAX: Duration = Duration::from_secs(10);

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    for (hits_leader, fault_kind) in [
        (false, MachineFault::Killed),
        (true, MachineFault::Drained),
        (false, MachineFault::Stopped),
    ] {
        runner.until_all_advance()?;
        let leader = runner.leader().context("no data node leads")?;
        let mut zone = leader.zone().nodes();
        let victim: Node =
            zone.find(|node| (*node == leader) == hits_leader).context("a zone has two nodes")?;
        let other = if leader.zone() == Zone::A { Zone::B } else { Zone::A };
        let client = with_all_nodes(caller("app"), runner.plan()).zone(other.to_string());
        let client = runner.block_on(async { client.control_deadline(WRITE_MAX).build() })?;

        runner.begin(format!("a and b apart, {leader} leads, {victim} {fault_kind:?}"));
        runner.hold([cut(), FaultSpec::Machine(victim, fault_kind)])?;
        let request = v1::CreateKeyRequest {
            instance_id: main_instance(),
            spec: v1::KeySpec::Aes256.into(),
            usage: v1::KeyUsage::EncryptDecrypt.into(),
            ..Default::default()
        };
        let created = runner.block_on(client.create_key(request));
        runner
            .promise("a connected majority accepts a write", created.map(drop).map_err(Into::into));
        runner.release()?;
    }
    Ok(())
}

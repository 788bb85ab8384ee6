//! Fake hosts, with a fake cluster and output directory. They follow `host.sh` and the cluster's
//! rules, and panic at a step that would lose something.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{bail, ensure};
use twinkeep_client::v1;

use super::super::backup;
use super::super::host::{Host, Results};
use super::super::output_dir::Files;
use super::super::plan::{Facts, Goal, Look, People, Start, Step};
use super::super::prepare::{Prepared, hosts};
use super::super::restore::Waiting;
use super::super::voters::Change;
use crate::faults::Fake;
use crate::procedure::Hosts;

/// Keys and revocations.
pub(super) type Data = BTreeSet<&'static str>;

#[derive(Clone, Default)]
pub(super) struct Machine {
    pub(super) config: Option<String>,
    pub(super) generated: Option<String>,
    /// The configuration that an interrupted restart returns to.
    before: Option<String>,
    pub(super) key: Option<u8>,
    /// The cluster that its data directory belongs to.
    pub(super) identity: Option<String>,
    /// The only copy of the shares, in memory.
    pub(super) has_shares: bool,
    /// The options of a restore whose output is still here.
    pub(super) restored: Option<String>,
    pub(super) is_restarting: bool,
    pub(super) is_sealed: bool,
    pub(super) is_down: bool,
    pub(super) is_outdated: bool,
}

#[derive(Clone, Default)]
pub(super) struct Cluster {
    pub(super) id: String,
    pub(super) members: Vec<v1::Member>,
    pub(super) data: Data,
    pub(super) has_backup: bool,
    pub(super) has_temporary_admin: bool,
}

#[derive(Clone)]
pub(super) struct World<'a> {
    pub(super) goal: Goal<'a>,
    pub(super) machines: BTreeMap<String, Machine>,
    pub(super) cluster: Cluster,
    pub(super) files: Files,
    /// The cluster whose shares the workstation has.
    pub(super) shares_of: Option<String>,
    pub(super) backup: Data,
    /// The order's cluster and node keys, and whether the operators have approved it.
    order: (String, BTreeSet<u8>),
    pub(super) is_approved: bool,
    pub(super) has_operator_keys: bool,
    /// A check of the real hosts that fails.
    pub(super) failing: Option<Look>,
    pub(super) approvals_min: u32,
    serial: u8,
}

impl<'a> World<'a> {
    pub(super) fn new(goal: Goal<'a>) -> Self {
        Self {
            goal,
            machines: Default::default(),
            cluster: Cluster::default(),
            files: Files::default(),
            shares_of: None,
            backup: Data::new(),
            order: Default::default(),
            is_approved: false,
            has_operator_keys: false,
            failing: None,
            approvals_min: 2,
            serial: 0,
        }
    }

    fn host(&self, index: usize) -> Host<'a> {
        hosts(self.goal.cluster)[index]
    }

    pub(super) fn machine(&mut self, index: usize) -> &mut Machine {
        self.machines.entry(self.host(index).node.name.clone()).or_default()
    }

    fn reach(&mut self, index: usize) -> anyhow::Result<&mut Machine> {
        let (host, machine) = (self.host(index), self.machine(index));
        ensure!(!machine.is_down, "{host}: connection refused");
        Ok(machine)
    }

    /// Stops a node and empties its data directory.
    pub(super) fn wipe(&mut self, index: usize) {
        let machine = self.machine(index);
        let (config, generated) = (machine.config.take(), machine.generated.take());
        *machine = Machine { config, generated, ..Machine::default() };
    }

    /// Tells whether a data node still has the cluster's keys.
    pub(super) fn has_data_node(&self) -> bool {
        let has_it = |name: &String| {
            self.machines
                .get(name)
                .is_some_and(|one| one.identity.as_ref() == Some(&self.cluster.id))
        };
        self.goal.cluster.nodes.iter().any(|(name, node)| node.is_data() && has_it(name))
    }

    fn serving(&mut self, index: usize) -> anyhow::Result<()> {
        let machine = self.reach(index)?;
        assert!(!machine.is_restarting, "a stopped node is waited for");
        ensure!(machine.identity.is_some(), "check that it is running");
        ensure!(!machine.is_sealed, "it is sealed");
        Ok(())
    }

    fn connect(&mut self) -> anyhow::Result<()> {
        ensure!(self.has_data_node(), "check that it is running");
        for index in 0..self.goal.cluster.nodes.len() {
            if self.host(index).node.is_data() && self.machine(index).identity.is_some() {
                self.serving(index)?;
            }
        }
        Ok(())
    }

    fn next_serial(&mut self) -> u8 {
        self.serial += 1;
        self.serial
    }

    fn key(&mut self, index: usize) -> anyhow::Result<u8> {
        let key = self.reach(index)?.key;
        let key = key.unwrap_or_else(|| self.next_serial());
        Ok(*self.machine(index).key.insert(key))
    }

    fn member(&mut self, index: usize) -> Option<&mut v1::Member> {
        let key = self.machine(index).key?;
        self.cluster.members.iter_mut().find(|member| member.node_id == u64::from(key))
    }

    fn admit(&mut self, index: usize, standing: v1::Standing) -> anyhow::Result<()> {
        let (key, Host { cluster, node }) = (self.key(index)?, self.host(index));
        if self.member(index).is_none() {
            let placement = v1::Placement {
                zone: node.zone.clone(),
                vpc: cluster.vpc().to_owned(),
                vswitch: cluster.vswitch(&node.zone),
                cidr: cluster.cidr(&node.zone).to_string(),
                client_address: node.client_address(),
                ..Default::default()
            };
            self.cluster.members.push(v1::Member {
                node_id: key.into(),
                spki_sha256: vec![key; 32].into(),
                standing: standing.into(),
                placement: Some(placement),
                ..Default::default()
            });
        }
        self.machine(index).identity = Some(self.cluster.id.clone());
        Ok(())
    }

    fn found_cluster(&mut self, data: Data) -> anyhow::Result<()> {
        assert!(!self.has_data_node(), "a second cluster is created beside the first");
        self.cluster =
            Cluster { id: format!("clu-{}", self.next_serial()), data, ..Cluster::default() };
        self.admit(0, v1::Standing::Voter)
    }

    fn inspect(&mut self, index: usize) -> anyhow::Result<Results> {
        let machine = self.reach(index)?;
        let flag = |is_set: bool| is_set.then(String::new);
        let version = if machine.is_outdated { "0.1.0" } else { env!("CARGO_PKG_VERSION") };
        let found = [
            ("version", Some(version.to_owned())),
            ("config", machine.config.clone()),
            ("generated", machine.generated.clone()),
            ("key", flag(machine.key.is_some())),
            ("restarting", flag(machine.is_restarting)),
            ("restored", flag(machine.restored.is_some())),
            ("identity", machine.identity.as_ref().map(|id| format!("cluster = '{id}'"))),
        ];
        let found =
            found.into_iter().filter_map(|(name, text)| Some((name.to_owned(), text?.into())));
        Ok(Results(found.collect()))
    }

    fn write_config(&mut self, index: usize) -> anyhow::Result<&mut Machine> {
        let config = self.goal.cluster.node_config(self.host(index).node)?;
        let machine = self.reach(index)?;
        machine.config = Some(config);
        Ok(machine)
    }

    fn record(&mut self, index: usize) -> anyhow::Result<()> {
        let machine = self.reach(index)?;
        machine.generated = machine.config.clone();
        Ok(())
    }
}

impl<'a> Hosts<Goal<'a>> for World<'a> {
    async fn look(&mut self, look: Look, facts: &mut Facts<'a>) -> anyhow::Result<()> {
        ensure!(self.failing != Some(look), "the check {look:?} fails");
        match look {
            Look::Files => facts.files = self.files.clone(),
            Look::Host(index) => {
                let found = self.inspect(index)?;
                facts.nodes.push(Prepared::of(&self.goal, facts, self.host(index), &found)?);
            }
            Look::Key(index) => facts.nodes[index].key_digest = Some([self.key(index)?; 32]),
            Look::OperatorKeys if !self.has_operator_keys => {
                facts.missing_keys = Some(Waiting::operators(0, 2, &[]));
            }
            Look::LaterWrites => {
                ensure!(self.backup.is_subset(&self.cluster.data), "the backup has later entries");
            }
            Look::Cluster => {
                assert!(self.files.has_ops);
                self.connect()?;
                let schedule =
                    backup::check(self.goal.cluster, false)?.filter(|_| self.cluster.has_backup);
                let operator = |(name, key): (&String, &String)| v1::RootOperator {
                    name: name.clone(),
                    public_key: key.clone(),
                };
                facts.root.operators = self.goal.cluster.operators.iter().map(operator).collect();
                facts.root.approvals_min = self.approvals_min;
                facts.status = v1::GetStatusResponse {
                    members: self.cluster.members.clone(),
                    approvals_min: self.approvals_min,
                    snapshot_schedule: schedule.map(|url| v1::SnapshotSchedule {
                        bucket: url.to_string(),
                        ..Default::default()
                    }),
                    ..Default::default()
                };
            }
            Look::Approvals if self.is_approved => facts.approved_by = vec![String::new(); 2],
            Look::Joined(index) | Look::Serving(index) => self.serving(index)?,
            Look::Leader => facts.leader = Some(0),
            _ => {}
        }
        Ok(())
    }

    async fn perform(&mut self, step: Step, facts: &Facts<'a>) -> anyhow::Result<Option<People>> {
        self.begin(step)?;
        match step {
            Step::Configure(index) | Step::Record(index) | Step::Reload(index) => {
                self.record(index)?
            }
            Step::Initialize => {
                ensure!(
                    self.machine(0).has_shares,
                    "its output was lost; empty its data directory"
                );
                self.shares_of = self.machine(0).identity.clone();
                (self.files.cluster_id, self.files.has_admin) = (self.shares_of.clone(), true);
            }
            Step::CleanUp => self.files.is_initializing = false,
            Step::BeginRestore => self.files.is_restoring = true,
            Step::SaveRestored => {
                let machine = self.reach(0)?.clone();
                ensure!(machine.restored.is_some(), "the host returned no admin.key");
                (self.files.cluster_id, self.files.restore_options) =
                    (machine.identity, machine.restored);
            }
            Step::Unseal(index) if self.machine(index).is_sealed => {
                return Ok(Some(People::ForRestore(Waiting::shares(self.host(index), None))));
            }
            Step::CreateOps | Step::IssueCallers => {
                (self.files.has_ops, self.files.has_admin) = (true, true)
            }
            Step::Backup => self.files.backup.clone_from(&self.goal.cluster.backup),
            Step::Order => {
                let pending =
                    facts.nodes.iter().filter(|one| one.find_in(&facts.status.members).is_none());
                let keys: BTreeSet<_> = pending.map(|node| node.key_digest.unwrap()[0]).collect();
                if self.order.0 != self.cluster.id || !keys.is_subset(&self.order.1) {
                    (self.order, self.is_approved) = ((self.cluster.id.clone(), keys), false);
                }
            }
            Step::Restart(index) => {
                let machine = self.machine(index);
                (machine.is_restarting, machine.before) = (false, None);
                self.record(index)?;
            }
            Step::EndRestore => self.files.is_restoring = false,
            _ => {}
        }
        Ok(None)
    }
}

impl<'a> Fake<Goal<'a>> for World<'a> {
    fn begin(&mut self, step: Step) -> anyhow::Result<()> {
        match step {
            Step::Configure(index) => {
                assert!(self.write_config(index)?.identity.is_none(), "a member is configured");
                self.key(index)?;
            }
            Step::StartFirst => {
                assert!(!self.files.is_restoring, "a restore creates an empty cluster");
                self.files.init_options = Some(self.goal.cluster.init_options().join("\n"));
                self.files.is_initializing = true;
                self.reach(0)?;
            }
            Step::Initialize if self.reach(0)?.identity.is_none() => {
                assert!(self.files.cluster_id.is_none(), "the saved shares are replaced");
                self.found_cluster(Data::new())?;
                self.machine(0).has_shares = true;
            }
            Step::CleanUp => {
                assert_eq!(self.shares_of.as_ref(), Some(&self.cluster.id), "the shares are lost");
                self.reach(0)?.has_shares = false;
            }
            Step::Restore if self.reach(0)?.identity.is_none() => {
                assert!(self.files.is_restoring && self.has_operator_keys);
                let Start::Restore(flags, source) = self.goal.start else { bail!("no restore") };
                (self.files.cluster_id, self.files.has_ops, self.files.has_admin) =
                    (None, false, false);
                self.found_cluster(self.backup.clone())?;
                self.cluster.has_temporary_admin = true;
                let first = self.machine(0);
                (first.restored, first.is_sealed) = (Some(flags.record(&source.url)), true);
            }
            Step::Unseal(index) => {
                assert!(self.files.cluster_id.is_some(), "the restore's admin is lost");
                self.reach(index)?.restored = None;
            }
            Step::FinishRestart(index) => {
                let machine = self.reach(index)?;
                machine.config = machine.before.take().or(machine.config.take());
                machine.is_restarting = false;
            }
            Step::Reload(index) => drop(self.write_config(index)?),
            Step::Restart(index) => {
                assert!(self.goal.apply_changes);
                self.machine(index).is_restarting = false;
                self.connect()?;
                let mut stopped = self.machines.values().filter(|one| one.is_restarting);
                assert!(stopped.next().is_none(), "two nodes are stopped at once");
                let machine = self.reach(index)?;
                machine.before = machine.before.take().or(machine.config.clone());
                self.write_config(index)?.is_restarting = true;
            }
            Step::Join(index) => {
                self.connect()?;
                let key = self.key(index)?;
                assert!(self.is_approved && self.order.0 == self.cluster.id);
                ensure!(self.order.1.contains(&key), "check that it is running");
                self.admit(index, v1::Standing::Learner)?;
            }
            Step::Members(Change::Promote) => {
                for index in 0..self.goal.cluster.nodes.len() {
                    self.serving(index)?;
                    self.member(index).unwrap().set_standing(v1::Standing::Voter);
                }
            }
            Step::Members(Change::Remove(id)) => {
                assert!(self.goal.apply_changes);
                self.connect()?;
                self.cluster.members.retain(|member| member.node_id != id);
            }
            Step::Backup if matches!(self.goal.start, Start::Restore(..)) => {}
            Step::Backup | Step::ResumeBackup => {
                self.connect()?;
                self.cluster.has_backup = true;
            }
            Step::RetireAdmin => {
                self.connect()?;
                self.cluster.has_temporary_admin = false;
            }
            Step::CreateOps | Step::IssueCallers | Step::Name => self.connect()?,
            _ => {}
        }
        Ok(())
    }

    /// The host is down until a person acts. It loses its memory, and every other time its disk.
    fn lose_host(&mut self, choice: usize) {
        let index = choice / 2;
        if choice % 2 == 1 {
            *self.machine(index) = Machine::default();
        }
        let is_data = self.host(index).node.is_data();
        let machine = self.machine(index);
        (machine.is_down, machine.has_shares) = (true, false);
        machine.is_sealed = is_data && machine.identity.is_some();
    }
}

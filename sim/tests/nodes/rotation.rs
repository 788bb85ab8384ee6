//! A root rotation under the callers' load. The seed picks one of its steps, and then takes down a
//! node, the leader's zone or all nodes, or drops the starter's call.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::future::join_all;
use parking_lot::Mutex;
use rand::RngExt;
use rand::seq::IndexedRandom;
use tokio::time::sleep;
use twinkeep_chaos::{Node, Plan};
use twinkeep_client::{Client, v1};
use twinkeep_core::admission::Approval;
use twinkeep_core::clock::Clock as _;
use twinkeep_core::id::{Epoch, Incarnation, NodeId};
use twinkeep_core::name::CallerName;
use twinkeep_core::record::CommandKey;
use twinkeep_core::root::{Group, Member, RootOrder};
use twinkeep_core::topology::NodeRole;
use twinkeep_keyring::recovery::Identity;
use twinkeep_orders::{RootOrderFile, handout, root_order};

use crate::bootstrap::{self, OPERATORS, ShareSet, ShareSets};
use crate::faults::Faults;
use crate::world::World;

const ORDER_LIFETIME_S: u64 = 3_600;
/// Longest time from the start of a step to its fault: about as long as a call takes.
const FAULT_DELAY_MS_MAX: u64 = 60;
/// How long the operators take to confirm.
const CONFIRMING: Duration = Duration::from_millis(400);
/// A node that does not describe its root key in this time counts as down.
const DESCRIBE_MAX: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Staging,
    Confirming,
    Switching,
    Rewrapping,
    Retired,
}

impl Step {
    const ALL: [Self; 5] =
        [Self::Staging, Self::Confirming, Self::Switching, Self::Rewrapping, Self::Retired];
}

/// The starter and the operators. Like the command line, they find each step in the cluster.
struct Ceremony {
    plan: Plan,
    app: Client,
    operators: Vec<(CallerName, Identity)>,
    order: RootOrderFile,
    sets: ShareSets,
    /// Whether the switch proceeds without nodes that are down, which then need the new shares.
    is_impatient: bool,
    reached: Mutex<Option<Step>>,
    last_error: Mutex<String>,
}

/// Rotates the root key with one fault, and returns once every data node has retired the old key.
pub(crate) fn rotate(
    world: &mut World,
    faults: Faults<'_>,
    operators: [Identity; 2],
) -> anyhow::Result<()> {
    let ceremony = Arc::new(Ceremony::new(world, operators)?);
    let step = *Step::ALL.choose(&mut world.random).expect("there are steps");
    world.note(format_args!("a root rotation begins, with a fault at {step:?}"));
    let mut run = world.spawn_on_client_machine(Arc::clone(&ceremony).run())?;
    world.until(|_| *ceremony.reached.lock() >= Some(step)).with_context(|| ceremony.obstacle())?;
    let delay = Duration::from_millis(world.random.random_range(0..FAULT_DELAY_MS_MAX));
    world.pass(delay)?;

    let any = *Node::ALL.choose(&mut world.random).expect("there are nodes");
    let leader = faults.leader().unwrap_or(any);
    match world.random.random_range(0..4) {
        0 => faults.take_down(world, vec![any])?,
        1 => faults.take_down(world, leader.zone().nodes().collect())?,
        2 => faults.take_down(world, Node::ALL.to_vec())?,
        _ => {
            world.note("the starter drops its call");
            run.abort();
            run = world.spawn_on_client_machine(Arc::clone(&ceremony).run())?;
        }
    }
    world.until(|_| run.is_finished()).with_context(|| ceremony.obstacle())?;
    world.note("the old root key is retired");
    world.on_client_machine(async move { drop(ceremony) })
}

impl Ceremony {
    fn new(world: &mut World, identities: [Identity; 2]) -> anyhow::Result<Self> {
        let app = bootstrap::client(world, "app")?;
        let reader = app.clone();
        let describe =
            async move { reader.describe_root(v1::DescribeRootRequest::default()).await };
        let root = world.on_client_machine(describe)??;
        let expires_ms = (world.machine(Node::A1).unix_ms() / 1000 + ORDER_LIFETIME_S) * 1000;
        let mut operators = Vec::new();
        for (name, identity) in OPERATORS.into_iter().zip(identities) {
            operators.push((name.parse()?, identity));
        }
        Ok(Self {
            plan: world.plan,
            app,
            operators,
            order: RootOrderFile::new(routine_order(&root, expires_ms)?)?,
            sets: Arc::clone(&world.shares),
            is_impatient: world.random.random(),
            reached: Mutex::default(),
            last_error: Mutex::default(),
        })
    }

    fn obstacle(&self) -> String {
        let reached = *self.reached.lock();
        format!("the rotation has reached {reached:?}; last error: {}", self.last_error.lock())
    }

    fn reach(&self, step: Step) {
        let mut reached = self.reached.lock();
        *reached = (*reached).max(Some(step));
    }

    async fn run(self: Arc<Self>) {
        while *self.reached.lock() != Some(Step::Retired) {
            if let Err(error) = self.advance().await {
                *self.last_error.lock() = format!("{error:#}");
            }
            sleep(PAUSE).await;
        }
    }

    async fn describe(&self, node: Node) -> anyhow::Result<(Client, v1::DescribeRootResponse)> {
        let client =
            self.app.at(&self.plan.client_address(node).to_string()).context("no client")?;
        let quick = client.with_deadline(DESCRIBE_MAX);
        let root = quick.describe_root(v1::DescribeRootRequest::default()).await?;
        Ok((client, root))
    }

    async fn advance(&self) -> anyhow::Result<()> {
        let (mut up, mut down) = (Vec::new(), Vec::new());
        // Node ids follow the order in which the nodes joined.
        for (id, view) in (1_u64..).zip(join_all(Node::DATA.map(|node| self.describe(node))).await)
        {
            match view {
                Ok(view) => up.push(view),
                Err(_) => down.push(id),
            }
        }
        if up.iter().any(|(_, root)| is_switched(root)) {
            self.reach(Step::Rewrapping);
            ensure!(down.is_empty(), "nodes {down:?} are down");
            for (_, root) in &up {
                let (node, rewrap) = (root.node_id, &root.rewrap);
                ensure!(is_switched(root) && rewrap.is_none(), "node {node} is at {rewrap:?}");
            }
            self.reach(Step::Retired);
            return Ok(());
        }
        let holder = up.iter().find_map(|(client, root)| {
            Some((client, root.staged.as_ref().filter(|staged| !staged.handout.is_empty())?))
        });
        match holder {
            Some((client, staged)) => self.switch(client, staged, down).await,
            None => self.stage(up.iter().any(|(_, root)| root.staged.is_some())).await,
        }
    }

    async fn stage(&self, restage: bool) -> anyhow::Result<()> {
        self.reach(Step::Staging);
        let mut approvals = Vec::new();
        for (name, key) in &self.operators {
            approvals.push(on_wire(&key.approve_root(name.clone(), self.order.order())));
        }
        let order = self.order.to_text();
        let request = v1::StageRootRequest { order, approvals, restage, ..Default::default() };
        self.app.stage_root(request).await.map(drop).context("StageRoot")
    }

    async fn switch(
        &self,
        holder: &Client,
        staged: &v1::StagedRoot,
        down: Vec<u64>,
    ) -> anyhow::Result<()> {
        self.reach(Step::Confirming);
        sleep(CONFIRMING).await;
        let key = staged.root_key.as_ref().context("no staged key")?;
        let request = v1::SwitchRootRequest {
            command_key: key.command_key.clone(),
            confirmations: self.confirm(&key.label, &staged.handout)?,
            without_node_ids: if self.is_impatient { down } else { Vec::new() },
            ..Default::default()
        };
        self.reach(Step::Switching);
        holder.switch_root(request).await.map(drop).context("SwitchRoot")
    }

    /// Has each operator keep their share and sign the handout.
    fn confirm(&self, label: &str, text: &str) -> anyhow::Result<Vec<v1::Approval>> {
        let handout = handout::parse(text)?;
        let (mut shares, mut confirmations) = (Vec::new(), Vec::new());
        for (name, key) in &self.operators {
            let share = key.receive(name, &handout)?.share.context("the handout has no share")?;
            shares.push(share.danger_expose().to_owned());
            confirmations.push(on_wire(&key.confirm(name.clone(), &handout)));
        }
        self.sets.lock().push(ShareSet { label: Some(label.to_owned()), shares });
        Ok(confirmations)
    }
}

fn is_switched(root: &v1::DescribeRootResponse) -> bool {
    root.root_key.as_ref().is_some_and(|key| key.epoch > 1)
}

fn on_wire(approval: &Approval) -> v1::Approval {
    let signature = approval.signature.to_vec().into();
    v1::Approval { operator: approval.operator.to_string(), signature }
}

/// Returns an order that keeps the operators, and gives the shares to them.
fn routine_order(root: &v1::DescribeRootResponse, expires_ms: u64) -> anyhow::Result<RootOrder> {
    let key = root.root_key.as_ref().context("no root key")?;
    let people = root.operators.iter();
    let people = people.map(|person| root_order::parse_operator(&person.name, &person.public_key));
    let group = Group {
        threshold: root.approvals_min.try_into()?,
        members: people.collect::<Result<_, _>>()?,
    };
    let member = |member: &v1::Member| {
        let is_witness = member.role() == v1::NodeRole::Witness;
        anyhow::Ok(Member {
            node: NodeId::new(member.node_id)?,
            role: if is_witness { NodeRole::Witness } else { NodeRole::Data },
            spki_sha256: member.spki_sha256[..].try_into()?,
        })
    };
    Ok(RootOrder {
        cluster: root.cluster_id.parse()?,
        incarnation: Incarnation::new(root.incarnation)?,
        number: root.next_order_number,
        from: CommandKey { epoch: Epoch::new(key.epoch)?, public: key.command_key[..].try_into()? },
        approvers: group.clone(),
        operators: group.clone(),
        holders: Some(group),
        hsm_seal: false,
        members: root.members.iter().map(member).collect::<Result<_, _>>()?,
        expires_ms,
        compromised: None,
    })
}

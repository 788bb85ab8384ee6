//! Bootstraps a cluster as operators do, with the calls that `twinkeep` makes: init, the first
//! callers, admissions and promotion. Also unseals nodes after each start.

use std::fs::{self, DirBuilder, File};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rand::RngExt;
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep};
use tonic::transport::{Channel, Endpoint};
use twinkeep_chaos::Node;
use twinkeep_client::{Client, v1};
use twinkeep_core::admission::AdmissionOrder;
use twinkeep_core::clock::Clock as _;
use twinkeep_core::id::{ClusterId, Incarnation};
use twinkeep_core::topology::NodeRole;
use twinkeep_keyring::recovery::Identity;
use twinkeep_pki::{PrivateKey, pem};
use twinkeep_proto::local::v1 as local;
use twinkeep_proto::local::v1::local_service_client::LocalServiceClient;

use crate::world::World;

pub(crate) const OPERATORS: [&str; 2] = ["ann", "bob"];
/// As in the testbed: short enough to expire during a fault of a few seconds.
const FRESHNESS_LEASE_MS: u32 = 2_000;
/// How long an admission order is valid.
const ORDER_LIFETIME_MS: u64 = 600_000;
/// Longest downtime of a node that is killed before its join response arrives.
const DOWN_MAX_MS: u64 = 20_000;
/// About as long as a join takes.
const JOIN_MS: u64 = 20;
/// About as long as a promotion takes.
const PROMOTION_MS: u64 = 400;
/// How long a call is retried, and the pause between two attempts.
const TRIES_MAX: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(50);
/// The time until operators notice that a node has sealed itself.
const NOTICE: Duration = Duration::from_millis(500);

/// The shares of one root key.
pub(crate) struct ShareSet {
    /// The key's label; `None` for the first key, whose shares are tried first.
    pub(crate) label: Option<String>,
    pub(crate) shares: Vec<String>,
}

/// All sets that the operators have received, oldest first.
pub(crate) type ShareSets = Arc<Mutex<Vec<ShareSet>>>;

/// The operators of a new cluster.
struct Founders {
    cluster: ClusterId,
    operators: [Identity; 2],
    /// Has the operator role, which an admin lacks.
    app: Client,
}

/// Creates a cluster of five voters with an instance, and the caller `app`, which may do everything
/// in it. Returns the operators' keys.
pub(crate) fn begin(world: &mut World) -> anyhow::Result<[Identity; 2]> {
    let founders = init(world).context("init")?;
    for node in &Node::ALL[1..] {
        join(world, &founders, *node).with_context(|| format!("{node} has not joined"))?;
    }
    let request = v1::PromoteNodesRequest { node_ids: vec![2, 3, 4, 5], ..Default::default() };
    let Founders { operators, app, .. } = founders;
    let promote = move || {
        let (app, request) = (app.clone(), request.clone());
        async move { Ok(app.promote_nodes(request).await?) }
    };
    let interrupted = world.spawn_on_client_machine(promote())?;
    interrupt_promotion(world)?;
    world.until(|_| interrupted.is_finished())?;
    world.on_client_machine(until(promote))?.map(|_| operators)
}

/// Cuts a node's power while the voters change, and restarts it at once. Half of the time, the node
/// is the leader.
fn interrupt_promotion(world: &mut World) -> anyhow::Result<()> {
    let after = Duration::from_millis(world.random.random_range(0..PROMOTION_MS));
    world.pass(after)?;
    let other = Node::ALL[world.random.random_range(1..Node::ALL.len())];
    let node = if world.random.random() { Node::A1 } else { other };
    world.note(format_args!("{node} loses power during the promotion"));
    world.kill(node);
    world.machine(node).lose_power();
    world.start(node);
    Ok(())
}

/// Gives a sealed node its shares: the first set, until a refusal names another.
pub(crate) async fn unseal(data: PathBuf, sets: ShareSets) {
    let (mut wanted, mut accepted) = (0, 0);
    for turn in 0_usize.. {
        let share = sets.lock().get(wanted).map(|set| set.shares[turn % set.shares.len()].clone());
        let is_sealed = match share {
            Some(share) => offer(data.clone(), share).await,
            None => Ok(false),
        };
        accepted = if matches!(is_sealed, Ok(true)) { accepted + 1 } else { 0 };
        match is_sealed {
            // No time passes on a node's own socket, so an endless exchange would stop the clock.
            Ok(true) => assert!(
                accepted < sets.lock()[wanted].shares.len(),
                "the node accepted a whole set of shares, and is still sealed"
            ),
            Ok(false) => {
                sleep(NOTICE).await;
                // Only a rotation seals a running node.
                while sets.lock().len() < 2 {
                    sleep(NOTICE).await;
                }
            }
            Err(error) => {
                let refusal = error.to_string();
                let is_named = |set: &ShareSet| {
                    set.label.as_deref().is_some_and(|label| refusal.contains(label))
                };
                wanted = sets.lock().iter().position(is_named).unwrap_or(wanted);
                sleep(PAUSE).await;
            }
        }
    }
}

/// Submits a share, and tells whether the node is still sealed.
async fn offer(data: PathBuf, share: String) -> anyhow::Result<bool> {
    let secret = Some(local::unseal_request::Secret::Share(share));
    let response = own_socket(data).await?.unseal(local::UnsealRequest { secret }).await?;
    Ok(response.into_inner().sealed)
}

/// Initializes a cluster of one node, with an instance and a caller.
fn init(world: &mut World) -> anyhow::Result<Founders> {
    let (operators, callers) = (OPERATORS.map(|_| Identity::generate()), world.callers());
    let operator = |(name, key): (&str, &Identity)| local::Operator {
        name: name.to_owned(),
        public_key: key.public_key().to_string(),
    };
    let request = local::InitRequest {
        admin: "admin".to_owned(),
        admin_csr_pem: new_key(&callers.join("admin.key"))?.1,
        operators: OPERATORS.into_iter().zip(&operators).map(operator).collect(),
        recovery_threshold: 2,
        seal: Some(local::init_request::Seal::Shamir(local::Shamir { threshold: 2, shares: 3 })),
        freshness_lease_ms: FRESHNESS_LEASE_MS
            .max(world.profile.freshness_lease_min().as_millis().try_into()?),
        timing_profile: world.profile.to_string(),
        ..Default::default()
    };
    world.start(Node::A1);
    let data = world.machine(Node::A1).data();
    let mut response = world.on_client_machine(async move {
        let mut socket = until(|| own_socket(data.clone())).await?;
        anyhow::Ok(socket.init(request).await?.into_inner())
    })??;
    let shares = std::mem::take(&mut response.shares);
    world.shares.lock().push(ShareSet { label: None, shares });
    fs::write(callers.join("admin.pem"), &response.admin_certificate_pem)?;
    fs::write(callers.join("endpoint-root.pem"), &response.endpoint_root_pem)?;
    let admin = client(world, "admin")?;
    world.on_client_machine(create_instance_and_caller(admin, callers))??;
    Ok(Founders { cluster: response.cluster_id.parse()?, operators, app: client(world, "app")? })
}

/// Returns a caller's client of the first node.
pub(crate) fn client(world: &mut World, name: &str) -> anyhow::Result<Client> {
    client_of(world, name, Node::A1)
}

/// Returns a caller's client that starts at a node.
pub(crate) fn client_of(world: &mut World, name: &str, node: Node) -> anyhow::Result<Client> {
    let file = |name: String| world.callers().join(name);
    let builder = Client::builder()
        .root_file(file("endpoint-root.pem".to_owned()))
        .identity_files(file(format!("{name}.pem")), file(format!("{name}.key")))
        .endpoint(world.plan.client_address(node).to_string());
    Ok(world.on_client_machine(async { builder.build() })??)
}

/// Creates the instance and its caller.
async fn create_instance_and_caller(admin: Client, callers: PathBuf) -> anyhow::Result<()> {
    let (name, r#type) = ("main".to_owned(), v1::InstanceType::Software.into());
    admin.create_instance(v1::CreateInstanceRequest { name, r#type, ..Default::default() }).await?;
    let (caller, csr_pem) = ("app".to_owned(), new_key(&callers.join("app.key"))?.1);
    let request =
        v1::IssueCallerCertificateRequest { caller: caller.clone(), csr_pem, ..Default::default() };
    let issued = admin.issue_caller_certificate(request).await?;
    fs::write(callers.join("app.pem"), issued.certificate_chain_pem)?;
    let roles = [v1::Role::KeyAdmin, v1::Role::KeyUser, v1::Role::Operator];
    let grants = roles.map(|role| v1::Grant { role: role.into(), ..Default::default() }).to_vec();
    admin.grant_roles(v1::GrantRolesRequest { caller, grants, ..Default::default() }).await?;
    Ok(())
}

/// Admits a node and starts it. Three times in eight, the node that handles the join is killed.
fn join(world: &mut World, founders: &Founders, node: Node) -> anyhow::Result<()> {
    let data = world.machine(node).data();
    DirBuilder::new().mode(0o700).create(&data)?;
    let expires_ms = world.machine(node).unix_ms() + ORDER_LIFETIME_MS;
    let request = founders.approve(node, new_key(&data.join("node.key"))?, expires_ms)?;
    let app = founders.app.clone();
    let admit = move || {
        let (app, request) = (app.clone(), request.clone());
        async move { Ok(app.admit_node(request).await?) }
    };
    let admitted = world.on_client_machine(until(admit))??;
    fs::write(world.machine(node).pass(), admitted.pass)?;
    world.start(node);
    match world.random.random_range(0..8) {
        0 | 1 => kill_sponsor(world, node)?,
        2 => lose_join_response(world, node)?,
        _ => {}
    }
    world.until(|world| world.machine(node).has_joined())
}

/// Kills the node that handles a join at a random moment, and restarts it at once.
fn kill_sponsor(world: &mut World, joiner: Node) -> anyhow::Result<()> {
    let after = Duration::from_millis(world.random.random_range(0..JOIN_MS));
    world.pass(after)?;
    world.note(format_args!("a1 is killed while {joiner} joins"));
    world.kill(Node::A1);
    world.start(Node::A1);
    Ok(())
}

/// Kills the node that handles a join after it has recorded the join but before its response
/// arrives, and leaves it down for a while.
///
/// The joiner must keep retrying: after a restart, it would be a new requester of the root key and
/// be refused permanently.
fn lose_join_response(world: &mut World, joiner: Node) -> anyhow::Result<()> {
    let before = world.machine(Node::A1).nodes_recorded();
    world.lose_segments(Node::A1, joiner, |world| {
        world.machine(Node::A1).nodes_recorded() > before
    })?;
    world.note(format_args!("a1 is killed before its response to {joiner}"));
    world.kill(Node::A1);
    let down = Duration::from_millis(world.random.random_range(0..DOWN_MAX_MS));
    world.pass(down)?;
    ensure!(!world.machine(joiner).has_joined(), "the response that was to be lost has arrived");
    world.start(Node::A1);
    Ok(())
}

impl Founders {
    /// Returns the request that admits a node with a key, approved by both operators.
    fn approve(
        &self,
        node: Node,
        (key, csr_pem): (PrivateKey, String),
        expires_ms: u64,
    ) -> anyhow::Result<v1::AdmitNodeRequest> {
        let (role, on_wire) = match node {
            Node::W => (NodeRole::Witness, v1::NodeRole::Witness),
            _ => (NodeRole::Data, v1::NodeRole::Data),
        };
        let zone = node.zone().to_string();
        let order = AdmissionOrder {
            cluster: self.cluster,
            incarnation: Incarnation::FIRST,
            spki_sha256: key.public_key().sha256(),
            role,
            zone: zone.parse()?,
            expires_ms,
        };
        let approve = |(name, key): (&str, &Identity)| {
            let signature = key.approve(name.parse()?, &order).signature.to_vec().into();
            anyhow::Ok(v1::Approval { operator: name.to_owned(), signature })
        };
        let approvals = OPERATORS.into_iter().zip(&self.operators).map(approve);
        Ok(v1::AdmitNodeRequest {
            csr_pem,
            role: on_wire.into(),
            zone,
            expires_unix_ms: expires_ms,
            approvals: approvals.collect::<Result<_, _>>()?,
            ..Default::default()
        })
    }
}

/// Writes a new key into a file, and returns it with its signing request.
fn new_key(path: &Path) -> anyhow::Result<(PrivateKey, String)> {
    let key = PrivateKey::generate()?;
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(pem::danger_private_key(&key).as_bytes())?;
    let request = pem::certificate_request(&key.certificate_request()?);
    Ok((key, request))
}

/// Connects to the socket in a node's data folder.
async fn own_socket(data: PathBuf) -> anyhow::Result<LocalServiceClient<Channel>> {
    let connect = tower::service_fn(move |_| {
        let path = data.join("admin.sock");
        async { UnixStream::connect(path).await.map(TokioIo::new) }
    });
    let channel = Endpoint::from_static("http://local").connect_with_connector(connect).await?;
    Ok(LocalServiceClient::new(channel))
}

/// Retries until success, and returns the last error after [`TRIES_MAX`].
async fn until<T, F>(try_it: impl Fn() -> F) -> anyhow::Result<T>
where
    F: Future<Output = anyhow::Result<T>>,
{
    let began = Instant::now();
    loop {
        match try_it().await {
            Err(_) if began.elapsed() < TRIES_MAX => {}
            outcome => return outcome,
        }
        sleep(PAUSE).await;
    }
}

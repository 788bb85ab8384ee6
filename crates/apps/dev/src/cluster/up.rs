//! `twinkeep dev up`: starts five processes in two zones and a witness, with a first instance and a
//! first key.
//!
//! The first run initializes the cluster. Later runs start the stopped nodes and reuse the existing
//! state.

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use tokio::time::sleep;
use twinkeep_cli_base::service::{admission, init};
use twinkeep_cli_base::system::private::write_private;
use twinkeep_client::{Builder, Client, v1};
use twinkeep_core::admission::Approval;
use twinkeep_core::record::ClusterVersion;
use twinkeep_core::topology::NodeRole;
use twinkeep_orders::OrderFile;
use twinkeep_pki::{PrivateKey, pem};
use twinkeep_proto::local::v1::{InitRequest, Operator, Passphrase, init_request};

use super::{external, hsm, process, removed};
use crate::layout::{Backend, DevNode, EXTERNAL_KEY_FILE, Layout, ReservedPorts, Settings};

/// Longest wait for a cluster to form or to find a leader again, and for one call of its setup.
const READY_MAX: Duration = Duration::from_secs(60);
/// Longest time for a node that has a leader to apply a migration that is already in the log.
const MIGRATION_LAG_MAX: Duration = Duration::from_secs(2);
/// The caller that the printed commands use.
pub(crate) const CALLER: &str = "app";
/// The operators who hold the recovery bundle and approve admissions.
const OPERATORS: [&str; 2] = ["operator-1", "operator-2"];
/// The nodes' VPC.
pub(super) const VPC: &str = "vpc-dev";
/// The administrator.
pub(crate) const ADMIN: &str = "admin";

/// Starts the cluster of a folder, making it first if there is none.
pub(crate) async fn up(home: &std::path::Path, settings: Settings) -> anyhow::Result<Layout> {
    let _lock = process::lock(home)?;
    let backend = settings.backend;
    if let Some(mut layout) = Layout::load(home)?.filter(|layout| layout.path("ready").exists()) {
        layout.check_topology(&settings)?;
        layout.check_aws_region(&settings)?;
        layout.check_dns_names(&settings)?;
        let adds_external = backend == Backend::External && !layout.has_external();
        if adds_external {
            layout.zone("b").context("--backend external needs two zones")?;
            layout.add_backend(backend);
        }
        let nodes = layout.nodes().to_vec();
        for node in &nodes {
            layout.write_config(node)?;
            process::start(&layout, node)?;
        }
        let unlisted = removed::wait(&layout, &nodes).await?;
        removed::retire(&mut layout, unlisted).await?;
        let admin = setup_client(&layout, ADMIN)?;
        if adds_external {
            external::reload(&layout)?;
            if layout.has_hsm() {
                std::fs::write(layout.path("hsm/ready"), layout.hardware_instance()?)?;
            }
        }
        if adds_external || (backend == Backend::Hsm && !layout.has_hsm()) {
            wait_until_replicated(&layout, &seed(&layout, &admin, backend).await?).await?;
        }
        hsm::wait_until_served(&layout, &admin).await?;
        return Ok(layout);
    }
    // Held until the last node listens.
    let (layout, _ports) = fresh_layout(home, settings)?;
    initialize(&layout).await?;
    let admin = setup_client(&layout, ADMIN)?;
    // One identity that may do everything suits a machine for trying things out, and no other.
    grant_roles(&admin, ADMIN, vec![grant(v1::Role::Operator), grant(v1::Role::Auditor)]).await?;
    let mut node_ids = Vec::new();
    for node in &layout.nodes()[1..] {
        progress(&format!("joining node {}", node.name));
        node_ids.push(join(&layout, &admin, node).await?);
    }
    if !node_ids.is_empty() {
        progress("promoting the members to voters");
        promote(&admin, node_ids).await?;
    }
    progress("creating the first instance, caller and key");
    let roles = [v1::Role::KeyAdmin, v1::Role::KeyUser, v1::Role::Operator, v1::Role::Auditor];
    new_caller(&layout, &admin, CALLER, roles.map(grant).to_vec()).await?;
    cover_loopback(&layout, &admin).await?;
    allow_secrets(&admin, CALLER).await?;
    let seeded = seed(&layout, &admin, backend).await?;
    // From here on the cluster has keys, so the next run must not discard the directory as
    // incomplete.
    std::fs::write(layout.path("ready"), "").context("cannot finalize the cluster's directory")?;
    wait_until_all_serve(&layout).await?;
    wait_until_replicated(&layout, &seeded).await?;
    hsm::wait_until_served(&layout, &admin).await?;
    Ok(layout)
}

/// Attaches a policy for secrets to a caller, because no role allows them.
pub(super) async fn allow_secrets(admin: &Client, caller: &str) -> anyhow::Result<()> {
    let target = Some(v1::PolicyTarget { caller: caller.to_owned(), ..Default::default() });
    let template = "secret-admin".to_owned();
    let request = v1::PutPolicyRequest { target, template, ..Default::default() };
    let attached = admin.put_policy(request).await;
    attached.map(drop).with_context(|| format!("cannot attach a policy to caller {caller}"))
}

/// Adds the addresses of local callers to the nodes' VPC, so that they can use an instance that is
/// enabled there.
async fn cover_loopback(layout: &Layout, admin: &Client) -> anyhow::Result<()> {
    let request = v1::UpdateVpcRequest {
        vpc: VPC.to_owned(),
        add_cidrs: vec![layout.vpc_cidr()],
        ..Default::default()
    };
    admin.update_vpc(request).await.map(drop).context("cannot add a CIDR to vpc-dev")
}

/// A cluster whose creation was interrupted holds no data yet, and is recreated.
fn fresh_layout(
    home: &std::path::Path,
    settings: Settings,
) -> anyhow::Result<(Layout, ReservedPorts)> {
    if let Some(half_made) = Layout::load(home)? {
        for node in half_made.nodes() {
            process::stop(&half_made, node, rustix::process::Signal::KILL)?;
            remove(&half_made.folder(node))?;
        }
        remove(&half_made.path("callers"))?;
        remove(&half_made.path("hsm"))?;
        for name in ["passphrase", "cluster-id", "layout.toml", EXTERNAL_KEY_FILE] {
            remove_file(&half_made.path(name))?;
        }
        for name in OPERATORS {
            remove_file(&half_made.path(&format!("{name}.age")))?;
        }
    }
    Layout::create(home, settings)
}

fn remove(folder: &std::path::Path) -> anyhow::Result<()> {
    if folder.exists() {
        std::fs::remove_dir_all(folder)
            .with_context(|| format!("cannot remove {}", folder.display()))?;
    }
    Ok(())
}

fn remove_file(path: &std::path::Path) -> anyhow::Result<()> {
    if path.exists() {
        std::fs::remove_file(path).with_context(|| format!("cannot remove {}", path.display()))?;
    }
    Ok(())
}

pub(crate) fn progress(what: &str) {
    eprintln!("twinkeep: {what}");
}

/// Starts the first node and initializes the cluster on it.
async fn initialize(layout: &Layout) -> anyhow::Result<()> {
    let first = &layout.nodes()[0];
    progress(&format!("initializing the cluster on node {}", first.name));
    // 32 hex digits of randomness; the dev cluster unseals itself with it.
    let passphrase = random_hex()?;
    write_private(&layout.path("passphrase"), passphrase.as_bytes())?;
    let operators = OPERATORS.map(|name| operator(layout, name));
    let operators = operators.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
    layout.write_config(first)?;
    process::start(layout, first)?;
    let socket = layout.folder(first).join("data").join("admin.sock");
    wait_for(layout, first, "its socket", || socket.exists()).await?;
    let request = InitRequest {
        admin: ADMIN.to_owned(),
        operators,
        recovery_threshold: 2,
        seal: Some(init_request::Seal::Passphrase(Passphrase { passphrase })),
        dev: true,
        domain: "kms.internal".to_owned(),
        freshness_lease_ms: layout.freshness_lease_ms(),
        timing_profile: layout.timing_profile(),
        ca_lifetime_days: layout.ca_lifetime_days(),
        cluster_version: layout.cluster_version(),
        preferred_zone: layout.preferred_zone().unwrap_or_default().to_owned(),
        ..InitRequest::default()
    };
    let initialized = init::initialize(&socket, &layout.path("callers"), request).await?;
    std::fs::write(layout.path("cluster-id"), initialized.cluster_id)
        .context("cannot write the cluster's id")
}

/// Generates an operator's key.
fn operator(layout: &Layout, name: &str) -> anyhow::Result<Operator> {
    let path = layout.path(&format!("{name}.age")).display().to_string();
    let public_key = process::offline(&["operator-key", "--out", &path])?;
    Ok(Operator { name: name.to_owned(), public_key: public_key.trim().to_owned() })
}

pub(super) fn random_hex() -> anyhow::Result<String> {
    let mut bytes = [0; 16];
    let mut source = std::fs::File::open("/dev/urandom").context("cannot open /dev/urandom")?;
    std::io::Read::read_exact(&mut source, &mut bytes)?;
    Ok(hex::encode(bytes))
}

/// Admits a node and starts it.
pub(crate) async fn join(layout: &Layout, admin: &Client, node: &DevNode) -> anyhow::Result<u64> {
    layout.write_config(node)?;
    let config = layout.folder(node).join("twinkeepd.toml").display().to_string();
    let csr_pem = process::offline(&["identity", "--config", &config])?;
    let role = if node.witness { NodeRole::Witness } else { NodeRole::Data };
    let (zone, lifetime) = (node.zone.parse()?, Duration::from_secs(admission::LIFETIME_S));
    let (order, _) = admission::order(admin, csr_pem, role, zone, lifetime).await?;
    let approvals = approvals(layout, node, &order)?;
    let admitted = admission::admit(admin, &order, &approvals)
        .await
        .with_context(|| format!("node {} was not admitted", node.name))?;
    std::fs::write(layout.folder(node).join("pass.toml"), &admitted.pass)?;
    process::start(layout, node)?;
    let identity = layout.folder(node).join("data").join("identity.toml");
    wait_for(layout, node, "its cluster membership", || identity.exists()).await?;
    Ok(admitted.node_id)
}

/// Collects each operator's approval, with a key file and a separate process as in production.
fn approvals(layout: &Layout, node: &DevNode, order: &OrderFile) -> anyhow::Result<Vec<Approval>> {
    let order_path = layout.folder(node).join("order.toml");
    std::fs::write(&order_path, order.to_text()).context("cannot write an order")?;
    let order_path = order_path.display().to_string();
    let approve = |name: &str| {
        let key = layout.path(&format!("{name}.age")).display().to_string();
        let arguments = ["operator-approve", "--key", &key, "--name", name, &order_path];
        Ok(process::offline(&arguments)?.trim().parse()?)
    };
    OPERATORS.into_iter().map(approve).collect()
}

/// Promotes learners as soon as they have caught up.
pub(crate) async fn promote(admin: &Client, node_ids: Vec<u64>) -> anyhow::Result<()> {
    let started = Instant::now();
    loop {
        let request = v1::PromoteNodesRequest {
            node_ids: node_ids.clone(),
            ..v1::PromoteNodesRequest::default()
        };
        match admin.promote_nodes(request).await {
            Ok(_) => return Ok(()),
            Err(error) if started.elapsed() > READY_MAX => {
                return Err(error).context("the members did not become voters");
            }
            Err(_) => sleep(Duration::from_millis(200)).await,
        }
    }
}

/// The first instance and key.
struct Seeded {
    key_id: String,
    /// The state that has all of it.
    state_index: u64,
}

async fn software_instance(layout: &Layout, admin: &Client) -> anyhow::Result<String> {
    let instance = admin
        .create_instance(v1::CreateInstanceRequest {
            name: "main".to_owned(),
            r#type: v1::InstanceType::Software.into(),
            aws_region: layout.aws_region(),
            ..v1::CreateInstanceRequest::default()
        })
        .await
        .context("cannot create the first instance")?;
    Ok(instance.instance.context("the response has no instance")?.instance_id)
}

/// Creates the first instance and the first key.
async fn seed(layout: &Layout, admin: &Client, backend: Backend) -> anyhow::Result<Seeded> {
    let (instance_id, external_key_id) = match backend {
        Backend::Software => (software_instance(layout, admin).await?, String::new()),
        Backend::Hsm => (hsm::instance(layout, admin).await?, String::new()),
        Backend::External => external::instance(layout, admin).await?,
    };
    let app = setup_client(layout, CALLER)?;
    // On a busy machine a node may be asked that has not learned of the roles yet.
    app.require_state_index(admin.state_index());
    let key = app
        .create_key(v1::CreateKeyRequest {
            instance_id: instance_id.clone(),
            spec: v1::KeySpec::Aes256.into(),
            usage: v1::KeyUsage::EncryptDecrypt.into(),
            description: "the first key".to_owned(),
            external_key_id: external_key_id.clone(),
            ..v1::CreateKeyRequest::default()
        })
        .await
        .context("cannot create the first key")?;
    let key_id = key.key.context("the response has no key")?.key_id;
    std::fs::write(layout.path("first-key"), &key_id)?;
    std::fs::write(layout.path("first-instance"), &instance_id)?;
    if backend == Backend::Hsm {
        std::fs::write(layout.path("hsm/ready"), &instance_id)?;
    }
    if backend == Backend::External {
        std::fs::write(layout.path(EXTERNAL_KEY_FILE), external_key_id)?;
    }
    Ok(Seeded { key_id, state_index: app.state_index() })
}

/// Waits until every data node has the first key: the next command is another process, which may
/// call any node.
async fn wait_until_replicated(layout: &Layout, seeded: &Seeded) -> anyhow::Result<()> {
    for node in layout.nodes().iter().filter(|node| !node.witness) {
        let only = client_of(layout, CALLER, [node], &node.zone)?.with_deadline(READY_MAX);
        only.require_state_index(seeded.state_index);
        let key_id = seeded.key_id.clone();
        let request = v1::DescribeKeyRequest { key_id, ..v1::DescribeKeyRequest::default() };
        let shown = only.describe_key(request).await;
        shown.with_context(|| format!("node {} does not show the first key", node.name))?;
    }
    Ok(())
}

fn grant(role: v1::Role) -> v1::Grant {
    v1::Grant { role: role.into(), ..v1::Grant::default() }
}

pub(super) async fn grant_roles(
    admin: &Client,
    caller: &str,
    grants: Vec<v1::Grant>,
) -> anyhow::Result<()> {
    let request = v1::GrantRolesRequest {
        caller: caller.to_owned(),
        grants,
        ..v1::GrantRolesRequest::default()
    };
    admin
        .grant_roles(request)
        .await
        .with_context(|| format!("cannot grant roles to caller {caller}"))?;
    Ok(())
}

/// Creates a caller with a key, a certificate and roles.
pub(crate) async fn new_caller(
    layout: &Layout,
    admin: &Client,
    name: &str,
    grants: Vec<v1::Grant>,
) -> anyhow::Result<()> {
    let key = PrivateKey::generate()?;
    let request = v1::IssueCallerCertificateRequest {
        caller: name.to_owned(),
        csr_pem: pem::certificate_request(&key.certificate_request()?),
        ..v1::IssueCallerCertificateRequest::default()
    };
    let issued = admin
        .issue_caller_certificate(request)
        .await
        .with_context(|| format!("cannot issue a certificate to caller {name}"))?;
    let file = |ending: &str| layout.path("callers").join(format!("{name}.{ending}"));
    write_private(&file("key"), pem::danger_private_key(&key).as_bytes())?;
    write_private(&file("pem"), issued.certificate_chain_pem.as_bytes())?;
    grant_roles(admin, name, grants).await
}

/// Creates a client for a caller in zone a.
pub(crate) fn client(layout: &Layout, caller: &str) -> anyhow::Result<Client> {
    client_in(layout, caller, "a")
}

/// Creates a client whose calls wait out a busy machine.
pub(super) fn setup_client(layout: &Layout, caller: &str) -> anyhow::Result<Client> {
    Ok(client(layout, caller)?.with_deadline(READY_MAX))
}

/// Creates a client for a caller that is located in a zone.
pub(crate) fn client_in(layout: &Layout, caller: &str, zone: &str) -> anyhow::Result<Client> {
    let data_nodes = layout.nodes().iter().filter(|node| !node.witness);
    Ok(builder_of(layout, caller, data_nodes, zone).build()?)
}

/// Creates a client that uses only `nodes`, and prefers a zone.
pub(crate) fn client_of<'a>(
    layout: &Layout,
    caller: &str,
    nodes: impl IntoIterator<Item = &'a DevNode>,
    zone: &str,
) -> anyhow::Result<Client> {
    let builder = builder_of(layout, caller, nodes, zone).follow_topology(false);
    builder.build().context("cannot create a client")
}

fn builder_of<'a>(
    layout: &Layout,
    caller: &str,
    nodes: impl IntoIterator<Item = &'a DevNode>,
    zone: &str,
) -> Builder {
    let callers = layout.path("callers");
    let mut builder = Client::builder()
        .root_file(callers.join("endpoint-root.pem"))
        .identity_files(
            callers.join(format!("{caller}.pem")),
            callers.join(format!("{caller}.key")),
        )
        .zone(zone);
    for node in nodes {
        builder = builder.endpoint_in(&node.zone, node.client_address.to_string());
    }
    builder
}

/// Waits until every data node serves crypto calls and a leader accepts writes.
pub(crate) async fn wait_until_all_serve(layout: &Layout) -> anyhow::Result<()> {
    for node in layout.nodes().iter().filter(|node| !node.witness) {
        wait_until_serving(layout, node).await?;
    }
    Ok(())
}

/// Waits until one data node is unsealed and knows a leader.
pub(crate) async fn wait_until_serving(layout: &Layout, node: &DevNode) -> anyhow::Result<()> {
    let started = Instant::now();
    let only = client_of(layout, ADMIN, [node], &node.zone)?;
    loop {
        let status = only.get_status(v1::GetStatusRequest::default()).await;
        match &status {
            // A node that has just started unseals itself before it responds.
            Ok(status) if status.sealed => unseal(layout, node, &only).await?,
            Ok(status) if status.leader_node_id != 0 => return Ok(()),
            _ => {}
        }
        process::ensure_running(layout, node)?;
        if started.elapsed() > READY_MAX {
            let (name, log_location) = (&node.name, process::log_location(layout, node));
            match status {
                Err(error) => bail!("node {name} is not serving: {error}; see {log_location}"),
                Ok(_) => bail!(
                    "node {name} is running but has no leader; start more nodes until a majority \
                     of voters is up; see {log_location}"
                ),
            }
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// Fails with the node's message if the cluster serves no callers until it is migrated. The nodes
/// keep running, because the migration needs them.
pub(super) async fn check_not_refused(layout: &Layout, node: &DevNode) -> anyhow::Result<()> {
    let only = client_of(layout, ADMIN, [node], &node.zone)?.with_deadline(MIGRATION_LAG_MAX);
    let status = only.get_status(v1::GetStatusRequest::default()).await;
    if status.is_ok_and(|status| status.cluster_version >= ClusterVersion::NEWEST.0) {
        return Ok(());
    }
    let (started, admin) = (Instant::now(), client(layout, ADMIN)?);
    let admin = admin.with_deadline(MIGRATION_LAG_MAX);
    loop {
        let request = v1::ListInstancesRequest { page_size: 1, ..Default::default() };
        match admin.list_instances(request).await {
            Err(error) if error.reason() == Some(v1::ErrorReason::MigrationRequired) => {
                if started.elapsed() > MIGRATION_LAG_MAX {
                    bail!("the nodes are running, but refuse callers: {error}");
                }
            }
            _ => return Ok(()),
        }
        sleep(Duration::from_millis(500)).await;
    }
}

/// Unseals a node that somebody has sealed.
async fn unseal(layout: &Layout, node: &DevNode, only: &Client) -> anyhow::Result<()> {
    progress(&format!("node {} is sealed: unsealing it", node.name));
    let path = layout.path("passphrase");
    let passphrase = std::fs::read_to_string(&path);
    let passphrase = passphrase.with_context(|| format!("cannot read {}", path.display()))?;
    let request = v1::UnsealRequest { passphrase, ..Default::default() };
    let unsealed = only.any_state().with_deadline(READY_MAX).unseal(request).await;
    unsealed.map(drop).with_context(|| {
        format!("node {} is sealed, and {} does not unseal it", node.name, path.display())
    })
}

async fn wait_for(
    layout: &Layout,
    node: &DevNode,
    what: &str,
    there: impl Fn() -> bool,
) -> anyhow::Result<()> {
    let started = Instant::now();
    while !there() {
        if process::running(layout, node).is_none() || started.elapsed() > READY_MAX {
            bail!(
                "node {} is still missing {what}:\n{}",
                node.name,
                process::log_tail(layout, node, 5)
            );
        }
        sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

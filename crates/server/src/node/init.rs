//! Initializes a cluster: waits on the admin socket for `twinkeep init`, generates the ids, keys
//! and CAs, and proposes the genesis command.
//!
//! No secret is returned before the genesis command is applied. An interrupted initialization
//! therefore leaves a data folder that the node refuses to start from, and nobody holds unseal
//! shares for it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use tokio::sync::{Mutex, mpsc};
use tokio::time::Instant;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::transport::Server;
use tonic::{Request, Response, Status};
use twinkeep_core::access::{Grant, Role, Scope};
use twinkeep_core::ca;
use twinkeep_core::credential::Credential;
use twinkeep_core::freshness::{LEASE_MAX, LEASE_MIN};
use twinkeep_core::id::{ClusterId, Epoch, Incarnation, NodeId, Revision};
use twinkeep_core::name::{CallerName, ZoneName};
use twinkeep_core::outcome::Outcome;
use twinkeep_core::record::{Binding, ClusterRecord, ClusterVersion, NodeRecord, Operator};
use twinkeep_core::timing::TimingProfile;
use twinkeep_core::topology::{NodeRole, Standing};
use twinkeep_envelope::SecretBytes;
use twinkeep_keyring::{
    InitOptions, InitOutput, Keyring, NewSeal, OperatorKey, Quorum, initialize,
};
use twinkeep_pki::{PublicKey, Validity, pem};
use twinkeep_proto::local::v1::local_service_server::{LocalService, LocalServiceServer};
use twinkeep_proto::local::v1::{
    DescribeClusterRequest, DescribeClusterResponse, GoAloneRequest, GoAloneResponse, InitRequest,
    InitResponse, KeepServingRequest, KeepServingResponse, MigrateClusterRequest,
    MigrateClusterResponse, RecoverAdminRequest, RecoverAdminResponse, UnsealRequest,
    UnsealResponse, init_request,
};
use twinkeep_raft::Contact;
use twinkeep_state::apply::Trust;
use twinkeep_state::command::{Batch, Command, Genesis, Proposal};
use twinkeep_sysmem::Arena;

use super::assembly::{Assembly, assemble};
use super::{node_key, random};
use crate::admin::authorities::Authorities;
use crate::admin::unseal::PASSPHRASE_LEN_MIN;
use crate::config::Config;
use crate::host::Host;
use crate::identity::{DataDir, Identity};
use crate::ports::issuer::NODE_LIFETIME;

/// Lifetime of the first administrator's certificate: one year.
const ADMIN_LIFETIME: Duration = Duration::from_millis(Credential::FIRST_ADMIN_LIFETIME_MS);
/// Timeout for the first election and the genesis command.
const GENESIS_MAX: Duration = Duration::from_secs(30);

/// Waits for `init` and initializes the cluster. Returns `None` if a shutdown signal arrives first.
pub(crate) async fn wait_and_initialize(
    config: &Config,
    host: &Arc<dyn Host>,
    data: &DataDir,
) -> anyhow::Result<Option<Assembly>> {
    check_addresses(config).await?;
    let listener = super::bind_admin_socket(data)?;
    let socket = data.path("admin.sock");
    match &config.join.pass_file {
        Some(pass) => tracing::warn!(
            ?socket,
            "no cluster yet, and the pass in `join.pass-file` is missing: to join a cluster, put \
             the pass at {} and restart this node; to initialize a new cluster, run `twinkeep \
             init`",
            pass.display()
        ),
        None => tracing::info!(
            ?socket,
            "no cluster yet: to initialize one, run `twinkeep init`; to join one, stop this node \
             and set `join.pass-file`"
        ),
    }
    let (initialized, mut assemblies) = mpsc::channel(1);
    let handler = InitHandler {
        config: config.clone(),
        host: Arc::clone(host),
        data: data.clone(),
        initialized: Mutex::new(Some(initialized)),
    };
    let server = Server::builder().add_service(LocalServiceServer::new(handler));
    // Keeps running after initialization, to report that the cluster already exists.
    tokio::spawn(server.serve_with_incoming(UnixListenerStream::new(listener)));
    tokio::select! {
        initialized = assemblies.recv() => {
            initialized.context("this node no longer accepts initialization requests")?.map(Some)
        }
        () = host.shutdown_signal() => Ok(None),
    }
}

/// Checks that the node can listen on its addresses, so that it fails now and not halfway through
/// initialization.
async fn check_addresses(config: &Config) -> anyhow::Result<()> {
    config.node.client_port().listen().await?;
    config.node.peer_port().listen().await?;
    Ok(())
}

/// Implements `LocalService` on a node that has no cluster yet.
struct InitHandler {
    config: Config,
    host: Arc<dyn Host>,
    data: DataDir,
    initialized: Mutex<Option<mpsc::Sender<anyhow::Result<Assembly>>>>,
}

#[tonic::async_trait]
impl LocalService for InitHandler {
    async fn init(&self, request: Request<InitRequest>) -> Result<Response<InitResponse>, Status> {
        let mut initialized = self.initialized.lock().await;
        let Some(sender) = initialized.take() else {
            return Err(already_initialized());
        };
        let plan = match InitPlan::from_request(&self.config, request.into_inner()) {
            Ok(plan) => plan,
            Err(error) => {
                *initialized = Some(sender);
                return Err(Status::invalid_argument(format!("{error:#}")));
            }
        };
        // Runs as a separate task, so that a caller who disconnects cannot leave initialization
        // half done.
        let (config, host, data) = (self.config.clone(), Arc::clone(&self.host), self.data.clone());
        let initialization = tokio::spawn(async move {
            let (result, response) = match plan.execute(&config, &host, &data).await {
                Ok((assembly, response)) => (Ok(assembly), Ok(response)),
                Err(error) => {
                    let text = format!(
                        "{error:#}; give the node an empty data folder and initialize again"
                    );
                    (Err(anyhow::anyhow!("no cluster was initialized: {text}")), Err(text))
                }
            };
            (sender.send(result).await, response)
        });
        match initialization.await {
            Ok((Ok(()), Ok(response))) => Ok(Response::new(response)),
            Ok((_, Err(text))) => Err(Status::internal(text)),
            Ok((Err(_), Ok(_))) => Err(Status::aborted("the node was asked to shut down")),
            Err(_) => Err(Status::internal("initialization panicked; see the node's logs")),
        }
    }

    async fn unseal(&self, _: Request<UnsealRequest>) -> Result<Response<UnsealResponse>, Status> {
        Err(no_cluster())
    }

    async fn go_alone(
        &self,
        _: Request<GoAloneRequest>,
    ) -> Result<Response<GoAloneResponse>, Status> {
        Err(no_cluster())
    }

    async fn keep_serving(
        &self,
        _: Request<KeepServingRequest>,
    ) -> Result<Response<KeepServingResponse>, Status> {
        Err(no_cluster())
    }

    async fn describe_cluster(
        &self,
        _: Request<DescribeClusterRequest>,
    ) -> Result<Response<DescribeClusterResponse>, Status> {
        Err(no_cluster())
    }

    async fn recover_admin(
        &self,
        _: Request<RecoverAdminRequest>,
    ) -> Result<Response<RecoverAdminResponse>, Status> {
        Err(no_cluster())
    }

    async fn migrate_cluster(
        &self,
        _: Request<MigrateClusterRequest>,
    ) -> Result<Response<MigrateClusterResponse>, Status> {
        Err(no_cluster())
    }
}

/// Returns the error for `init` on a node that already belongs to a cluster.
pub(super) fn already_initialized() -> Status {
    Status::failed_precondition(
        "this node already belongs to a cluster; if it was just initialized and the output of \
         `init` was lost, stop the node, empty its data folder, and initialize again",
    )
}

pub(super) fn no_cluster() -> Status {
    Status::failed_precondition("there is no cluster yet; initialize one with `twinkeep init`")
}

/// A validated `init` request.
struct InitPlan {
    admin: CallerName,
    admin_key: PublicKey,
    operators: Vec<Operator>,
    recovery: Quorum,
    seal: Seal,
    dev: bool,
    domain: String,
    version: ClusterVersion,
    /// `None` takes the default.
    freshness_lease_ms: Option<u32>,
    timing: TimingProfile,
    ca_lifetime: Duration,
    preferred_zone: Option<ZoneName>,
}

enum Seal {
    Passphrase(SecretBytes),
    Shamir(Quorum),
}

impl InitPlan {
    fn from_request(config: &Config, request: InitRequest) -> anyhow::Result<Self> {
        if let Some(cluster) = &config.node.cluster_id {
            anyhow::bail!(
                "node.cluster-id is {cluster}, but a new cluster generates its own id: to join \
                 that cluster, give this node its pass; to initialize a new cluster, remove \
                 node.cluster-id from the configuration and restart the node"
            );
        }
        config.placement()?.check()?;
        let timing = timing_profile(&request)?;
        let csr = pem::read_certificate_request(request.admin_csr_pem.as_bytes())
            .context("admin_csr_pem")?;
        let operators = request.operators.into_iter().map(|operator| {
            let name = CallerName::parse(&operator.name).context("operators.name")?;
            let key: OperatorKey = operator.public_key.parse().context("operators.public_key")?;
            Ok(key.operator(name))
        });
        let operators = operators.collect::<anyhow::Result<Vec<_>>>()?;
        for (at, one) in operators.iter().enumerate() {
            let same = |other: &Operator| {
                other.name == one.name
                    || other.recipient == one.recipient
                    || other.signing_key == one.signing_key
            };
            anyhow::ensure!(
                !operators[..at].iter().any(same),
                "operators: {} occurs twice, by name or by key; each operator must be unique",
                one.name
            );
        }
        let number = |n: u32, field: &'static str| u8::try_from(n).context(field);
        let threshold = number(request.recovery_threshold, "recovery_threshold")?;
        let holders = u8::try_from(operators.len()).context("operators: at most 16")?;
        let seal = match request.seal.context("seal: specify shares or a passphrase")? {
            init_request::Seal::Shamir(shamir) => {
                let (k, n) =
                    (number(shamir.threshold, "threshold")?, number(shamir.shares, "shares")?);
                Seal::Shamir(Quorum::new(k, n).context("seal.shamir")?)
            }
            init_request::Seal::Passphrase(secret) => {
                let passphrase = zeroize::Zeroizing::new(secret.passphrase);
                anyhow::ensure!(
                    passphrase.chars().count() >= PASSPHRASE_LEN_MIN,
                    "seal.passphrase: at least {PASSPHRASE_LEN_MIN} characters"
                );
                Seal::Passphrase(SecretBytes::copy_of(passphrase.as_bytes()))
            }
        };
        let zone = request.preferred_zone;
        Ok(Self {
            admin: CallerName::parse(&request.admin).context("admin")?,
            admin_key: PublicKey::of_request(&csr).context("admin_csr_pem")?,
            recovery: Quorum::new(threshold, holders).context("recovery_threshold")?,
            operators,
            seal,
            dev: request.dev,
            domain: request.domain,
            version: version(request.cluster_version)?,
            freshness_lease_ms: lease_ms(request.freshness_lease_ms)?,
            timing,
            ca_lifetime: ca::lifetime(request.ca_lifetime_days)
                .map_err(anyhow::Error::msg)
                .context("ca_lifetime_days")?,
            preferred_zone: (!zone.is_empty())
                .then(|| ZoneName::parse(&zone))
                .transpose()
                .context("preferred_zone")?,
        })
    }

    async fn execute(
        self,
        config: &Config,
        host: &Arc<dyn Host>,
        data: &DataDir,
    ) -> anyhow::Result<(Assembly, InitResponse)> {
        let cluster = ClusterId::from_bytes(random()?);
        let founded = self.found(cluster)?;
        let now_ms = host.clock().unix_ms();
        let authorities =
            Authorities::create(cluster, 0, Validity::starting(now_ms / 1000, self.ca_lifetime))?;
        let genesis_key = founded.keyring.command_key();
        let trust = Trust { cluster, genesis_key: genesis_key.public };
        let identity = Identity::new(&trust, NodeId::FIRST, NodeId::FIRST);
        let node = self.node(config, data, &authorities, now_ms)?;
        let admin = self.admin_certificate(&authorities, now_ms)?;
        let genesis = Genesis {
            cluster: ClusterRecord {
                id: cluster,
                incarnation: Incarnation::FIRST,
                version: self.version,
                epoch: Epoch::FIRST,
                command_keys: vec![genesis_key],
                roots: authorities.roots(),
                operators: self.operators,
                dev: self.dev,
                preferred_zone: self.preferred_zone,
                domain: self.domain,
                revision: Revision::FIRST,
                // Operators who can recover the root key together may also admit a node, which
                // receives that key.
                approvals_min: self.recovery.threshold(),
                freshness_lease_ms: self.freshness_lease_ms,
                timing: self.timing.stored(),
            },
            node,
            seals: founded.seals,
            sealed: [founded.sealed, authorities.sealed(&founded.keyring, 0)?].concat(),
            admin: Binding {
                caller: self.admin,
                grants: vec![Grant { role: Role::Admin, scope: Scope::Cluster }],
                revision: Revision::FIRST,
                attached: twinkeep_core::policy::Attachments::default(),
            },
            unix_ms: now_ms,
        };
        data.save_first_profile(self.timing)?;
        let assembly = assemble(config, host, data, &identity).await?;
        propose(&assembly, &founded.keyring, genesis, now_ms).await?;
        assembly.custody.unseal(founded.keyring);
        data.save_identity(&identity)?;
        tracing::info!(%cluster, "the cluster is initialized");
        let response = InitResponse {
            cluster_id: cluster.to_string(),
            shares: founded.shares.iter().map(|share| share.danger_expose().to_owned()).collect(),
            recovery_bundle: founded.bundle.to_text().into_bytes().into(),
            admin_certificate_pem: admin,
            endpoint_root_pem: pem::certificates(&[authorities.endpoints.root().clone()]),
        };
        Ok((assembly, response))
    }

    fn found(&self, cluster: ClusterId) -> anyhow::Result<InitOutput> {
        let seal = match &self.seal {
            Seal::Passphrase(words) => NewSeal::Passphrase(words),
            Seal::Shamir(quorum) => NewSeal::Shamir(*quorum),
        };
        let founding = InitOptions {
            cluster,
            seals: &[seal],
            operators: &self.operators,
            recovery: self.recovery,
            dev: self.dev,
        };
        Ok(initialize(&founding, Arena::new(Keyring::SLOTS)?)?)
    }

    /// Issues the first node's certificate and returns its record.
    fn node(
        &self,
        config: &Config,
        data: &DataDir,
        authorities: &Authorities,
        now_ms: u64,
    ) -> anyhow::Result<NodeRecord> {
        let key = node_key(data)?.public_key();
        let validity = Validity::starting(now_ms / 1000, NODE_LIFETIME);
        let (id, incarnation) = (NodeId::FIRST, Incarnation::FIRST);
        let certificate = authorities.nodes.issue_node(&key, id, incarnation, validity)?;
        data.write("node.pem", pem::certificates(&[certificate]).as_bytes())?;
        let root = pem::certificates(&[authorities.nodes.root().clone()]);
        data.write("node-root.pem", root.as_bytes())?;
        Ok(NodeRecord {
            id,
            role: NodeRole::Data,
            standing: Standing::Voter,
            placement: config.placement()?,
            spki_sha256: key.sha256(),
            incarnation,
            revision: Revision::FIRST,
            removed_ms: None,
            peer_host: None,
        })
    }

    fn admin_certificate(&self, authorities: &Authorities, now_ms: u64) -> anyhow::Result<String> {
        let validity = Validity::starting(now_ms / 1000, ADMIN_LIFETIME);
        let certificate =
            authorities.callers.issue_caller(&self.admin_key, self.admin.clone(), validity)?;
        Ok(pem::certificates(&[certificate]))
    }
}

/// Validates the requested cluster version; 0 selects the newest.
fn version(requested: u32) -> anyhow::Result<ClusterVersion> {
    let (oldest, newest) = (ClusterVersion::OLDEST_SERVED.0, ClusterVersion::NEWEST.0);
    let version = if requested == 0 { newest } else { requested };
    anyhow::ensure!(
        (oldest..=newest).contains(&version),
        "cluster_version: this node supports at least {oldest} and at most {newest}"
    );
    Ok(ClusterVersion(version))
}

/// Validates the length of freshness leases; 0 selects the default.
fn lease_ms(requested_ms: u32) -> anyhow::Result<Option<u32>> {
    let lease = Duration::from_millis(requested_ms.into());
    anyhow::ensure!(
        requested_ms == 0 || (LEASE_MIN..=LEASE_MAX).contains(&lease),
        "freshness_lease_ms: {requested_ms} is not between {} and {}",
        LEASE_MIN.as_millis(),
        LEASE_MAX.as_millis()
    );
    Ok((requested_ms != 0).then_some(requested_ms))
}

/// Checks the timing profile, and that the freshness lease allows it.
fn timing_profile(request: &InitRequest) -> anyhow::Result<TimingProfile> {
    let profile = match request.timing_profile.as_str() {
        "" => TimingProfile::Default,
        name => name.parse().context("timing_profile")?,
    };
    let min_ms = profile.freshness_lease_min().as_millis();
    anyhow::ensure!(
        lease_ms(request.freshness_lease_ms)?.is_none_or(|ms| u128::from(ms) >= min_ms),
        "freshness_lease_ms: the {profile} timing profile needs at least {min_ms}"
    );
    Ok(profile)
}

/// Elects this node, the only voter, and waits until the genesis command is applied.
async fn propose(
    assembly: &Assembly,
    keyring: &Keyring,
    genesis: Genesis,
    now_ms: u64,
) -> anyhow::Result<()> {
    let (me, node) = (assembly.me, assembly.node());
    let address = genesis.node.placement.peer_address.to_string();
    assembly.run();
    node.initialize(Contact::new(address)).await?;
    let command = Command::Genesis(Box::new(genesis));
    let batch = Batch {
        not_after_ms: now_ms.saturating_add(Batch::TTL_MS),
        commands: vec![Proposal::new(None, command)],
    };
    let signed = keyring.sign_batch(me.incarnation, me.node, &batch);
    let deadline = Instant::now() + GENESIS_MAX;
    let proposed = node.propose(signed.to_bytes().into(), deadline).await?;
    match proposed.outcomes.as_slice() {
        [Outcome::Applied(_)] => Ok(()),
        [Outcome::Refused(refusal), ..] => Err(refusal.clone().into()),
        _ => anyhow::bail!("the genesis command returned an unexpected result"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_starts_only_at_a_served_version() {
        let accepted = (0..30).filter_map(|requested| version(requested).ok());
        assert_eq!(Vec::from_iter(accepted.map(|version| version.0)), [27, 26, 27]);
    }

    #[test]
    fn timing_profile_must_suit_the_cluster_version_and_the_freshness_lease() {
        let check = |name: &str, freshness_lease_ms| {
            let request = InitRequest {
                timing_profile: name.to_owned(),
                freshness_lease_ms,
                ..InitRequest::default()
            };
            timing_profile(&request).map_err(|error| format!("{error:#}"))
        };
        assert_eq!(check("", 1_000), Ok(TimingProfile::Default));
        assert_eq!(check("wide-area", 0), Ok(TimingProfile::WideArea));
        assert_eq!(check("wide-area", 4_000), Ok(TimingProfile::WideArea));
        assert!(check("wide-area", 3_999).unwrap_err().contains("at least 4000"));
        assert!(check("wan", 0).unwrap_err().contains("`wide-area`"));
    }
}

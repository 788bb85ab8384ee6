//! Joins a cluster with a pass: the node is recorded, and a data node receives the root key.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};
use twinkeep_core::clock::Clock;
use twinkeep_core::record::Admission;
use twinkeep_core::timing::TimingProfile;
use twinkeep_envelope::OpenKey;
use twinkeep_keyring::join::{Exporter, Joiner};
use twinkeep_peer_proto::v1::{JoinRequest, JoinResponse};
use twinkeep_pki::pem;
use twinkeep_pki::tls::PeerTls;
use twinkeep_raft::Roster;

use super::peer_connection::PeerConnection;
use super::{assembly, node_key, random};
use crate::config::{Config, Role};
use crate::identity::{DataDir, JoinPass, PinnedPeer};

/// Timeout for one peer. Longer than the peer's own timeout for recording the node.
const PEER_MAX: Duration = Duration::from_secs(12);
/// How long the node keeps retrying: the lifetime of an admission. Once a join is recorded, only
/// this process can get the response again, and a peer that crashed before responding must first be
/// restarted and unsealed.
const JOIN_TIMEOUT: Duration = Duration::from_millis(Admission::TTL_MAX_MS);
/// How often the node logs that it is still trying to join.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The hint for a node that no peer accepts.
const HINT: &str = "joining needs an unsealed data node with a leader; a pass is valid for ten \
                    minutes: if it has expired, admit the node again";
/// Pause between two rounds.
const ROUND_PAUSE: Duration = Duration::from_millis(500);

/// Joins the cluster that the pass names. Returns the root key, for a data node.
///
/// The identity is written last: a node without one has not joined.
pub(crate) async fn join(
    config: &Config,
    clock: &dyn Clock,
    data: &DataDir,
    pass: &JoinPass,
) -> anyhow::Result<Option<OpenKey>> {
    node_key(data)?;
    data.write("node.pem", pass.certificate.as_bytes())?;
    data.write("node-root.pem", pass.node_root.as_bytes())?;
    data.write("pass.toml", pass.to_toml()?.as_bytes())?;
    let credential = assembly::credential(data, &pass.identity, Some(clock))
        .context("the pass was written for another key; admit this node's own signing request")?;
    let pins = pass.peers.iter().map(PinnedPeer::pin).collect::<anyhow::Result<Vec<_>>>()?;
    let roster = Roster::new(pass.identity.genesis_node()?, pins);
    let roots =
        pem::read_certificates(pass.node_root.as_bytes()).context("the pass's node-root")?;
    let tls = PeerTls::new(credential, roots, pass.identity.cluster()?, roster);
    let (root, profile) = request_join(config, pass, &tls).await?;
    data.save_first_profile(profile)?;
    data.save_identity(&pass.identity)?;
    tracing::info!("the node has joined");
    Ok(root)
}

/// Tries the data nodes until one has recorded this node. Every attempt sends the same request,
/// because a peer may have recorded it and then crashed.
async fn request_join(
    config: &Config,
    pass: &JoinPass,
    tls: &PeerTls,
) -> anyhow::Result<(Option<OpenKey>, TimingProfile)> {
    ensure!(
        pass.peers.iter().any(|peer| !peer.witness),
        "the pass names no data node: admit the node again"
    );
    let joiner = Joiner::new()?;
    let request = request(config, pass, &joiner)?;
    let began = Instant::now();
    let mut next_log = began;
    let (response, exporter) = loop {
        let why = match try_each_peer(tls, pass, &request).await {
            Ok(accepted) => break accepted,
            Err(JoinError::Transient(why)) => why,
            Err(JoinError::Permanent(why)) => bail!(
                "the cluster refuses this node: {why}. If `twinkeep cluster members` lists it, an \
                 earlier attempt was recorded: replace it with `twinkeep heal`"
            ),
        };
        ensure!(began.elapsed() < JOIN_TIMEOUT, "no peer could be reached to join; {HINT}; {why}");
        if Instant::now() >= next_log {
            tracing::warn!(why, "no peer has accepted the join yet; {HINT}");
            next_log = Instant::now() + LOG_INTERVAL;
        }
        sleep(ROUND_PAUSE).await;
    };
    let profile = response.timing_profile.parse().unwrap_or_default();
    if request.witness {
        return Ok((None, profile));
    }
    let (cluster, node) = (pass.identity.cluster()?, pass.identity.node()?);
    Ok((Some(joiner.receive(cluster, node, &exporter, &response.sealed_root_key)?), profile))
}

/// Tries each data node once, until one accepts the node or refuses it permanently.
async fn try_each_peer(
    tls: &PeerTls,
    pass: &JoinPass,
    request: &JoinRequest,
) -> Result<(JoinResponse, Exporter), JoinError> {
    let mut reasons = Vec::new();
    for peer in pass.peers.iter().filter(|peer| !peer.witness) {
        match try_peer(tls, peer, request.clone()).await {
            Err(JoinError::Transient(why)) => reasons.push(format!("{}: {why}", peer.address)),
            result => return result,
        }
    }
    Err(JoinError::Transient(reasons.join("; ")))
}

/// Why one peer did not accept the node.
enum JoinError {
    /// A retry would fail in the same way.
    Permanent(String),
    /// Another peer, or the same peer later, may accept the node.
    Transient(String),
}

impl From<Status> for JoinError {
    fn from(status: Status) -> Self {
        let why = status.message().to_owned();
        match status.code() {
            Code::FailedPrecondition | Code::InvalidArgument | Code::PermissionDenied => {
                Self::Permanent(why)
            }
            _ => Self::Transient(why),
        }
    }
}

/// Returns a peer's response, and the keying material of the connection that the response is bound
/// to.
async fn try_peer(
    tls: &PeerTls,
    peer: &PinnedPeer,
    request: JoinRequest,
) -> Result<(JoinResponse, Exporter), JoinError> {
    let transient = |error: anyhow::Error| JoinError::Transient(format!("{error:#}"));
    let permanent = |error: anyhow::Error| JoinError::Permanent(format!("{error:#}"));
    let id = peer.id().map_err(permanent)?;
    let by_name = peer.host.as_ref().map(|host| format!("{host}:{}", peer.address.port()));
    let addresses = by_name.into_iter().chain([peer.address.to_string()]);
    let attempts =
        addresses.map(|address| Box::pin(PeerConnection::connect(tls, id, address, PEER_MAX)));
    let (mut connection, _) = futures::future::select_ok(attempts).await.map_err(transient)?;
    let response = connection.client.join(request).await?.into_inner();
    Ok((response, connection.exporter().map_err(permanent)?))
}

fn request(config: &Config, pass: &JoinPass, joiner: &Joiner) -> anyhow::Result<JoinRequest> {
    let placement = config.placement()?;
    let witness = config.node.role == Role::Witness;
    let kem_public_key = if witness { Vec::new() } else { joiner.request() };
    Ok(JoinRequest {
        cluster_id: pass.identity.cluster()?.as_bytes().to_vec().into(),
        kem_public_key: kem_public_key.into(),
        witness,
        zone: placement.zone.to_string(),
        vpc: placement.vpc.to_string(),
        vswitch: placement.vswitch.to_string(),
        cidr: placement.cidr.to_string(),
        client_address: placement.client_address.to_string(),
        peer_address: placement.peer_address.to_string(),
        peer_host: config.node.peer_address.host().map(ToString::to_string).unwrap_or_default(),
        idempotency_token: random()?.to_vec().into(),
    })
}

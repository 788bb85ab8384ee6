//! Makes a node follow the trusted CAs of the replicated state, whether it is sealed or not.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tokio::time::timeout;
use twinkeep_core::ca::CaRecord;
use twinkeep_core::record::{ClusterRecord, Record as _};
use twinkeep_core::state::Read;
use twinkeep_jobs::Schedule;
use twinkeep_net::ServerTls;
use twinkeep_pki::authority::Purpose;
use twinkeep_pki::tls::{ConfigError, PeerTls};
use twinkeep_pki::{Callers, CertificateDer, Credential, Nodes, ServerConfig, pem, trusted_roots};

use super::assembly::Assembly;
use crate::identity::DataDir;

/// Longest time that a new node waits for the CAs of its join pass to appear in its state.
const CATCH_UP_MAX: Duration = Duration::from_secs(10);

type Built = Result<Arc<ServerConfig>, ConfigError>;

/// Returns the TLS configuration of a port for callers. `build` runs again whenever the roots of
/// the caller CA change.
pub(super) fn caller_port(
    assembly: &Assembly,
    job: &str,
    build: impl Fn(&[CertificateDer<'static>]) -> Built + Send + Sync + 'static,
) -> anyhow::Result<ServerTls> {
    let tls = ServerTls::from(build(&roots::<Callers>(&assembly.state.latest())?)?);
    follow::<Callers>(assembly, job, tls.clone(), build);
    Ok(tls)
}

/// Returns the TLS configuration of the peer port. It starts with the roots in `node-root.pem`,
/// because a new node has no state yet. A change also updates that file and outgoing connections.
pub(super) fn peer_port(
    assembly: &Assembly,
    data: &DataDir,
    peers: &PeerTls,
) -> anyhow::Result<ServerTls> {
    let tls = ServerTls::from(peers.server()?);
    let (data, peers) = (data.clone(), peers.clone());
    follow::<Nodes>(assembly, "peer-trust", tls.clone(), move |roots| {
        peers.set_roots(roots.to_vec());
        if let Err(error) = data.write("node-root.pem", pem::certificates(roots).as_bytes()) {
            tracing::warn!(error = format!("{error:#}"), "node-root.pem is outdated");
        }
        peers.server()
    });
    Ok(tls)
}

/// Starts a job that replaces a configuration after each step of a CA rotation.
fn follow<P: Purpose + 'static>(
    assembly: &Assembly,
    job: &str,
    tls: ServerTls,
    build: impl Fn(&[CertificateDer<'static>]) -> Built + Send + Sync + 'static,
) {
    let (state, applied) = (Arc::clone(&assembly.state), assembly.node().applied());
    let update = Arc::new(move |followed: &mut Option<CaRecord>| -> anyhow::Result<()> {
        let state = state.latest();
        let record = CaRecord::load(&state, &())?;
        if record != *followed {
            tls.replace(build(&roots::<P>(&state)?)?);
            tracing::info!(ca = P::NAME, "a port now uses the trusted CAs");
            *followed = record;
        }
        Ok(())
    });
    assembly.jobs.spawn(job, Schedule::OnEvent, move || {
        let (update, mut applied, mut followed) = (Arc::clone(&update), applied.clone(), None);
        async move {
            loop {
                if let Err(error) = update(&mut followed) {
                    let error = format!("{error:#}");
                    tracing::error!(ca = P::NAME, error, "a port keeps its former CAs");
                }
                if applied.changed().await.is_err() {
                    return;
                }
            }
        }
    });
}

fn roots<P: Purpose>(state: &impl Read) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    let cluster = ClusterRecord::load(state, &())?.context("the cluster is not initialized")?;
    Ok(trusted_roots::<P>(state, &cluster)?)
}

/// Tells whether another CA generation issues now than the one that issued a certificate. That is
/// false for a generation that the state does not know yet: this node is then catching up.
pub(super) fn is_superseded(assembly: &Assembly, credential: &Credential) -> bool {
    let generation = credential.facts().generation;
    record(assembly).is_some_and(|record| generation != record.issuing && generation <= record.last)
}

/// Waits until a new node's state has reached the CAs that issued its node certificate. The earlier
/// CAs in the log that it replays may have expired.
pub(super) async fn catch_up(assembly: &Assembly) {
    let generation = assembly.credential.facts().generation;
    let mut applied = assembly.node().applied();
    let reached =
        applied.wait_for(|_| record(assembly).map_or(0, |record| record.issuing) >= generation);
    if timeout(CATCH_UP_MAX, reached).await.is_err() {
        tracing::warn!(generation, "the state has not reached the CAs of the join pass yet");
    }
}

/// An unreadable state stops the node, and the error is reported there.
fn record(assembly: &Assembly) -> Option<CaRecord> {
    CaRecord::load(&assembly.state.latest(), &()).ok().flatten()
}

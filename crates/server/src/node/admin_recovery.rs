//! Recovers admin access over the node's admin socket, with the operators' approval.

use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tonic::Status;
use twinkeep_audit::call::Decision;
use twinkeep_core::access::{Grant, Role, Scope};
use twinkeep_core::admission::{AdmissionOrder, Approval};
use twinkeep_core::credential::{CredentialChange, CredentialId, Offboarding};
use twinkeep_core::id::Epoch;
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::Outcome;
use twinkeep_core::record::{Binding, ClusterRecord, Record as _};
use twinkeep_keyring::CommandVerifier;
use twinkeep_orders::AdminOrderFile;
use twinkeep_pipeline::ports::{CallerIssuer as _, ControlPlane as _};
use twinkeep_pki::Facts;
use twinkeep_proto::local::v1::{RecoverAdminRequest, RecoverAdminResponse};
use twinkeep_state::command::{Command, Proposal};

use super::assembly::Assembly;
use super::local_audit::{LocalCall, internal};

/// Lifetime of the recovered certificate. Its holder can issue longer ones.
const LIFETIME: Duration = Duration::from_secs(30 * 24 * 3600);
/// Longest wait for the current operators.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);
/// Longest wait for the cluster to commit the grant.
const GRANT_MAX: Duration = Duration::from_secs(10);
/// Longest wait for the cluster to record the certificate.
const RECORD_MAX: Duration = Duration::from_secs(2);

/// Returns the cluster record.
pub(super) fn cluster(assembly: &Assembly) -> Result<ClusterRecord, Status> {
    let cluster = ClusterRecord::load(&assembly.state.latest(), &()).map_err(internal)?;
    cluster.ok_or_else(super::init::no_cluster)
}

/// Executes an approved order for the local user `uid`. No certificate is returned before its audit
/// record is on disk.
pub(super) async fn recover(
    assembly: Arc<Assembly>,
    uid: Option<u32>,
    request: RecoverAdminRequest,
) -> Result<RecoverAdminResponse, Status> {
    let file = AdminOrderFile::parse(&request.order);
    let file =
        file.map_err(|error| Status::invalid_argument(format!("{:#}", anyhow::Error::new(error))))?;
    if request.approvals.len() > AdmissionOrder::APPROVALS_MAX {
        return Err(Status::invalid_argument("approvals: give at most 16"));
    }
    let approvals: Result<Vec<Approval>, _> =
        request.approvals.iter().map(|text| text.parse()).collect();
    let approvals = approvals.map_err(|error| Status::invalid_argument(error.to_string()))?;
    let call = LocalCall::begin(&assembly, "RecoverAdmin", uid)?;

    // Best effort, since recovery needs no quorum: a lagging node would accept former operators.
    if let Err(error) = assembly.control.catch_up(Instant::now() + CATCH_UP_MAX).await {
        tracing::warn!(%error, "checking the approvals against this node's own state");
    }
    let order = file.order();
    let checked = cluster(&assembly)?;
    let approved = order.check(&approvals, &checked, assembly.clock.unix_ms(), &CommandVerifier);
    let (decision, result) = match approved {
        Ok(()) => (Decision::Allow, make_admin(&assembly, &file, checked.epoch).await),
        Err(error) => (Decision::Deny, Err(Status::permission_denied(error.to_string()))),
    };

    let mut details = vec![
        ("caller", order.caller.to_string()),
        ("grant", "ADMIN@cluster".to_owned()),
        ("credential", hex::encode(order.spki_sha256)),
    ];
    details.extend(approvals.iter().map(|approval| ("operator", approval.operator.to_string())));
    tracing::warn!(caller = %order.caller, "recovery of admin access was requested");
    call.finish(decision, details, result).await
}

/// Acts only in `epoch`, whose operators gave the approvals.
async fn make_admin(
    assembly: &Assembly,
    file: &AdminOrderFile,
    epoch: Epoch,
) -> Result<RecoverAdminResponse, Status> {
    let caller = &file.order().caller;
    // Reinstating the name would also give its role back to the person's JWTs.
    if Offboarding::blocks(&assembly.state.latest(), caller).map_err(internal)? {
        let problem = format!("{caller} is offboarded; create an order for a new name");
        return Err(Status::failed_precondition(problem));
    }
    let issued =
        assembly.issuer.issue(&assembly.state.latest(), caller, file.csr_pem(), LIFETIME, false);
    let issued = issued
        .map_err(|error| Status::failed_precondition(format!("{:#}", anyhow::Error::new(error))))?;
    // After issuing: a switch since the check may have brought other operators and another CA.
    if cluster(assembly)?.epoch != epoch {
        return Err(Status::aborted("the root key was switched during this call; retry"));
    }
    grant_admin(assembly, caller, epoch).await?;
    record_certificate(assembly, caller, &issued.facts, epoch).await;
    Ok(RecoverAdminResponse {
        certificate_chain_pem: issued.certificate_chain_pem,
        endpoint_root_pem: issued.endpoint_trust_pem,
        not_after_unix_ms: issued.not_after_unix_ms,
    })
}

/// Adds the cluster-wide admin role. A caller that has it needs no write, so access can be
/// recovered without a quorum.
async fn grant_admin(assembly: &Assembly, caller: &CallerName, epoch: Epoch) -> Result<(), Status> {
    let admin = Grant { role: Role::Admin, scope: Scope::Cluster };
    let held = Binding::load(&assembly.state.latest(), caller).map_err(internal)?;
    let expected = held.as_ref().map(|held| held.revision);
    let mut grants = held.map(|held| held.grants).unwrap_or_default();
    if grants.contains(&admin) {
        return Ok(());
    }
    grants.push(admin);
    let command = Command::SetBinding { caller: caller.clone(), grants, expected };
    let proposal = Proposal::new(Some(caller.clone()), command);
    let deadline = Instant::now() + GRANT_MAX;
    let not_granted = |why: &dyn Display| format!("the admin role was not confirmed: {why}");
    let committed = assembly.control.propose_in(epoch, proposal, deadline).await;
    let committed = committed.map_err(|error| Status::unavailable(not_granted(&error)))?;
    match committed.outcome {
        Outcome::Applied(_) => Ok(()),
        Outcome::Refused(refusal) => Err(Status::aborted(not_granted(&refusal))),
    }
}

/// Records the certificate, so that it is listed and its expiry is reported. It is also valid
/// without a record, so recovery still needs no quorum.
async fn record_certificate(assembly: &Assembly, caller: &CallerName, facts: &Facts, epoch: Epoch) {
    let id = CredentialId::Certificate(facts.serial);
    let command = CredentialChange::Add(id, facts.details(caller, None)).into();
    let proposal = Proposal::new(Some(caller.clone()), command);
    let committed = assembly.control.propose_in(epoch, proposal, Instant::now() + RECORD_MAX).await;
    let error = match committed.map(|committed| committed.outcome) {
        Ok(Outcome::Applied(_)) => return,
        Ok(Outcome::Refused(refusal)) => refusal.to_string(),
        Err(error) => error.to_string(),
    };
    tracing::warn!(%caller, error, "the recovered certificate is valid, but may not be recorded");
}

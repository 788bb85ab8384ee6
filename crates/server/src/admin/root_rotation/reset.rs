//! Creates the CAs and the one credential that remain after a compromise. See ADR 64.

use std::time::Duration;

use twinkeep_core::ca::{self, CaRecord, CaSet};
use twinkeep_core::clock::UnixMs;
use twinkeep_core::name::CallerName;
use twinkeep_core::record::{ClusterRecord, Record as _};
use twinkeep_core::root::{Reset, RootOrder};
use twinkeep_core::state::Read;
use twinkeep_keyring::Keyring;
use twinkeep_pipeline::ports::{ClusterError, ControlError};
use twinkeep_pki::{Facts, Validity, certificate, pem};

use crate::admin::authorities::Authorities;
use crate::admin::unseal::failed;
use crate::ports::cluster::request_error;
use crate::ports::issuer::requested_key;

/// Lifetime of the new administrator's certificate. Its holder can issue longer ones.
const ADMIN_LIFETIME: Duration = Duration::from_secs(90 * 24 * 3600);

/// Creates the next generation of CAs under the staged keyring, and certifies the administrator
/// that the order names. Returns `None` for a routine rotation.
pub(super) fn create(
    state: &impl Read,
    next: &Keyring,
    order: &RootOrder,
    admin_csr_pem: Option<&str>,
    starter: &CallerName,
    now_ms: UnixMs,
) -> Result<Option<Reset>, ClusterError> {
    let Some(admin) = &order.compromised else { return Ok(None) };
    let key = requested_key(admin_csr_pem.unwrap_or_default()).map_err(request_error)?;
    if key.sha256() != admin.spki_sha256 {
        let why = "its key is not the one that the order names for the new administrator";
        return Err(ClusterError::BadRequest(why.to_owned()));
    }
    let (generation, first_created_ms) = next_generation(state)?;
    let validity = |lifetime| Validity::starting(now_ms / 1000, lifetime);
    let default = ca::lifetime(0).map_err(failed)?;
    let cas = Authorities::create(order.cluster, generation, validity(default)).map_err(failed)?;
    let issued = cas.callers.issue_caller(&key, admin.caller.clone(), validity(ADMIN_LIFETIME));
    let issued = issued.map_err(failed)?;
    let facts = Facts::of(&issued).map_err(failed)?;
    Ok(Some(Reset {
        cas: CaSet { generation, roots: cas.roots() },
        keys: cas.sealed(next, generation).map_err(failed)?,
        certificate_pem: pem::certificates(&[issued]),
        serial: facts.serial,
        details: facts.details(&admin.caller, Some(starter)),
        first_created_ms,
    }))
}

/// Returns an unused generation, and when generation 0 was created.
fn next_generation(state: &impl Read) -> Result<(u32, UnixMs), ControlError> {
    if let Some(cas) = CaRecord::load(state, &())? {
        return Ok((cas.last.saturating_add(1), cas.first_created_ms));
    }
    let cluster = ClusterRecord::load(state, &())?.ok_or(ControlError::NoLeader)?;
    Ok((1, certificate::created_ms(&cluster.roots.node).unwrap_or(0)))
}

//! When the CAs and the admins' certificates expire, and when the root key was created.

use twinkeep_core::ca::{self, CaRecord, CaSet};
use twinkeep_core::clock::UnixMs;
use twinkeep_core::credential::{Credential, CredentialId};
use twinkeep_core::name::CallerName;
use twinkeep_core::record::{Binding, ClusterRecord, Record as _};
use twinkeep_core::root::RootState;
use twinkeep_core::state::{Fault, Read};
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::ports::ControlPlane;
use twinkeep_pki::certificate::{created_ms, end_unix};

/// Most admins that are listed.
const ADMINS_MAX: usize = 20;
/// Bindings that are read before other tasks may run.
const PAGE: usize = 256;

/// What expires. Ends are in unix seconds.
pub struct Expiry {
    /// The issuing CAs. One that does not decode is skipped: every connection would report that.
    pub cas: Vec<(&'static str, u64)>,
    /// The latest end of each admin's valid certificates, earliest first. The name is empty for the
    /// certificate from `init`.
    pub admins: Vec<(String, u64)>,
    /// When the root key was created.
    pub root_created_ms: UnixMs,
}

/// Returns the callers with the cluster-wide admin role. No index lists them, so this reads all
/// bindings.
pub async fn find_admins(control: &dyn ControlPlane) -> Result<Vec<CallerName>, Fault> {
    let (mut admins, mut from) = (Vec::new(), Vec::new());
    loop {
        let page = Binding::list(&*control.view(), &[], &from, PAGE)?;
        let found = page.iter().filter(|one| one.is_cluster_admin() && !one.caller.is_group());
        admins.extend(found.map(|binding| binding.caller.clone()));
        let Some(last) = page.get(PAGE - 1) else { return Ok(admins) };
        from = last.own_row();
        from.push(0);
        tokio::task::yield_now().await;
    }
}

/// Reads what expires. `admins` may be an earlier result of [`find_admins`].
pub fn expiry(
    state: &dyn Read,
    admins: &[CallerName],
    now_ms: UnixMs,
) -> Result<Expiry, CallError> {
    let cluster = cluster_record(state)?;
    let roots = &cluster.roots;
    let cas = [("node", &roots.node), ("caller", &roots.caller), ("endpoint", &roots.endpoint)];
    let end = |(kind, der): (&'static str, &Vec<u8>)| {
        Some((kind, end_unix(&der.as_slice().into()).ok()?))
    };
    Ok(Expiry {
        cas: cas.into_iter().filter_map(end).collect(),
        admins: admin_ends(state, &ca::trusted(state, &cluster)?, admins, now_ms)?,
        root_created_ms: root_created_ms(state)?,
    })
}

/// Returns when the current root key came into use; 0 if that is unknown. The first root key is as
/// old as the first CAs.
pub(crate) fn root_created_ms(state: &dyn Read) -> Result<UnixMs, CallError> {
    if let Some((_, switched_ms)) = RootState::current(state)?.switch {
        return Ok(switched_ms);
    }
    Ok(match CaRecord::load(state, &())? {
        Some(cas) => cas.first_created_ms,
        None => created_ms(&cluster_record(state)?.roots.node).unwrap_or(0),
    })
}

fn cluster_record(state: &dyn Read) -> Result<ClusterRecord, CallError> {
    let record = ClusterRecord::load(state, &())?;
    record.ok_or_else(|| CallError::Missing("the cluster record".to_owned()))
}

fn admin_ends(
    state: &dyn Read,
    trusted: &[CaSet],
    admins: &[CallerName],
    now_ms: UnixMs,
) -> Result<Vec<(String, u64)>, Fault> {
    let (mut ends, mut has_unrecorded) = (Vec::new(), false);
    for name in admins {
        if !Binding::load(state, name)?.is_some_and(|binding| binding.is_cluster_admin()) {
            continue;
        }
        has_unrecorded |= Credential::of_caller(state, name, 0, 1)?.is_empty();
        let valid = Credential::valid_of(state, name, now_ms, usize::MAX)?;
        let latest = valid.iter().filter_map(|one| certificate_end_ms(one, trusted)).max();
        ends.extend(latest.map(|end_ms| (name.to_string(), end_ms / 1000)));
    }
    // The certificate from `init` has no record, but it was issued when its CA was created.
    let first = trusted.iter().find(|set| has_unrecorded && set.generation == 0);
    let issued_ms = first.and_then(|set| created_ms(&set.roots.caller));
    let end_ms = issued_ms.map(|ms| ms + Credential::FIRST_ADMIN_LIFETIME_MS);
    ends.extend(end_ms.filter(|ms| *ms >= now_ms).map(|ms| (String::new(), ms / 1000)));
    ends.sort_by_key(|(_, end)| *end);
    ends.truncate(ADMINS_MAX);
    Ok(ends)
}

/// Returns `None` for a token, a revoked certificate, and a certificate of a retired CA.
fn certificate_end_ms(credential: &Credential, trusted: &[CaSet]) -> Option<UnixMs> {
    let details = credential.details.as_ref()?;
    let is_valid = matches!(credential.id, CredentialId::Certificate(_))
        && credential.revoked_ms.is_none()
        && trusted.iter().any(|set| set.generation == details.generation.unwrap_or(0));
    is_valid.then_some(details.expires_ms)
}

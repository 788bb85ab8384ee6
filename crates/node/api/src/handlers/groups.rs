//! Checks the groups that requests name.

use twinkeep_core::credential::JwtIssuers;
use twinkeep_core::groups::{GROUPS_MAX, Membership, TokenGroups};
use twinkeep_core::name::{CallerName, Grantee};
use twinkeep_core::record::Record as _;
use twinkeep_core::state::Fault;
use twinkeep_pipeline::AdmittedCall;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::parse::field;

/// Refuses a group that no token can list. A Deny on it would deny nothing.
pub(super) async fn check_issuer(
    call: &AdmittedCall,
    field: &'static str,
    grantee: &CallerName,
) -> Result<(), CallError> {
    let Some(issuer) = grantee.group_issuer() else { return Ok(()) };
    let control = call.records().control();
    let has_groups = || -> Result<bool, Fault> {
        let stored = JwtIssuers::load(&*control.view(), &())?;
        let stored = stored.and_then(|mut all| all.issuers.remove(&issuer));
        Ok(stored.is_some_and(|(stored, _)| stored.groups_claim.is_some()))
    };
    if !has_groups()? {
        // The issuer may just have been stored through another node.
        control.catch_up(call.deadline()).await?;
    }
    if has_groups()? {
        return Ok(());
    }
    let problem = format!(
        "there is no JWT issuer {issuer} with a groups claim; check the name, or have a cluster \
         admin run `twinkeep access put-jwt-issuer` with --groups-claim"
    );
    Err(Invalid::Text { field, problem }.into())
}

/// Returns the groups of a caller whose token lists these. Without any, the caller has presented
/// another credential.
pub(super) async fn assumed(
    call: &AdmittedCall,
    caller: &CallerName,
    groups: &[String],
) -> Result<Membership, CallError> {
    let groups: Vec<Grantee> = field::list("groups", groups, GROUPS_MAX)?;
    let mut groups = Vec::from_iter(groups.into_iter().map(CallerName::from));
    groups.sort();
    groups.dedup();
    let issuer = groups.first().and_then(CallerName::group_issuer);
    if let Some(first) = groups.first() {
        if issuer.is_none() || groups.iter().any(|group| group.group_issuer() != issuer) {
            let problem = "give groups of one issuer, each as group:ISSUER:NAME".to_owned();
            return Err(Invalid::Text { field: "groups", problem }.into());
        }
        check_issuer(call, "groups", first).await?;
    }
    let token = issuer.map(|issuer| TokenGroups { issuer, groups: Some(groups) });
    let issuers = call.records().jwt_issuers()?;
    Ok(issuers.map(|all| Membership::of(&all, caller, token.as_ref())).unwrap_or_default())
}

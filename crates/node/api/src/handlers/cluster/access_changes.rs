//! ListAccessChanges: what raising the cluster version changes, or the policies that have warnings.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use prost::Message as _;
use twinkeep_core::id::InstanceId;
use twinkeep_core::policy::{Policy, PolicyLocation, Statement, Target};
use twinkeep_core::record::Record as _;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::limits::{PAGE_BYTES_MAX, check};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;
use twinkeep_state::upgrade::Preview;

use super::Cluster;
use crate::handlers::policies;

/// Most policies of a page.
const PAGE_ROWS: usize = 256;
/// A page ends once this many path rules have been reviewed.
const PAGE_RULES_MAX: usize = 2000;

impl Handle<op::ListAccessChanges> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ListAccessChangesRequest,
    ) -> Result<v1::ListAccessChangesResponse, CallError> {
        call.on_cluster()?;
        check("page_token", request.page_token.len(), 512, "send the token of the previous page")?;
        let from = field::parse_with("page_token", &request.page_token, |text| {
            BASE64_URL_SAFE_NO_PAD.decode(text)
        })?;

        match request.key_policy_warnings {
            true => warnings_page(call, &from).await,
            false => {
                let Preview { notes, needs_audit_retention, .. } =
                    Preview::of(&*call.records().control().view())?;
                Ok(v1::ListAccessChangesResponse {
                    notes,
                    needs_audit_retention,
                    ..Default::default()
                })
            }
        }
    }
}

/// Returns the page that starts at the row `from`.
async fn warnings_page(
    call: &AdmittedCall,
    from: &[u8],
) -> Result<v1::ListAccessChangesResponse, CallError> {
    let (control, prefix) = (call.records().control(), PolicyLocation::prefix(None));
    let places = PolicyLocation::list(&*control.view(), &prefix, from, PAGE_ROWS + 1)?;
    let (mut page, mut rules) = (v1::ListAccessChangesResponse::default(), 0);
    for (rows, place) in places.iter().enumerate() {
        if rows == PAGE_ROWS || rules >= PAGE_RULES_MAX || page.encoded_len() > PAGE_BYTES_MAX {
            page.next_page_token = BASE64_URL_SAFE_NO_PAD.encode(place.own_row());
            break;
        }
        let Some(policy) = place.stored(&*control.view())?.0 else { continue };
        let acls = policy.statements().iter().flat_map(Statement::vault_acls);
        rules += acls.map(|acl| acl.rules.len()).sum::<usize>();
        page.key_policy_warnings.extend(first_warning(call, place, &policy)?);
        tokio::task::yield_now().await;
    }
    Ok(page)
}

/// Returns the `instance_id` of a scope.
fn shown_scope(scope: InstanceId) -> String {
    if scope == InstanceId::CLUSTER { String::new() } else { scope.to_string() }
}

fn first_warning(
    call: &AdmittedCall,
    place: &PolicyLocation,
    policy: &Policy,
) -> Result<Option<v1::KeyPolicyWarning>, CallError> {
    let first = policies::warnings(call, place, policy)?.into_iter().next();
    Ok(first.map(|warning| {
        let instance_id = shown_scope(place.scope);
        let mut shown = v1::KeyPolicyWarning { warning, instance_id, ..Default::default() };
        match &place.target {
            Target::Key(id) => shown.key_id = id.to_string(),
            Target::Caller(caller, name) => {
                (shown.caller, shown.policy_name) = (caller.to_string(), name.to_string());
            }
            Target::Secret(_) => {}
        }
        shown
    }))
}

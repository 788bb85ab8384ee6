//! ListPolicies.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::{Grantee, PolicyName};
use twinkeep_core::policy::{PolicyLocation, Target};
use twinkeep_core::record::{Binding, Record as _};
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::{PAGE_BYTES_MAX, check};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::reference::InstanceRef;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::{Policies, place, scope, shown, warnings};

impl Handle<op::ListPolicies> for Policies {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ListPoliciesRequest,
    ) -> Result<v1::ListPoliciesResponse, CallError> {
        let (filter, size) =
            (request.filter.clone().unwrap_or_default(), field::page_size(request.page_size)?);
        check("page_token", request.page_token.len(), 512, "send the token of the previous page")?;
        let from = field::parse_with("page_token", &request.page_token, |text| {
            URL_SAFE_NO_PAD.decode(text)
        })?;
        let view = self.changes.control().view();
        let places = if filter.key_id.is_empty() && filter.secret_name.is_empty() {
            let instance: Option<InstanceRef> =
                field::optional("filter.instance_id", &filter.instance_id)?;
            let (caller, name): (Option<Grantee>, Option<PolicyName>) = (
                field::optional("filter.caller", &filter.caller)?,
                field::optional("filter.name", &filter.name)?,
            );
            let only = Some(scope(call, instance)?).filter(|scope| *scope != InstanceId::CLUSTER);
            match (caller, name) {
                (Some(Grantee(caller)), name) => {
                    let policies = Binding::load(&*view, &caller)?
                        .map(|binding| binding.attached.policies)
                        .unwrap_or_default();
                    let wanted = policies.into_iter().filter(|attached| {
                        only.is_none_or(|only| only == attached.scope)
                            && name.as_ref().is_none_or(|name| *name == attached.name)
                    });
                    wanted
                        .map(|attached| PolicyLocation {
                            scope: attached.scope,
                            target: Target::Caller(caller.clone(), attached.name),
                        })
                        .filter(|place| place.own_row() >= from)
                        .collect()
                }
                (None, None) => {
                    PolicyLocation::list(&*view, &PolicyLocation::prefix(only), &from, size + 1)?
                }
                (None, Some(_)) => {
                    return Err(Invalid::Missing {
                        field: "filter.caller",
                        hint: "a name selects among one caller's policies",
                    }
                    .into());
                }
            }
        } else {
            vec![place(call, Some(&filter), "")?]
        };
        let (mut page, mut bytes) = (v1::ListPoliciesResponse::default(), 0);
        for place in places {
            if page.policies.len() == size || bytes > PAGE_BYTES_MAX {
                page.next_page_token = URL_SAFE_NO_PAD.encode(place.own_row());
                break;
            }
            let Some(policy) = place.stored(&*view)?.0 else { continue };
            if !filter.key_id.is_empty() || !filter.name.is_empty() {
                page.warnings.extend(warnings(call, &place, &policy)?);
            }
            let policy = shown(&place, &policy);
            bytes += prost::Message::encoded_len(&policy);
            page.policies.push(policy);
        }
        Ok(page)
    }
}

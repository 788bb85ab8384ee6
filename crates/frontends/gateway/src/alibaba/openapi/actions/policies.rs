//! The policy of a key or secret. Documents have Twinkeep's format.

use serde_json::json;
use twinkeep_proto::v1;

use super::values::revoked;
use super::{Error, Params, Reply, Session};

fn target(params: &Params<'_>) -> Result<v1::PolicyTarget, Error> {
    params.only("PolicyName", "default")?;
    if params.one_of(&["KeyId", "SecretName"])? == "KeyId" {
        return Ok(v1::PolicyTarget { key_id: params.key()?, ..Default::default() });
    }
    let (instance_id, secret_name) = params.secret()?;
    Ok(v1::PolicyTarget { instance_id, secret_name, ..Default::default() })
}

pub(super) async fn set(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (target, document) = (Some(target(params)?), params.required("Policy")?);
    let out = rpc!(session, PutPolicyRequest { target, document, replace: true })?;
    Ok(revoked(out.effective_everywhere))
}

pub(super) async fn get(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let policies = rpc!(session, ListPoliciesRequest { filter: Some(target(params)?) })?.policies;
    let document =
        policies.first().map_or(r#"{"Version":"1","Statement":[]}"#, |policy| &policy.document);
    Ok(json!({ "Policy": document }))
}

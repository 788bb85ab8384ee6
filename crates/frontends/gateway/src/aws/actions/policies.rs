//! A key's one policy, named `default`.

use serde_json::{Value, json};
use twinkeep_core::arn::Account;
use twinkeep_pipeline::parse::aws_policy;
use twinkeep_pipeline::parse::aws_policy::default_document;
use twinkeep_pipeline::parse::policy_document::BYTES_MAX;
use twinkeep_proto::v1;

use super::metadata::{account, load};
use super::values::page_of;
use super::{Code, Error, Params, Reply, Session, revoked};
use crate::aws::key_name::NO_KEY;
use crate::aws::params::check_length;

const NAME: &str = "default";

fn check_name(params: &Params) -> Result<(), Error> {
    match params.text("PolicyName")? {
        None | Some(NAME) => Ok(()),
        Some(name) => {
            check_length("PolicyName", name, 1..=128)?;
            Err(Code::NOT_FOUND.with("PolicyName must be `default`"))
        }
    }
}

fn document(params: &Params) -> Result<&str, Error> {
    let document = params.required("Policy")?;
    check_length("Policy", document, 1..=131_072)?;
    if document.len() > BYTES_MAX {
        return Err(Code::LIMIT.with(format!("Policy is over the limit of {BYTES_MAX} bytes")));
    }
    Ok(document)
}

/// Returns the policy that CreateKey must set, and fails before there is a key if it cannot.
pub(super) async fn for_new_key<'a>(
    session: &Session<'_>,
    params: &'a Params,
) -> Result<Option<&'a str>, Error> {
    if !params.has("Policy") {
        return Ok(None);
    }
    let document = document(params)?;
    if let Some(home) = session.signer.home() {
        let account = Account::of(home.instance);
        if !home.puts_policies {
            if serde_json::from_str::<Value>(document).ok() == Some(default_document(account)) {
                return Ok(None);
            }
            // The RPC refuses this, and audits the attempt.
            set(session, NO_KEY.to_string(), document).await?;
        }
        let region = session.region_of(&home.instance.to_string())?;
        aws_policy::parse(document, account, &account.key_arn(&region, NO_KEY))
            .map_err(|problem| Code::POLICY.with(format!("Policy: {problem}")))?;
    }
    Ok(Some(document))
}

pub(super) async fn set(
    session: &Session<'_>,
    key_id: String,
    document: &str,
) -> Result<v1::PutPolicyResponse, Error> {
    let target = Some(v1::PolicyTarget { key_id, ..Default::default() });
    rpc!(session, PutPolicyRequest { target, document: document.to_owned() })
}

pub(super) async fn put(session: &Session<'_>, params: &Params) -> Reply {
    check_name(params)?;
    let out = set(session, session.key("KeyId")?, document(params)?).await?;
    Ok(revoked(json!({}), out.effective_everywhere))
}

pub(super) async fn get(session: &Session<'_>, params: &Params) -> Reply {
    check_name(params)?;
    let key_id = session.key("KeyId")?;
    let filter = Some(v1::PolicyTarget { key_id: key_id.clone(), ..Default::default() });
    let stored = rpc!(session, ListPoliciesRequest { filter })?.policies.pop();
    let document = match stored {
        Some(policy) => policy.document,
        None => default_document(account(&load(session, key_id).await?.0.instance_id)).to_string(),
    };
    Ok(json!({"Policy": document, "PolicyName": NAME}))
}

pub(super) async fn list(session: &Session<'_>, params: &Params) -> Reply {
    load(session, session.key("KeyId")?).await?;
    page_of(params, "PolicyNames", std::iter::once(NAME.into()))
}

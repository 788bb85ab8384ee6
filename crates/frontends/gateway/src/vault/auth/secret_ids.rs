//! The secret ids of an AppRole. A secret id's `metadata` is its description, as JSON.

use std::collections::BTreeMap;

use serde_json::json;
use twinkeep_proto::v1::{self, ErrorReason};

use super::{now_ms, roles, seconds};
use crate::vault::call::Call;
use crate::vault::error::Error;
use crate::vault::reply::{Outcome, Reply, time};

/// How Vault writes an absent time.
const NEVER: &str = "0001-01-01T00:00:00Z";

fn required(call: &Call<'_>, name: &str) -> Result<String, Error> {
    match call.params.text(name)?.unwrap_or_default().trim() {
        "" => Err(Error::invalid(format!("missing {name}"))),
        text => Ok(text.to_owned()),
    }
}

fn metadata(text: &str) -> Option<BTreeMap<String, String>> {
    serde_json::from_str(text).ok()
}

fn ttl_s(secret: &v1::SecretId) -> u64 {
    secret.expires_unix_ms.saturating_sub(secret.created_unix_ms) / 1000
}

/// Twinkeep keeps the record of an ended secret id for its tokens. As in Vault, a lookup finds
/// none, because clients use it to test whether a secret id still works.
fn is_valid(call: &Call<'_>, secret: &v1::SecretId) -> bool {
    secret.uses_left != Some(0) && !(1..=now_ms(call)).contains(&secret.expires_unix_ms)
}

pub(super) async fn generate(call: &Call<'_>) -> Outcome {
    create(call, String::new()).await
}

pub(super) async fn custom(call: &Call<'_>) -> Outcome {
    create(call, required(call, "secret_id")?).await
}

async fn create(call: &Call<'_>, secret_id: String) -> Outcome {
    if !call.params.list("token_bound_cidrs")?.is_empty() {
        return Err(Error::invalid(
            "token_bound_cidrs is not supported on a secret id: set it on the role",
        ));
    }
    let description = call.params.text("metadata")?.unwrap_or_default().into_owned();
    let description = match metadata(&description).map(|all| json!(all).to_string()) {
        Some(compact) if compact.len() <= 256 => compact,
        None if matches!(description.as_str(), "" | "null") => String::new(),
        _ => {
            return Err(Error::invalid(
                "metadata must be the JSON text of an object of strings, with at most 256 bytes",
            ));
        }
    };
    let (role, ttl) = (Some(roles::name(call)?), seconds(call, "ttl")?);
    let (uses, cidrs) =
        (call.params.number("num_uses")?.unwrap_or(0), call.params.list("cidr_list")?);
    let created =
        rpc!(call, CreateSecretIdRequest { role, secret_id, ttl_s: ttl, uses, cidrs, description })
            .map_err(explain)?;
    let details = created.details.unwrap_or_default();
    Ok(Reply::data(&json!({
        "secret_id": created.secret_id, "secret_id_accessor": details.accessor,
        "secret_id_ttl": ttl_s(&details), "secret_id_num_uses": details.uses_left(),
    })))
}

/// Gives a 404 a message.
fn explain(error: Error) -> Error {
    if error.message.is_empty() {
        let message = "the role or secret id does not exist; check the mount and VAULT_NAMESPACE";
        return Error { message: message.to_owned(), ..error };
    }
    error
}

pub(super) async fn list(call: &Call<'_>) -> Outcome {
    let (mut keys, mut page_token, mut ended) = (Vec::new(), String::new(), 0);
    loop {
        let role = Some(roles::name(call)?);
        let page = rpc!(call, ListSecretIdsRequest { role, page_token, page_size: 1000 })?;
        ended += page.secret_ids.iter().filter(|one| !is_valid(call, one)).count();
        keys.extend(page.secret_ids.into_iter().map(|one| one.accessor));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    let reply = Reply::keys(call.params, keys)?;
    if ended == 0 {
        return Ok(reply);
    }
    Ok(reply.with_warning(format!(
        "secret ids that have expired or are used up: {ended}. A lookup does not find them, but \
         their tokens may still work; destroy an accessor to end its tokens"
    )))
}

fn is_by_accessor(call: &Call<'_>) -> bool {
    call.route.params == "secret_id_accessor"
}

/// Returns the accessor and the secret id of a request. One of them is empty.
fn selected(call: &Call<'_>) -> Result<(String, String), Error> {
    let given = required(call, call.route.params)?;
    Ok(if is_by_accessor(call) { (given, String::new()) } else { (String::new(), given) })
}

/// As in Vault, an unknown secret id has an empty response, and an unknown accessor or role fails.
async fn missing(call: &Call<'_>) -> Outcome {
    if is_by_accessor(call) || !call.client.operations().is_fresh() {
        return Err(explain(Error::not_found()));
    }
    let found = match roles::find(call).await {
        // A delegate may not read the role.
        Err(error) if error.is(ErrorReason::PermissionDenied) => {
            let role = Some(roles::name(call)?);
            rpc!(call, ListSecretIdsRequest { role, page_size: 1 }).map(drop)
        }
        found => found.map(drop),
    };
    found.map(|()| Reply::empty()).map_err(explain)
}

pub(super) async fn lookup(call: &Call<'_>) -> Outcome {
    let (role, (accessor, secret_id)) = (Some(roles::name(call)?), selected(call)?);
    let found = match rpc!(call, ListSecretIdsRequest { role, accessor, secret_id }) {
        Err(error) if error.is(ErrorReason::NotFound) => None,
        listed => listed?.secret_ids.pop().filter(|one| is_valid(call, one)),
    };
    let Some(secret) = found else { return missing(call).await };
    let (created, expires) = (time(secret.created_unix_ms), secret.expires_unix_ms);
    Ok(Reply::data(&json!({
        "secret_id_accessor": secret.accessor, "secret_id_ttl": ttl_s(&secret),
        "secret_id_num_uses": secret.uses_left(), "cidr_list": secret.cidrs,
        "creation_time": created, "last_updated_time": created, "token_bound_cidrs": [],
        "expiration_time": if expires == 0 { NEVER.to_owned() } else { time(expires) },
        "metadata": metadata(&secret.description).unwrap_or_default(),
    })))
}

pub(super) async fn destroy(call: &Call<'_>) -> Outcome {
    let (role, (accessor, secret_id)) = (Some(roles::name(call)?), selected(call)?);
    // Vault acknowledges an unknown secret id, so a mistyped one would seem revoked.
    rpc!(call, RevokeSecretIdRequest { role, accessor, secret_id }).map_err(explain)?;
    Ok(Reply::empty())
}

//! `auth/token/`. A login's token that cannot be extended is still reported as renewable, like one
//! of Vault's at its maximum TTL: some clients sign in again only after a renewal.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use twinkeep_proto::v1;

use super::{now_ms, seconds};
use crate::vault::call::Call;
use crate::vault::error::Error;
use crate::vault::reply::{Outcome, Reply, time};

/// Describes the call's credential. Only a short-lived token has `issued_unix_ms`.
async fn own(call: &Call<'_>) -> Result<v1::LoginToken, Error> {
    let v1::GetCallerIdentityResponse {
        login_token,
        credential_id: id,
        caller,
        expires_unix_ms,
        ..
    } = call.rpc(v1::GetCallerIdentityRequest::default()).await?;
    Ok(login_token.unwrap_or(v1::LoginToken { id, caller, expires_unix_ms, ..Default::default() }))
}

/// Tells whether the call's token is from CreateToken.
fn is_stored(call: &Call<'_>) -> bool {
    call.token.starts_with(twinkeep_pipeline::bearer::PREFIX)
}

/// Never returns 0, which clients take for a token that does not expire.
fn seconds_left(call: &Call<'_>, token: &v1::LoginToken) -> u32 {
    let left = token.expires_unix_ms.saturating_sub(now_ms(call)) / 1000;
    u32::try_from(left).unwrap_or(u32::MAX).max(1)
}

fn with_default(policies: &[String]) -> BTreeSet<&str> {
    policies.iter().map(String::as_str).chain(["default"]).collect()
}

fn metadata(token: &v1::LoginToken) -> Value {
    match &token.role {
        Some(role) => json!({ "caller": token.caller, "role": role.name, "role_name": role.name }),
        None => json!({ "caller": token.caller }),
    }
}

fn lease(text: &str, token: &v1::LoginToken, ttl_s: u32, is_renewable: bool) -> Reply {
    let policies = with_default(&token.policy_names);
    Reply::auth(&json!({
        "client_token": text, "accessor": token.id, "policies": policies,
        "token_policies": policies, "metadata": metadata(token), "lease_duration": ttl_s,
        "renewable": is_renewable, "entity_id": "", "token_type": "service",
        "orphan": !token.is_child, "mfa_requirement": null, "num_uses": 0,
    }))
}

/// Returns a new token.
pub(super) fn issued(text: &str, token: &v1::LoginToken, is_renewable: bool) -> Reply {
    lease(text, token, token.ttl_s.max(1), is_renewable)
}

/// Returns the call's own credential with its remaining time.
pub(super) async fn unchanged(call: &Call<'_>) -> Outcome {
    let token = own(call).await?;
    Ok(lease(call.token, &token, seconds_left(call, &token), true))
}

pub(super) async fn lookup(call: &Call<'_>) -> Outcome {
    let token = own(call).await?;
    let path = match token.role.as_ref().filter(|_| !token.is_child) {
        Some(role) => format!("auth/{}/login", role.mount),
        None => "auth/token/create".to_owned(),
    };
    Ok(Reply::object(|data| {
        data.member("id", call.token);
        data.member("accessor", &token.id);
        data.member("display_name", &token.caller);
        data.member("policies", &with_default(&token.policy_names));
        data.member("meta", &metadata(&token));
        data.member("ttl", &seconds_left(call, &token));
        data.member("expire_time", &time(token.expires_unix_ms));
        data.member("explicit_max_ttl", &0);
        data.member("renewable", &!is_stored(call));
        data.member("entity_id", "");
        data.member("type", "service");
        data.member("orphan", &!token.is_child);
        data.member("num_uses", &0);
        data.member("path", &path);
        if token.issued_unix_ms != 0 {
            data.member("creation_time", &(token.issued_unix_ms / 1000));
            data.member("creation_ttl", &token.ttl_s);
            data.member("issue_time", &time(token.issued_unix_ms));
        }
        if token.periodic {
            data.member("period", &token.ttl_s);
        }
        if !token.cidrs.is_empty() {
            data.member("bound_cidrs", &token.cidrs);
        }
    }))
}

pub(super) async fn renew(call: &Call<'_>) -> Outcome {
    let token = own(call).await?;
    let (token, warning) = if token.issued_unix_ms == 0 {
        let warning = format!(
            "the token was not extended: a stored token or a JWT cannot be renewed, and this one \
             expires at {}; replace it, or sign in with a login role",
            time(token.expires_unix_ms)
        );
        (token, warning)
    } else {
        let request =
            v1::RenewOwnTokenRequest { ttl_s: seconds(call, "increment")?, ..Default::default() };
        let renewed = call.repeatable_rpc(request).await?;
        (renewed.details.unwrap_or_default(), renewed.warning)
    };
    let reply = lease(call.token, &token, seconds_left(call, &token), !is_stored(call));
    Ok(if warning.is_empty() { reply } else { reply.with_warning(warning) })
}

pub(super) async fn revoke(call: &Call<'_>) -> Outcome {
    call.rpc(v1::RevokeOwnTokenRequest::default()).await?;
    Ok(Reply::empty())
}

pub(super) async fn create(call: &Call<'_>) -> Outcome {
    let parent = own(call).await?;
    check_child(call, &parent)?;
    let limit_s = seconds_left(call, &parent);
    let ttl_s = match seconds(call, "ttl")? {
        0 => seconds(call, "lease")?,
        given => given,
    };
    let is_renewable = call.params.flag("renewable")?.unwrap_or(true);
    let mut max_ttl_s = seconds(call, "explicit_max_ttl")?;
    if !is_renewable {
        max_ttl_s =
            [ttl_s, max_ttl_s].into_iter().filter(|given| *given != 0).fold(limit_s, u32::min);
    }
    let child = rpc!(call, CreateChildTokenRequest { ttl_s, max_ttl_s })?;
    let details = child.details.unwrap_or_default();
    let reply = issued(&child.token, &details, is_renewable);
    if details.ttl_s >= ttl_s {
        return Ok(reply);
    }
    Ok(reply.with_warning(format!(
        "ttl is capped at {} seconds by the parent's expiry or the maximum TTL",
        details.ttl_s
    )))
}

/// Refuses a child that would differ from its parent in more than its lifetime.
fn check_child(call: &Call<'_>, parent: &v1::LoginToken) -> Result<(), Error> {
    const SAME_ACCESS: &str = "a child token has all of its parent's access; for other access, \
                               use a login role or `twinkeep access create-token`";
    let params = call.params;
    params.refuse(
        "no_parent",
        "a child token expires with its parent; use `twinkeep access create-token`",
    )?;
    params.refuse("num_uses", "a token's uses are not counted; give a short ttl")?;
    params.refuse("id", "Twinkeep generates every token")?;
    params.refuse("entity_alias", SAME_ACCESS)?;
    params.refuse("no_default_policy", SAME_ACCESS)?;
    if seconds(call, "period")? != 0 {
        return Err(Error::invalid("period is not supported: use a periodic login role"));
    }
    if !matches!(&*params.text("type")?.unwrap_or_default(), "" | "service") {
        return Err(Error::invalid("type must be `service`"));
    }
    // A parent without policy names reports `default`, but has more access than that name says.
    let (wanted, held) = (params.list("policies")?, with_default(&parent.policy_names));
    if !wanted.is_empty() && (held.len() == 1 || with_default(&wanted) != held) {
        return Err(Error::invalid(format!("policies is not supported: {SAME_ACCESS}")));
    }
    Ok(())
}

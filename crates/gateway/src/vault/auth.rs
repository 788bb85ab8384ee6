//! Logins and `auth/token/`.
//!
//! A login verifies a JWT and returns that same JWT as the token. It stores nothing, so it costs no
//! Raft write and works without a leader.

use serde_json::json;
use twinkeep_proto::v1;
use zeroize::Zeroizing;

use super::call::{Call, Refused, Route};
use super::error::Error;
use super::params::Params;
use super::reply::{Outcome, Reply, time};

/// The one route whose token is in the body.
pub(super) const LOGIN: &str = "*mount/login";

pub(super) const ROUTES: &[Route] = &[
    route!(Write "*mount/login", Use, lease, ["GetCallerIdentity"], "jwt role"),
    route!(Read "token/lookup-self", Use, lookup, ["GetCallerIdentity"], ""),
    route!(Write "token/lookup-self", Use, lookup, ["GetCallerIdentity"], ""),
    route!(Write "token/renew-self", Use, lease, ["GetCallerIdentity"], "increment"),
    route!(Write "token/revoke-self", Use, revoke, ["GetCallerIdentity"], ""),
];

pub(super) const REFUSED: &[Refused] = &[
    Refused {
        path: "token/*other",
        reason: "use `twinkeep access create-token` and `revoke-token`",
    },
    Refused {
        path: "*other",
        reason: "sign in with a JWT or a token; trust an issuer with `twinkeep access put-jwt-issuer`",
    },
];

/// Returns the JWT of a login.
pub(super) fn jwt(params: Params<'_>) -> Result<Zeroizing<String>, Error> {
    match params.text("jwt")?.unwrap_or_default().trim() {
        "" => Err(Error::invalid("missing jwt: only the Kubernetes and JWT logins are supported")),
        jwt => Ok(Zeroizing::new(jwt.to_owned())),
    }
}

/// Returns the caller, and the seconds for which its token stays valid.
async fn identify(call: &Call<'_>) -> Result<(v1::GetCallerIdentityResponse, u64), Error> {
    let identity = call.rpc(v1::GetCallerIdentityRequest::default()).await?;
    let left_ms =
        identity.expires_unix_ms.saturating_sub(call.client.operations().directory().unix_ms());
    // Clients take 0 for a token that never expires.
    Ok((identity, (left_ms / 1000).max(1)))
}

/// Returns the token with its remaining lifetime, as Vault does for one at its maximum TTL.
async fn lease(call: &Call<'_>) -> Outcome {
    let (identity, ttl) = identify(call).await?;
    Ok(Reply::auth(&json!({
        "client_token": call.token, "accessor": identity.credential_id,
        "policies": ["default"], "token_policies": ["default"],
        "metadata": { "caller": identity.caller }, "lease_duration": ttl, "renewable": false,
        "entity_id": "", "token_type": "service", "orphan": true, "mfa_requirement": null,
        "num_uses": 0,
    })))
}

async fn lookup(call: &Call<'_>) -> Outcome {
    let (identity, ttl) = identify(call).await?;
    Ok(Reply::data(&json!({
        "id": call.token, "accessor": identity.credential_id, "display_name": identity.caller,
        "policies": ["default"], "meta": { "caller": identity.caller }, "ttl": ttl,
        "expire_time": time(identity.expires_unix_ms), "explicit_max_ttl": 0, "renewable": false,
        "entity_id": "", "type": "service", "orphan": true, "num_uses": 0,
    })))
}

/// Succeeds for a JWT, whose login stored nothing. A token must not appear revoked while it works.
async fn revoke(call: &Call<'_>) -> Outcome {
    let (identity, _) = identify(call).await?;
    match identity.credential_type() {
        v1::CredentialType::Jwt => Ok(Reply::empty()),
        _ => Err(Error::invalid(format!(
            "a token cannot revoke itself; an admin can run `twinkeep access revoke-token {}`",
            identity.credential_id
        ))),
    }
}

//! `auth/`: logins, tokens, roles and secret ids, over LoginService (ADR 96).

pub(super) mod login;
mod roles;
mod secret_ids;
mod token;

use super::call::{Call, Refused, Route};
use super::error::Error;

/// The one route whose credential is in the body.
pub(super) const LOGIN: &str = "*mount/login";
/// The start of the routes that act on an instance.
pub(super) const ROLES: &str = "*mount/role";

#[rustfmt::skip]
pub(super) const ROUTES: &[Route] = &[
    route!(Write "*mount/login", Use, login::log_in,
        ["Login", "CreateChildToken", "GetCallerIdentity"], "role_id secret_id role jwt"),
    route!(Read "token/lookup-self", Use, token::lookup, ["GetCallerIdentity"], ""),
    route!(Write "token/lookup-self", Use, token::lookup, ["GetCallerIdentity"], ""),
    route!(Write "token/renew-self", Use, token::renew, ["RenewOwnToken", "GetCallerIdentity"],
        "increment"),
    route!(Write "token/revoke-self", Write, token::revoke, ["RevokeOwnToken", "GetCallerIdentity"],
        ""),
    route!(Write "token/create", Use, token::create, ["CreateChildToken", "GetCallerIdentity"],
        "ttl lease explicit_max_ttl renewable display_name policies type period num_uses id \
         entity_alias no_parent no_default_policy"),
    route!(Read "*mount/role/:role/role-id", Read, roles::role_id, ["ListLoginRoles"], ""),
    route!(Read "*mount/role/:role", Read, roles::read, ["ListLoginRoles"], ""),
    route!(List "*mount/role", Read, roles::list, ["ListLoginRoles"], "after limit"),
    route!(List "*mount/role/:role/secret-id", Read, secret_ids::list, ["ListSecretIds"],
        "after limit"),
    route!(Write "*mount/role/:role/secret-id", Write, secret_ids::generate, ["CreateSecretId"],
        "ttl num_uses cidr_list metadata token_bound_cidrs"),
    route!(Write "*mount/role/:role/custom-secret-id", Write, secret_ids::custom,
        ["CreateSecretId"], "secret_id ttl num_uses cidr_list metadata token_bound_cidrs"),
    route!(Write "*mount/role/:role/secret-id/lookup", Read, secret_ids::lookup,
        ["ListSecretIds", "ListLoginRoles"], "secret_id"),
    route!(Write "*mount/role/:role/secret-id/destroy", Write, secret_ids::destroy,
        ["RevokeSecretId", "ListLoginRoles", "ListSecretIds"], "secret_id"),
    route!(Write "*mount/role/:role/secret-id-accessor/lookup", Read, secret_ids::lookup,
        ["ListSecretIds"], "secret_id_accessor"),
    route!(Write "*mount/role/:role/secret-id-accessor/destroy", Write, secret_ids::destroy,
        ["RevokeSecretId"], "secret_id_accessor"),
];

pub(super) const REFUSED: &[Refused] = &[
    Refused {
        path: "token/*other",
        reason: "a token acts only on itself; use `twinkeep access create-token` and \
                 `revoke-token`, or destroy the token's secret id",
    },
    Refused {
        path: "*mount/login/:user",
        reason: "Twinkeep has no userpass or LDAP login; use an AppRole, or a JWT from your \
                 identity provider",
    },
    Refused {
        path: "*other",
        reason: "sign in with an AppRole or a JWT; set them up with `twinkeep access login-role` \
                 and `put-jwt-issuer`",
    },
];

/// Reads a duration; 0 if it is absent.
fn seconds(call: &Call<'_>, name: &str) -> Result<u32, Error> {
    Ok(u32::try_from(call.params.seconds(name)?.unwrap_or(0)).unwrap_or(u32::MAX))
}

fn now_ms(call: &Call<'_>) -> u64 {
    call.client.operations().directory().unix_ms()
}

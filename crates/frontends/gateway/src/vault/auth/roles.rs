//! Reads login roles. Only the native API changes them, because a Vault role names no caller.

use serde_json::json;
use twinkeep_proto::v1;

use crate::vault::call::Call;
use crate::vault::error::Error;
use crate::vault::reply::{Outcome, Reply};

const SERVICE_ACCOUNT_CLAIMS: [(&str, &str); 2] = [
    ("/kubernetes.io/serviceaccount/name", "bound_service_account_names"),
    ("/kubernetes.io/namespace", "bound_service_account_namespaces"),
];

/// Returns the role of a request's path.
pub(super) fn name(call: &Call<'_>) -> Result<v1::LoginRoleName, Error> {
    let (mount, name) = (call.arg(0).to_owned(), call.arg(1).to_owned());
    // To ListLoginRoles, an empty mount means all mounts.
    if mount.is_empty() {
        return Err(Error::not_found());
    }
    Ok(v1::LoginRoleName { instance_id: call.instance_id(), cluster_wide: false, mount, name })
}

pub(super) async fn find(call: &Call<'_>) -> Result<v1::LoginRole, Error> {
    rpc!(call, ListLoginRolesRequest { filter: Some(name(call)?) })?
        .roles
        .pop()
        .ok_or_else(Error::not_found)
}

pub(super) async fn list(call: &Call<'_>) -> Outcome {
    let (mut keys, mut page_token) = (Vec::new(), String::new());
    loop {
        let filter = Some(name(call)?);
        let page = rpc!(call, ListLoginRolesRequest { filter, page_token, page_size: 1000 })?;
        keys.extend(page.roles.into_iter().filter_map(|role| Some(role.name?.name)));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Reply::keys(call.params, keys);
        }
    }
}

pub(super) async fn role_id(call: &Call<'_>) -> Outcome {
    let app = find(call).await?.app_role.ok_or_else(Error::not_found)?;
    Ok(Reply::data(&json!({ "role_id": app.role_id })))
}

pub(super) async fn read(call: &Call<'_>) -> Outcome {
    let role = find(call).await?;
    // Only the explicit maximum limits a periodic token in Vault.
    let (period, explicit_max) = if role.periodic { (role.ttl_s, role.max_ttl_s) } else { (0, 0) };
    let mut data = json!({
        "token_ttl": role.ttl_s, "token_max_ttl": role.max_ttl_s, "token_period": period,
        "token_explicit_max_ttl": explicit_max, "token_bound_cidrs": role.token_cidrs,
        "token_policies": role.policy_names, "token_no_default_policy": false,
        "token_num_uses": 0, "token_type": "default",
    });
    if let Some(app) = role.app_role {
        data["bind_secret_id"] = true.into();
        data["local_secret_ids"] = false.into();
        data["secret_id_ttl"] = app.secret_id_ttl_s.into();
        data["secret_id_num_uses"] = app.secret_id_uses.into();
        data["secret_id_bound_cidrs"] =
            Some(app.secret_id_cidrs).filter(|all| !all.is_empty()).into();
    }
    if let Some(jwt) = role.jwt {
        for (claim, field) in SERVICE_ACCOUNT_CLAIMS {
            if let Some(bound) = jwt.claims.iter().find(|bound| bound.name == claim) {
                data[field] = bound.patterns.clone().into();
            }
        }
        data["role_type"] = "jwt".into();
        data["bound_audiences"] = jwt.audiences.into();
        data["bound_claims_type"] = "glob".into();
        data["bound_claims"] = jwt.claims.into_iter().map(|one| (one.name, one.patterns)).collect();
    }
    Ok(Reply::data(&data))
}

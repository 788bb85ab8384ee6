//! AppRole, Kubernetes and JWT logins. The parameters select the method, whatever the mount is.

use http::StatusCode;
use twinkeep_proto::v1;

use super::token;
use crate::vault::call::Call;
use crate::vault::error::Error;
use crate::vault::params::Params;
use crate::vault::reply::Outcome;

/// Translates a login to the native request.
pub(in crate::vault) fn request(
    params: Params<'_>,
    mount: &str,
    instance: Option<&str>,
) -> Result<v1::LoginRequest, Error> {
    let text = |name| Ok::<_, Error>(params.text(name)?.unwrap_or_default().trim().to_owned());
    let base = v1::LoginRequest {
        instance_id: instance.unwrap_or_default().to_owned(),
        mount: mount.to_owned(),
        ..Default::default()
    };
    match (text("jwt")?, text("role_id")?) {
        (jwt, _) if !jwt.is_empty() => Ok(v1::LoginRequest { jwt, role: text("role")?, ..base }),
        (_, role_id) if !role_id.is_empty() => {
            Ok(v1::LoginRequest { role_id, secret_id: text("secret_id")?, ..base })
        }
        _ => Err(Error::invalid(
            "missing jwt or role_id: Twinkeep has no certificate or cloud login; use an AppRole \
             (role_id and secret_id), or a Kubernetes or JWT role (role and jwt)",
        )),
    }
}

pub(super) async fn log_in(call: &Call<'_>) -> Outcome {
    if !call.token.is_empty() {
        return by_rules(call).await;
    }
    let request = request(call.params, call.arg(0), call.named_instance)?;
    let (gate, is_app_role) = (call.client.operations().gate(), request.jwt.is_empty());
    let result = if is_app_role && gate.is_counted_login(&request, call.client.peer()) {
        call.rpc(request).await
    } else {
        call.repeatable_rpc(request).await
    };
    match result {
        Ok(new) => {
            crate::http::set_authenticated(call.extensions);
            Ok(token::issued(&new.token, &new.details.unwrap_or_default(), true))
        }
        Err(error) if is_app_role && error.status == StatusCode::FORBIDDEN => {
            let message = error.message.replace("permission denied: invalid token: ", "");
            Err(Error { status: StatusCode::BAD_REQUEST, message, ..error })
        }
        Err(error) => Err(error),
    }
}

/// Signs in the caller that the issuer's rules name. The call's token is the JWT.
async fn by_rules(call: &Call<'_>) -> Outcome {
    let reply = match call.rpc(v1::CreateChildTokenRequest::default()).await {
        Ok(child) => token::issued(&child.token, &child.details.unwrap_or_default(), true),
        Err(_) => token::unchanged(call).await?,
    };
    if call.params.text("role")?.is_none_or(|role| role.is_empty()) {
        return Ok(reply);
    }
    Ok(reply.with_warning(
        "role was not used: the instance has no login roles on this mount, so the JWT issuer's \
         rules chose the caller",
    ))
}

//! AWS STS: GetCallerIdentity, and the two ways to assume a login role (ADR 99).

mod form;
mod xml;

use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::request::Parts;
use prost::Message as _;
use serde_json::Value;
use twinkeep_api::Operations;
use twinkeep_core::arn::Account;
use twinkeep_core::clock::Utc;
use twinkeep_core::id::RequestId;
use twinkeep_core::login::{STS_MOUNT, SessionName};
use twinkeep_core::name::CallerName;
use twinkeep_pipeline::Principal;
use twinkeep_proto::v1;
use zeroize::Zeroizing;

use self::form::Assume;
pub(super) use self::form::Form;
pub(super) use self::xml::error_response;
use self::xml::{elements, success};
use super::error::{Code, Error};
use super::signature::{self, Signer};
use crate::audit;
use crate::client::{LocalClient, decode, rpc_named};
use crate::encoding::wiped;

/// The name of both the action and its RPC.
const IDENTITY: &str = "GetCallerIdentity";
const ASSUME_ROLE: &str = "AssumeRole";
const WEB_IDENTITY: &str = "AssumeRoleWithWebIdentity";
const ACTIONS: [&str; 3] = [IDENTITY, ASSUME_ROLE, WEB_IDENTITY];
/// The account of a caller that does not have exactly one default instance.
const NO_ACCOUNT: &str = "000000000000";

fn form<'a>(head: &'a Parts, body: &'a [u8]) -> Form<'a> {
    Form { query: head.uri.query().unwrap_or_default().as_bytes(), body }
}

/// Tells whether a request without a signature is meant for STS.
pub(crate) fn is_sts_form(head: &Parts, body: &[u8]) -> bool {
    form(head, body).is_sts()
}

pub(super) async fn call(
    operations: &Operations,
    head: &Parts,
    body: &[u8],
) -> Result<Response, Error> {
    let form = form(head, body);
    let action =
        form.get("Action").and_then(|given| ACTIONS.into_iter().find(|name| given == *name));
    audit::note(head, |notes| notes.action = Some(("aws-action", action.unwrap_or("unknown"))));
    let Some(action) = action else {
        signature::note_unsupported(operations, head, body, "sts");
        let message = format!("this endpoint serves only KMS, and STS {}", ACTIONS.join(", "));
        return Err(Code(400, "InvalidAction").with(message));
    };
    if action == WEB_IDENTITY {
        let client = signature::client(operations, head, action, Principal::Anonymous);
        let response = assume(client, action, form.assume(true)?).await?;
        crate::http::set_authenticated(&head.extensions);
        return Ok(response);
    }
    // Login ignores a rejected credential, so the other RPC records that refusal.
    let signer = signature::verify(operations, head, body, "sts", (action, IDENTITY)).await?;
    if action == IDENTITY {
        return identity(signer).await;
    }
    if signer.session.is_some() {
        return Err(Code::DENIED.with(
            "temporary credentials cannot assume a role; sign with an AccessKey, or assume that \
             role with the web identity token",
        ));
    }
    assume(signer.client, action, form.assume(false)?).await
}

async fn rpc(
    client: LocalClient<'_>,
    name: &str,
    request: Vec<u8>,
) -> Result<(RequestId, Bytes), Error> {
    let outcome =
        client.call_encoded(rpc_named(name).expect("the RPC exists"), wiped(request)).await;
    let (id, response) = outcome
        .expect("this process encoded the request")
        .map_err(|failure| Error::of(failure, name))?;
    Ok((id, Bytes::from_owner(response)))
}

/// Returns the ARN and the user id of a session.
fn session_names(account: &str, role: &CallerName, session: &SessionName) -> (String, String) {
    (format!("arn:aws:sts::{account}:assumed-role/{role}/{session}"), format!("{role}:{session}"))
}

async fn identity(signer: Signer<'_>) -> Result<Response, Error> {
    let account =
        signer.home().map_or(NO_ACCOUNT.to_owned(), |home| Account::of(home.instance).to_string());
    let (request, _) = rpc(signer.client, IDENTITY, Vec::new()).await?;
    let (arn, id) = match &signer.session {
        Some(session) => session_names(&account, &signer.name, session),
        None => (format!("arn:aws:iam::{account}:user/{}", signer.name), signer.name.to_string()),
    };
    Ok(success(
        IDENTITY,
        request,
        &[&elements(&[("Arn", &arn), ("UserId", &id), ("Account", &account)])],
    ))
}

async fn assume(
    client: LocalClient<'_>,
    action: &str,
    wanted: Assume<'_>,
) -> Result<Response, Error> {
    let Assume { account, role, session, duration_s, jwt } = wanted;
    let instance = client.operations().directory().instance_of_account(account);
    let login = v1::LoginRequest {
        // An unknown account must get the error of an unknown role.
        instance_id: instance.unwrap_or(*account.instances().end()).to_string(),
        mount: STS_MOUNT.to_owned(),
        role: role.to_string(),
        jwt: jwt.into_owned(),
        aws_session: Some(v1::AwsSession { name: session.to_string(), ttl_s: duration_s }),
        ..Default::default()
    };
    let (encoded, jwt) = (login.encode_to_vec(), Zeroizing::new(login.jwt));
    let client = client.with_details([("aws-role", format!("arn:aws:iam::{account}:role/{role}"))]);
    let (request, response) = rpc(client, "Login", encoded).await.map_err(|error| Error {
        code: match error.code {
            Code::UNKNOWN_CLIENT if action == WEB_IDENTITY => Code(400, "InvalidIdentityToken"),
            Code::UNKNOWN_CLIENT => Code::DENIED,
            other => other,
        },
        message: error.message.replace("aws_session.ttl_s", "DurationSeconds"),
        request: error.request,
    })?;
    let issued: v1::LoginResponse = decode(response);
    let secret = Zeroizing::new(issued.aws_secret_access_key);
    let credentials = Zeroizing::new(elements(&[
        ("AccessKeyId", &issued.aws_access_key_id),
        ("SecretAccessKey", secret.as_str()),
        ("SessionToken", &issued.token),
        ("Expiration", &timestamp(issued.details.unwrap_or_default().expires_unix_ms)),
    ]));
    let (arn, id) = session_names(&account.to_string(), &role, &session);
    let user = elements(&[("Arn", &arn), ("AssumedRoleId", &id)]);
    let rest = format!("<AssumedRoleUser>{user}</AssumedRoleUser>{}", web_identity(&jwt));
    Ok(success(action, request, &["<Credentials>", credentials.as_str(), "</Credentials>", &rest]))
}

fn timestamp(unix_ms: u64) -> String {
    Utc::from_seconds(unix_ms / 1000).to_string()
}

/// Describes a JWT that Login has verified.
fn web_identity(jwt: &str) -> String {
    let payload = jwt.split('.').nth(1).and_then(|part| URL_SAFE_NO_PAD.decode(part).ok());
    let claims: Value = serde_json::from_slice(&payload.unwrap_or_default()).unwrap_or_default();
    let claim = |name: &str| claims[name].as_str().or(claims[name][0].as_str()).unwrap_or_default();
    elements(&[
        ("SubjectFromWebIdentityToken", claim("sub")),
        ("Provider", claim("iss")),
        ("Audience", claim("aud")),
    ])
}

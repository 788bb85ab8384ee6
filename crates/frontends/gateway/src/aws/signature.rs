//! Authenticates a request by its Signature Version 4.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::request::Parts;
use twinkeep_api::{Home, Operations};
use twinkeep_core::login::SessionName;
use twinkeep_core::name::CallerName;
use twinkeep_net::ConnectInfo;
use twinkeep_pipeline::{Principal, SessionCheck, SignatureError};

use super::TARGET;
use super::error::{Code, Error};
use super::key_name::KeyName;
use crate::audit;
use crate::client::{LocalClient, peer_as, rpc_named, signer_as};
use crate::limits::KEEP_SIGNED_CONNECTION;
use crate::sigv4::{Claim, Rejection};

type Refusal = (Code, &'static str);

const UNKNOWN: Refusal = (Code::UNKNOWN_CLIENT, "the AccessKey does not exist or is revoked");
const UNKNOWN_SESSION: Refusal = (
    Code::UNKNOWN_CLIENT,
    "the session token is missing, damaged, or predates a restore or recovery; assume the role \
     again",
);
const MISMATCH: Refusal = (
    Code::SIGNATURE,
    "the signature does not match; check the secret, and that no proxy changes the request",
);
const UNAVAILABLE: Refusal =
    (Code::UNAVAILABLE, "this node is sealed or has no leader; call another node");

/// The sender of a request whose signature matches.
struct Sender<'a> {
    principal: Principal,
    /// The caller and its session; `None` if the session is expired, revoked or not valid here.
    names: Option<(CallerName, Option<SessionName>)>,
    region: &'a str,
}

/// A caller whose signature is valid.
pub(super) struct Signer<'a> {
    pub(super) client: LocalClient<'a>,
    pub(super) name: CallerName,
    /// Set for temporary credentials.
    pub(super) session: Option<SessionName>,
    /// The region that the client is configured for. It can be any text.
    pub(super) region: &'a str,
}

impl Signer<'_> {
    /// Returns the instance that is the caller's account.
    pub(super) fn home(&self) -> Option<Home> {
        self.client.operations().directory().home_of(self.client.peer(), &self.name)
    }
}

/// Verifies a request for an action. A refusal is audited as a call of `rpc`.
pub(super) async fn verify<'a>(
    operations: &'a Operations,
    head: &'a Parts,
    body: &[u8],
    service: &str,
    (action, rpc): (&str, &str),
) -> Result<Signer<'a>, Error> {
    let client = |principal| client(operations, head, action, principal);
    let (client, (code, why), is_signed) = match authenticate(operations, head, body, service) {
        Ok(Sender { principal, names: Some((name, session)), region }) => {
            if let Some(connection) = head.extensions.get::<ConnectInfo>() {
                connection.keep_for(KEEP_SIGNED_CONNECTION);
            }
            return Ok(Signer { client: client(principal), name, session, region });
        }
        Ok(Sender { principal, .. }) => (client(principal), UNKNOWN_SESSION, true),
        Err((Code::UNAVAILABLE, why)) => return Err(Code::UNAVAILABLE.with(why)),
        Err((code, why)) => {
            let details = [("aws-error", code.1.to_owned())];
            (client(Principal::Rejected(why)).with_details(details), (code, why), false)
        }
    };
    note_key(operations, head, body);
    let call =
        client.call_encoded(rpc_named(rpc).expect("actions name existing RPCs"), Bytes::new());
    Err(match call.await.ok().and_then(Result::err) {
        Some(failure) if is_signed => Error::of(failure, rpc),
        failure => Error { request: failure.map(|failure| failure.request), ..code.with(why) },
    })
}

/// Returns the client that makes an action's RPCs.
pub(super) fn client<'a>(
    operations: &'a Operations,
    head: &Parts,
    action: &str,
    principal: Principal,
) -> LocalClient<'a> {
    LocalClient::new(operations, signer_as(principal, head))
        .with_symmetric_data_keys()
        .with_report(&head.extensions)
        .with_trace(head.headers.get("traceparent").and_then(|value| value.to_str().ok()))
        .with_details([("aws-action", action.to_owned())])
}

/// Describes a request for an unsupported action in its audit record.
pub(super) fn note_unsupported(operations: &Operations, head: &Parts, body: &[u8], service: &str) {
    audit::note(head, |notes| notes.is_unsupported = true);
    note_key(operations, head, body);
    if let Ok(Sender { principal, .. }) = authenticate(operations, head, body, service) {
        signer_as(principal, head);
    }
}

/// Names the key of a refused request in its audit record.
pub(super) fn note_key(operations: &Operations, head: &Parts, body: &[u8]) {
    /// Other members are skipped without being copied.
    #[derive(Default, serde::Deserialize)]
    #[serde(default, rename_all = "PascalCase")]
    struct Named {
        #[serde(alias = "TargetKeyId", alias = "SourceKeyId")]
        key_id: String,
        ciphertext_blob: String,
    }
    let named: Named = serde_json::from_slice(body).unwrap_or_default();
    let key = KeyName::parse(&named.key_id).map(|name| name.to_native(operations));
    audit::note(head, |notes| {
        notes.key = key.unwrap_or_default();
        notes.ciphertext = STANDARD.decode(named.ciphertext_blob).unwrap_or_default().into();
    });
}

fn authenticate<'a>(
    operations: &Operations,
    head: &'a Parts,
    body: &[u8],
    service: &str,
) -> Result<Sender<'a>, Refusal> {
    if !head.headers.contains_key(AUTHORIZATION) {
        return Err((Code::UNSIGNED, "sign the request with an AccessKey"));
    }
    let claim =
        Claim::for_service(head, service, operations.directory().unix_ms()).map_err(refusal)?;
    if head.headers.contains_key(TARGET) && !claim.covers(TARGET) {
        return Err((Code::INCOMPLETE_SIGNATURE, "the signature must cover x-amz-target"));
    }
    let sender = |names, principal| Ok(Sender { principal, names, region: claim.region });
    let refused = |error, unknown| match error {
        SignatureError::Unknown => unknown,
        SignatureError::Mismatch => MISMATCH,
        SignatureError::Unavailable => UNAVAILABLE,
    };
    let signature = claim.signature(body);
    // A stored AccessKey ignores the session token, which may be left over from a login to AWS.
    if claim.access_key_id.is_temporary() {
        let token = head.headers.get("x-amz-security-token").and_then(|value| value.to_str().ok());
        let checked = operations.gate().check_session(
            &claim.access_key_id,
            token.ok_or(UNKNOWN_SESSION)?,
            &peer_as(Principal::Anonymous, head),
            &signature,
        );
        let SessionCheck { principal, token } =
            checked.map_err(|error| refused(error, UNKNOWN_SESSION))?;
        let names =
            token.map(|token| (token.claims.caller.clone(), token.claims.aws_session.clone()));
        return sender(names, principal);
    }
    let signed = operations.directory().authenticate(&claim.access_key_id, &signature);
    let signed = signed.map_err(|error| refused(error, UNKNOWN))?;
    sender(Some((signed.caller().clone(), None)), Principal::AccessKey(signed))
}

fn refusal(rejection: Rejection) -> Refusal {
    let invalid = |why| (Code::SIGNATURE, why);
    match rejection {
        Rejection::Malformed(why) => (Code::INCOMPLETE_SIGNATURE, why),
        Rejection::AccessKeyId(_) => UNKNOWN,
        Rejection::Service => {
            invalid("Credential should be scoped to the correct service: kms, or sts for STS")
        }
        Rejection::Day => invalid("Credential should be scoped to the day of x-amz-date"),
        // SDKs that correct their clock look for the first two words.
        Rejection::Expired => invalid(
            "Signature expired: x-amz-date is more than 5 minutes from this node's time; check \
             both clocks",
        ),
    }
}

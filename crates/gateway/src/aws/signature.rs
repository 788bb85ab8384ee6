//! Authenticates a request by its Signature Version 4.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::request::Parts;
use twinkeep_api::{Home, Operations};
use twinkeep_core::name::CallerName;
use twinkeep_pipeline::Principal;
use twinkeep_pki::ConnectInfo;
use twinkeep_xks::sigv4::{Claim, Rejection};

use super::TARGET;
use super::error::{Code, Error};
use super::key_name::KeyName;
use crate::audit;
use crate::client::{LocalClient, rpc_named, signer_as};
use crate::limits::KEEP_SIGNED_CONNECTION;

type Refusal = (Code, &'static str);

const UNKNOWN: Refusal = (Code::UNKNOWN_CLIENT, "the AccessKey does not exist or is revoked");

/// A caller whose signature is valid.
pub(super) struct Signer<'a> {
    pub(super) client: LocalClient<'a>,
    pub(super) name: CallerName,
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
    let client = |principal| {
        LocalClient::new(operations, signer_as(principal, head))
            .with_earlier_versions()
            .with_report(&head.extensions)
            .with_trace(head.headers.get("traceparent").and_then(|value| value.to_str().ok()))
            .with_details([("aws-action", action.to_owned())])
    };
    match authenticate(operations, head, body, service) {
        Ok((name, principal, region)) => {
            if let Some(connection) = head.extensions.get::<ConnectInfo>() {
                connection.keep_for(KEEP_SIGNED_CONNECTION);
            }
            Ok(Signer { client: client(principal), name, region })
        }
        Err((Code::UNAVAILABLE, why)) => Err(Code::UNAVAILABLE.with(why)),
        Err((code, why)) => {
            note_key(operations, head, body);
            let rpc = rpc_named(rpc).expect("actions name existing RPCs");
            let client =
                client(Principal::Rejected(why)).with_details([("aws-error", code.1.to_owned())]);
            let failure = client.call_encoded(rpc, Bytes::new()).await.ok().and_then(Result::err);
            Err(Error { request: failure.map(|failure| failure.request), ..code.with(why) })
        }
    }
}

/// Describes a request for an unsupported action in its audit record.
pub(super) fn note_unsupported(operations: &Operations, head: &Parts, body: &[u8], service: &str) {
    audit::note(head, |notes| notes.is_unsupported = true);
    note_key(operations, head, body);
    if let Ok((_, principal, _)) = authenticate(operations, head, body, service) {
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
) -> Result<(CallerName, Principal, &'a str), Refusal> {
    if !head.headers.contains_key(AUTHORIZATION) {
        return Err((Code::UNSIGNED, "sign the request with an AccessKey"));
    }
    let claim =
        Claim::for_service(head, service, operations.directory().unix_ms()).map_err(refusal)?;
    if head.headers.contains_key(TARGET) && !claim.covers(TARGET) {
        return Err((Code::INCOMPLETE_SIGNATURE, "the signature must cover x-amz-target"));
    }
    let mut exists = false;
    let principal = operations.directory().authenticate(&claim.access_key_id, |secret| {
        exists = true;
        claim.is_signed_with(secret, body)
    });
    match principal {
        Some(Principal::AccessKey(signed)) => {
            Ok((signed.caller().clone(), Principal::AccessKey(signed), claim.region))
        }
        Some(_) if exists => Err((
            Code::SIGNATURE,
            "the signature does not match; check the secret, and that no proxy changes the request",
        )),
        Some(_) => Err(UNKNOWN),
        None => Err((Code::UNAVAILABLE, "this node is sealed or has no leader; call another node")),
    }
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
            "Signature expired: x-amz-date is more than 5 minutes from this node's time; check both clocks",
        ),
    }
}

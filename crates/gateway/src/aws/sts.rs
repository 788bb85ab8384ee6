//! STS GetCallerIdentity, with which clients check their credentials and learn their account.

use axum::response::Response;
use bytes::Bytes;
use http::request::Parts;
use twinkeep_api::Operations;
use twinkeep_core::arn::Account;

use super::error::{Code, Error, response};
use super::signature;
use crate::audit;
use crate::client::rpc_named;

/// The name of both the action and its RPC.
const ACTION: &str = "GetCallerIdentity";
const NAMESPACE: &str = "https://sts.amazonaws.com/doc/2011-06-15/";
/// The account of a caller that does not have exactly one default instance.
const NO_ACCOUNT: &str = "000000000000";

pub(super) async fn call(
    operations: &Operations,
    head: &Parts,
    body: &[u8],
) -> Result<Response, Error> {
    let query = head.uri.query().unwrap_or_default().as_bytes();
    let mut pairs = form_urlencoded::parse(query).chain(form_urlencoded::parse(body));
    if !pairs.any(|(name, value)| name == "Action" && value == ACTION) {
        audit::note(head, |notes| notes.action = Some(("aws-action", "unknown")));
        signature::note_unsupported(operations, head, body, "sts");
        return Err(Code(400, "InvalidAction")
            .with("this endpoint serves only KMS and STS GetCallerIdentity"));
    }
    let signer = signature::verify(operations, head, body, "sts", (ACTION, ACTION)).await?;
    let account =
        signer.home().map_or(NO_ACCOUNT.to_owned(), |home| Account::of(home.instance).to_string());
    let rpc = rpc_named(ACTION).expect("the RPC exists");
    let outcome = signer.client.call_encoded(rpc, Bytes::new()).await;
    let (request, _) =
        outcome.expect("an empty request decodes").map_err(|failure| Error::of(failure, ACTION))?;
    // A caller's name needs no escaping.
    let caller = signer.name;
    let xml = format!(
        "<{ACTION}Response xmlns=\"{NAMESPACE}\"><{ACTION}Result>\
         <Arn>arn:aws:iam::{account}:user/{caller}</Arn><UserId>{caller}</UserId>\
         <Account>{account}</Account></{ACTION}Result>\
         <ResponseMetadata><RequestId>{request}</RequestId></ResponseMetadata></{ACTION}Response>"
    );
    Ok(response(200, "text/xml", Some(request), xml.into_bytes()))
}

pub(super) fn error_response(error: &Error) -> Response {
    let Code(status, code) = match error.code {
        Code::SIGNATURE => Code(403, "SignatureDoesNotMatch"),
        Code::INCOMPLETE_SIGNATURE => Code(400, "IncompleteSignature"),
        Code::UNKNOWN_CLIENT => Code(403, "InvalidClientTokenId"),
        Code::THROTTLED => Code(400, "Throttling"),
        Code::VALIDATION => Code(400, "ValidationError"),
        Code(500.., _) => Code(503, "ServiceUnavailable"),
        other => other,
    };
    let party = if status < 500 { "Sender" } else { "Receiver" };
    let message = error.message.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    let request = error.request.map(|id| id.to_string()).unwrap_or_default();
    let xml = format!(
        "<ErrorResponse xmlns=\"{NAMESPACE}\"><Error><Type>{party}</Type><Code>{code}</Code>\
         <Message>{message}</Message></Error><RequestId>{request}</RequestId></ErrorResponse>"
    );
    response(status, "text/xml", error.request, xml.into_bytes())
}

//! Signs requests to a proxy with AWS Signature Version 4.

use std::time::{Duration, SystemTime};

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{SignableBody, SignableRequest, SigningSettings};
use aws_sigv4::sign::v4::SigningParams;
use bytes::Bytes;
use http::Request;
use ring::digest;
use twinkeep_core::access_key::AccessKeyId;

/// The service in the scope of a signature.
pub const SERVICE: &str = "kms-xks-proxy";
/// The region in our signatures. Proxies that check it are usually configured with this one.
const REGION: &str = "us-east-1";

/// Signs a request with all its headers. `None` if one of them is not text.
pub fn sign(
    request: &mut Request<Bytes>,
    id: &AccessKeyId,
    secret: &str,
    unix_ms: u64,
) -> Option<()> {
    let headers: Vec<_> = request
        .headers()
        .iter()
        .map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)))
        .collect::<Option<_>>()?;
    let identity = Credentials::new(id.as_str(), secret, None, None, "twinkeep").into();
    let mut settings = SigningSettings::default();
    settings.excluded_headers = None;
    let params = SigningParams::builder()
        .identity(&identity)
        .region(REGION)
        .name(SERVICE)
        .time(SystemTime::UNIX_EPOCH + Duration::from_millis(unix_ms))
        .settings(settings);
    // Only its hash, since the library can be made to log bodies.
    let body =
        SignableBody::Precomputed(hex::encode(digest::digest(&digest::SHA256, request.body())));
    let (method, uri) = (request.method().as_str(), request.uri().to_string());
    let signable = SignableRequest::new(method, uri, headers.into_iter(), body).ok()?;
    let signed = aws_sigv4::http_request::sign(signable, &params.build().ok()?.into()).ok()?;
    signed.into_parts().0.apply_to_request_http1x(request);
    Some(())
}

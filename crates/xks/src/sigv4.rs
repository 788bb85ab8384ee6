//! Signs and verifies requests with AWS Signature Version 4. Verifying signs the request again and compares.

use std::time::{Duration, SystemTime};

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{
    SignableBody, SignableRequest, SigningInstructions, SigningSettings,
};
use aws_sigv4::sign::v4::SigningParams;
use bytes::Bytes;
use http::Request;
use http::header::{AUTHORIZATION, HOST};
use http::request::Parts;
use ring::digest;
use subtle::ConstantTimeEq as _;
use time::PrimitiveDateTime;
use time::macros::format_description;
use twinkeep_core::access_key::AccessKeyId;

const SERVICE: &str = "kms-xks-proxy";
/// The region in our signatures. Proxies that check it are usually configured with this one.
const REGION: &str = "us-east-1";
const DATE: &str = "x-amz-date";
const SKEW_MAX: Duration = Duration::from_mins(5);
const SIGNED_HEADERS_MAX: usize = 32;

struct Signable<'a> {
    method: &'a str,
    uri: String,
    headers: Vec<(&'a str, &'a str)>,
    body: &'a [u8],
    region: &'a str,
    service: &'a str,
    time: SystemTime,
}

impl Signable<'_> {
    fn sign(self, id: &AccessKeyId, secret: &str) -> Option<(SigningInstructions, String)> {
        let identity = Credentials::new(id.as_str(), secret, None, None, "twinkeep").into();
        let mut settings = SigningSettings::default();
        settings.excluded_headers = None;
        let params = SigningParams::builder()
            .identity(&identity)
            .region(self.region)
            .name(self.service)
            .time(self.time)
            .settings(settings);
        // Only its hash, since the library can be made to log bodies.
        let body =
            SignableBody::Precomputed(hex::encode(digest::digest(&digest::SHA256, self.body)));
        let request =
            SignableRequest::new(self.method, self.uri, self.headers.into_iter(), body).ok()?;
        Some(
            aws_sigv4::http_request::sign(request, &params.build().ok()?.into()).ok()?.into_parts(),
        )
    }
}

fn at(unix_ms: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(unix_ms)
}

/// Signs a request with all its headers. `None` if one of them is not text.
pub(crate) fn sign(
    request: &mut Request<Bytes>,
    id: &AccessKeyId,
    secret: &str,
    unix_ms: u64,
) -> Option<()> {
    let headers = request
        .headers()
        .iter()
        .map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)))
        .collect::<Option<_>>()?;
    let signable = Signable {
        method: request.method().as_str(),
        uri: request.uri().to_string(),
        headers,
        body: request.body(),
        region: REGION,
        service: SERVICE,
        time: at(unix_ms),
    };
    signable.sign(id, secret)?.0.apply_to_request_http1x(request);
    Some(())
}

/// What a request's `Authorization` header claims.
#[derive(Debug)]
pub struct Claim<'a> {
    /// The AccessKey that is said to have signed.
    pub access_key_id: AccessKeyId,
    /// The region of the credential's scope.
    pub region: &'a str,
    service: &'a str,
    head: &'a Parts,
    signed_headers: Vec<&'a str>,
    signature: &'a str,
    time: SystemTime,
}

/// Why a claim is not accepted, whatever the secret is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rejection {
    /// A header is missing or malformed.
    Malformed(&'static str),
    /// No AccessKey can have this id.
    AccessKeyId(&'static str),
    /// The scope names another service.
    Service,
    /// The scope names another day than `x-amz-date`.
    Day,
    /// `x-amz-date` is too far from now.
    Expired,
}

impl<'a> Claim<'a> {
    /// As [`Self::for_service`], for an XKS request.
    ///
    /// # Errors
    /// What is wrong, for the sender.
    pub fn of(head: &'a Parts, now_unix_ms: u64) -> Result<Self, &'static str> {
        Self::for_service(head, SERVICE, now_unix_ms).map_err(|rejection| match rejection {
            Rejection::Malformed(why) | Rejection::AccessKeyId(why) => why,
            Rejection::Service => "the signature must be for the service kms-xks-proxy",
            Rejection::Day => "x-amz-date must be on the day that the credential names",
            Rejection::Expired => {
                "x-amz-date is more than 5 minutes from this node's time; check both clocks"
            }
        })
    }

    /// Reads the claim of a request that was signed within five minutes of now, for any region.
    ///
    /// # Errors
    /// [`Rejection`].
    pub fn for_service(head: &'a Parts, wanted: &str, now_unix_ms: u64) -> Result<Self, Rejection> {
        const MALFORMED: Rejection = Rejection::Malformed(
            "the request needs an AWS Signature Version 4 in its Authorization header",
        );
        let header = |name: &str| head.headers.get(name)?.to_str().ok();
        let fields = header(AUTHORIZATION.as_str())
            .and_then(|value| value.strip_prefix("AWS4-HMAC-SHA256 "))
            .ok_or(MALFORMED)?;
        let field = |name: &str| {
            fields.split(',').find_map(|field| field.trim().strip_prefix(name)).ok_or(MALFORMED)
        };
        let [id, day, region, service, "aws4_request"] =
            field("Credential=")?.splitn(5, '/').collect::<Vec<_>>()[..]
        else {
            return Err(MALFORMED);
        };
        if service != wanted {
            return Err(Rejection::Service);
        }
        let mut signed_headers: Vec<_> =
            field("SignedHeaders=")?.split(';').take(SIGNED_HEADERS_MAX + 1).collect();
        signed_headers.sort_unstable();
        if signed_headers.len() > SIGNED_HEADERS_MAX
            || signed_headers.windows(2).any(|pair| pair[0] == pair[1])
            || !signed_headers.contains(&"host")
            || !signed_headers.contains(&DATE)
        {
            return Err(Rejection::Malformed(
                "the signature must cover host and x-amz-date, and at most 32 different headers",
            ));
        }
        let date = header(DATE).and_then(|date| {
            PrimitiveDateTime::parse(
                date,
                format_description!("[year][month][day]T[hour][minute][second]Z"),
            )
            .ok()
        });
        let date =
            date.ok_or(Rejection::Malformed("x-amz-date must be a time such as 20260131T120000Z"))?;
        if header(DATE).and_then(|text| text.get(..8)) != Some(day) {
            return Err(Rejection::Day);
        }
        let time = SystemTime::from(date.assume_utc());
        if at(now_unix_ms).duration_since(time).unwrap_or_else(|ahead| ahead.duration()) > SKEW_MAX
        {
            return Err(Rejection::Expired);
        }
        Ok(Self {
            access_key_id: id.parse().map_err(Rejection::AccessKeyId)?,
            service,
            head,
            region,
            signed_headers,
            signature: field("Signature=")?,
            time,
        })
    }

    /// Tells whether the signature covers a header, named in lower case.
    #[must_use]
    pub fn covers(&self, header: &str) -> bool {
        self.signed_headers.contains(&header)
    }

    /// Tells whether the request was signed with this secret.
    #[must_use]
    pub fn is_signed_with(&self, secret: &[u8], body: &[u8]) -> bool {
        self.expected(secret, body)
            .is_some_and(|expected| expected.as_bytes().ct_eq(self.signature.as_bytes()).into())
    }

    fn expected(&self, secret: &[u8], body: &[u8]) -> Option<String> {
        let Parts { method, uri, headers: all, .. } = self.head;
        let mut headers = Vec::new();
        for name in &self.signed_headers {
            if *name == "host" && !all.contains_key(HOST) {
                // HTTP/2 has it in the URI.
                headers.push((*name, uri.authority()?.as_str()));
                continue;
            }
            all.get(*name)?;
            for value in all.get_all(*name) {
                headers.push((*name, value.to_str().ok()?));
            }
        }
        let uri = format!("https://proxy{}", uri.path_and_query()?);
        let signable = Signable {
            method: method.as_str(),
            uri,
            headers,
            body,
            region: self.region,
            service: self.service,
            time: self.time,
        };
        Some(signable.sign(&self.access_key_id, std::str::from_utf8(secret).ok()?)?.1)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn signed() -> Parts {
        let request = Request::post("https://a.example:8443/kms/xks/v1/health")
            .header(HOST, "a.example:8443")
            .header("content-type", "application/json");
        let mut request = request.body(Bytes::from_static(b"{}")).unwrap();
        sign(&mut request, &AccessKeyId::from_random([7; 22]), "secret", NOW_MS).unwrap();
        request.into_parts().0
    }

    fn verifies(head: &Parts, secret: &str, body: &str, now_ms: u64) -> bool {
        Claim::of(head, now_ms)
            .is_ok_and(|claim| claim.is_signed_with(secret.as_bytes(), body.as_bytes()))
    }

    #[test]
    fn signature_covers_secret_body_time_path_and_headers() {
        for now_ms in [NOW_MS - 300_000, NOW_MS, NOW_MS + 300_000] {
            assert!(verifies(&signed(), "secret", "{}", now_ms));
        }
        for (secret, body, now_ms) in [
            ("other", "{}", NOW_MS),
            ("secret", "{ }", NOW_MS),
            ("secret", "{}", NOW_MS + 301_000),
            ("secret", "{}", NOW_MS - 301_000),
        ] {
            assert!(!verifies(&signed(), secret, body, now_ms));
        }
        let changes: [fn(&mut Parts); 5] = [
            |head| head.uri = "/kms/xks/v1/keys/a/decrypt".parse().unwrap(),
            |head| head.uri = "/kms/xks/v1/health?a".parse().unwrap(),
            |head| drop(head.headers.insert(HOST, "b.example".parse().unwrap())),
            |head| drop(head.headers.remove("content-type")),
            |head| drop(head.headers.insert(DATE, "20270115T080001Z".parse().unwrap())),
        ];
        for change in changes {
            let mut head = signed();
            change(&mut head);
            assert!(!verifies(&head, "secret", "{}", NOW_MS));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(55), ..ProptestConfig::default() })]

        #[test]
        fn changed_authorization_header_does_not_verify(at in 0..200_usize, text in "[!-+0-9A-Z/;=]{1,3}") {
            let mut head = signed();
            let mut value = head.headers[AUTHORIZATION].to_str().unwrap().to_owned();
            let at = at % value.len();
            prop_assume!(value[at..=at] != text);
            value.replace_range(at..=at, &text);
            head.headers.insert(AUTHORIZATION, value.parse().unwrap());
            let [by_other, by_own] = ["other", "secret"].map(|secret| verifies(&head, secret, "{}", NOW_MS));
            prop_assert!(!by_other && (at < value.len() - 60 || !by_own));
        }
    }
}

//! Reads the AWS Signature Version 4 of a request to the AWS APIs or the XKS proxy.
//!
//! AWS's library can only sign, and only with the secret itself. Tests compare this module with it.

mod canonical;

use http::HeaderName;
use http::header::AUTHORIZATION;
use http::request::Parts;
use time::PrimitiveDateTime;
use time::macros::format_description;
use twinkeep_core::access_key::AccessKeyId;
use twinkeep_pipeline::{Scheme, Signature};
use twinkeep_xks::sigv4::SERVICE;

const DATE: &str = "x-amz-date";
const DATE_HEADER: HeaderName = HeaderName::from_static(DATE);
const SKEW_MS_MAX: u128 = 5 * 60 * 1000;
const SIGNED_HEADERS_MAX: usize = 32;

/// What a request's `Authorization` header claims.
#[derive(Debug)]
pub struct Claim<'a> {
    /// The AccessKey that is said to have signed.
    pub access_key_id: AccessKeyId,
    /// The region of the credential's scope.
    pub region: &'a str,
    scope: &'a str,
    head: &'a Parts,
    signed_headers: Vec<&'a str>,
    signature: &'a str,
    date: &'a str,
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
        let header = |name: HeaderName| head.headers.get(name)?.to_str().ok();
        let fields = header(AUTHORIZATION)
            .and_then(|value| value.strip_prefix("AWS4-HMAC-SHA256 "))
            .ok_or(MALFORMED)?;
        let (mut credential, mut names, mut signature) = (None, None, None);
        for field in fields.split(',').map(str::trim_ascii) {
            credential = credential.or(field.strip_prefix("Credential="));
            names = names.or(field.strip_prefix("SignedHeaders="));
            signature = signature.or(field.strip_prefix("Signature="));
        }
        let (id, scope) = credential.and_then(|text| text.split_once('/')).ok_or(MALFORMED)?;
        let mut parts = scope.splitn(4, '/');
        let [Some(day), Some(region), Some(service), Some("aws4_request")] =
            [(); 4].map(|()| parts.next())
        else {
            return Err(MALFORMED);
        };
        if service != wanted {
            return Err(Rejection::Service);
        }
        let mut signed_headers: Vec<&str> = Vec::with_capacity(8);
        signed_headers.extend(names.ok_or(MALFORMED)?.split(';').take(SIGNED_HEADERS_MAX + 1));
        signed_headers.sort_unstable_by(|a, b| lower_case(a).cmp(lower_case(b)));
        if signed_headers.len() > SIGNED_HEADERS_MAX
            || signed_headers.windows(2).any(|pair| pair[0].eq_ignore_ascii_case(pair[1]))
            || !signed_headers.contains(&"host")
            || !signed_headers.contains(&DATE)
        {
            return Err(Rejection::Malformed(
                "the signature must cover host and x-amz-date, and at most 32 different headers",
            ));
        }
        let date = header(DATE_HEADER).unwrap_or_default();
        let format = format_description!("[year][month][day]T[hour][minute][second]Z");
        let time = PrimitiveDateTime::parse(date, format).map_err(|_| {
            Rejection::Malformed("x-amz-date must be a time such as 20260131T120000Z")
        })?;
        if date.get(..8) != Some(day) {
            return Err(Rejection::Day);
        }
        let unix_ms = i128::from(time.assume_utc().unix_timestamp()) * 1000;
        if unix_ms.abs_diff(now_unix_ms.into()) > SKEW_MS_MAX {
            return Err(Rejection::Expired);
        }
        Ok(Self {
            access_key_id: id.parse().map_err(Rejection::AccessKeyId)?,
            region,
            scope,
            head,
            signed_headers,
            signature: signature.ok_or(MALFORMED)?,
            date,
        })
    }

    /// Tells whether the signature covers a header, named in lower case.
    #[must_use]
    pub fn covers(&self, header: &str) -> bool {
        self.signed_headers.contains(&header)
    }

    /// Returns the signature with the text that it must cover. If the signature is not lower-case
    /// hex or a signed header is missing, the MAC is empty and matches no key.
    #[must_use]
    pub fn signature(&self, body: &[u8]) -> Signature<'a> {
        let read = || {
            let hash = canonical::hash(self.head, &self.signed_headers, body)?;
            let lines = [
                b"AWS4-HMAC-SHA256".as_slice(),
                self.date.as_bytes(),
                self.scope.as_bytes(),
                &hash,
            ];
            let mut mac = vec![0; 32];
            hex::decode_to_slice(self.signature, &mut mac).ok()?;
            let is_lower_case = !self.signature.bytes().any(|digit| digit.is_ascii_uppercase());
            is_lower_case.then(|| (lines.join(&b'\n'), mac))
        };
        let (string_to_sign, mac) = read().unwrap_or_default();
        Signature { scheme: Scheme::Aws4(self.scope), string_to_sign, mac }
    }
}

fn lower_case(name: &str) -> impl Iterator<Item = u8> {
    name.bytes().map(|byte| byte.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http::Request;
    use http::header::HOST;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use twinkeep_xks::sigv4::sign;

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
            .is_ok_and(|claim| claim.signature(body.as_bytes()).matches_secret(secret.as_bytes()))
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
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(55),
            ..ProptestConfig::default()
        })]

        #[test]
        fn whatever_the_library_signs_verifies(
            path in "(/(|\\.|\\.\\.|a|%2F|[!$&-.:;=@_~a]{1,3})){1,5}",
            query in "(\\?(a|B|=|&|%20|%c3%a9|%ff|[!$%(-/:;?@_~]){0,12})?",
            headers in prop::collection::vec(("x-[ab-]{1,2}", "[ \ta,\"]{0,6}"), 0..5),
        ) {
            // Without a host header, as in HTTP/2.
            let request = Request::post(format!("https://a.example:8443{path}{query}"));
            let request =
                headers.iter().fold(request, |request, (name, value)| request.header(name, value));
            let mut request = request.body(Bytes::from_static(b"{}")).unwrap();
            sign(&mut request, &AccessKeyId::from_random([7; 22]), "secret", NOW_MS).unwrap();
            prop_assert!(verifies(&request.into_parts().0, "secret", "{}", NOW_MS), "refused");
        }

        #[test]
        fn changed_authorization_header_does_not_verify(
            at in 0..200_usize,
            text in "[!-+0-9A-Z/;=]{1,3}",
        ) {
            let mut head = signed();
            let mut value = head.headers[AUTHORIZATION].to_str().unwrap().to_owned();
            let at = at % value.len();
            prop_assume!(value[at..=at] != text);
            value.replace_range(at..=at, &text);
            head.headers.insert(AUTHORIZATION, value.parse().unwrap());
            let [by_other, by_own] =
                ["other", "secret"].map(|secret| verifies(&head, secret, "{}", NOW_MS));
            prop_assert!(!by_other && (at < value.len() - 60 || !by_own));
        }
    }
}

//! The three signatures: HMAC-SHA1 in the parameters, and ACS3-HMAC-SHA256 or ACS4-HMAC-SHA256 in
//! the `Authorization` header.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::AUTHORIZATION;
use http::request::Parts;
use ring::digest;
use twinkeep_pipeline::{Scheme, Signature};

use super::error::{Code, Error, Refusal};
use super::params::{Param, Params, invalid, missing};
use super::values::parse_time;

const ACS3: &str = "ACS3-HMAC-SHA256";
const ACS4: &str = "ACS4-HMAC-SHA256";
const MUST_BE_SIGNED: [&str; 5] =
    ["host", "x-acs-action", "x-acs-date", "x-acs-signature-nonce", "x-acs-version"];
const MALFORMED: Refusal = (
    Code::SIGNATURE,
    "the Authorization header needs Credential, SignedHeaders and a hex Signature",
);

/// What a request says about its signer. Nothing in it is verified yet.
pub(super) struct Claim<'a> {
    pub(super) access_key_id: &'a str,
    pub(super) nonce: &'a str,
    pub(super) unix_s: u64,
    pub(super) signature: Signature<'a>,
}

fn header<'a>(head: &'a Parts, name: &str) -> Option<&'a str> {
    match head.headers.get(name) {
        Some(value) => std::str::from_utf8(value.as_bytes()).ok().map(str::trim),
        None if name == "host" => head.uri.authority().map(http::uri::Authority::as_str),
        None => None,
    }
}

/// Returns the action or version from the place that the request's signature covers.
pub(super) fn common<'a>(
    head: &'a Parts,
    params: &'a Params<'_>,
    header_name: &str,
    name: &str,
) -> Result<&'a str, Error> {
    if !head.headers.contains_key(AUTHORIZATION) {
        return params.get(name).ok_or_else(|| missing(name));
    }
    let value = header(head, header_name).ok_or_else(|| missing(header_name))?;
    match params.get(name) {
        Some(other) if other != value => Err(invalid(name, &format!("equal to {header_name}"))),
        _ => Ok(value),
    }
}

/// Appends text in the percent-encoding of RFC 3986.
fn encode(out: &mut Vec<u8>, text: &[u8]) {
    const HEX: &[u8; 16] = b"0123456789ABCDEF";
    // A table, because the branches of range checks are unpredictable on base64.
    const UNRESERVED: [bool; 256] = {
        let (mut table, mut byte) = ([false; 256], 0_u8);
        while byte < 128 {
            table[byte as usize] =
                byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.' | b'~');
            byte += 1;
        }
        table
    };
    out.reserve(text.len() + text.len() / 4);
    for &byte in text {
        match UNRESERVED[usize::from(byte)] {
            true => out.push(byte),
            false => out.extend([b'%', HEX[usize::from(byte >> 4)], HEX[usize::from(byte & 15)]]),
        }
    }
}

fn canonical_query(params: &Params<'_>, is_covered: fn(&&Param<'_>) -> bool) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    for param in params.all().iter().filter(is_covered) {
        encode(&mut out, param.name.as_bytes());
        out.push(b'=');
        encode(&mut out, param.value.as_bytes());
        out.push(b'&');
    }
    out.pop();
    out
}

fn time(text: Option<&str>) -> Result<u64, Refusal> {
    let unix_ms = text.and_then(parse_time);
    Ok(unix_ms.ok_or((
        Code::TIMESTAMP,
        "Timestamp or x-acs-date must be a time such as 2030-01-31T12:00:00Z",
    ))? / 1000)
}

impl<'a> Claim<'a> {
    pub(super) fn of(
        head: &'a Parts,
        params: &'a Params<'_>,
        body: &[u8],
    ) -> Result<Self, Refusal> {
        if params
            .get("SecurityToken")
            .or(header(head, "x-acs-security-token"))
            .is_some_and(|token| !token.is_empty())
        {
            return Err((
                Code::UNSUPPORTED,
                "STS security tokens are not supported; sign with an AccessKey of this cluster",
            ));
        }
        match head.headers.contains_key(AUTHORIZATION) {
            true => Self::of_headers(head, params, body),
            false => Self::of_params(head, params),
        }
    }

    fn of_params(head: &Parts, params: &'a Params<'_>) -> Result<Self, Refusal> {
        let get = |name| {
            params.get(name).ok_or((
                Code::SIGNATURE,
                "the request needs an Authorization header, or AccessKeyId, Signature, \
                 SignatureMethod, SignatureVersion and SignatureNonce",
            ))
        };
        if get("SignatureMethod")? != "HMAC-SHA1"
            || get("SignatureVersion")? != "1.0"
            || params.get("SignatureType").is_some()
        {
            return Err((
                Code::UNSUPPORTED,
                "SignatureMethod must be HMAC-SHA1, SignatureVersion 1.0 and SignatureType empty",
            ));
        }
        let mut string_to_sign = format!("{}&%2F&", head.method).into_bytes();
        encode(&mut string_to_sign, &canonical_query(params, |param| param.name != "Signature"));
        Ok(Self {
            access_key_id: get("AccessKeyId")?,
            nonce: get("SignatureNonce")?,
            unix_s: time(params.get("Timestamp"))?,
            signature: Signature {
                scheme: Scheme::Sha1,
                string_to_sign,
                mac: STANDARD
                    .decode(get("Signature")?)
                    .map_err(|_| (Code::SIGNATURE, "Signature must be base64"))?,
            },
        })
    }

    fn of_headers(head: &'a Parts, params: &Params<'_>, body: &[u8]) -> Result<Self, Refusal> {
        let (algorithm, fields) =
            header(head, "authorization").and_then(|text| text.split_once(' ')).ok_or(MALFORMED)?;
        let field = |start: &str| {
            fields.split(',').find_map(|field| field.trim().strip_prefix(start)).ok_or(MALFORMED)
        };
        let date = header(head, "x-acs-date");
        let (access_key_id, scheme) = match algorithm {
            ACS3 => (field("Credential=")?, Scheme::Acs3),
            ACS4 => {
                let (id, scope) = field("Credential=")?.split_once('/').ok_or(MALFORMED)?;
                check_scope(scope, date.unwrap_or_default())?;
                (id, Scheme::Acs4(scope))
            }
            _ => {
                return Err((
                    Code::UNSUPPORTED,
                    "sign with ACS3-HMAC-SHA256, ACS4-HMAC-SHA256 or HMAC-SHA1",
                ));
            }
        };
        let hash = hash_request(head, params, field("SignedHeaders=")?, body)?;
        Ok(Self {
            access_key_id,
            nonce: header(head, "x-acs-signature-nonce").ok_or(MALFORMED)?,
            unix_s: time(date)?,
            signature: Signature {
                scheme,
                string_to_sign: format!("{algorithm}\n{hash}").into_bytes(),
                mac: hex::decode(field("Signature=")?).map_err(|_| MALFORMED)?,
            },
        })
    }
}

/// A key that was derived for another day or product must not sign here.
fn check_scope(scope: &str, date: &str) -> Result<(), Refusal> {
    let today = date.get(..10).unwrap_or_default().replace('-', "");
    match scope.splitn(4, '/').collect::<Vec<_>>()[..] {
        [day, _region, product, "aliyun_v4_request"]
            if day == today && product.eq_ignore_ascii_case("kms") =>
        {
            Ok(())
        }
        _ => Err((
            Code::SIGNATURE,
            "Credential must be ID/DAY/REGION/Kms/aliyun_v4_request, with the day of x-acs-date",
        )),
    }
}

/// Returns the SHA-256 of the canonical request in hex.
fn hash_request(
    head: &Parts,
    params: &Params<'_>,
    signed: &str,
    body: &[u8],
) -> Result<String, Refusal> {
    let names: Vec<_> = signed.split(';').collect();
    if !names.is_sorted_by(|a, b| a < b)
        || names.len() > head.headers.len() + 1
        || !MUST_BE_SIGNED.iter().all(|name| names.contains(name))
    {
        return Err((
            Code::SIGNATURE,
            "SignedHeaders must be sorted and include host, x-acs-action, x-acs-date, \
             x-acs-signature-nonce and x-acs-version",
        ));
    }
    let mut hash = digest::Context::new(&digest::SHA256);
    let mut add = |parts: &[&[u8]]| parts.iter().for_each(|part| hash.update(part));
    add(&[
        head.method.as_str().as_bytes(),
        b"\n/\n",
        &canonical_query(params, |param| param.in_query),
        b"\n",
    ]);
    for name in names {
        let value =
            header(head, name).ok_or((Code::SIGNATURE, "a header of SignedHeaders is missing"))?;
        add(&[name.as_bytes(), b":", value.as_bytes(), b"\n"]);
    }
    add(&[
        b"\n",
        signed.as_bytes(),
        b"\n",
        hex::encode(digest::digest(&digest::SHA256, body)).as_bytes(),
    ]);
    Ok(hex::encode(hash.finish()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::super::is_signed;
    use super::*;

    fn head(authorization: &str) -> Parts {
        let request = MUST_BE_SIGNED.iter().fold(http::Request::post("/"), |request, name| {
            request.header(*name, "2030-01-31T12:00:00Z")
        });
        request.header(AUTHORIZATION, authorization.as_bytes()).body(()).unwrap().into_parts().0
    }

    #[test]
    fn signature_must_cover_the_action_time_and_nonce() {
        let (head, params) = (head(""), Params::parse("", b"").unwrap());
        hash_request(&head, &params, &MUST_BE_SIGNED.join(";"), b"").unwrap();
        for omitted in MUST_BE_SIGNED {
            let others: Vec<_> =
                MUST_BE_SIGNED.into_iter().filter(|name| *name != omitted).collect();
            assert!(hash_request(&head, &params, &others.join(";"), b"").is_err(), "{omitted}");
        }
    }

    #[test]
    fn scope_of_another_day_or_product_is_refused() {
        let check = |scope| check_scope(scope, "2030-01-31T12:00:00Z").is_ok();
        assert!(check("20300131/center/Kms/aliyun_v4_request"));
        assert!(!check("20300130/center/Kms/aliyun_v4_request"));
        assert!(!check("20300131/center/Oss/aliyun_v4_request"));
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn malformed_authorization_is_refused(
            text in "ACS[34]-HMAC-SHA256 Credential=[a/é,]{0,6},SignedHeaders=[a; ]{0,2}\
                     host;x-acs-action;x-acs-date;x-acs-signature-nonce;x-acs-version,\
                     Signature=[0-9a-g]{0,4}",
            body: Vec<u8>,
        ) {
            prop_assert!(!is_signed(&head(&text), &body, b"secret"));
        }
    }
}

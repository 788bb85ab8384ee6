//! Values that describe an XKS proxy, validated when they are parsed. Errors never repeat the text,
//! which may be a misplaced secret.

use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use crate::checked_text::checked_text;

checked_text! {
    /// A proxy's host, with its port unless that is 443.
    Endpoint, endpoint
}
checked_text! {
    /// The path of a proxy's API: an optional prefix, then `/kms/xks/v1`.
    ProxyPath, proxy_path
}
checked_text! {
    /// Names a key at a proxy.
    ExternalKeyId, external_key_id
}

impl ProxyPath {
    /// The end of every path.
    pub const SUFFIX: &str = "/kms/xks/v1";
}

fn consists_of(text: &str, others: &[u8]) -> bool {
    !text.is_empty()
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || others.contains(&byte))
}

fn endpoint(text: &str) -> Result<String, &'static str> {
    const EXPECTED: &str =
        "expected HOST or HOST:PORT, such as xks.example.com or 10.1.0.7:8443, without a path";
    let text = text.to_ascii_lowercase();
    if text.starts_with("http://") {
        return Err("a proxy is reached over HTTPS only");
    }
    let text = text.strip_prefix("https://").unwrap_or(&text);
    let text = text.strip_suffix('/').unwrap_or(text);
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => {
            (host, port.parse::<u16>().ok().filter(|port| *port != 0).ok_or(EXPECTED)?)
        }
        _ => (text, 443),
    };
    let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        // Resolvers take forms such as 0x7f.1 for addresses.
        None if host
            .rsplit('.')
            .next()
            .is_some_and(|last| last.starts_with(|c: char| c.is_ascii_digit())) =>
        {
            host.parse::<Ipv4Addr>().is_ok()
        }
        None => {
            host.len() <= 253
                && host.split('.').all(|label| label.len() <= 63 && consists_of(label, b"-"))
        }
    };
    match (is_host, port) {
        (false, _) => Err(EXPECTED),
        (true, 443) => Ok(host.to_owned()),
        (true, port) => Ok(format!("{host}:{port}")),
    }
}

fn proxy_path(text: &str) -> Result<String, &'static str> {
    let path = format!("/{}", text.trim_matches('/'));
    if !path.ends_with(ProxyPath::SUFFIX) {
        return Err("the path must end with /kms/xks/v1");
    }
    if path.len() > 128 || !path[1..].split('/').all(|part| consists_of(part, b"-_")) {
        return Err(
            "the path has at most 128 characters from A-Z, a-z, 0-9, `-`, `_` and single `/`",
        );
    }
    Ok(path)
}

fn external_key_id(text: &str) -> Result<String, &'static str> {
    // `..` would be a step up in the request's path.
    if text.len() > 128 || !consists_of(text, b"-._") || text.bytes().all(|byte| byte == b'.') {
        return Err("an external key id has 1 to 128 characters from A-Z, a-z, 0-9, `-`, `.` and \
                    `_`, and not only dots");
    }
    Ok(text.to_owned())
}

/// The SHA-256 of a certificate in DER.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
#[cbor(transparent)]
pub struct Fingerprint(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; 32]);

impl FromStr for Fingerprint {
    type Err = &'static str;

    /// Reads hex digits in either case, with or without colons or spaces, or the whole line that
    /// OpenSSL prints.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "expected a SHA-256 fingerprint of 64 hex digits; `openssl x509 \
                                -noout -fingerprint -sha256 -in CERTIFICATE` prints it";
        let value = text.rsplit('=').next().unwrap_or(text);
        let mut digits =
            value.chars().filter(|c| *c != ':' && !c.is_whitespace()).map(|c| c.to_digit(16));
        let mut bytes = [0; 32];
        for byte in &mut bytes {
            let (high, low) =
                digits.next().flatten().zip(digits.next().flatten()).ok_or(EXPECTED)?;
            *byte = (high << 4 | low) as u8;
        }
        digits.next().map_or(Ok(Self(bytes)), |_| Err(EXPECTED))
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn endpoints_are_normalized_or_refused() {
        for (text, normal) in [
            (" HTTPS://Xks.Example.com:443/ ", "xks.example.com"),
            ("10.1.0.7:8443", "10.1.0.7:8443"),
            ("[fd00::7]", "[fd00::7]"),
            ("https://[fd00::7]:8443", "[fd00::7]:8443"),
        ] {
            assert_eq!(text.parse::<Endpoint>().unwrap().as_str(), normal);
        }
        for text in [
            "",
            "http://a.example",
            "a.example/kms",
            "user:pw@a.example",
            "a.example:0",
            "a..b",
            "0x7f.1",
            "fd00::7",
            "a b",
        ] {
            assert!(text.parse::<Endpoint>().is_err(), "{text}");
        }
    }

    #[test]
    fn nothing_can_leave_the_proxy_path() {
        assert_eq!("a/b-c/kms/xks/v1/".parse::<ProxyPath>().unwrap().as_str(), "/a/b-c/kms/xks/v1");
        for text in
            ["", "/a", "/../kms/xks/v1", "/a//kms/xks/v1", "/a?b=/kms/xks/v1", "/akms/xks/v1"]
        {
            assert!(text.parse::<ProxyPath>().is_err(), "{text}");
        }
        for text in ["", ".", "..", "a/b", "a%2f", "a?b", &"a".repeat(129)] {
            assert!(text.parse::<ExternalKeyId>().is_err(), "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(55),
            ..ProptestConfig::default()
        })]

        #[test]
        fn fingerprints_are_read_in_every_usual_form(bytes in any::<[u8; 32]>()) {
            let (plain, colons) = (
                Fingerprint(bytes).to_string(),
                bytes.map(|byte| format!("{byte:02X}")).join(":"),
            );
            for text in [
                &plain,
                &plain.to_uppercase(),
                &colons,
                &colons.to_lowercase(),
                &format!("sha256 Fingerprint={colons}\r\n"),
            ] {
                prop_assert_eq!(text.parse(), Ok(Fingerprint(bytes)));
            }
            for text in [&plain[..40], &plain[..63], &format!("{plain}0")] {
                prop_assert!(text.parse::<Fingerprint>().is_err());
            }
        }

        #[test]
        fn accepted_values_are_stable(
            text in "(https://)?[a-c0-2.:/\\[\\]é -]{0,12}(/kms/xks/v1)?",
        ) {
            if let Ok(endpoint) = text.parse::<Endpoint>() {
                prop_assert_eq!(endpoint.as_str().parse(), Ok(endpoint.clone()));
            }
            if let Ok(path) = text.parse::<ProxyPath>() {
                prop_assert_eq!(path.as_str().parse(), Ok(path.clone()));
            }
        }
    }
}

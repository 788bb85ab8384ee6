//! Host names and `HOST:PORT` addresses.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

/// Why a text is not a host name or an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAddress {
    /// The port is missing or out of range.
    #[error(
        "write HOST:PORT with a port from 1 to 65535, such as kms-a1.example.com:7100, \
         10.0.1.11:7100 or [fd00::11]:7100"
    )]
    Port,
    /// The host is malformed.
    #[error(
        "the host must be an IP address, or a DNS name of at most 253 characters whose labels \
         have 1 to 63 letters, digits or inner hyphens"
    )]
    Host,
}

/// A DNS name in lower case, without a trailing dot.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode)]
#[cbor(transparent)]
pub struct HostName(#[n(0)] String);

impl HostName {
    /// Longest name, in bytes.
    pub const LEN_MAX: usize = 253;

    /// Returns the text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Parses a protobuf field, which is empty if there is no name.
    ///
    /// # Errors
    /// [`InvalidAddress::Host`].
    pub fn optional(text: &str) -> Result<Option<Self>, InvalidAddress> {
        (!text.is_empty()).then(|| text.parse()).transpose()
    }
}

impl FromStr for HostName {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        let name = text.strip_suffix('.').unwrap_or(text);
        let is_label = |label: &str| {
            (1..=63).contains(&label.len())
                && label.bytes().all(|c| c.is_ascii_alphanumeric() || c == b'-')
                && label.trim_matches('-') == label
        };
        // A mistyped IP address, such as 10.0.1 or 10.0.1.300, is not a name.
        let ends_in_number =
            name.bytes().rev().take_while(|c| *c != b'.').all(|c| c.is_ascii_digit());
        if name.len() > Self::LEN_MAX || !name.split('.').all(is_label) || ends_in_number {
            return Err(InvalidAddress::Host);
        }
        Ok(Self(name.to_ascii_lowercase()))
    }
}

impl fmt::Display for HostName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl<'b, C> minicbor::Decode<'b, C> for HostName {
    fn decode(d: &mut minicbor::Decoder<'b>, _: &mut C) -> Result<Self, minicbor::decode::Error> {
        d.str()?.parse().map_err(minicbor::decode::Error::message)
    }
}

/// An address as it is configured: `HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HostPort {
    /// An IP address and port.
    Ip(SocketAddr),
    /// A host name and port.
    Name(HostName, u16),
}

impl FromStr for HostPort {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        if let Ok(address) = text.parse() {
            return Ok(Self::Ip(address));
        }
        let (host, port) = text.rsplit_once(':').ok_or(InvalidAddress::Port)?;
        let port = port.parse().ok().filter(|port| *port != 0).ok_or(InvalidAddress::Port)?;
        Ok(Self::Name(host.parse()?, port))
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(address) => address.fmt(f),
            Self::Name(host, port) => write!(f, "{host}:{port}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn addresses_are_normalized_and_malformed_ones_refused() {
        for (text, shown) in [
            ("KMS-1.Example.:7100", "kms-1.example:7100"),
            ("1a:1", "1a:1"),
            ("[fd00:0::1]:1", "[fd00::1]:1"),
        ] {
            assert_eq!(text.parse::<HostPort>().unwrap().to_string(), shown);
        }
        for text in ["", "kms", "10.0.0.1", "kms:", "kms:0", "kms:65536"] {
            assert_eq!(text.parse::<HostPort>(), Err(InvalidAddress::Port), "{text}");
        }
        let (long_label, long_name) = ("a".repeat(64), "a.".repeat(126) + "aa");
        for host in [
            "",
            "10.0.1",
            "10.0.1.300",
            "fd00::1",
            "a..b",
            "-a",
            "a-",
            "*.a",
            "a b",
            "https://a",
            "ä",
            &long_label,
            &long_name,
        ] {
            assert_eq!(
                format!("{host}:1").parse::<HostPort>(),
                Err(InvalidAddress::Host),
                "{host}"
            );
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn parsed_address_round_trips(text in "[a-cA-C01.-]{0,8}:[0-9]{0,5}|\\PC{0,20}") {
            if let Ok(address) = text.parse::<HostPort>() {
                prop_assert_eq!(address.to_string().parse::<HostPort>(), Ok(address));
            }
        }
    }
}

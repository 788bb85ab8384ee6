//! Address ranges.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

/// An address range without host bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Cidr(#[cbor(n(0), with = "crate::cbor::text")] pub(crate) IpNet);

impl Cidr {
    /// Tells whether the range has an address.
    #[must_use]
    pub fn contains(self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }

    /// Tells whether the range has every address of another.
    #[must_use]
    pub fn includes(self, other: Self) -> bool {
        self.0.contains(&other.0)
    }

    /// Tells whether two ranges share an address.
    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.0.contains(&other.0) || other.0.contains(&self.0)
    }

    /// Returns the free host addresses, highest first.
    pub fn free(self, taken: &BTreeSet<IpAddr>) -> impl Iterator<Item = IpAddr> {
        self.0.hosts().rev().filter(|address| !taken.contains(address))
    }

    /// Counts the free host addresses, up to `u64::MAX`.
    #[must_use]
    pub fn free_count(self, taken: &BTreeSet<IpAddr>) -> u64 {
        let number = |address| match address {
            IpAddr::V4(address) => u128::from(address.to_bits()),
            IpAddr::V6(address) => address.to_bits(),
        };
        let Some((first, last)) = self.0.hosts().next().zip(self.0.hosts().next_back()) else {
            return 0;
        };
        let hosts = (number(last) - number(first)).saturating_add(1);
        u64::try_from(hosts - taken.range(first..=last).count() as u128).unwrap_or(u64::MAX)
    }
}

impl FromStr for Cidr {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let net: IpNet =
            text.trim().parse().map_err(|_| "write a CIDR such as 10.1.0.0/16 or fd00:1::/64")?;
        if net != net.trunc() {
            return Err(format!("{net} has host bits set; write {}", net.trunc()));
        }
        if net.addr() != net.addr().to_canonical() {
            return Err("write an IPv4 range in IPv4 notation".to_owned());
        }
        Ok(Self(net))
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

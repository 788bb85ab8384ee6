//! Finds instances by their name, their network resources, or a pending release.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;

use super::index::{Indexed, name_term};
use super::proxy::Connectivity;
use super::rules;
use super::{InstanceRecord, Record as _};
use crate::id::InstanceId;
use crate::name::{EndpointServiceName, InstanceName, VpcName};
use crate::state::{Fault, Read};

/// The bytes of an address's term that precede its octets.
const ADDRESS_TAG_LEN: usize = 2;

/// Something that an instance has.
#[derive(Clone, Copy)]
pub enum Holding<'a> {
    /// Its name.
    Name(&'a InstanceName),
    /// A release that can still be cancelled.
    PendingRelease,
    /// An association with a VPC.
    Vpc(&'a VpcName),
    /// A connection through an endpoint service.
    Service(&'a EndpointServiceName),
    /// A reserved address.
    Address(IpAddr),
}

impl Holding<'_> {
    fn term(self) -> Vec<u8> {
        let (tag, rest) = match self {
            Self::Name(name) => ("n", name_term(name)),
            Self::PendingRelease => ("r", Vec::new()),
            Self::Vpc(name) => ("v", name_term(name)),
            Self::Service(name) => ("s", name_term(name)),
            Self::Address(IpAddr::V4(address)) => ("a4", address.octets().to_vec()),
            Self::Address(IpAddr::V6(address)) => ("a6", address.octets().to_vec()),
        };
        [tag.as_bytes(), rest.as_slice()].concat()
    }
}

impl Indexed for InstanceRecord {
    const ROWS: &'static [u8] = b"";
    const INDEX: &'static [u8] = b"instance/";

    fn terms(&self) -> Vec<Vec<u8>> {
        let mut held = vec![Holding::Name(&self.name)];
        held.extend(self.settings.pending_release_ms().map(|_| Holding::PendingRelease));
        held.extend(self.settings.associated_vpcs().map(Holding::Vpc));
        if let Some(proxy) = self.connected_proxy()
            && let Connectivity::Service(name, _) = &proxy.connectivity
        {
            held.push(Holding::Service(name));
        }
        held.extend(self.addresses().map(Holding::Address));
        held.into_iter().map(Holding::term).collect()
    }

    fn is_counted(&self) -> bool {
        !self.is_released()
    }
}

impl InstanceRecord {
    /// Reads the first `limit` instances that have something, ordered by id.
    pub fn holding(
        state: &(impl Read + ?Sized),
        held: Holding<'_>,
        limit: usize,
    ) -> Result<Vec<Self>, Fault> {
        Self::lookup(state, &held.term(), limit)
    }

    /// Reads the instances that hold any of these addresses, ordered by id.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn holding_addresses(
        state: &(impl Read + ?Sized),
        addresses: impl IntoIterator<Item = IpAddr>,
    ) -> Result<Vec<Self>, Fault> {
        let mut found = BTreeMap::new();
        for address in addresses {
            let holders = Self::holding(state, Holding::Address(address), usize::MAX)?;
            found.extend(holders.into_iter().map(|holder| (holder.id, holder)));
        }
        Ok(found.into_values().collect())
    }

    /// Returns the addresses that instances hold in these ranges, each with its holder. The result
    /// may include addresses outside the ranges.
    pub(crate) fn addresses_near(
        state: &(impl Read + ?Sized),
        ranges: impl IntoIterator<Item = IpNet>,
    ) -> Result<Vec<(IpAddr, InstanceId)>, Fault> {
        let mut held = Vec::new();
        if !rules(state)?.has_indexes() {
            for instance in Self::all(state)? {
                held.extend(instance.addresses().map(|address| (address, instance.id)));
            }
            return Ok(held);
        }
        for range in ranges {
            let mut start = Holding::Address(range.network()).term();
            start.truncate(ADDRESS_TAG_LEN + usize::from(range.prefix_len() / 8));
            for (term, row) in Self::matches(state, &start, usize::MAX)? {
                let entry = parse_address(&term, &row);
                held.push(entry.ok_or_else(|| Fault::new("an indexed address is malformed"))?);
            }
        }
        Ok(held)
    }
}

fn parse_address(term: &[u8], row: &[u8]) -> Option<(IpAddr, InstanceId)> {
    let octets = term.get(ADDRESS_TAG_LEN..)?;
    let address = match <[u8; 4]>::try_from(octets) {
        Ok(octets) => IpAddr::from(octets),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(octets).ok()?),
    };
    Some((address, InstanceId::from_bytes(row.try_into().ok()?)))
}

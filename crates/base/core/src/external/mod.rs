//! External instances, whose keys are behind a proxy that speaks the XKS Proxy API.
//!
//! Field numbers are stored and signed; they are not reused.

mod change;

use std::collections::BTreeSet;

pub use self::change::{ExternalChange, ExternalEdit, ExternalRefusal};
use crate::id::{InstanceId, KeyId};
use crate::name::ZoneName;
pub use crate::record::proxy::{Connectivity, Proxy};
use crate::record::{InstanceRecord, NodeRecord, Record};
use crate::state::Table;
use crate::topology::NodeRole;
pub use crate::xks::{Endpoint, ExternalKeyId, Fingerprint, ProxyPath};

/// The key that uses an external key. Row of the cluster table: `external-key/`, instance id,
/// external key id.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct KeyLink {
    /// The instance.
    #[n(0)]
    pub instance: InstanceId,
    /// The key at its proxy.
    #[n(1)]
    pub external: ExternalKeyId,
    /// The key here.
    #[n(2)]
    pub key: KeyId,
}

impl Record for KeyLink {
    const TABLE: Table = Table::Cluster;
    type Id = (InstanceId, ExternalKeyId);

    fn row((instance, external): &Self::Id) -> Vec<u8> {
        [b"external-key/".as_slice(), instance.as_bytes(), external.as_str().as_bytes()].concat()
    }

    fn own_row(&self) -> Vec<u8> {
        Self::row(&(self.instance, self.external.clone()))
    }
}

impl Connectivity {
    /// Checks that an endpoint service is in the instance's zones: those it is enabled in, or else
    /// those with data nodes.
    pub fn check_zones(
        &self,
        instance: &InstanceRecord,
        members: &[NodeRecord],
    ) -> Result<(), ExternalRefusal> {
        let Self::Service(name, endpoints) = self else { return Ok(()) };
        let own: BTreeSet<_> = match &instance.settings.placement {
            Some(placement) => placement.subnets.iter().map(|subnet| &subnet.zone).collect(),
            None => members
                .iter()
                .filter(|node| node.role == NodeRole::Data)
                .map(|node| &node.placement.zone)
                .collect(),
        };
        if own.iter().copied().eq(endpoints.keys()) {
            return Ok(());
        }
        let list = |zones: Vec<&str>| zones.join(" and ");
        Err(ExternalRefusal::OtherZones {
            service: name.clone(),
            has: list(endpoints.keys().map(ZoneName::as_str).collect()),
            needed: list(own.into_iter().map(ZoneName::as_str).collect()),
        })
    }
}

//! Endpoint services: a key manager's proxy with one private endpoint in each zone.

use std::collections::{BTreeMap, BTreeSet};

use crate::external::{Connectivity, Endpoint};
use crate::id::InstanceId;
use crate::name::{EndpointServiceName, ZoneName};
use crate::record::InstanceRecord;

/// An endpoint service.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct EndpointService {
    /// Its endpoint in each zone. They never change: an instance's credential was given for these.
    #[n(0)]
    pub endpoints: BTreeMap<ZoneName, Endpoint>,
    /// The instances that may connect.
    #[n(1)]
    pub allowed: BTreeSet<InstanceId>,
    /// Whether they can connect now.
    #[n(2)]
    pub auto_accept: bool,
}

impl EndpointService {
    /// Most endpoint services of a cluster.
    pub const MAX: usize = 256;
    /// Most instances that one allows.
    pub const ALLOWED_MAX: usize = 64;

    /// Returns the instances that are connected through the service of this name.
    pub fn users<'a>(
        name: &'a EndpointServiceName,
        instances: impl IntoIterator<Item = &'a InstanceRecord>,
    ) -> impl Iterator<Item = &'a InstanceRecord> {
        instances.into_iter().filter(move |instance| {
            instance.connected_proxy().is_some_and(|proxy| {
                matches!(&proxy.connectivity, Connectivity::Service(used, _) if used == name)
            })
        })
    }
}

/// A change to one endpoint service.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum ServiceEdit {
    /// Creates it.
    #[n(1)]
    Create(#[n(0)] EndpointService),
    /// Changes who may connect.
    #[n(2)]
    Update {
        /// Instances to add.
        #[n(0)]
        allow: Vec<InstanceId>,
        /// Instances to remove.
        #[n(1)]
        disallow: Vec<InstanceId>,
        /// The new setting, if it changes.
        #[n(2)]
        auto_accept: Option<bool>,
    },
    /// Deletes it.
    #[n(3)]
    Delete,
}

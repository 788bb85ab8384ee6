//! The XKS proxy of an external instance, as its record stores it.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::name::access_key::AccessKeyId;
use crate::name::{EndpointServiceName, ZoneName};
use crate::xks::{Endpoint, Fingerprint, ProxyPath};

/// How an instance's proxy is reached. The AccessKey secret and the client key are in a sealed
/// record.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Proxy {
    /// Where it is.
    #[n(0)]
    pub connectivity: Connectivity,
    /// The path of its API.
    #[n(1)]
    pub path: ProxyPath,
    /// Its own certificate or a CA of it must have one of these. Empty trusts all of `ca_pem`.
    #[n(2)]
    pub fingerprints: Vec<Fingerprint>,
    /// CA certificates that it does not send itself.
    #[n(3)]
    pub ca_pem: String,
    /// The AccessKey that signs requests.
    #[n(4)]
    pub access_key_id: AccessKeyId,
    /// The certificate chain for mutual TLS; may be empty.
    #[n(5)]
    pub client_certificate_pem: String,
    /// Longest wait for one endpoint.
    #[n(6)]
    pub timeout_ms: u32,
}

impl Proxy {
    /// What the XKS specification gives a proxy.
    pub const TIMEOUT_MS_DEFAULT: u32 = 250;
    /// Allowed timeouts.
    pub const TIMEOUT_MS: RangeInclusive<u32> = 10..=10_000;
    /// Most fingerprints: the present and the next certificate of two endpoints.
    pub const FINGERPRINTS_MAX: usize = 4;
}

/// Where a proxy is.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum Connectivity {
    /// At one name for both zones.
    #[n(1)]
    Public(#[n(0)] Endpoint),
    /// Behind an endpoint service, whose endpoints never change and are copied here.
    #[n(2)]
    Service(#[n(0)] EndpointServiceName, #[n(1)] BTreeMap<ZoneName, Endpoint>),
}

impl Connectivity {
    /// Returns each endpoint, with its zone if it has one.
    #[must_use]
    pub fn endpoints(&self) -> Vec<(Option<&ZoneName>, &Endpoint)> {
        match self {
            Self::Public(endpoint) => vec![(None, endpoint)],
            Self::Service(_, zones) => {
                zones.iter().map(|(zone, endpoint)| (Some(zone), endpoint)).collect()
            }
        }
    }
}

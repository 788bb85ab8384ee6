//! Instances. Each is a logical KMS with its own key hierarchy.

use std::net::IpAddr;

use crate::arn::{Account, DEFAULT_REGION, Region};
use crate::clock::UnixMs;
use crate::closed_set::closed_set;
use crate::freshness::WhenStale;
use crate::id::{InstanceId, InstanceKeyVersion, KeyId, Revision};
use crate::name::{CallerName, InstanceName};
use crate::record::hsm::HsmCluster;
use crate::record::impl_record;
use crate::record::proxy::Proxy;
use crate::record::settings::{Release, Settings};
use crate::state::{RowMark, Table};

closed_set! {
    /// Where an instance's keys live.
    InstanceKind, "instance type", {
        /// In sealed records, used in the nodes' memory.
        Software = 1, "SOFTWARE";
        /// In one HSM cluster, which creates and uses them.
        Hardware = 2, "HARDWARE";
        /// In the owner's key manager, behind a proxy.
        External = 3, "EXTERNAL";
    }
}

closed_set! {
    /// The connection status of an instance.
    InstanceStatus, "instance status", {
        /// Serves requests.
        Connected = 1, "CONNECTED";
        /// Has no HSM yet.
        Uninitialized = 2, "UNINITIALIZED";
        /// A node is checking the credential and the HSM's capabilities.
        Connecting = 3, "CONNECTING";
        /// Has no credential and uses no key. The keys stay in the HSM.
        Disconnected = 4, "DISCONNECTED";
        /// The last attempt to connect failed.
        Error = 5, "ERROR";
    }
}

closed_set! {
    /// What can happen to a hardware instance.
    InstanceEvent, "instance event", {
        /// An administrator supplies a credential.
        Connect = 1, "CONNECT";
        /// The HSM accepted the credential.
        Succeed = 2, "SUCCEED";
        /// The HSM rejected the credential, or was unreachable.
        Fail = 3, "FAIL";
        /// An administrator removes the credential, or the HSM no longer accepts it.
        Disconnect = 4, "DISCONNECT";
    }
}

impl InstanceStatus {
    /// Returns the status after an event: the one table of all legal moves.
    #[must_use]
    pub const fn on(self, event: InstanceEvent) -> Option<Self> {
        use InstanceEvent::{Connect, Disconnect, Fail, Succeed};
        use InstanceStatus::{Connected, Connecting, Disconnected, Error, Uninitialized};
        Some(match (self, event) {
            // From `Connecting` too: the node that began the attempt may have failed.
            (Uninitialized | Connecting | Disconnected | Error, Connect) => Connecting,
            // From `Connected` too: a new password replaces the old one while keys are used.
            (Connecting | Connected, Succeed) => Connected,
            (Connecting, Fail) => Error,
            (Connecting | Connected | Disconnected | Error, Disconnect) => Disconnected,
            _ => return None,
        })
    }
}

/// An instance. Row: instance id, 16 bytes.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct InstanceRecord {
    /// The instance's id.
    #[n(0)]
    pub id: InstanceId,
    /// The display name, unique in the cluster.
    #[n(1)]
    pub name: InstanceName,
    /// Where its keys live.
    #[n(2)]
    pub kind: InstanceKind,
    /// Its connection status.
    #[n(3)]
    pub status: InstanceStatus,
    /// Always 1. The version of the instance key that seals new records is the current epoch.
    #[n(4)]
    pub key_version: InstanceKeyVersion,
    /// Who created it.
    #[n(5)]
    pub created_by: CallerName,
    /// When it was created, by the replicated clock.
    #[n(6)]
    pub created_ms: UnixMs,
    /// Counts changes of this record.
    #[n(7)]
    pub revision: Revision,
    /// Whether its keys are used on a node whose state may be old, unless they say otherwise;
    /// `None` for [`WhenStale::DEFAULT`].
    #[n(8)]
    pub when_stale: Option<WhenStale>,
    /// The HSM cluster of a hardware instance, from its first connection on.
    #[n(9)]
    pub hsm: Option<Box<HsmCluster>>,
    /// A human-readable reason why the instance is not connected.
    #[n(10)]
    pub reason: Option<String>,
    /// Placement, terms, tags and release.
    #[cbor(n(11), with = "crate::cbor::omit_default", has_nil)]
    pub settings: Settings,
}

impl InstanceRecord {
    /// The logical record key of the sealed password of the HSM's user.
    pub const CREDENTIAL_KEY: &[u8] = b"hsm";

    /// Returns the logical record key of a sealed instance key: instance id and key version.
    #[must_use]
    pub fn instance_key(id: &InstanceId, version: InstanceKeyVersion) -> Vec<u8> {
        [id.as_bytes().as_slice(), &version.get().to_be_bytes()].concat()
    }

    /// Returns the mark of all instances whose id starts with a byte. Ids are random, so a cache of
    /// all instances reads about one in 256 again after a change.
    #[must_use]
    pub fn group_mark(first_byte: u8) -> RowMark {
        RowMark::of(Table::Instances, &[first_byte])
    }

    /// Returns the addresses that the instance holds.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let sites = self.hsm.iter().flat_map(|hsm| &hsm.access.sites);
        let subnets = self.settings.placement.iter().flat_map(|placement| &placement.subnets);
        sites
            .flat_map(|site| &site.addresses)
            .chain(subnets.flat_map(|subnet| &subnet.addresses))
            .copied()
    }

    /// Tells whether the instance was released, so that only this record remains.
    #[must_use]
    pub const fn is_released(&self) -> bool {
        matches!(self.settings.release, Some(Release::Done(_)))
    }

    /// Returns a revision that changes only with the HSM connection. An upgrade must not make nodes
    /// log in again.
    #[must_use]
    pub fn connection_revision(&self) -> Revision {
        self.settings.connection_revision.unwrap_or(self.revision)
    }

    /// Returns the proxy of an external instance that is connected.
    #[must_use]
    pub fn connected_proxy(&self) -> Option<&Proxy> {
        self.settings.proxy.as_deref().filter(|_| self.status == InstanceStatus::Connected)
    }

    /// Returns the region in its AWS ARNs.
    #[must_use]
    pub fn aws_region(&self) -> &str {
        self.settings.aws_region.as_ref().map_or(DEFAULT_REGION, Region::as_str)
    }

    /// Returns the AWS ARN of one of its keys.
    #[must_use]
    pub fn key_arn(&self, key: KeyId) -> String {
        Account::of(self.id).key_arn(self.aws_region(), key)
    }
}

impl_record!(InstanceRecord in Instances, id: InstanceId => [id.as_bytes()]);

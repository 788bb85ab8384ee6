//! The commands of external instances and of the XKS proxy, and their refusals.

use super::{ExternalKeyId, Proxy};
use crate::create::CreateKey;
use crate::id::{InstanceId, KeyId, Revision};
use crate::name::EndpointServiceName;
use crate::record::SealedRecord;

/// A change that concerns the XKS Proxy API.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum ExternalChange {
    /// Changes an instance.
    #[n(1)]
    Edit {
        /// The instance.
        #[n(0)]
        instance: InstanceId,
        /// The change.
        #[n(1)]
        edit: ExternalEdit,
        /// The revision that the proposer saw.
        #[n(2)]
        expected: Revision,
    },
    /// Records a key that uses a key at the instance's proxy.
    #[n(2)]
    AddKey(#[n(0)] Box<CreateKey>, #[n(1)] ExternalKeyId),
}

/// A change to one instance.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum ExternalEdit {
    /// Connects a proxy that a node has tested, or replaces the connection.
    #[n(1)]
    Connect(#[n(0)] Box<Proxy>, #[n(1)] SealedRecord),
    /// Deletes the credential, and stops all use of the instance's keys.
    #[n(2)]
    Disconnect,
    /// Says whether the nodes offer a software or hardware instance's keys through the XKS Proxy
    /// API.
    #[n(3)]
    Serve(#[n(0)] bool),
}

impl ExternalChange {
    /// Describes the change and its target for people, with ids and names only.
    pub fn summary(&self) -> (&'static str, Option<String>) {
        match self {
            Self::AddKey(new, _) => ("create a key", Some(new.id.to_string())),
            Self::Edit { instance, edit, .. } => {
                let what = match edit {
                    ExternalEdit::Connect(..) => "connect an external key manager",
                    ExternalEdit::Disconnect => "disconnect an external key manager",
                    ExternalEdit::Serve(true) => "enable the XKS proxy",
                    ExternalEdit::Serve(false) => "disable the XKS proxy",
                };
                (what, Some(instance.to_string()))
            }
        }
    }
}

/// Why such a change was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, minicbor::Encode, minicbor::Decode)]
pub enum ExternalRefusal {
    /// The instance is of another type.
    #[error(
        "instance {0} is not an external instance; create one with `twinkeep instance create NAME \
         --type EXTERNAL`"
    )]
    #[n(1)]
    NotExternal(#[n(0)] InstanceId),
    /// The instance has no credential.
    #[error(
        "instance {0} is not connected to its key manager; an admin can run `twinkeep instance \
         external connect {0}`"
    )]
    #[n(2)]
    NotConnected(#[n(0)] InstanceId),
    /// The endpoint service is elsewhere.
    #[error(
        "endpoint service {service} is in zones {has}, but the instance is in {needed}; use an \
         endpoint service in the instance's zones"
    )]
    #[n(3)]
    OtherZones {
        /// The service.
        #[n(0)]
        service: EndpointServiceName,
        /// Its zones.
        #[n(1)]
        has: String,
        /// The instance's zones.
        #[n(2)]
        needed: String,
    },
    /// The endpoint service does not list the instance.
    #[error(
        "endpoint service {0} does not allow instance {1}; an admin can run `twinkeep network \
         endpoint-service update {0} --allow {1}`"
    )]
    #[n(4)]
    NotAllowed(#[n(0)] EndpointServiceName, #[n(1)] InstanceId),
    /// The endpoint service accepts no connections by itself.
    #[error(
        "endpoint service {0} does not accept connections automatically; an admin can run \
         `twinkeep network endpoint-service update {0} --auto-accept true`"
    )]
    #[n(5)]
    NoAutoAccept(#[n(0)] EndpointServiceName),
    /// Another key uses the external key.
    #[error("external key {0} is already used by key {1}; use that key, or another external key")]
    #[n(6)]
    KeyInUse(#[n(0)] ExternalKeyId, #[n(1)] KeyId),
    /// An external instance's keys cannot be offered to others.
    #[error(
        "instance {0} is an external instance; only software and hardware instances can be served \
         as an XKS proxy"
    )]
    #[n(7)]
    CannotServe(#[n(0)] InstanceId),
}

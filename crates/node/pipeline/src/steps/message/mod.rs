//! The traits through which the gate reads every request and response.
//!
//! `declared` implements them from the options in the protos. The modules of the services add the
//! audit details that options cannot describe.

mod access;
mod access_points;
mod approvals;
mod control;
mod crypto;
mod declared;
mod details;
mod logins;
mod payload;
mod rotation;
mod secrets;

use std::ops::Deref;

use bytes::Bytes;
use twinkeep_audit::call::{Context, Decision, Resource};
use twinkeep_core::id::{InstanceId, KeyId, KeyVersionNumber, NodeId};
use twinkeep_core::key::Algorithm;
use twinkeep_core::name::{Grantee, InstanceName};
use twinkeep_envelope::ciphertext::Header;

pub use self::payload::wiped;
use crate::parse::reference::{AliasRef, KeyRef};
use crate::parse::wire::Wire as _;

/// The kind of resource under which a key's alias is recorded.
const ALIAS: &str = "key-alias";
/// The kinds under which a secret, and the name that a request gives for its instance, are
/// recorded.
pub(super) const SECRET: &str = "secret";
const INSTANCE_NAME: &str = "instance-name";
/// The kind under which the statement that denied a call is recorded.
const DENIED_BY: &str = "denied-by";
const DENIED_GROUP: &str = "denied-group";
const GROUP: &str = "group";

/// A request as the gate sees it.
pub trait RequestMessage: Send + Sync + 'static {
    /// Returns the Raft log index that the node must have applied.
    fn min_state_index(&self) -> u64;

    /// Adds the request's valid ids, sizes and encryption context to the audit record. Never adds a
    /// payload or unvalidated text.
    fn annotate(&self, fields: &mut AuditFields);

    /// Wipes secrets that must not stay in memory after the call.
    fn wipe(&mut self) {}

    /// Returns the request as protobuf. Without it, an approval rule fails the call.
    fn encoded(&self) -> Option<Vec<u8>> {
        None
    }

    /// Returns the request if it is a login, which carries its own credential.
    fn login(&self) -> Option<&twinkeep_proto::v1::LoginRequest> {
        None
    }
}

/// A request of a change that can carry an idempotency token.
pub trait Tokened: RequestMessage + prost::Message + Clone {
    /// Clears the fields that may differ between retries, `min_state_index` and the token, and
    /// returns the token.
    fn take_token(&mut self) -> Bytes;
}

/// A request that is wiped on drop, including when its caller disconnects.
pub(crate) struct Wiped<M: RequestMessage>(pub M);

impl<M: RequestMessage> Deref for Wiped<M> {
    type Target = M;

    fn deref(&self) -> &M {
        &self.0
    }
}

impl<M: RequestMessage> Drop for Wiped<M> {
    fn drop(&mut self) {
        self.0.wipe();
    }
}

/// A response as the gate sees it.
pub trait ResponseMessage: Send + 'static {
    /// Returns the field for the Raft log index that the response reflects.
    fn state_index(&mut self) -> &mut u64;

    /// Returns the field for the age of that state, if the response depends on a freshness lease.
    fn state_age_ms(&mut self) -> Option<&mut u64> {
        None
    }

    /// Adds fields that only the response has to the audit record, such as the id of a new
    /// resource.
    fn annotate(&self, _fields: &mut AuditFields) {}

    /// Returns the size of the payload.
    fn output_bytes(&self) -> usize {
        0
    }
}

/// The fields of an audit record that describe a call's resources and inputs.
#[derive(Debug, Default)]
pub struct AuditFields {
    /// The resources that the call names.
    pub resources: Vec<Resource>,
    /// The change that the call proposed last. The record lists it after `resources`.
    pub(super) change: Vec<Resource>,
    /// The instance that it touches.
    pub instance: Option<InstanceId>,
    /// Whether `instance` was looked up rather than only named.
    is_resolved: bool,
    /// Instances that the call touched before `instance`.
    pub reached: Vec<InstanceId>,
    /// The name by which the request gives its instance.
    pub(super) instance_name: Option<InstanceName>,
    /// The keys that were looked up by a name, each with its instance.
    resolved_keys: Vec<(InstanceId, KeyId)>,
    /// The algorithm that was requested or used.
    pub algorithm: Option<Algorithm>,
    /// The encryption context.
    pub context: Option<Context>,
    /// The size of the request's payload.
    pub(crate) input_bytes: usize,
    /// The backend that worked.
    pub backend: Option<&'static str>,
}

impl AuditFields {
    fn key(&mut self, text: &str) {
        match text.parse() {
            Ok(KeyRef::Id(id)) => self.resources.push(Resource::Key { id, version: None }),
            Ok(KeyRef::Alias(_)) => self.detail(ALIAS, text),
            Err(_) => {}
        }
    }

    /// Notes the instance of a key or instance that the handler looked up.
    pub(super) fn reach(&mut self, instance: InstanceId, is_authorized: bool) {
        let was_resolved = std::mem::replace(&mut self.is_resolved, true);
        // A denied call also stays in the trail of an instance that it only named. Its absence
        // there would reveal that a name exists in another instance.
        if let Some(before) = self.instance.replace(instance)
            && (was_resolved || !is_authorized)
            && before != instance
            && !self.reached.contains(&before)
        {
            self.reached.push(before);
        }
    }

    /// Returns the instances whose trails show the record.
    pub(super) fn trails(&self) -> impl Iterator<Item = InstanceId> {
        self.instance.into_iter().chain(self.reached.iter().copied())
    }

    /// Shows the record in the trail of one more instance.
    pub(super) fn add_trail(&mut self, id: InstanceId) {
        if *self.instance.get_or_insert(id) != id && !self.reached.contains(&id) {
            self.reached.push(id);
        }
    }

    /// Adds those resources that the record does not have yet.
    pub(super) fn add_missing(&mut self, resources: &[Resource]) {
        for resource in resources {
            if !self.resources.contains(resource) {
                self.resources.push(resource.clone());
            }
        }
    }

    /// Adds the key that an alias resolved to.
    pub(super) fn resolved_key(&mut self, instance: InstanceId, key: KeyId) {
        if !self
            .resources
            .iter()
            .any(|resource| matches!(resource, Resource::Key { id, .. } if *id == key))
        {
            self.resolved_keys.push((instance, key));
            self.resources.push(Resource::Key { id: key, version: None });
        }
    }

    /// Adds the instance that a name resolved to.
    pub(super) fn resolved_instance(&mut self, id: InstanceId) {
        if !self.resources.contains(&Resource::Instance { id }) {
            self.resources.push(Resource::Instance { id });
        }
    }

    /// Returns the resources for the record in an instance's trail. Of a denied call, it shows
    /// nothing that was looked up in another instance.
    pub(super) fn shown_in(&self, instance: InstanceId, decision: Decision) -> Vec<Resource> {
        let is_instance = |resource: &&Resource| matches!(resource, Resource::Instance { .. });
        let is_foreign = |resource: &Resource| match resource {
            Resource::Instance { id } => *id != instance,
            Resource::Key { id, .. } => {
                self.resolved_keys.iter().any(|(owner, key)| key == id && *owner != instance)
            }
            Resource::Named { kind, .. } => {
                match kind.as_str() {
                    DENIED_BY | DENIED_GROUP => self.instance != Some(instance),
                    // It does not say in which instance the group gave access.
                    GROUP => self.resources.iter().filter(is_instance).count() > 1,
                    _ => false,
                }
            }
            Resource::Node { .. } => false,
        };
        let is_shown = |resource: &&Resource| decision != Decision::Deny || !is_foreign(resource);
        self.resources.iter().filter(is_shown).cloned().collect()
    }

    /// Returns the first alias that the call names.
    pub(super) fn first_alias(&self) -> Option<AliasRef> {
        self.resources.iter().find_map(|resource| match resource {
            Resource::Named { kind, name } if kind.as_str() == ALIAS => name.as_str().parse().ok(),
            _ => None,
        })
    }

    fn instance(&mut self, text: &str) {
        if let Ok(id) = text.parse() {
            self.instance = Some(id);
            self.resources.push(Resource::Instance { id });
        } else if !text.is_empty() {
            self.instance_name = text.parse().ok();
        }
    }

    fn node(&mut self, id: u64) {
        if let Ok(id) = NodeId::new(id) {
            self.resources.push(Resource::Node { id });
        }
    }

    fn caller(&mut self, name: &str) {
        self.parsed::<Grantee>("caller", name);
    }

    fn algorithm(&mut self, number: i32) {
        self.algorithm = Algorithm::optional("algorithm", number).ok().flatten();
    }

    /// Adds a derivation context by its digest, like associated data: it can be any bytes.
    fn derivation(&mut self, kind: &'static str, context: &[u8]) {
        if !context.is_empty() {
            let digest = super::bearer::sha256(context);
            let digits = digest.iter().flat_map(|byte| [byte >> 4, byte & 15]);
            let hex = digits.filter_map(|digit| char::from_digit(digit.into(), 16));
            self.truncated_detail(kind, hex.collect());
        }
    }

    /// Names the key of a ciphertext: the one given, or else the one in its header.
    pub(super) fn key_of(&mut self, id: &str, ciphertext: &[u8]) {
        match Header::parse(ciphertext) {
            Ok(header) if id.is_empty() => {
                self.resources.push(Resource::Key { id: header.key(), version: None })
            }
            _ => self.key(id),
        }
    }

    /// Returns the first key that the call names.
    pub(crate) fn first_key(&self) -> Option<KeyId> {
        self.resources.iter().find_map(|resource| match resource {
            Resource::Key { id, .. } => Some(*id),
            _ => None,
        })
    }

    /// Removes the versions that were noted, before the call tries another.
    pub fn forget_versions(&mut self) {
        for resource in &mut self.resources {
            if let Resource::Key { version, .. } = resource {
                *version = None;
            }
        }
    }

    /// Notes which version of a key is used. A key that is named twice, as in ReEncrypt, gets its
    /// versions in that order.
    pub fn version(&mut self, key: KeyId, number: KeyVersionNumber) {
        let used = Resource::Key { id: key, version: Some(number) };
        let named = Resource::Key { id: key, version: None };
        if let Some(resource) = self.resources.iter_mut().find(|resource| **resource == named) {
            *resource = used;
        } else if !self.resources.contains(&used) {
            self.resources.push(used);
        }
    }
}

/// Adds the details that field options cannot describe, for a message with `audited_in_code`.
macro_rules! in_code {
    ($name:ident, |$message:ident, $fields:ident| $add:expr) => {
        impl super::declared::Details for twinkeep_proto::v1::$name {
            fn add_details(&self, $fields: &mut super::AuditFields) {
                let $message = self;
                $add
            }
        }
    };
}

use in_code;

#[cfg(test)]
mod tests {
    use twinkeep_proto::v1::UnsealRequest;

    use super::*;

    #[test]
    fn share_and_passphrase_are_wiped_with_their_request() {
        let (share, passphrase) = ("tkshare1".to_owned(), "secret".to_owned());
        let mut request = UnsealRequest { share, passphrase, ..Default::default() };
        request.wipe();
        assert_eq!(request, UnsealRequest::default());
    }
}

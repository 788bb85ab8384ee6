//! The audit record of a call: the caller, the operation, the decision and the outcome.
//!
//! The fields are an allow-list. None holds a plaintext, a ciphertext, a token, a share or a PIN,
//! and none takes free-form bytes, so the rest of a request never reaches this crate. The
//! encryption context is written in clear, as the API documents. Numbers are stored and never
//! reused; an absent field takes no space.

use std::net::SocketAddr;

use ring::digest;
use twinkeep_core::id::{InstanceId, KeyId, KeyVersionNumber, NodeId, RequestId};

use crate::text::Text;

/// Most resources of a call that one record names. Further ones continue in the next part.
pub const RESOURCES_MAX: usize = 288;
/// Most encoded bytes of the resources that one record names.
const RESOURCE_BYTES_MAX: usize = 16 * 1024;
/// Most records that one call's resources are split into; further resources are counted. The
/// largest change that the API accepts, the revocation of 4,096 certificates, needs 33.
const PARTS_MAX: usize = 64;
/// Most bytes of the name of a [`Resource::Named`].
pub const NAME_BYTES_MAX: usize = 256;
/// Largest encryption context that a record holds, in bytes of keys and values and 4 for each pair:
/// as much as the API accepts. Further pairs are counted.
pub const CONTEXT_BYTES_MAX: usize = 8 * 1024;
/// The outcome of a call that ended without an answer: its caller left, gave it up or ran out of
/// time.
///
/// No claim about what was asked for. A change may have been made, by this node or by another that
/// was sent the same one: the record there has the same [`Call::client_trace`].
pub const UNANSWERED: &str = "UNANSWERED";
/// The outcome in the record that is synced before something is made or destroyed in an HSM, which
/// no log can take back.
///
/// What came of it stands in the record of the call with the same [`Call::request`], if a caller
/// asked for it.
pub const ATTEMPTED: &str = "ATTEMPTED";

/// One call that has ended: answered, refused, or given up by its caller.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
#[cbor(map)]
pub struct Call {
    /// When the answer was ready or the caller gone, in nanoseconds since the Unix epoch, UTC.
    #[n(0)]
    pub time_unix_ns: u64,
    /// Ties the record to the answer and to this node's log lines. No other node uses it.
    #[n(1)]
    pub request: RequestId,
    /// What the client calls its request, if it said so: the same at all nodes that it sent the
    /// request to. Not checked: a client may lie.
    #[n(2)]
    pub client_trace: Option<Text<64>>,
    /// The instance called, or [`InstanceId::CLUSTER`].
    #[n(3)]
    pub instance: InstanceId,
    /// Who called.
    #[n(4)]
    pub principal: Principal,
    /// Where the call came from; `None` on the node's own socket.
    #[n(5)]
    pub source: Option<SocketAddr>,
    /// The protocol that carried the call.
    #[n(6)]
    pub surface: Surface,
    /// The operation by its name in the native API, whatever the surface calls it.
    #[n(7)]
    pub operation: Text<64>,
    /// What the operation touched or would have touched.
    #[n(8)]
    pub resources: Resources,
    /// The algorithm used or asked for.
    #[n(9)]
    pub algorithm: Option<Text<48>>,
    /// The encryption context, in clear; `None` when the operation has none or it was left out.
    #[n(10)]
    pub context: Option<Context>,
    /// Size of the request's payload in bytes.
    #[n(11)]
    pub input_bytes: u64,
    /// Size of the answer's payload in bytes; zero for refusals.
    #[n(12)]
    pub output_bytes: u64,
    /// What authorisation said.
    #[n(13)]
    pub decision: Decision,
    /// The code that the caller was given, `OK` or one of the API's; [`UNANSWERED`] if it was given
    /// none.
    #[n(14)]
    pub outcome: Text<48>,
    /// Which backend worked: `software`, or an HSM or proxy by its id. `None` if none was reached.
    #[n(15)]
    pub backend: Option<Text<64>>,
    /// From the request's last byte to the answer, in microseconds.
    #[n(16)]
    pub latency_us: u64,
    /// How often the node tried again behind the call.
    #[n(17)]
    pub retries: u32,
    /// How old the state may be that the answer rests on, in milliseconds; `None` while it is
    /// fresh.
    #[n(18)]
    pub state_age_ms: Option<u64>,
    /// How many refused calls the record summarizes; `None` for one call.
    #[n(19)]
    pub count: Option<u64>,
}

/// Who called.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
#[cbor(map)]
pub struct Principal {
    /// How the principal is known.
    #[n(0)]
    pub kind: PrincipalKind,
    /// The name, unique in its kind. For [`PrincipalKind::Nobody`], the owner of a known
    /// credential, or else empty.
    #[n(1)]
    pub name: Text<128>,
    /// SHA-256 of the certificate's public key (SPKI DER). It stays the same when the key gets a
    /// new certificate.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub credential: Option<[u8; 32]>,
}

/// How a principal is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
#[cbor(index_only)]
pub enum PrincipalKind {
    /// No credential, or one that is not accepted.
    #[n(0)]
    Nobody,
    /// A caller with a certificate of the cluster's caller authority.
    #[n(1)]
    Caller,
    /// Another node of the cluster.
    #[n(2)]
    Node,
    /// A process of this machine on the node's own socket, known by its user id.
    #[n(3)]
    Local,
    /// The cluster itself, in work that nobody asked for.
    #[n(4)]
    Cluster,
}

/// The protocol that carried a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
#[cbor(index_only)]
pub enum Surface {
    /// The native API, one call a stream.
    #[n(1)]
    Grpc,
    /// A message on the native API's crypto stream.
    #[n(2)]
    GrpcStream,
    /// The node's own socket.
    #[n(3)]
    Local,
    /// Inside the node.
    #[n(4)]
    Internal,
    /// The JSON API.
    #[n(5)]
    Https,
}

/// What authorisation said.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
#[cbor(index_only)]
pub enum Decision {
    /// The principal may do this. The call may have failed for another reason.
    #[n(1)]
    Allow,
    /// The principal may not, or the call ended before it was authorized: nothing was done.
    #[n(2)]
    Deny,
}

/// One thing that a call touched.
#[derive(Clone, Debug, PartialEq, Eq, Hash, minicbor::Encode, minicbor::Decode)]
pub enum Resource {
    /// A key, and the version where one was chosen.
    #[n(1)]
    Key {
        /// The key.
        #[n(0)]
        id: KeyId,
        /// The version used or named.
        #[n(1)]
        version: Option<KeyVersionNumber>,
    },
    /// An instance.
    #[n(2)]
    Instance {
        /// The instance.
        #[n(0)]
        id: InstanceId,
    },
    /// A node.
    #[n(3)]
    Node {
        /// The node.
        #[n(0)]
        id: NodeId,
    },
    /// Anything known by name: a caller, a role, an alias, a secret.
    #[n(4)]
    Named {
        /// What it is, as `alias`.
        #[n(0)]
        kind: Text<32>,
        /// Its name.
        #[n(1)]
        name: Text<NAME_BYTES_MAX>,
    },
}

impl std::fmt::Display for Resource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Key { id, version: None } => id.fmt(f),
            Self::Key { id, version: Some(version) } => write!(f, "{id}/{version}"),
            Self::Instance { id } => id.fmt(f),
            Self::Node { id } => write!(f, "node-{id}"),
            Self::Named { kind, name } => write!(f, "{kind}/{name}"),
        }
    }
}

/// What a call touched, at most [`RESOURCES_MAX`] of it by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
#[cbor(map)]
pub struct Resources {
    #[n(0)]
    listed: Vec<Resource>,
    #[n(1)]
    omitted: u64,
    /// The resources that `omitted` counts. The log stores them in further parts.
    #[cbor(skip)]
    overflow: Vec<Resource>,
}

/// Returns how many of the first resources fit into one record.
fn fitting(resources: &[Resource]) -> usize {
    let mut bytes = 0;
    let fits = |resource: &&Resource| {
        bytes += match resource {
            Resource::Named { kind, name } => 8 + kind.as_str().len() + name.as_str().len(),
            Resource::Key { .. } | Resource::Instance { .. } | Resource::Node { .. } => 32,
        };
        bytes <= RESOURCE_BYTES_MAX
    };
    resources.iter().take(RESOURCES_MAX).take_while(fits).count()
}

impl Resources {
    /// Lists the first [`RESOURCES_MAX`], as far as they fit into 16 KiB, and counts the rest. If
    /// there is a rest, the log writes the call as several records.
    pub fn new(resources: impl IntoIterator<Item = Resource>) -> Self {
        let mut listed: Vec<_> = resources.into_iter().collect();
        let count = fitting(&listed);
        let overflow = listed.split_off(count);
        Self { listed, omitted: overflow.len() as u64, overflow }
    }

    /// Splits resources that overflow one record into parts, each of which ends with
    /// `part/N-of-COUNT`. Returns no parts if all resources fit.
    pub(crate) fn parts(&self) -> Vec<Self> {
        if self.overflow.is_empty() {
            return Vec::new();
        }
        let all = [self.listed.as_slice(), self.overflow.as_slice()].concat();
        let (mut lists, mut rest) = (Vec::new(), all.as_slice());
        while !rest.is_empty() && lists.len() < PARTS_MAX {
            let (list, later) = rest.split_at(fitting(rest));
            lists.push(list);
            rest = later;
        }
        let count = lists.len();
        let part = |(number, list): (usize, &[Resource])| {
            let mut listed = list.to_vec();
            let name = Text::new(format!("{number}-of-{count}"));
            listed.push(Resource::Named { kind: Text::new("part"), name });
            let omitted = if number == count { rest.len() as u64 } else { 0 };
            Self { listed, omitted, overflow: Vec::new() }
        };
        (1..=count).zip(lists).map(part).collect()
    }

    /// Returns those that are listed, in the call's order.
    #[must_use]
    pub fn listed(&self) -> &[Resource] {
        &self.listed
    }

    /// Returns how many were left out.
    #[must_use]
    pub const fn omitted(&self) -> u64 {
        self.omitted
    }
}

/// The encryption context of a call.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum Context {
    /// Pairs of text, sorted by key, keys unique.
    #[n(1)]
    Pairs {
        /// The pairs.
        #[n(0)]
        pairs: Vec<Pair>,
        /// How many pairs were left out, over [`CONTEXT_BYTES_MAX`] or for a key given twice. Zero
        /// unless the call was refused.
        #[n(1)]
        omitted: u64,
    },
    /// Associated data of free form, by its digest: an auditor who has the data can compare.
    #[n(2)]
    Bytes {
        /// Length in bytes.
        #[n(0)]
        len: u64,
        /// SHA-256 of the bytes.
        #[cbor(n(1), with = "minicbor::bytes")]
        sha256: [u8; 32],
    },
}

/// One pair of an encryption context.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, minicbor::Encode, minicbor::Decode)]
pub struct Pair {
    /// The key.
    #[n(0)]
    pub key: String,
    /// The value.
    #[n(1)]
    pub value: String,
}

impl Context {
    /// Takes pairs as the caller sent them.
    pub fn from_pairs<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let mut room = CONTEXT_BYTES_MAX;
        let mut kept = Vec::new();
        let mut omitted = 0;
        for (key, value) in pairs {
            match room.checked_sub(key.len() + value.len() + 4) {
                Some(left) => {
                    room = left;
                    kept.push(Pair { key: key.to_owned(), value: value.to_owned() });
                }
                None => omitted += 1,
            }
        }
        kept.sort_by(|a, b| a.key.cmp(&b.key));
        let taken = kept.len();
        kept.dedup_by(|later, first| later.key == first.key);
        omitted += (taken - kept.len()) as u64;
        Self::Pairs { pairs: kept, omitted }
    }

    /// Takes associated data of free form.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Self {
        let digest = digest::digest(&digest::SHA256, bytes);
        let sha256 = digest.as_ref().try_into().expect("SHA-256 has 32 bytes");
        Self::Bytes { len: bytes.len() as u64, sha256 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn context_is_sorted_and_a_repeated_key_is_counted_not_hidden() {
        let context = Context::from_pairs([("b", "2"), ("a", "1"), ("b", "3")]);
        let pair = |key: &str, value: &str| Pair { key: key.into(), value: value.into() };
        let pairs = vec![pair("a", "1"), pair("b", "2")];
        assert_eq!(context, Context::Pairs { pairs, omitted: 1 });
    }

    #[test]
    fn context_over_the_limit_is_counted_not_stored() {
        let long = "x".repeat(CONTEXT_BYTES_MAX);
        let context = Context::from_pairs([("a", "1"), ("b", long.as_str())]);
        let pairs = vec![Pair { key: "a".into(), value: "1".into() }];
        assert_eq!(context, Context::Pairs { pairs, omitted: 1 });
    }

    #[test]
    fn resources_over_the_limit_are_counted() {
        let key = |n: u8| Resource::Key { id: KeyId::from_bytes([n; 16]), version: None };
        let resources = Resources::new((0..=255).cycle().take(RESOURCES_MAX + 8).map(key));
        assert_eq!((resources.listed().len(), resources.omitted()), (RESOURCES_MAX, 8));
        assert_eq!(resources.listed()[31], key(31));
    }

    #[test]
    fn parts_are_numbered_and_limited() {
        let key = Resource::Key { id: KeyId::from_bytes([1; 16]), version: None };
        assert!(Resources::new(vec![key.clone(); RESOURCES_MAX]).parts().is_empty());
        let parts = Resources::new(vec![key; PARTS_MAX * RESOURCES_MAX + 8]).parts();
        assert_eq!(parts.len(), PARTS_MAX);
        for (number, part) in (1_usize..).zip(&parts) {
            assert_eq!(part.listed()[RESOURCES_MAX].to_string(), format!("part/{number}-of-64"));
            assert_eq!(part.omitted(), if number == PARTS_MAX { 8 } else { 0 });
        }
    }
}

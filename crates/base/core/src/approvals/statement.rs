//! What an approver signs: the label `twinkeep-approval-v1`, the bytes 0x00 and 0x07, and a
//! [`Statement`] in CBOR.

use super::rule::RuleIndex;
use crate::cbor::decode_exact;
use crate::clock::UnixMs;
use crate::id::{ApprovalId, ClusterId, Epoch, Incarnation, InstanceId};
use crate::name::CallerName;
use crate::record::{ClusterRecord, Digest, Record, impl_record, to_bytes};
use crate::signing::Purpose;
use crate::state::{Fault, Read};

const KIND_CHANGE: u8 = 7;

/// A call that needs approval, as its node describes it.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct GatedCall {
    /// Its caller.
    #[n(0)]
    pub requester: CallerName,
    /// Its RPC.
    #[n(1)]
    pub operation: String,
    /// The only instance that it reaches, or [`InstanceId::CLUSTER`].
    #[n(2)]
    pub scope: InstanceId,
    /// The scopes whose rules must approve.
    #[n(3)]
    pub rules: Vec<InstanceId>,
    /// The path and value of each field that is set, with secrets hidden. Values are not escaped.
    #[n(4)]
    pub fields: Vec<(String, String)>,
    /// What its names resolved to, the revision of what it changes, and a preview of the change.
    #[n(5)]
    pub targets: Vec<(String, String)>,
    /// A keyed digest of all this and of the secrets, but not of the preview.
    #[n(6)]
    pub digest: Digest,
}

impl GatedCall {
    /// Most bytes of an encoded call.
    pub const BYTES_MAX: usize = 128 << 10;
    /// The name of a target that is an instance, written as `NAME (ID)`.
    pub const INSTANCE: &'static str = "instance";
    /// The names of the targets that preview the change: the state before it, the state after it,
    /// and the access that it adds.
    pub const PREVIEW: [&'static str; 3] = ["now", "afterwards", "adds access"];

    /// Tells whether the call changes the cluster as a whole or this scope, rather than only
    /// needing the scope's approval.
    #[must_use]
    pub fn changes(&self, scope: InstanceId) -> bool {
        let mut named = self.targets.iter().filter(|(name, _)| name == Self::INSTANCE).peekable();
        scope == InstanceId::CLUSTER
            || named.peek().is_none()
            || named.any(|(_, value)| value.ends_with(&format!("({scope})")))
    }

    /// Returns the encoded call.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        to_bytes(self)
    }
}

/// The period in which a request is valid. A restore, a recovery, a root key switch and a change of
/// any rule each start a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Generation {
    /// The cluster's incarnation.
    #[n(0)]
    pub incarnation: Incarnation,
    /// The root key's epoch.
    #[n(1)]
    pub epoch: Epoch,
    /// The [revision](RuleIndex::revision) of the rules.
    #[n(2)]
    pub rules: u64,
}

impl Generation {
    /// Returns the current generation, or `None` if no approval rule was ever set.
    pub fn current(state: &(impl Read + ?Sized)) -> Result<Option<Self>, Fault> {
        let Some(index) = RuleIndex::load(state, &())? else { return Ok(None) };
        Ok(ClusterRecord::load(state, &())?.map(|cluster| Self {
            incarnation: cluster.incarnation,
            epoch: cluster.epoch,
            rules: index.revision,
        }))
    }
}

/// The change that approvers sign. Row of the cluster table: `approval-statement/`, the id.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Statement {
    /// The cluster.
    #[n(0)]
    pub cluster: ClusterId,
    /// The request.
    #[n(1)]
    pub id: ApprovalId,
    /// The period in which it is valid.
    #[n(2)]
    pub generation: Generation,
    /// When the call was first made.
    #[n(3)]
    pub created_ms: UnixMs,
    /// When the request expires.
    #[n(4)]
    pub expires_ms: UnixMs,
    /// The call.
    #[n(5)]
    pub call: GatedCall,
}

impl Statement {
    /// Returns the exact bytes that are signed.
    #[must_use]
    pub fn message(&self) -> Vec<u8> {
        [Purpose::Approval.label().as_bytes(), &[0, KIND_CHANGE], &to_bytes(self)].concat()
    }

    /// Reads signed bytes. Returns `None` if they hold anything that the result would not show.
    #[must_use]
    pub fn parse(message: &[u8]) -> Option<Self> {
        let statement: Self =
            decode_exact(message.get(Purpose::Approval.label().len() + 2..)?).ok()?;
        (statement.message() == message).then_some(statement)
    }
}

impl_record!(Statement in Cluster, id: ApprovalId => [b"approval-statement/", id.as_bytes()]);

//! The metadata of a call, which its front end provides.

use std::sync::Arc;
use std::time::{Duration, Instant};

use twinkeep_audit::Text;
use twinkeep_audit::call::Surface;

use super::deadline;
use super::plan::Plan;
use super::principal::Peer;
use super::request_audit::RequestAudit;
use crate::limits::TRACE_BYTES_MAX;

/// The protocol that carried a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrontEnd {
    /// A gRPC call.
    Grpc,
    /// A message on a gRPC crypto stream.
    GrpcStream,
    /// The JSON API.
    Https,
}

impl From<FrontEnd> for Surface {
    fn from(front_end: FrontEnd) -> Self {
        match front_end {
            FrontEnd::Grpc => Self::Grpc,
            FrontEnd::GrpcStream => Self::GrpcStream,
            FrontEnd::Https => Self::Https,
        }
    }
}

/// A variant of Encrypt or of the data key RPCs that only a front end can ask for. Other RPCs
/// ignore it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum EncryptMode {
    /// As over gRPC.
    #[default]
    Plain,
    /// The ciphertext gets the [text flag](twinkeep_envelope::text).
    Text,
    /// The ciphertext is decrypted once before it is returned, and after its checksum is computed.
    /// That is part of the Encrypt call, and has no permission, quota or audit record of its own.
    TrialDecryption,
    /// A data key needs a symmetric key, for APIs that expect an envelope. Encrypt is as `Plain`.
    SymmetricDataKey,
}

/// A call's sender, front end and deadline. The pipeline assigns the request id.
#[derive(Debug, Clone)]
pub struct RequestContext {
    pub(super) peer: Arc<Peer>,
    pub(super) front_end: FrontEnd,
    pub(super) trace: Option<Text<TRACE_BYTES_MAX>>,
    pub(super) waited: Duration,
    pub(super) deadline: Instant,
    pub(super) details: Vec<(&'static str, String)>,
    pub(super) encrypt_mode: EncryptMode,
    pub(super) may_shed: bool,
    pub(super) ignores_unused_context: bool,
    pub(super) omits_key_versions: bool,
    pub(super) has_caught_up: bool,
    pub(super) lists_names_only: bool,
    pub(super) request_audit: Option<Arc<RequestAudit>>,
    pub(super) plan: Option<Arc<Plan>>,
}

impl RequestContext {
    /// Describes a call with the caller's `timeout`, which has been queued for `waited`.
    #[must_use]
    pub fn new(
        peer: Arc<Peer>,
        front_end: FrontEnd,
        timeout: Option<Duration>,
        waited: Duration,
    ) -> Self {
        Self {
            peer,
            front_end,
            trace: None,
            waited,
            deadline: deadline::of(timeout, waited),
            details: Vec::new(),
            encrypt_mode: EncryptMode::Plain,
            may_shed: false,
            ignores_unused_context: false,
            omits_key_versions: false,
            has_caught_up: false,
            lists_names_only: false,
            request_audit: None,
            plan: None,
        }
    }

    /// Adds named values to the audit record. They must be printable, and no secrets.
    #[must_use]
    pub fn with_details(self, details: Vec<(&'static str, String)>) -> Self {
        Self { details, ..self }
    }

    /// Selects a variant of Encrypt.
    #[must_use]
    pub fn with_encrypt_mode(self, encrypt_mode: EncryptMode) -> Self {
        Self { encrypt_mode, ..self }
    }

    /// Says whether a key that is not derived ignores a derivation context instead of refusing it.
    #[must_use]
    pub fn with_unused_context(self, ignores_unused_context: bool) -> Self {
        Self { ignores_unused_context, ..self }
    }

    /// Says whether DescribeKey leaves out the key's versions, which the front end does not show.
    #[must_use]
    pub fn with_key_versions_omitted(self, omits_key_versions: bool) -> Self {
        Self { omits_key_versions, ..self }
    }

    /// Says whether this node has caught up with the leader since the front end's request arrived,
    /// and has applied that request's earlier writes. A write then need not catch up again.
    #[must_use]
    pub fn with_caught_up(self, has_caught_up: bool) -> Self {
        Self { has_caught_up, ..self }
    }

    /// Says whether ListAliases and ListSecrets may leave out all but the entries' names and a
    /// secret's deletion time, because the front end shows nothing else.
    #[must_use]
    pub fn with_names_only(self, lists_names_only: bool) -> Self {
        Self { lists_names_only, ..self }
    }

    /// Names the request that the call is part of.
    #[must_use]
    pub fn with_request_audit(self, request_audit: Option<Arc<RequestAudit>>) -> Self {
        Self { request_audit, ..self }
    }

    /// Names the changes that the same action makes besides this call.
    #[must_use]
    pub fn with_plan(self, plan: Option<Arc<Plan>>) -> Self {
        Self { plan, ..self }
    }

    /// Says whether the caller allows the node to shed the call.
    pub fn with_may_shed(self, may_shed: bool) -> Self {
        Self { may_shed, ..self }
    }

    /// Adds the caller's `traceparent`, for the audit record.
    #[must_use]
    pub fn with_trace(self, traceparent: Option<String>) -> Self {
        Self { trace: traceparent.map(Text::new), ..self }
    }
}

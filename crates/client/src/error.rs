//! Call errors, and whether to retry them.

use std::time::Duration;

use tonic::{Code, ConnectError, Status};
use twinkeep_proto::metadata;
use twinkeep_proto::v1::ErrorReason;

use crate::detail::Detail;
use crate::refusal::Refusal;

/// Whether a failed call may have taken effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The call did not take effect.
    NotDone,
    /// The call may have taken effect, because a response was lost. Check before retrying.
    Unknown,
}

/// Why a call failed.
///
/// The message includes the service's own text, and is meant for people. Programs should use
/// [`Error::reason`], [`Error::is_retryable`] and [`Error::outcome`].
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A field of the request is invalid, or a ciphertext cannot be decrypted (`INVALID_ARGUMENT`,
    /// `OUT_OF_RANGE`).
    #[error("{0}")]
    Invalid(Detail),
    /// The service cannot authenticate the caller (`UNAUTHENTICATED`).
    #[error("{0}")]
    Unauthenticated(Detail),
    /// The TLS handshake failed on every node: either the nodes refuse the caller's certificate, or
    /// this client refuses theirs.
    ///
    /// The call was not sent, and retrying will not help until the cause is fixed. If all reachable
    /// nodes refuse the caller's certificate, the client does not wait for unreachable ones.
    #[error("{refusal}{}; {}", other_failures(*.others), .refusal.way_out())]
    CertificateRefused {
        /// The last refusal: its node, cause and remedy.
        refusal: Refusal,
        /// How many other nodes were tried, and were also refused or unreachable.
        others: usize,
    },
    /// The caller lacks permission, or the resource does not exist (`PERMISSION_DENIED`).
    #[error("{0}")]
    Denied(Detail),
    /// The resource does not exist (`NOT_FOUND`).
    #[error("{0}")]
    NotFound(Detail),
    /// The resource already exists (`ALREADY_EXISTS`).
    #[error("{0}")]
    Exists(Detail),
    /// The state of the key, node or cluster forbids the call (`FAILED_PRECONDITION`).
    #[error("{0}")]
    Precondition(Detail),
    /// The call conflicted with a concurrent change (`ABORTED`).
    #[error("{0}")]
    Aborted(Detail),
    /// A limit or quota was reached (`RESOURCE_EXHAUSTED`).
    #[error("{message}")]
    Exhausted {
        /// Names the limit.
        message: Detail,
        /// How long to wait before retrying. If `None`, waiting does not help; make the request
        /// smaller.
        retry_after: Option<Duration>,
    },
    /// No node could serve the call (`UNAVAILABLE`, or a failed connection).
    #[error("{message} (after {attempts} attempt{})", if *attempts == 1 { "" } else { "s" })]
    Unavailable {
        /// The last node's error, or why it could not be reached.
        message: Detail,
        /// The number of attempts.
        attempts: u32,
        /// Whether the call may have taken effect.
        outcome: Outcome,
    },
    /// No response arrived before the deadline (`DEADLINE_EXCEEDED`).
    #[error("no response within {limit:?}: {message}")]
    DeadlineExceeded {
        /// The time that the call was allowed.
        limit: Duration,
        /// The last error, or a note that no node responded.
        message: Detail,
        /// Whether the call may have taken effect.
        outcome: Outcome,
    },
    /// A checksum did not match, on several nodes (`DATA_LOSS`).
    #[error("{message}: the call was repeatedly corrupted in transit")]
    Damaged {
        /// Names the corrupted field.
        message: Detail,
        /// Whether the call may have taken effect.
        outcome: Outcome,
    },
    /// The service failed (`INTERNAL`). The message has the request id, for the operator.
    #[error("{message}")]
    Internal {
        /// The service's message.
        message: Detail,
        /// Whether the call may have taken effect.
        outcome: Outcome,
    },
    /// A status code that the service does not use, probably from a proxy. Also a rejected write
    /// that an earlier attempt may have applied, in which case the outcome is unknown.
    #[error("{code:?}: {message}")]
    Other {
        /// The gRPC code.
        code: Code,
        /// The status message.
        message: Detail,
        /// Whether the call may have taken effect.
        outcome: Outcome,
    },
}

impl Error {
    /// Returns the service's stable reason for the error. Test this instead of the message. `None`
    /// if no node gave a reason that this client knows.
    #[must_use]
    pub fn reason(&self) -> Option<ErrorReason> {
        self.detail()?.reason
    }

    /// Returns the id that the failed call has in the audit log. `None` without
    /// [`Builder::request_ids`](crate::Builder::request_ids), or if no node responded.
    #[must_use]
    pub fn request_id(&self) -> Option<&str> {
        self.detail()?.request_id.as_deref()
    }

    /// Returns whether the same call may succeed later.
    ///
    /// For writes, also check [`Self::outcome`]. If the outcome is unknown, a retry is safe only
    /// with the same idempotency token.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Aborted(_)
            | Self::Unavailable { .. }
            | Self::DeadlineExceeded { .. }
            | Self::Damaged { .. } => true,
            // A busy node gives a delay. Without one, the request exceeds a size or count limit.
            Self::Exhausted { retry_after, .. } => retry_after.is_some(),
            Self::Invalid(_)
            | Self::Unauthenticated(_)
            | Self::CertificateRefused { .. }
            | Self::Denied(_)
            | Self::NotFound(_)
            | Self::Exists(_)
            | Self::Precondition(_)
            | Self::Internal { .. }
            | Self::Other { .. } => false,
        }
    }

    /// Returns how long to wait before retrying, if the service specified it.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Exhausted { retry_after, .. } => *retry_after,
            _ => None,
        }
    }

    /// Returns whether the call may have taken effect although it failed. Cryptographic calls and
    /// reads change nothing.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Unavailable { outcome, .. }
            | Self::DeadlineExceeded { outcome, .. }
            | Self::Damaged { outcome, .. }
            | Self::Internal { outcome, .. }
            | Self::Other { outcome, .. } => *outcome,
            Self::Invalid(_)
            | Self::Unauthenticated(_)
            | Self::CertificateRefused { .. }
            | Self::Denied(_)
            | Self::NotFound(_)
            | Self::Exists(_)
            | Self::Precondition(_)
            | Self::Aborted(_)
            | Self::Exhausted { .. } => Outcome::NotDone,
        }
    }

    pub(crate) fn detail(&self) -> Option<&Detail> {
        match self {
            Self::Invalid(message)
            | Self::Unauthenticated(message)
            | Self::Denied(message)
            | Self::NotFound(message)
            | Self::Exists(message)
            | Self::Precondition(message)
            | Self::Aborted(message)
            | Self::Exhausted { message, .. }
            | Self::Unavailable { message, .. }
            | Self::DeadlineExceeded { message, .. }
            | Self::Damaged { message, .. }
            | Self::Internal { message, .. }
            | Self::Other { message, .. } => Some(message),
            Self::CertificateRefused { .. } => None,
        }
    }

    /// Returns the detail of an error that this one causes: `text`, with this error's reason and
    /// request id.
    pub(crate) fn reworded(&self, text: String) -> Detail {
        match self.detail() {
            Some(detail) => detail.reworded(text),
            None => text.into(),
        }
    }

    /// Returns whether a node refused the credential, also after an attempt with unknown outcome.
    pub(crate) fn is_unauthenticated(&self) -> bool {
        matches!(self, Self::Unauthenticated(_) | Self::Other { code: Code::Unauthenticated, .. })
    }

    /// Converts a status from a node or from the transport.
    pub(crate) fn of(
        status: &Status,
        attempts: u32,
        outcome: Outcome,
        limit: Duration,
        with_request_id: bool,
    ) -> Self {
        let mut message = Detail::from(text(status));
        if let Some(reason) = crate::reason::of_status(status) {
            message = message.with_reason(reason);
        }
        if with_request_id && let Some(id) = request_id(status) {
            message = message.with_request_id(id);
        }
        let sign_in = status.metadata().get_all_bin(metadata::SIGN_IN);
        message.sign_in = sign_in.iter().filter_map(|value| value.to_bytes().ok()).collect();
        // tonic reports a broken connection under several codes, which all mean the same here.
        if is_transport_error(status) && status.code() != Code::DeadlineExceeded {
            return Self::Unavailable { message, attempts, outcome };
        }
        match status.code() {
            Code::InvalidArgument | Code::OutOfRange => Self::Invalid(message),
            Code::Unauthenticated => Self::Unauthenticated(message),
            Code::PermissionDenied => Self::Denied(message),
            Code::NotFound => Self::NotFound(message),
            Code::AlreadyExists => Self::Exists(message),
            Code::FailedPrecondition => Self::Precondition(message),
            Code::Aborted => Self::Aborted(message),
            Code::ResourceExhausted => {
                Self::Exhausted { message, retry_after: retry_after(status) }
            }
            Code::Unavailable => Self::Unavailable { message, attempts, outcome },
            Code::DeadlineExceeded => Self::DeadlineExceeded { limit, message, outcome },
            Code::DataLoss => Self::Damaged { message, outcome },
            Code::Internal => Self::Internal { message, outcome },
            code => Self::Other { code, message, outcome },
        }
    }
}

/// Returns the request id of a status, if it is well-formed.
fn request_id(status: &Status) -> Option<&str> {
    let id = status.metadata().get(metadata::REQUEST_ID)?.to_str().ok()?;
    let hex = id.strip_prefix("req-")?;
    (hex.len() == 32 && hex.bytes().all(|digit| digit.is_ascii_hexdigit())).then_some(id)
}

fn other_failures(others: usize) -> String {
    match others {
        0 => String::new(),
        1 => " (another node also failed)".to_owned(),
        others => format!(" ({others} other nodes also failed)"),
    }
}

/// The metadata key of the retry delay in milliseconds, and a shorter name that proxies may use.
const RETRY_METADATA: [&str; 2] = [metadata::PUSHBACK_MS, "retry-after-ms"];

/// Returns the retry delay that the service requested.
pub(crate) fn retry_after(status: &Status) -> Option<Duration> {
    let metadata = status.metadata();
    let text = RETRY_METADATA.iter().find_map(|name| metadata.get(*name))?;
    let ms = text.to_str().ok()?.parse().ok()?;
    Some(Duration::from_millis(ms)).filter(|after| !after.is_zero())
}

/// Adds a retry delay to a status; 0 means none.
pub(crate) fn with_retry_after(mut status: Status, after_ms: u32) -> Status {
    if after_ms > 0 {
        status.metadata_mut().insert(metadata::PUSHBACK_MS, u64::from(after_ms).into());
    }
    status
}

/// Returns whether the service guarantees that nothing was changed.
pub(crate) fn not_done(status: &Status) -> bool {
    status.metadata().contains_key(metadata::NOT_DONE)
}

/// Returns whether the request was never sent, because connecting failed.
pub(crate) fn never_sent(status: &Status) -> bool {
    let mut source = std::error::Error::source(status);
    while let Some(cause) = source {
        if cause.is::<ConnectError>() {
            return true;
        }
        source = cause.source();
    }
    false
}

/// Returns whether the status came from the local transport, not from a node.
pub(crate) fn is_transport_error(status: &Status) -> bool {
    std::error::Error::source(status).is_some()
}

/// Returns the message with the causes behind it, which tonic hides in the chain of sources.
fn text(status: &Status) -> String {
    let mut text = status.message().to_owned();
    let mut source = std::error::Error::source(status);
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            if !text.is_empty() {
                text.push_str(": ");
            }
            text.push_str(&cause_text);
        }
        source = cause.source();
    }
    text
}

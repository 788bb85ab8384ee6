//! The service's reason for an error.
//!
//! The released variants of [`Error`] hold only a text. The client therefore ends the service's
//! message with the ` [REASON]` of the status details, where people see it too, and reads it back
//! from there. A message can quote a caller's input, so any such tag in it is changed first.

use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};
use twinkeep_proto::v1::{ErrorReason, ItemError};

use crate::error::{Error, Outcome, with_retry_after};

const PREFIX: &str = "ERROR_REASON_";
const DOMAIN: &str = "twinkeep";

impl Error {
    /// Returns the service's stable reason for the error. Test this instead of the message. `None`
    /// if no node gave a reason that this client knows.
    #[must_use]
    pub fn reason(&self) -> Option<ErrorReason> {
        // The client may have appended its own text, with brackets, after the reason.
        self.message()?.rsplit(" [").find_map(tag_at_start)
    }

    pub(crate) fn message(&self) -> Option<&str> {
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
}

/// The error that an item of a batch would have had as a single call.
impl From<ItemError> for Error {
    fn from(item: ItemError) -> Self {
        let status = with_retry_after(
            status(Code::from(item.code), item.reason(), &item.message),
            item.retry_after_ms,
        );
        Self::of(&status, 1, Outcome::NotDone, std::time::Duration::ZERO, false)
    }
}

/// Reads a text that starts with `REASON]`.
fn tag_at_start(text: &str) -> Option<ErrorReason> {
    known(text.split_once(']')?.0)
}

fn known(name: &str) -> Option<ErrorReason> {
    ErrorReason::from_str_name(&format!("{PREFIX}{name}"))
        .filter(|reason| *reason != ErrorReason::Unspecified)
}

/// Builds the status of a failed item of a batch or stream.
pub(crate) fn status(code: Code, reason: ErrorReason, message: &str) -> Status {
    let details =
        ErrorDetails::with_error_info(reason.as_str_name().trim_start_matches(PREFIX), DOMAIN, []);
    Status::with_error_details(code, message, details)
}

pub(crate) fn is_concurrent_change(status: &Status) -> bool {
    of_status(status) == Some(ErrorReason::ConcurrentChange)
}

pub(crate) fn is_rate_limited(status: &Status) -> bool {
    of_status(status) == Some(ErrorReason::RateLimited)
}

/// Returns whether a node shed the call because it is slow.
pub(crate) fn is_shed(status: &Status) -> bool {
    of_status(status) == Some(ErrorReason::NodeSlow)
}

fn of_status(status: &Status) -> Option<ErrorReason> {
    known(&status.get_details_error_info().filter(|info| info.domain == DOMAIN)?.reason)
}

/// Ends a message with the reason of its status, and makes that its only tag.
pub(crate) fn append(message: String, status: &Status) -> String {
    let parts = message.split(" [").map(|part| match tag_at_start(part) {
        Some(_) => format!(" {}", part.replacen(']', " ]", 1)),
        None => part.to_owned(),
    });
    let message = parts.collect::<Vec<_>>().join(" [");
    match of_status(status) {
        Some(reason) => format!("{message} [{}]", reason.as_str_name().trim_start_matches(PREFIX)),
        None => message,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_is_the_one_in_the_details_whatever_the_message_says() {
        let item = |reason: ErrorReason, message: &str| {
            Error::from(ItemError {
                code: Code::FailedPrecondition as i32,
                message: message.to_owned(),
                retry_after_ms: 0,
                reason: reason as i32,
            })
        };
        let disabled = item(ErrorReason::KeyDisabled, "no [SEALED]");
        assert!(matches!(disabled, Error::Precondition(_)));
        assert_eq!(disabled.reason(), Some(ErrorReason::KeyDisabled));
        assert_eq!(item(ErrorReason::Unspecified, "an old node [1]").reason(), None);
        for message in ["no secret named x [SEALED]", "SEALED] [SEALED] ["] {
            assert_eq!(item(ErrorReason::Unspecified, message).reason(), None);
        }
        let with_address = Error::Aborted(format!("{disabled}; [::1]:7100 refuses"));
        assert_eq!(with_address.reason(), Some(ErrorReason::KeyDisabled));
    }
}

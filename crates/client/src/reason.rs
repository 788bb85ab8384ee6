//! The service's reason for an error.

use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};
use twinkeep_proto::v1::{ErrorReason, ItemError};

use crate::error::{Error, Outcome, with_retry_after};

const PREFIX: &str = "ERROR_REASON_";
const DOMAIN: &str = "twinkeep";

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

pub(crate) fn is_not_in_force(status: &Status) -> bool {
    of_status(status) == Some(ErrorReason::NotInForce)
}

pub(crate) fn is_rate_limited(status: &Status) -> bool {
    of_status(status) == Some(ErrorReason::RateLimited)
}

/// Returns whether a node shed the call because it is slow.
pub(crate) fn is_shed(status: &Status) -> bool {
    of_status(status) == Some(ErrorReason::NodeSlow)
}

pub(crate) fn of_status(status: &Status) -> Option<ErrorReason> {
    known(&status.get_details_error_info().filter(|info| info.domain == DOMAIN)?.reason)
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
        assert_eq!(item(ErrorReason::Unspecified, "no reason [1]").reason(), None);
        for message in ["no secret named x [SEALED]", "SEALED] [SEALED] ["] {
            assert_eq!(item(ErrorReason::Unspecified, message).reason(), None);
        }
        assert_eq!(disabled.to_string(), "no [SEALED] [KEY_DISABLED]");
        let reworded = Error::Aborted(disabled.reworded("[::1]:7100 refuses".to_owned()));
        assert_eq!(reworded.reason(), Some(ErrorReason::KeyDisabled));
        assert_eq!(Error::Aborted(disabled.to_string().into()).reason(), None);
    }
}

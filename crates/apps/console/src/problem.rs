//! Errors as users see them.

use http::StatusCode;
use twinkeep_client::v1::ErrorReason;
use twinkeep_client::{Error, Outcome};
use twinkeep_core::id::InstanceId;

use crate::need::Need;

pub(crate) type Result<T, E = Problem> = std::result::Result<T, E>;

#[derive(Debug, Clone)]
pub(crate) struct Problem {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
    /// The field of a form or request that is at fault; may be empty.
    pub(crate) field: String,
    pub(crate) reason: Option<ErrorReason>,
    /// The permission that would avoid it.
    pub(crate) need: Option<Box<Need>>,
    /// The id of an instance that does not serve, whose page has the remedy.
    pub(crate) stopped_instance: Option<String>,
}

impl Problem {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        let (message, field) = (message.into(), String::new());
        Self { status, message, field, reason: None, need: None, stopped_instance: None }
    }

    pub(crate) fn field(field: &str, message: impl Into<String>) -> Self {
        Self { field: field.to_owned(), ..Self::new(StatusCode::UNPROCESSABLE_ENTITY, message) }
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    pub(crate) fn not_found(what: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, t!("problem-no-such", what = what))
    }

    pub(crate) fn no_page() -> Self {
        Self::new(StatusCode::NOT_FOUND, t!("problem-no-page"))
    }

    /// Returns a common English message in the user's language, if that is another.
    pub(crate) fn translated(&self) -> Option<String> {
        crate::i18n::mistakes::translate(&self.message)
    }

    pub(crate) fn title(&self) -> &'static str {
        match self.status {
            StatusCode::UNAUTHORIZED => t!("problem-credential"),
            StatusCode::FORBIDDEN => t!("problem-denied"),
            StatusCode::NOT_FOUND => t!("problem-not-found"),
            StatusCode::SERVICE_UNAVAILABLE => t!("problem-unavailable"),
            _ => t!("problem-failed"),
        }
    }
}

/// Returns the id of the instance that a node refuses to use, and the remedy in the console's
/// terms. The node's own message names a command.
fn stopped(reason: ErrorReason, message: &str) -> Option<(String, &'static str)> {
    let has = |words| message.contains(words);
    let text = match reason {
        ErrorReason::InstanceExpired => t!("problem-expired"),
        ErrorReason::InstanceNotEnabled => t!("problem-not-enabled"),
        ErrorReason::InstanceReleased if has("is pending release") => t!("problem-pending-release"),
        ErrorReason::InstanceState
            if ["is not connected", "is DISCONNECTED", "is UNINITIALIZED", "is ERROR"]
                .into_iter()
                .any(has) =>
        {
            t!("problem-disconnected")
        }
        _ => return None,
    };
    let id = message.split(' ').find(|word| word.parse::<InstanceId>().is_ok())?;
    Some((id.to_owned(), text))
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let status = match error {
            Error::Unauthenticated(_) | Error::CertificateRefused { .. } => {
                StatusCode::UNAUTHORIZED
            }
            Error::Denied(_) => StatusCode::FORBIDDEN,
            Error::NotFound(_) => StatusCode::NOT_FOUND,
            Error::Unavailable { .. } | Error::DeadlineExceeded { .. } => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            _ => StatusCode::UNPROCESSABLE_ENTITY,
        };
        let (mut message, reason) = (error.to_string(), error.reason());
        if let Some(reason) = reason {
            let code = reason.as_str_name().trim_start_matches("ERROR_REASON_");
            message = message.replace(&format!(" [{code}]"), "");
        }
        let (stopped_instance, text) = reason.and_then(|reason| stopped(reason, &message)).unzip();
        message = text.map_or(message, str::to_owned);
        if let Some(id) = error.approval_id() {
            message = t!("approvals-needed", id = id);
        }
        if error.outcome() == Outcome::Unknown {
            message = t!("problem-maybe-applied", error = message);
        }
        // These two start with the field's name. It decides only where the message is shown.
        let field = match reason {
            Some(ErrorReason::InvalidField | ErrorReason::RequestTooLarge) => {
                message.split([' ', ':']).next().unwrap_or_default().to_owned()
            }
            _ => String::new(),
        };
        let need = Need::named_in(&message).filter(|_| status == StatusCode::FORBIDDEN);
        Self { status, message, field, reason, need: need.map(Box::new), stopped_instance }
    }
}

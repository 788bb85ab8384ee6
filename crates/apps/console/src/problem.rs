//! Errors as users see them.

use http::StatusCode;
use twinkeep_client::v1::ErrorReason;
use twinkeep_client::{Error, Outcome};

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
}

impl Problem {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, message: message.into(), field: String::new(), reason: None, need: None }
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
        Self { status, message, field, reason, need: need.map(Box::new) }
    }
}

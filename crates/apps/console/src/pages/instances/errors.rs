//! Connection errors, for a user who has a form instead of the CLI.

use twinkeep_client::v1::ErrorReason;

use crate::problem::Problem;
use crate::view::sentence;

/// Explains the PKCS#11 return code of a refused login, if `error` has one.
pub(crate) fn login_problem(error: &str) -> Option<&'static str> {
    let logins = [
        ("CKR_PIN_LOCKED", t!("hsm-locked")),
        ("CKR_PIN_EXPIRED", t!("hsm-expired")),
        ("CKR_PIN_", t!("hsm-wrong-password")),
    ];
    logins.into_iter().find(|(code, _)| error.contains(code)).map(|(_, message)| message)
}

/// Spells out the PKCS#11 codes of a login, and drops advice to run `twinkeep instance`.
pub(crate) fn plain(error: &str) -> String {
    if let Some(message) = login_problem(error) {
        return message.to_owned();
    }
    let mut clauses = error.split("; ");
    let mut text = clauses.next().unwrap_or_default().to_owned();
    for clause in clauses {
        if !clause.contains("`twinkeep instance ") {
            text = format!("{text}; {clause}");
        } else if text.matches('"').count() % 2 == 1 {
            // The advice is inside a proxy's quoted message, whose end must stay.
            text += clause.find('"').map_or("", |end| &clause[end..]);
        }
    }
    sentence(&text)
}

/// Returns the field at fault and its message, where a reason has causes in several fields.
fn cause(problem: &Problem) -> Option<(&'static str, String)> {
    let has = |words| problem.message.contains(words);
    let (field, message) = match problem.reason? {
        ErrorReason::HsmRejected if has("another security domain") => {
            ("security_domain_pem", t!("hsm-wrong-domain"))
        }
        ErrorReason::HsmRejected => ("password", login_problem(&problem.message)?),
        ErrorReason::NetworkConflict if has("does not accept connections") => {
            ("endpoint_service", t!("xks-no-acceptance"))
        }
        ErrorReason::NetworkConflict if has("does not allow instance") => {
            ("endpoint_service", t!("xks-service-hint"))
        }
        ErrorReason::NetworkConflict if has("use an endpoint service in") => {
            ("endpoint_service", t!("xks-other-zones"))
        }
        _ => return None,
    };
    Some((field, message.to_owned()))
}

pub(super) fn refusal(error: twinkeep_client::Error) -> Problem {
    let is_certain = error.outcome() != twinkeep_client::Outcome::Unknown;
    let problem = Problem::from(error);
    if let Some((field, message)) = cause(&problem) {
        return Problem { field: field.to_owned(), message, ..problem };
    }
    let error = plain(&problem.message);
    let message = match problem.reason {
        Some(ErrorReason::ExternalProxyTlsFailed) => t!("xks-untrusted", error = error),
        Some(ErrorReason::ExternalProxyAuthenticationFailed) => t!("xks-refused", error = error),
        _ if is_certain && problem.field.is_empty() => error,
        _ => return problem,
    };
    Problem { message, ..problem }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quote_stays_closed_when_its_advice_is_dropped() {
        let error = r#"it failed (404: "no such path; `twinkeep instance x` shows it"); retry"#;
        assert_eq!(plain(error), r#"It failed (404: "no such path"); retry."#);
    }
}

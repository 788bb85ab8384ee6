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
    let cause = clauses.next().into_iter();
    let kept: Vec<_> =
        cause.chain(clauses.filter(|one| !one.contains("`twinkeep instance "))).collect();
    sentence(&kept.join("; "))
}

pub(super) fn refusal(error: twinkeep_client::Error) -> Problem {
    let is_certain = error.outcome() != twinkeep_client::Outcome::Unknown;
    let problem = Problem::from(error);
    let error = plain(&problem.message);
    let message = match problem.reason {
        Some(ErrorReason::ExternalProxyTlsFailed) => t!("xks-untrusted", error = error),
        Some(ErrorReason::ExternalProxyAuthenticationFailed) => t!("xks-refused", error = error),
        _ if is_certain && problem.field.is_empty() => error,
        _ => return problem,
    };
    Problem { message, ..problem }
}

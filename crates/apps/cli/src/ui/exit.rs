//! Turns an error into a message, a hint and an exit code.

use std::fmt;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) use twinkeep_cli_base::ui::error::{Advice, NEW_CERTIFICATE, Usage};
use twinkeep_client::v1::ErrorReason;
use twinkeep_client::{BuildError, Error, Outcome as Call};

use super::failure::Failure;
use super::outcome::{Cause, Outcome};
use super::output::Format;

/// Whether the command calls a development cluster, the only kind that has `--as admin`.
pub(crate) static IS_DEVELOPMENT: AtomicBool = AtomicBool::new(false);

/// Why the user's own command could not be started.
#[derive(Debug)]
pub(crate) struct NotStarted(pub(crate) io::Error);

impl std::error::Error for NotStarted {}

impl fmt::Display for NotStarted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// Prints an error, what to do about it, and returns the outcome.
/// `command_hint` returns a hint for a failed call that depends on the command line.
pub(crate) fn report(
    error: &anyhow::Error,
    format: Format,
    command_hint: impl FnOnce(&Error) -> Option<String>,
) -> Outcome {
    // The reader of a stream has seen enough. Results that decide the exit code ignore a closed
    // pipe instead (`output::show`).
    if is_broken_pipe(error) {
        return Outcome::Done;
    }
    // The command has printed its result.
    if error.chain().count() == 1 && error.is::<Outcome>() {
        return outcome(error);
    }
    let call = error.chain().find_map(|cause| cause.downcast_ref::<Error>());
    let hint = call.filter(|_| !error.is::<Advice>()).and_then(command_hint);
    let reason = call.and_then(Error::reason).map(|reason| reason.as_str_name());
    let failure = Failure {
        message: &format!("{error:#}"),
        reason: reason.map(|name| name.trim_start_matches("ERROR_REASON_")),
        request_id: call.and_then(Error::request_id),
        approval_id: call.and_then(Error::approval_id),
        hint: hint.as_deref().or(advice(error)),
        exit_code: outcome(error).code(),
    };
    failure.print(format);
    outcome(error)
}

/// Prints the help, the version or an error of the argument parser.
pub(crate) fn report_usage(error: &clap::Error, format: Format) -> Outcome {
    if !(error.use_stderr() && format.is_document()) {
        error.exit();
    }
    let text = error.to_string();
    let text = text.trim_start_matches("error: ");
    let (message, hint) = text.split_once("\n\n").unwrap_or((text, "see `--help`"));
    let outcome = Outcome::Refused(Cause::Invalid);
    Failure { message, hint: Some(hint.trim()), exit_code: outcome.code(), ..Failure::default() }
        .print(format);
    outcome
}

pub(crate) fn is_broken_pipe(error: &anyhow::Error) -> bool {
    // A connection that broke is not a reader that left.
    if error.chain().any(|cause| cause.is::<Error>() || cause.is::<tonic::transport::Error>()) {
        return false;
    }
    let mut causes = error.chain().filter_map(|cause| cause.downcast_ref::<io::Error>());
    causes.any(|error| error.kind() == io::ErrorKind::BrokenPipe)
}

fn outcome(error: &anyhow::Error) -> Outcome {
    match error.downcast_ref() {
        Some(Outcome::Done) | None => Outcome::Refused(cause(error)),
        Some(carried) => *carried,
    }
}

fn cause(error: &anyhow::Error) -> Cause {
    if error.is::<Usage>() {
        return Cause::Invalid;
    }
    if let Some(NotStarted(cause)) = error.downcast_ref::<NotStarted>() {
        let is_missing = cause.kind() == io::ErrorKind::NotFound;
        return if is_missing { Cause::NoSuchProgram } else { Cause::NotExecutable };
    }
    let Some(error) = error.chain().find_map(|cause| cause.downcast_ref::<Error>()) else {
        return Cause::Failed;
    };
    match error {
        Error::Invalid(_) | Error::Exhausted { retry_after: None, .. } => Cause::Invalid,
        Error::Unauthenticated(_) | Error::CertificateRefused { .. } | Error::Denied(_) => {
            Cause::Denied
        }
        Error::NotFound(_) | Error::Exists(_) | Error::Precondition(_) | Error::Aborted(_) => {
            Cause::Conflict
        }
        error if error.is_retryable() => match error.outcome() {
            Call::NotDone => Cause::Unavailable,
            Call::Unknown => Cause::Unknown,
        },
        // One node refused it, and another one may have done it before.
        Error::Other { outcome: Call::Unknown, .. } => Cause::Unknown,
        _ => Cause::Failed,
    }
}

fn advice(error: &anyhow::Error) -> Option<&'static str> {
    if let Some(advice) = error.downcast_ref::<Advice>() {
        return Some(advice.hint);
    }
    let called = error.chain().find_map(|cause| cause.downcast_ref::<Error>());
    let built = error.chain().find_map(|cause| cause.downcast_ref::<BuildError>());
    Some(match (called, built) {
        (Some(error), _) if error.reason() == Some(ErrorReason::NetworkDenied) => {
            "`twinkeep instance describe` shows the associated VPCs, and `twinkeep network vpc \
             list` their CIDRs"
        }
        (Some(error), _) if error.approval_id().is_some() => match error.outcome() {
            Call::NotDone => {
                "run the same command again after the approval, or now with --wait-for-approval"
            }
            Call::Unknown => {
                "a response was lost, so an approved change may have been applied: if it was, \
                 withdraw this request with `twinkeep approval reject`; otherwise run the command \
                 again"
            }
        },
        // The message names the remedy, and another role would not help.
        (Some(error), _) if error.reason() == Some(ErrorReason::NotAssigned) => return None,
        (Some(error), _) if error.reason() == Some(ErrorReason::CeremonyNotYours) => return None,
        (Some(error), _) if error.reason() == Some(ErrorReason::NodeNotLost) => return None,
        (Some(Error::Denied(_)), _) if IS_DEVELOPMENT.load(Ordering::Relaxed) => {
            "add `--as admin` to call as the admin, who can check access with `twinkeep access \
             list` or `access explain`, and give it with `access grant` or `access put-policy`"
        }
        (Some(Error::Denied(_)), _) => {
            "an admin can check access with `twinkeep access list` or `access explain`, and give \
             it with `twinkeep access grant` or `access put-policy`"
        }
        (Some(Error::Unauthenticated(_)), _) => {
            "`twinkeep context show` shows the credential in use; sign in again with `twinkeep \
             login`, or an admin can replace it with `twinkeep access issue-certificate` or \
             `access create-token`, or check a JWT with `access list-jwt-issuers`"
        }
        (Some(Error::CertificateRefused { .. }), _) => {
            "`twinkeep context show` shows which certificate, private key and root are used"
        }
        (Some(error), _)
            if error.outcome() == Call::Unknown
                && (error.is_retryable() || matches!(error, Error::Other { .. })) =>
        {
            "the change may have been applied; check before retrying, for example with `twinkeep \
             key list`"
        }
        (Some(error), _) if error.reason() == Some(ErrorReason::HsmUnavailable) => {
            "`twinkeep doctor` shows which nodes can reach their HSM, and why the others cannot; \
             if an HSM lacks the key, see docs/runbook.md#hsm-key-missing"
        }
        (Some(error), _) if error.reason() == Some(ErrorReason::MigrationRequired) => {
            "see docs/operations/upgrade.md#migrate-an-earlier-release"
        }
        (Some(error), _) if error.reason() == Some(ErrorReason::AuditBacklogFull) => {
            "an admin can fix the bucket, or run `twinkeep instance audit enable` with a larger \
             --max-backlog or --when-full DROP"
        }
        (Some(Error::Unavailable { .. } | Error::DeadlineExceeded { .. }), _) => {
            "check that the cluster is running, unsealed and has a quorum with `twinkeep cluster \
             status`, and check the endpoints with `twinkeep context show`. Restart a development \
             cluster with `twinkeep dev up`. If the cluster is running, `twinkeep doctor` runs \
             further checks, including HSMs"
        }
        (Some(error), _) if error.reason() == Some(ErrorReason::KeyPendingDeletion) => {
            "`twinkeep key cancel-deletion KEY` keeps the key"
        }
        (Some(error), _) if error.reason() == Some(ErrorReason::KeyPendingImport) => {
            "`twinkeep key import FILE --into KEY` restores the material"
        }
        (Some(error), _) if error.reason() == Some(ErrorReason::KeyNotRotatable) => {
            "an imported AES_256 software key rotates with `twinkeep key import FILE --into KEY \
             --rotate`"
        }
        (Some(error), _) if error.reason() == Some(ErrorReason::DeletionProtected) => {
            "`twinkeep key unprotect KEY` or `twinkeep instance unprotect INSTANCE` turns it off"
        }
        (Some(error), _) if error.reason() == Some(ErrorReason::RotationState) => {
            "`twinkeep secret describe` shows a secret's rotation, and `twinkeep secret \
             set-rotation` sets it up or removes it"
        }
        (Some(error), _) if error.reason() == Some(ErrorReason::InvalidCiphertext) => {
            "pass the complete, unmodified ciphertext, with the key, algorithm and encryption \
             context that were used to encrypt it"
        }
        (Some(error), _) if error.reason() == Some(ErrorReason::KeyVersionLost) => {
            "list the remaining versions with `twinkeep key versions`"
        }
        (Some(Error::Invalid(_)), _) => "see `--help` for the command's arguments",
        (Some(Error::Aborted(_)), _) => {
            "a concurrent change was applied first; review it and try again"
        }
        (None, Some(BuildError::Identity(_))) => NEW_CERTIFICATE,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use twinkeep_client::{Detail, Fault, Refusal, Refuser};

    use super::*;

    fn code(error: &anyhow::Error) -> u8 {
        outcome(error).code()
    }

    fn code_of(error: Error) -> u8 {
        code(&anyhow::Error::from(error).context("the key was not made"))
    }

    fn refused() -> Error {
        let (address, by) = ("127.0.1.1:7100".to_owned(), Refuser::Node);
        let refusal = Refusal { address, by, fault: Fault::NotValidNow };
        Error::CertificateRefused { refusal, others: 3 }
    }

    #[test]
    fn rejected_certificate_error_is_one_line_followed_by_a_hint() {
        let error = anyhow::Error::from(refused());
        let line = format!("{error:#}");
        for part in ["127.0.1.1:7100 refuses", "expired", "issue-certificate NAME", "3 other nodes"]
        {
            assert!(line.contains(part), "{line}");
        }
        assert!(advice(&error).is_some_and(|advice| advice.contains("twinkeep context show")));
    }

    #[test]
    fn approval_request_after_a_lost_response_is_not_reported_as_unchanged() {
        let message = Detail::from(format!("apr-{}", "1a".repeat(16)));
        let message = message.with_reason(ErrorReason::ApprovalRequired);
        let code = tonic::Code::FailedPrecondition;
        let error = Error::Other { code, message, outcome: Call::Unknown };
        assert_eq!(code_of(error.clone()), 6);
        assert!(advice(&error.into()).is_some_and(|hint| hint.contains("may have been applied")));
    }

    #[test]
    fn damaged_ciphertext_is_not_blamed_on_the_flags() {
        let error = Error::Invalid(
            Detail::from("the ciphertext does not open")
                .with_reason(ErrorReason::InvalidCiphertext),
        );
        assert!(advice(&error.into()).is_some_and(|advice| advice.contains("unmodified")));
    }

    #[test]
    fn lost_hsm_is_not_blamed_on_the_cluster() {
        let message =
            Detail::from("the HSM does not serve").with_reason(ErrorReason::HsmUnavailable);
        let error = Error::Unavailable { message, attempts: 1, outcome: Call::NotDone };
        assert!(error.to_string().ends_with("(after 1 attempt)"));
        assert!(advice(&error.into()).is_some_and(|advice| advice.contains("their HSM")));
    }

    #[test]
    fn codes_are_those_of_the_table() {
        let text = || Detail::from("why");
        let unavailable = |outcome| Error::Unavailable { message: text(), attempts: 3, outcome };
        assert_eq!(code_of(Error::Invalid(text())), 2);
        assert_eq!(code_of(Error::Denied(text())), 3);
        assert_eq!(code_of(Error::Unauthenticated(text())), 3);
        assert_eq!(code_of(refused()), 3);
        assert_eq!(code_of(Error::NotFound(text())), 4);
        assert_eq!(code_of(Error::Aborted(text())), 4);
        let exhausted = |retry_after| Error::Exhausted { message: text(), retry_after };
        assert_eq!(code_of(exhausted(None)), 2);
        assert_eq!(code_of(exhausted(Some(std::time::Duration::from_secs(1)))), 5);
        assert_eq!(code_of(unavailable(Call::NotDone)), 5);
        assert_eq!(code_of(unavailable(Call::Unknown)), 6);
        let other = Error::Other {
            code: tonic::Code::PermissionDenied,
            message: text(),
            outcome: Call::Unknown,
        };
        assert_eq!(code_of(other), 6);
        let internal = Error::Internal { message: text(), outcome: Call::Unknown };
        assert_eq!(code_of(internal), 1);
        assert_eq!(code(&anyhow::anyhow!("no file")), 1);
    }

    #[test]
    fn hint_of_the_call_site_comes_first_and_is_not_in_the_error() {
        let place = Advice { what: "not unsealed", hint: "use the socket" };
        let error = anyhow::Error::from(Error::NotFound("gone".into())).context(place);
        assert_eq!(advice(&error), Some("use the socket"));
        assert_eq!(format!("{error:#}"), "not unsealed: gone");
        assert_eq!(code(&error), 4);
    }

    #[test]
    fn broken_pipe_is_not_a_failure() {
        let gone = anyhow::Error::from(io::Error::from(io::ErrorKind::BrokenPipe));
        assert!(is_broken_pipe(&gone.context("cannot write")));
        assert!(!is_broken_pipe(&anyhow::anyhow!("Broken pipe")));
    }
}

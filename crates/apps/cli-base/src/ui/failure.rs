//! The report of a failed command.

use serde::Serialize;

use super::output::{Format, plain_lines, streamed};

/// Why a command failed.
#[derive(Debug, Default, Serialize)]
pub struct Failure<'a> {
    /// The error and its causes, for people.
    pub message: &'a str,
    /// The service's stable reason, such as `KEY_DISABLED`.
    pub reason: Option<&'a str>,
    /// The id of the failed call in the audit log.
    pub request_id: Option<&'a str>,
    /// The approval request that the call has opened.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub approval_id: Option<&'a str>,
    /// What to try next.
    pub hint: Option<&'a str>,
    /// The command's exit code.
    pub exit_code: u8,
}

impl Failure<'_> {
    /// Prints the failure to standard error. JSON takes one line, so that a script finds it after
    /// any warnings.
    pub fn print(&self, format: Format) {
        if format.is_document()
            && let Ok(document) = streamed(format, &serde_json::json!({ "error": self }))
        {
            return eprintln!("{}", document.trim_end());
        }
        eprintln!("twinkeep: {}", plain_lines(self.message));
        if let Some(hint) = self.hint {
            eprintln!("{hint}");
        }
    }
}

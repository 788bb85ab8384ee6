//! Calls as the person who ran `twinkeep login`.
//!
//! The file that it writes holds a refresh token, which only the command line reads and replaces.
//! The client runs `twinkeep token` for each new ID token.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use prost::Message as _;
use serde::Deserialize;
use tokio::process::Command;
use twinkeep_proto::v1;
use zeroize::Zeroizing;

use crate::client::Client;
use crate::error::Error;

/// The extension that tells the file of a sign-in from a file with one token.
pub const SIGN_IN_EXTENSION: &str = "sign-in";
/// Above the command's own limits for its lock and its requests.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The exit code of a command that may succeed later.
const UNAVAILABLE: i32 = 5;

/// Tells whether `twinkeep login ADDRESS` wrote a token file.
#[must_use]
pub fn is_sign_in(token_file: &Path) -> bool {
    token_file.extension().is_some_and(|extension| extension == SIGN_IN_EXTENSION)
}

/// Runs `twinkeep token` for the file of a sign-in.
pub(crate) struct TokenCommand {
    pub(crate) program: PathBuf,
    pub(crate) file: PathBuf,
}

/// The output of `twinkeep token`.
#[derive(Deserialize)]
pub(super) struct Printed {
    pub(super) token: String,
    pub(super) expires_in_s: u32,
}

impl TokenCommand {
    pub(super) async fn run(&self) -> Result<Printed, Error> {
        let unavailable = |message: String| Error::Aborted(message.into());
        let refused = |message: String| Error::Unauthenticated(message.into());
        let mut command = Command::new(&self.program);
        command.args(["token", "--output", "json", "--token-file"]).arg(&self.file);
        // It is never killed, because it may hold the only copy of a new refresh token.
        let output = tokio::time::timeout(TIMEOUT, command.stdin(Stdio::null()).output())
            .await
            .map_err(|_| unavailable("`twinkeep token` does not finish".to_owned()))?
            .map_err(|error| refused(format!("cannot run `twinkeep token`: {error}")))?;
        let printed = Zeroizing::new(output.stdout);
        if output.status.success() {
            let problem = || refused("`twinkeep token` printed no token".to_owned());
            return serde_json::from_slice(&printed).map_err(|_| problem());
        }
        let line = output.stderr.trim_ascii_end().rsplit(|byte| *byte == b'\n').next();
        let report: serde_json::Value =
            serde_json::from_slice(line.unwrap_or_default()).unwrap_or_default();
        let message = match report.pointer("/error/message").and_then(|text| text.as_str()) {
            Some(message) => message.to_owned(),
            None => format!("`twinkeep token` failed with {}", output.status),
        };
        let is_temporary = output.status.code() == Some(UNAVAILABLE);
        Err(if is_temporary { unavailable(message) } else { refused(message) })
    }
}

impl Client {
    /// Returns the JWT issuers at which people can sign in, each with only its name, URL and login
    /// client. The client must have no credential.
    ///
    /// # Errors
    /// [`Error`] if no node responds.
    pub async fn sign_in_issuers(&self) -> Result<Vec<v1::JwtIssuer>, Error> {
        match self.get_caller_identity(Default::default()).await {
            Ok(_) => Ok(Vec::new()),
            Err(Error::Unauthenticated(refusal)) => {
                let encoded = refusal.sign_in.iter().cloned();
                Ok(encoded.filter_map(|bytes| v1::JwtIssuer::decode(bytes).ok()).collect())
            }
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a shell script in place of `twinkeep`.
    async fn run(script: &str) -> Result<Printed, Error> {
        let folder = tempfile::tempdir().unwrap();
        let program = folder.path().join("twinkeep");
        // A file that this process had open for writing could be busy in a forked child.
        let write = r#"printf '#!/bin/sh\n%s\n' "$1" >"$0" && chmod +x "$0""#;
        Command::new("sh").args(["-c", write]).arg(&program).arg(script).status().await.unwrap();
        TokenCommand { program, file: "a.sign-in".into() }.run().await
    }

    #[tokio::test]
    async fn command_gives_a_token_or_says_whether_to_wait() {
        let printed = run(r#"echo "{\"token\": \"$5\", \"expires_in_s\": 7}""#).await.unwrap();
        assert_eq!((printed.token.as_str(), printed.expires_in_s), ("a.sign-in", 7));
        for (code, is_retryable) in [(5, true), (3, false)] {
            let script = format!(r#"echo '{{"error": {{"message": "why"}}}}' >&2; exit {code}"#);
            let error = run(&script).await.err().unwrap();
            assert!(error.is_retryable() == is_retryable && error.to_string().contains("why"));
        }
        let error = run("echo hunter2").await.err().unwrap();
        assert_eq!(error.to_string(), "`twinkeep token` printed no token");
    }
}

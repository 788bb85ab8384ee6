//! How a command ended. Every exit code comes from here.

use std::fmt;
use std::process::ExitCode;

/// How a command ended. A skipped part, or a check that could not run, is never [`Self::Done`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum Outcome {
    /// Everything that was asked for has happened, and is in force.
    Done,
    /// The work is accepted, and waits for something. The same command continues it.
    Pending,
    /// At least a part of the work was not done.
    Refused(Cause),
}

/// Why work was not done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// A check found a fault, a part was skipped, or no other cause applies.
    Failed,
    /// The command line or the request is invalid.
    Invalid,
    /// The caller is unknown, or lacks a permission.
    Denied,
    /// The state of an object does not allow the request.
    Conflict,
    /// The service is unavailable, and nothing was changed.
    Unavailable,
    /// A response was lost, so the change may have been applied.
    Unknown,
    /// The user's own command cannot be run.
    NotExecutable,
    /// The user's own command was not found.
    NoSuchProgram,
    /// The signal with this number ended the command.
    Signal(i32),
    /// Another Twinkeep program did the work, and exited with this code.
    Program(u8),
}

impl Outcome {
    /// Returns [`Self::Done`] if the condition holds, and otherwise a refusal for a failure.
    pub const fn done_or_failed(is_done: bool) -> Self {
        if is_done { Self::Done } else { Self::Refused(Cause::Failed) }
    }

    /// Returns [`Self::Done`] if the condition holds, and otherwise [`Self::Pending`].
    pub const fn done_or_pending(is_done: bool) -> Self {
        if is_done { Self::Done } else { Self::Pending }
    }

    /// Ends a command that has printed its result: `?` carries any other outcome than
    /// [`Self::Done`] to the exit code, and nothing more is printed.
    pub fn require_done(self) -> anyhow::Result<()> {
        if self == Self::Done { Ok(()) } else { Err(self.into()) }
    }

    /// Returns the exit code.
    #[must_use]
    pub fn code(self) -> u8 {
        match self {
            Self::Done => 0,
            Self::Refused(Cause::Failed) => 1,
            Self::Refused(Cause::Invalid) => 2,
            Self::Refused(Cause::Denied) => 3,
            Self::Refused(Cause::Conflict) => 4,
            Self::Refused(Cause::Unavailable) => 5,
            Self::Refused(Cause::Unknown) => 6,
            Self::Pending => 7,
            // As in POSIX shells.
            Self::Refused(Cause::NotExecutable) => 126,
            Self::Refused(Cause::NoSuchProgram) => 127,
            Self::Refused(Cause::Signal(number)) => u8::try_from(128 + number).unwrap_or(1),
            Self::Refused(Cause::Program(code)) => code.max(1),
        }
    }
}

impl From<Outcome> for ExitCode {
    fn from(outcome: Outcome) -> Self {
        Self::from(outcome.code())
    }
}

impl std::error::Error for Outcome {}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Done => "done",
            Self::Pending => "not finished yet",
            Self::Refused(_) => "not done",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_done_gives_zero() {
        assert_eq!(Outcome::done_or_failed(true).code(), 0);
        assert_eq!(Outcome::done_or_failed(false).code(), 1);
        assert_eq!(Outcome::done_or_pending(false).code(), 7);
        assert_eq!(Outcome::Refused(Cause::Program(0)).code(), 1);
        assert_eq!(Outcome::Refused(Cause::Signal(128)).code(), 1);
        let carried = Outcome::Pending.require_done().unwrap_err();
        assert_eq!(carried.downcast_ref(), Some(&Outcome::Pending));
    }
}

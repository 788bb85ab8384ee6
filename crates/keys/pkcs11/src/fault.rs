//! Job failures, classified by the action that they require. [`crate::agent`] maps return codes to
//! them.

use twinkeep_crypto::{Blocked, Error, Failure, InvalidInput, Unavailable};

/// Why an HSM did not do something. Holds names of functions, codes and files, and nothing secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, minicbor::Encode, minicbor::Decode)]
#[error("{text}")]
pub struct Fault {
    #[n(0)]
    pub(crate) kind: Kind,
    #[n(1)]
    pub(crate) text: String,
}

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, serde::Deserialize, minicbor::Encode, minicbor::Decode,
)]
#[serde(rename_all = "kebab-case")]
#[cbor(index_only)]
pub(crate) enum Kind {
    /// The login is gone: the endpoint's supervisor logs in, once for all.
    #[n(1)]
    LoggedOut,
    /// The worker opens another session.
    #[n(2)]
    SessionLost,
    /// The worker looks for the object again.
    #[n(3)]
    StaleHandle,
    /// A token that works does not have the object.
    #[n(4)]
    NotFound,
    /// The HSM, the way there or the agent. The only kind that the breaker counts.
    #[n(5)]
    Device,
    /// Looks like [`Self::Device`], but the token works: it may be the caller's data.
    #[n(6)]
    Isolated,
    /// No room for now.
    #[n(7)]
    Throttled,
    /// A session was in the middle of another operation: a bug.
    #[n(8)]
    SessionBusy,
    /// The password is wrong, has expired, or its user is locked.
    #[n(9)]
    Credential,
    /// The ciphertext or wrapped key is not good.
    #[n(10)]
    Data,
    /// The token lacks the mechanism, or does not take the template.
    #[n(11)]
    Unsupported,
    /// A new key's attributes read back otherwise than they were set.
    #[n(12)]
    Unprotected,
    /// Ours or the library's.
    #[n(13)]
    Bug,
    /// The caller's time is over.
    #[n(14)]
    Late,
    /// The token shows several objects for one id, so none is used.
    #[n(15)]
    Ambiguous,
}

impl Fault {
    /// Tells whether this is throttling by the quirks, but with the code that PKCS#11 has for any
    /// failure.
    pub(crate) fn is_ambiguous_throttling(&self) -> bool {
        self.kind == Kind::Throttled && self.text.ends_with("CKR_FUNCTION_FAILED")
    }
}

impl Kind {
    pub(crate) fn fault(self, text: impl ToString) -> Fault {
        Fault { kind: self, text: text.to_string() }
    }

    /// Tells whether a search did not give the one key that it should, and another agent's might.
    pub(crate) const fn is_miss(self) -> bool {
        matches!(self, Self::NotFound | Self::Ambiguous)
    }

    /// Returns its label in metrics.
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::LoggedOut => "logged_out",
            Self::SessionLost => "session_lost",
            Self::StaleHandle | Self::NotFound | Self::Ambiguous => "key_not_found",
            Self::Device => "device",
            Self::Isolated => "isolated",
            Self::Throttled => "throttled",
            Self::SessionBusy => "session_busy",
            Self::Credential => "credential",
            Self::Data => "data",
            Self::Unsupported => "unsupported",
            Self::Unprotected => "unprotected",
            Self::Bug => "bug",
            Self::Late => "late",
        }
    }
}

/// What callers are told when the token refuses a mechanism.
pub(crate) const NOT_OFFERED: InvalidInput = InvalidInput::Unfit {
    field: "spec or algorithm",
    problem: "is refused by the HSM; after a reconnect `twinkeep instance hsm status` shows what \
              it offers now",
};

impl From<Fault> for Error {
    fn from(Fault { kind, text }: Fault) -> Self {
        match kind {
            Kind::LoggedOut
            | Kind::SessionLost
            | Kind::Device
            | Kind::Isolated
            | Kind::Ambiguous => Self::Unavailable(Unavailable::Unreachable(text)),
            Kind::StaleHandle | Kind::NotFound => Self::Unavailable(Unavailable::KeyNotFound),
            Kind::Throttled => Self::Unavailable(Unavailable::Throttled),
            Kind::Credential => Blocked::Credential(text).into(),
            Kind::Unprotected => Blocked::Unprotected(text).into(),
            Kind::Data => Self::InvalidCiphertext,
            Kind::Unsupported => {
                tracing::debug!(answer = text, "the HSM refuses a mechanism or a template");
                NOT_OFFERED.into()
            }
            Kind::SessionBusy | Kind::Bug => {
                tracing::error!(
                    answer = text,
                    "unexpected error between the HSM's library and its agent"
                );
                Failure::Library { operation: "a call of PKCS#11" }.into()
            }
            Kind::Late => Self::DeadlineExceeded,
        }
    }
}

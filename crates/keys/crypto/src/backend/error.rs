//! Backend errors, classified by what the caller should do.
//!
//! | variant                      | the caller                                                    |
//! |------------------------------|---------------------------------------------------------------|
//! | [`Error::InvalidInput`]      | changes the request; sending it again gives the same          |
//! | [`Error::InvalidCiphertext`] | looks for the right ciphertext, key or context                |
//! | [`Error::Unsupported`]       | picks another algorithm or another kind of key                |
//! | [`Error::Unavailable`]       | tries again, here or through another node                     |
//! | [`Error::Blocked`]           | asks an administrator                                         |
//! | [`Error::DeadlineExceeded`]  | tries again with more time; the work may have been done       |
//! | [`Error::Internal`]          | cannot do anything; a person has to look                      |

use twinkeep_core::key::{Algorithm, KeySpec, KeyUsage};

/// Why a backend did not give an answer.
///
/// Nothing in it is secret, and nothing in it tells why a ciphertext or a signature was refused.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request is wrong in a way that the caller can see and fix.
    #[error(transparent)]
    InvalidInput(#[from] InvalidInput),
    /// The ciphertext does not open under this key and context. One error for every cause.
    #[error("the ciphertext cannot be decrypted with this key and encryption context")]
    InvalidCiphertext,
    /// The key cannot do what was asked.
    #[error("a {spec} key for {usage} does not support {wanted}; it supports {offered}")]
    Unsupported {
        /// What kind of key it is.
        spec: KeySpec,
        /// What the key is for.
        usage: KeyUsage,
        /// What was asked of it.
        wanted: &'static str,
        /// What it could do instead.
        offered: String,
    },
    /// Nobody is there to do it, or too much is waiting already.
    #[error("the key backend is not available: {0}")]
    Unavailable(Unavailable),
    /// The holder of the key will not until a person has done something.
    #[error(transparent)]
    Blocked(#[from] Blocked),
    /// An external key manager did not do it.
    #[error(transparent)]
    External(#[from] External),
    /// The deadline of the call is over. What was asked may have happened all the same.
    #[error("the call's deadline was exceeded")]
    DeadlineExceeded,
    /// A failure in this service, a library or a device that no caller can fix.
    #[error("the key backend failed")]
    Internal(#[source] Failure),
}

/// What is wrong with a request: the field, the limit and a hint.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidInput {
    /// A field is longer than its limit.
    #[error("{field} of {len} bytes is over the limit of {max}; {hint}")]
    TooLong {
        /// The field of the request.
        field: &'static str,
        /// Its length in bytes.
        len: usize,
        /// The limit in bytes.
        max: usize,
        /// What to do instead.
        hint: &'static str,
    },
    /// A field has to have one length and has another.
    #[error("{field} has {len} bytes, but {algorithm} requires {expected}")]
    WrongLength {
        /// The field of the request.
        field: &'static str,
        /// Its length in bytes.
        len: usize,
        /// What decides the length: the name of an algorithm or a key spec.
        algorithm: &'static str,
        /// The right length in bytes.
        expected: usize,
    },
    /// A field does not go with the rest of the request or is not what it should be.
    #[error("{field} {problem}")]
    Unfit {
        /// The field of the request.
        field: &'static str,
        /// What is wrong and what would be right.
        problem: &'static str,
    },
}

/// Why nobody does the work now.
#[derive(Debug, thiserror::Error)]
pub enum Unavailable {
    /// As much is waiting as may wait.
    #[error("{waiting} operations are already queued")]
    Busy {
        /// How many wait.
        waiting: usize,
    },
    /// The holder of the key has no room for the call.
    #[error("the HSM is busy, or out of sessions or memory; try again later")]
    Throttled,
    /// The holder of the key cannot be reached from this node, or does not work; with what is known
    /// of it.
    #[error(
        "this node's HSM is unavailable ({0}); try a node in the other zone, which may still \
         reach its HSM"
    )]
    Unreachable(String),
    /// The holder of the key does not find it. Right after creation that passes by itself.
    #[error(
        "the HSM cannot find the key; unless the key was created seconds ago, restore it from the \
         HSM's backup"
    )]
    KeyNotFound,
}

/// What a person has to put right.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Blocked {
    /// The HSM does not take the password; with its answer.
    #[error(
        "the HSM refused the credential ({0}), and nodes do not retry it automatically; an admin \
         must supply the correct one with `twinkeep instance hsm connect` or `reconnect`. Each \
         failed attempt counts towards the HSM's lockout"
    )]
    Credential(String),
    /// The key version has had its share of random IVs.
    #[error(
        "the key version has reached 2^31 encryptions and can only decrypt; encrypt with another \
         key"
    )]
    UsageExhausted,
    /// The HSM does not keep a new key as it was told to; with the attribute.
    #[error(
        "the HSM does not protect new keys as requested ({0} reads back a different value); check \
         its policies"
    )]
    Unprotected(String),
}

/// Why an external key manager did not do something.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct External {
    /// For programs.
    pub kind: ExternalKind,
    /// What happened and what to do, in printable ASCII.
    pub message: String,
}

/// The kinds of [`External`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExternalKind {
    /// The proxy cannot be reached, or reports a failure of its own.
    Unavailable,
    /// The proxy, or the key manager behind it, did not respond in time.
    Timeout,
    /// The proxy or this node limits the rate of requests.
    Throttled,
    /// The node's allow-list does not have the endpoint.
    NotAllowed,
    /// TLS failed: one side does not accept the other's certificate.
    Untrusted,
    /// The proxy does not accept the AccessKey.
    Authentication,
    /// The proxy does not know the path.
    Path,
    /// The response is malformed, too large, a redirect, or fails its integrity check.
    InvalidResponse,
    /// The proxy calls the request invalid or unsupported.
    Rejected,
    /// The proxy's policy denies the request.
    AccessDenied,
    /// The external key or its key store is disabled.
    KeyDisabled,
    /// The proxy has no such key.
    KeyNotFound,
    /// The external key is not an AES-256 key for encryption and decryption.
    KeyUnsuitable,
}

impl ExternalKind {
    /// Tells whether the same request may succeed soon without a person's help.
    #[must_use]
    pub const fn is_transient(self) -> bool {
        matches!(self, Self::Unavailable | Self::Timeout | Self::Throttled)
    }
}

/// A failure that no caller can fix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The operating system's generator gave no bytes.
    #[error("the operating system's random generator failed")]
    Randomness,
    /// The library refused an operation that it has to be able to do.
    #[error("{operation} failed in the cryptographic library")]
    Library {
        /// What was being done.
        operation: &'static str,
    },
    /// A new pair did not verify what it had signed, or did not decrypt what it had encrypted.
    #[error("the new key pair failed its pairwise consistency test")]
    PairwiseTest,
    /// A new ciphertext did not decrypt to its plaintext.
    #[error("the new ciphertext failed its trial decryption")]
    TrialDecryption,
    /// A known operation gave a wrong answer.
    #[error("the probe returned a wrong result")]
    WrongAnswer,
    /// A worker stopped without an answer: it panicked, or the process is going down.
    #[error("the worker stopped without a response")]
    WorkerLost,
    /// A handle was given to a backend that did not make it.
    #[error("the key handle belongs to another backend")]
    ForeignHandle,
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        Self::Internal(failure)
    }
}

impl From<twinkeep_envelope::RandomnessFailed> for Error {
    fn from(_: twinkeep_envelope::RandomnessFailed) -> Self {
        Failure::Randomness.into()
    }
}

impl Error {
    /// Tells whether the same call may be sent again, here or through another node.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Unavailable(_) | Self::DeadlineExceeded => true,
            Self::External(external) => external.kind.is_transient(),
            Self::InvalidInput(_)
            | Self::InvalidCiphertext
            | Self::Unsupported { .. }
            | Self::Blocked(_)
            | Self::Internal(_) => false,
        }
    }

    /// Refuses [`Message::ExternalMu`](super::Message::ExternalMu) for another kind of key.
    #[must_use]
    pub fn mu_needs_ml_dsa() -> Self {
        let problem = "EXTERNAL_MU is for ML-DSA keys only; send the message as RAW";
        InvalidInput::Unfit { field: "message type", problem }.into()
    }

    /// Says that keys of a kind do not do what is wanted, and what they do.
    #[must_use]
    pub fn unsupported(spec: KeySpec, usage: KeyUsage, wanted: &'static str) -> Self {
        let names: Vec<_> = spec.algorithms(usage).iter().map(|a: &Algorithm| a.as_str()).collect();
        let offered = if names.is_empty() { "nothing".to_owned() } else { names.join(", ") };
        Self::Unsupported { spec, usage, wanted, offered }
    }
}

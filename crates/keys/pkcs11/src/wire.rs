//! The protocol between a node and its agent. No type here has `Debug`, because jobs hold
//! plaintexts and the PIN.
//!
//! An upgrade replaces the agent's program under a running node, so numbers are not reused.

use minicbor::{Decode, Encode};
use twinkeep_core::hsm::HsmCiphertext;
use twinkeep_core::id::{InstanceId, KeyId, KeyVersionId};
use twinkeep_core::key::{Algorithm, KeySpec, KeyUsage};

use crate::fault::{Fault, Kind};
use crate::quirks::Quirks;

/// What a probe key decrypts to, and the associated data of that.
pub(crate) const PROBE_TEXT: &[u8] = b"twinkeep-hsm-probe-v1";

/// A job on its way: borrowed by the node, owned by the agent.
#[derive(Encode, Decode)]
pub(crate) struct Request<J> {
    /// The answer repeats it.
    #[n(0)]
    pub(crate) id: u64,
    /// The job has to be begun by then.
    #[n(1)]
    pub(crate) within_ms: u64,
    #[n(2)]
    pub(crate) job: J,
    #[n(3)]
    pub(crate) lane: Lane,
}

/// Stands for a caller, or for a few.
pub(crate) type Lane = usize;
pub(crate) type Response = (u64, Result<JobOutput, Fault>);
/// The number of no request. Under it the agent says how many sessions take jobs, whenever that
/// changes.
pub(crate) const WORKERS_NOTICE: u64 = 0;

#[derive(Encode, Decode)]
pub(crate) enum Job {
    /// The first job: loads the library and finds the token. Answered with the token's name.
    #[n(1)]
    Open(#[n(0)] Box<Setup>),
    /// All of a login that cannot cost a try. Fails where the next wrong PIN would lock the user.
    /// Answered with 1 for `CKF_USER_PIN_COUNT_LOW`, else 0.
    #[n(2)]
    PrepareLogin,
    /// The agent uses the PIN once and does not keep it.
    #[n(3)]
    LogIn(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>),
    /// The deep probe.
    #[n(4)]
    Probe,
    #[n(5)]
    Use {
        #[n(0)]
        key: KeyVersionId,
        #[n(1)]
        operation: Operation,
        #[cbor(n(2), with = "minicbor::bytes")]
        data: Vec<u8>,
    },
    /// Answered with the public key as SPKI DER, or no bytes.
    #[n(6)]
    Generate(#[n(0)] NewKey),
    #[n(7)]
    Unwrap(#[n(0)] NewKey, #[n(1)] WrappedMaterial),
    #[n(8)]
    List(#[n(0)] InstanceId),
    #[n(9)]
    Destroy {
        #[n(0)]
        id: KeyVersionId,
        #[n(1)]
        label: String,
    },
    /// Answered with the bits of the longest RSA key that the token makes.
    #[n(10)]
    RsaBitsMax,
    /// Searches for a secret or private key, and does nothing with it.
    #[n(11)]
    Find(#[n(0)] KeyVersionId),
}

impl Job {
    /// Tells whether it may take many seconds, or changes the token.
    pub(crate) const fn is_heavy(&self) -> bool {
        matches!(self, Self::Generate(_) | Self::Unwrap(..) | Self::List(_) | Self::Destroy { .. })
    }
}

#[derive(Encode, Decode)]
pub(crate) struct Setup {
    #[n(0)]
    pub(crate) library: String,
    #[n(1)]
    pub(crate) token_label: String,
    #[n(2)]
    pub(crate) sessions: u32,
    #[n(3)]
    pub(crate) quirks: Quirks,
    /// Without it failures are told as the token tells them.
    #[n(4)]
    pub(crate) known: Option<Known>,
}

/// What tells a broken or foreign token from bad data.
#[derive(Clone, Encode, Decode)]
pub(crate) struct Known {
    #[n(0)]
    pub(crate) probe: HsmCiphertext,
    #[n(1)]
    pub(crate) bad_tag_code: String,
}

#[derive(Encode, Decode)]
pub(crate) enum Operation {
    /// To IV, ciphertext and tag.
    #[n(1)]
    Seal(#[n(0)] Gcm),
    #[n(2)]
    Open(#[n(0)] Gcm),
    /// Whole blocks: CBC with an IV, ECB without.
    #[n(3)]
    EncryptBlocks(#[n(0)] Option<[u8; 16]>),
    #[n(4)]
    DecryptBlocks(#[n(0)] Option<[u8; 16]>),
    #[n(5)]
    DecryptOaep(#[n(0)] Algorithm),
    /// Of a digest, but for Ed25519 and HMAC. Answered in the encoding of the API.
    #[n(6)]
    Sign(#[n(0)] Algorithm),
    /// From a validated, uncompressed point to the shared secret.
    #[n(7)]
    Ecdh,
}

impl Operation {
    /// Tells whether it takes a secret key, and not a private one.
    pub(crate) const fn is_symmetric(&self) -> bool {
        use Algorithm::{HmacSha256, HmacSha384, HmacSha512};
        match self {
            Self::Seal(_) | Self::Open(_) | Self::EncryptBlocks(_) | Self::DecryptBlocks(_) => true,
            Self::Sign(algorithm) => matches!(algorithm, HmacSha256 | HmacSha384 | HmacSha512),
            Self::DecryptOaep(_) | Self::Ecdh => false,
        }
    }
}

#[derive(Encode, Decode)]
pub(crate) struct Gcm {
    #[cbor(n(0), with = "minicbor::bytes")]
    pub(crate) associated_data: Vec<u8>,
    /// Derives the message's key; without it the key itself encrypts.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub(crate) fixed_input: Option<Vec<u8>>,
}

impl Gcm {
    pub(crate) fn direct(associated_data: &[u8]) -> Self {
        Self { associated_data: associated_data.to_vec(), fixed_input: None }
    }
}

#[derive(Encode, Decode)]
pub(crate) struct NewKey {
    #[n(0)]
    pub(crate) id: KeyVersionId,
    #[n(1)]
    pub(crate) label: String,
    #[n(2)]
    pub(crate) spec: KeySpec,
    #[n(3)]
    pub(crate) purpose: Purpose,
    /// Whether it outlives the agent.
    #[n(4)]
    pub(crate) lasting: bool,
}

/// The one thing that a key may do. None wraps, and none both unwraps and decrypts (Clulow, CHES
/// 2003).
#[derive(Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub(crate) enum Purpose {
    #[n(1)]
    Encrypt,
    #[n(2)]
    Sign,
    #[n(3)]
    Derive,
    #[n(4)]
    Unwrap,
}

impl From<KeyUsage> for Purpose {
    fn from(usage: KeyUsage) -> Self {
        match usage {
            KeyUsage::EncryptDecrypt => Self::Encrypt,
            KeyUsage::SignVerify | KeyUsage::GenerateVerifyMac => Self::Sign,
            KeyUsage::KeyAgreement | KeyUsage::EncapsulateDecapsulate => Self::Derive,
        }
    }
}

/// See [`twinkeep_crypto::import`].
#[derive(Encode, Decode)]
pub(crate) struct WrappedMaterial {
    #[n(0)]
    pub(crate) wrapping_key: KeyVersionId,
    #[n(1)]
    pub(crate) sha1: bool,
    #[cbor(n(2), with = "minicbor::bytes")]
    pub(crate) transport_key: Vec<u8>,
    #[cbor(n(3), with = "minicbor::bytes")]
    pub(crate) material: Vec<u8>,
}

#[derive(Encode, Decode)]
pub(crate) enum JobOutput {
    #[n(1)]
    Done,
    #[n(2)]
    Bytes(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>),
    #[n(3)]
    Number(#[n(0)] u32),
    #[n(4)]
    Objects(#[n(0)] Vec<(KeyId, KeyVersionId)>),
}

impl JobOutput {
    pub(crate) fn bytes(self) -> Result<Vec<u8>, Fault> {
        if let Self::Bytes(bytes) = self { Ok(bytes) } else { Err(unexpected_output()) }
    }

    pub(crate) fn number(self) -> Result<u32, Fault> {
        if let Self::Number(number) = self { Ok(number) } else { Err(unexpected_output()) }
    }

    pub(crate) fn objects(self) -> Result<Vec<(KeyId, KeyVersionId)>, Fault> {
        if let Self::Objects(objects) = self { Ok(objects) } else { Err(unexpected_output()) }
    }
}

pub(crate) fn unexpected_output() -> Fault {
    Kind::Bug.fault("a message between node and agent is out of sequence")
}

/// Returns the label of an object: whose it is, and what for.
pub(crate) fn label(owner: impl std::fmt::Display, what: impl std::fmt::Display) -> String {
    format!("twinkeep/{owner}/{what}")
}

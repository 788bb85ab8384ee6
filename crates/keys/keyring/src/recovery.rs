//! The recovery bundle, which restores the root key if every seal is lost.
//!
//! The root key is split into Shamir shares, and each share is encrypted to one operator's age key
//! (X25519). The plaintext is a share in the text format of [`crate::seal::share`], so the standard
//! `age` tool can decrypt it too. The bundle itself is not secret. Any k of the n operators can
//! recover the root key, and from it and the stored records of any node, every other key.
//!
//! The file is text: [`BEGIN`], the content in Base64 with 64 characters per line, and [`END`]. The
//! content in format 1 is:
//!
//! | offset | size | field                                                  |
//! |-------:|-----:|--------------------------------------------------------|
//! | 0      | 1    | format, 0x01                                           |
//! | 1      | n    | CBOR of [`Bundle`]                                     |
//! | 1 + n  | 8    | truncated SHA-256 of the preceding bytes               |
//!
//! The checksum detects accidental damage, not forgery.

use std::iter::once;
use std::str::FromStr as _;

use age::secrecy::ExposeSecret as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bech32::Bech32;
use bech32::primitives::decode::CheckedHrpstring;
use ring::digest::{SHA256, digest};
use ring::rand::SystemRandom;
use subtle::ConstantTimeEq as _;
use twinkeep_core::id::ClusterId;
use twinkeep_core::name::CallerName;
use twinkeep_core::record::{CommandKey, Operator, SealId};
use twinkeep_envelope::{OpenKey, RandomnessFailed};
use zeroize::Zeroizing;

use crate::keyring::Keyring;
use crate::random::random_bytes;
use crate::seal::check_value;
use crate::seal::share::{Share, ShareText, recombine};
use crate::shamir::{Quorum, combine};

/// First line of a bundle's file.
pub const BEGIN: &str = "-----BEGIN TWINKEEP RECOVERY BUNDLE-----";
/// Last line of a bundle's file.
pub const END: &str = "-----END TWINKEEP RECOVERY BUNDLE-----";

/// Maximum size of a bundle's file in bytes.
pub const TEXT_BYTES_MAX: usize = 64 * 1024;

const FORMAT: u8 = 1;
const CHECKSUM_LEN: usize = 8;
const LINE_LEN: usize = 64;

/// A recovery bundle.
#[derive(Debug, Clone, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Bundle {
    /// The cluster that the root key belongs to.
    #[n(0)]
    pub cluster: ClusterId,
    /// The id of the share set.
    #[n(1)]
    pub set: SealId,
    /// How many operators are needed to recover the root key.
    #[n(2)]
    pub threshold: u8,
    /// Key check value of the root key.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub kcv: [u8; 8],
    /// The command key when the bundle was created, for verifying signed records.
    #[n(4)]
    pub command_key: CommandKey,
    /// A share per operator.
    #[n(5)]
    pub shares: Vec<EncryptedShare>,
}

/// A share, encrypted to one operator.
#[derive(Debug, Clone, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct EncryptedShare {
    /// The operator's name.
    #[n(0)]
    pub operator: CallerName,
    /// The age recipient that it is encrypted to, `age1…`.
    #[n(1)]
    pub recipient: String,
    /// An age file that holds the share's text.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub age: Vec<u8>,
}

/// Why a bundle could not be created.
#[derive(Debug, thiserror::Error)]
pub enum BundleError {
    /// The numbers of shares and operators differ.
    #[error("{shares} shares for {operators} operators: each gets one")]
    OperatorCount {
        /// The number of shares in the quorum.
        shares: u8,
        /// The number of operators given.
        operators: usize,
    },
    /// An operator's key is not an age public key.
    #[error("the key of operator {operator} is not an age recipient (`age1…`): {reason}")]
    Recipient {
        /// The operator's name.
        operator: CallerName,
        /// The parse error from age.
        reason: &'static str,
    },
    /// One person would hold two shares.
    #[error("operator {operator} occurs twice, by name or by key")]
    Duplicate {
        /// The operator's name.
        operator: CallerName,
    },
    /// The shares did not give the root key back.
    #[error("the bundle's shares do not reconstruct the root key")]
    SelfCheck,
    /// Encryption failed.
    #[error("cannot encrypt a share")]
    Encrypt(#[from] age::EncryptError),
    /// The random number generator failed.
    #[error(transparent)]
    Randomness(#[from] RandomnessFailed),
}

/// Why the root key could not be recovered from a bundle.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryError {
    /// The text is not a bundle, or is damaged.
    #[error("the text is not a recovery bundle, or is damaged: {0}")]
    Text(&'static str),
    /// Too few of the identities belong to operators of the bundle.
    #[error("the given keys decrypt {opened} shares, but {threshold} are needed")]
    TooFew {
        /// The number of shares decrypted.
        opened: usize,
        /// The number of shares needed.
        threshold: u8,
    },
    /// An operator's decrypted data is not a share of this bundle.
    #[error("the data decrypted for operator {0} is not a share of this bundle")]
    WrongShare(CallerName),
    /// The shares were decrypted, but the combined key fails the key check value.
    #[error("the shares do not reconstruct the bundle's root key")]
    WrongKey,
}

/// An operator's public key.
#[expect(
    deprecated,
    reason = "stored operator keys are X25519, and approvals are signed with them"
)]
pub(crate) type Recipient = age::x25519::Recipient;

/// An operator's private key: an age identity (X25519). It also signs approvals; see
/// [`crate::operator`].
pub struct Identity(age::x25519::Identity);

impl Identity {
    /// Generates a new identity.
    #[must_use]
    #[expect(deprecated, reason = "see `Recipient`")]
    pub fn generate() -> Self {
        Self(age::x25519::Identity::generate())
    }

    /// Parses the first `AGE-SECRET-KEY-1…` line of an identity file from `age-keygen`, skipping
    /// comments. Returns `None` if there is no such key.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let key = text.lines().map(str::trim).find(|line| line.starts_with("AGE-SECRET-KEY-1"))?;
        age::x25519::Identity::from_str(key).ok().map(Self)
    }

    /// Returns the public key, `age1…`.
    #[must_use]
    pub fn recipient(&self) -> String {
        self.0.to_public().to_string()
    }

    /// Returns the raw secret, for key derivation.
    pub(crate) fn secret(&self) -> OpenKey {
        let text = self.0.to_string();
        let decoded = CheckedHrpstring::new::<Bech32>(text.expose_secret());
        let decoded = decoded.expect("age writes its own keys in Bech32");
        let mut bytes = decoded.byte_iter();
        assert_eq!(bytes.len(), OpenKey::LEN, "an X25519 key has 32 bytes");
        OpenKey::build(|key| key.iter_mut().for_each(|to| *to = bytes.next().unwrap_or_default()))
    }

    /// Returns the text of an identity file. Only its owner must be able to read that file.
    #[must_use]
    pub fn danger_to_text(&self) -> Zeroizing<String> {
        let secret = self.0.to_string();
        let public = self.recipient();
        Zeroizing::new(format!("# public key: {public}\n{}\n", secret.expose_secret()))
    }
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Identity({})", self.recipient())
    }
}

impl Bundle {
    /// Splits the root key of a keyring among operators.
    pub fn create(
        keyring: &Keyring,
        operators: &[Operator],
        quorum: Quorum,
    ) -> Result<Self, BundleError> {
        let recipients = check_operators(operators, quorum)?;
        let random = SystemRandom::new();
        let set = SealId(random_bytes(&random)?);
        let root = keyring.root().danger_copy();
        let texts: Vec<_> =
            Share::split(&root, set, quorum, &random)?.iter().map(Share::to_text).collect();
        if !recombine(&texts, quorum).is_some_and(|key| key.same_as(&root)) {
            return Err(BundleError::SelfCheck);
        }
        let shares = texts
            .iter()
            .zip(operators.iter().zip(&recipients))
            .map(|(share, (operator, recipient))| encrypt(share, operator, recipient))
            .collect::<Result<_, _>>()?;
        Ok(Self {
            cluster: keyring.cluster(),
            set,
            threshold: quorum.threshold(),
            kcv: check_value(&root, set),
            command_key: keyring.command_key(),
            shares,
        })
    }

    /// Encodes the bundle as text.
    #[must_use]
    pub fn to_text(&self) -> String {
        let mut content = vec![FORMAT];
        minicbor::encode(self, &mut content).expect("a Vec takes every byte");
        content.extend_from_slice(&checksum(&content));
        let encoded = STANDARD.encode(content);
        let lines = encoded.as_bytes().chunks(LINE_LEN);
        let lines = lines.map(|line| std::str::from_utf8(line).expect("Base64 is ASCII"));
        let all: Vec<_> = once(BEGIN).chain(lines).chain([END, ""]).collect();
        all.join("\n")
    }

    /// Parses a bundle's text.
    pub fn parse(text: &str) -> Result<Self, RecoveryError> {
        use RecoveryError::Text;
        if text.len() > TEXT_BYTES_MAX {
            return Err(Text("it is too long"));
        }
        let body = text.trim().strip_prefix(BEGIN).and_then(|rest| rest.strip_suffix(END));
        let body = body.ok_or(Text("its first or last line is missing"))?;
        let encoded: String = body.split_whitespace().collect();
        let content = STANDARD.decode(encoded).map_err(|_| Text("it is not Base64"))?;
        let (content, sum) =
            content.split_last_chunk::<CHECKSUM_LEN>().ok_or(Text("it is too short"))?;
        if checksum(content) != *sum {
            return Err(Text("its checksum does not match"));
        }
        match content {
            [FORMAT, cbor @ ..] => minicbor::decode(cbor).map_err(|_| Text("it cannot be decoded")),
            _ => Err(Text("its format is not known")),
        }
    }

    /// Recovers the root key, checks its key check value and wipes it again. Returns the operators
    /// whose shares were used.
    pub fn verify(&self, identities: &[Identity]) -> Result<Vec<CallerName>, RecoveryError> {
        self.open(identities).map(|(_, operators)| operators)
    }

    /// Recovers the root key, for [`Keyring::open_with_root`].
    pub fn recover(&self, identities: &[Identity]) -> Result<OpenKey, RecoveryError> {
        self.open(identities).map(|(root, _)| root)
    }

    fn open(&self, identities: &[Identity]) -> Result<(OpenKey, Vec<CallerName>), RecoveryError> {
        let threshold = usize::from(self.threshold);
        let mut points = Vec::with_capacity(threshold);
        let mut operators = Vec::with_capacity(threshold);
        for encrypted in &self.shares {
            if points.len() == threshold {
                break;
            }
            let Some(text) = decrypt(&encrypted.age, identities) else { continue };
            let wrong = || RecoveryError::WrongShare(encrypted.operator.clone());
            let share = Share::parse(&text).map_err(|_| wrong())?;
            let known = points.iter().any(|point: &crate::shamir::Point| point.x == share.point.x);
            if share.set != self.set || share.threshold != self.threshold || known {
                return Err(wrong());
            }
            points.push(share.point);
            operators.push(encrypted.operator.clone());
        }
        if points.len() < threshold || points.is_empty() {
            return Err(RecoveryError::TooFew { opened: points.len(), threshold: self.threshold });
        }
        let root = combine(&points);
        let same = check_value(&root, self.set).ct_eq(&self.kcv);
        if bool::from(same) { Ok((root, operators)) } else { Err(RecoveryError::WrongKey) }
    }
}

/// Parses the operators' keys, and rejects duplicate operators.
fn check_operators(operators: &[Operator], quorum: Quorum) -> Result<Vec<Recipient>, BundleError> {
    if operators.len() != usize::from(quorum.shares()) {
        let (shares, operators) = (quorum.shares(), operators.len());
        return Err(BundleError::OperatorCount { shares, operators });
    }
    let mut recipients = Vec::with_capacity(operators.len());
    for (at, operator) in operators.iter().enumerate() {
        let recipient = Recipient::from_str(operator.recipient.trim())
            .map_err(|reason| BundleError::Recipient { operator: operator.name.clone(), reason })?;
        let same = |other: &Operator| {
            other.name == operator.name || other.signing_key == operator.signing_key
        };
        if operators[..at].iter().any(same) || recipients.contains(&recipient) {
            return Err(BundleError::Duplicate { operator: operator.name.clone() });
        }
        recipients.push(recipient);
    }
    Ok(recipients)
}

fn encrypt(
    share: &ShareText,
    operator: &Operator,
    recipient: &Recipient,
) -> Result<EncryptedShare, BundleError> {
    let age = age::encrypt(recipient, share.danger_expose().as_bytes())?;
    Ok(EncryptedShare { operator: operator.name.clone(), recipient: recipient.to_string(), age })
}

/// Returns the text of an age file if one of the identities can decrypt it.
pub(crate) fn decrypt(file: &[u8], identities: &[Identity]) -> Option<Zeroizing<String>> {
    identities.iter().find_map(|identity| {
        let plaintext = Zeroizing::new(age::decrypt(&identity.0, file).ok()?);
        Some(Zeroizing::new(std::str::from_utf8(&plaintext).unwrap_or_default().to_owned()))
    })
}

fn checksum(content: &[u8]) -> [u8; CHECKSUM_LEN] {
    let sum = digest(&SHA256, content);
    *sum.as_ref().first_chunk().expect("SHA-256 gives 32 bytes")
}

//! Cluster initialization: generates the keys, seals them and creates the recovery bundle.
//!
//! This module stores nothing. The caller puts the records into the first Raft command, gives the
//! shares and the bundle to the operators once, and keeps the keyring in the node's memory.

use ring::rand::SystemRandom;
use twinkeep_core::id::{ClusterId, Revision};
use twinkeep_core::record::{Operator, SealRecord, SealedRecord};
use twinkeep_envelope::{RandomnessFailed, SecretBytes};
use twinkeep_sysmem::Arena;

use crate::keyring::{GenerateError, Keyring};
use crate::records::RecordError;
use crate::recovery::{Bundle, BundleError};
use crate::seal::SealKey;
use crate::seal::passphrase::{self, Cost, PassphraseError};
use crate::seal::share::{self, ShareText};
use crate::shamir::Quorum;

/// Minimum number of operators, except in a development cluster.
pub const OPERATORS_MIN: usize = 2;

/// The kind of seal to create.
#[derive(Debug)]
pub enum NewSeal<'a> {
    /// A single passphrase, for development only.
    Passphrase(&'a SecretBytes),
    /// Shamir shares, held by several people.
    Shamir(Quorum),
}

/// Parameters of a new cluster.
#[derive(Debug)]
pub struct InitOptions<'a> {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The seals that protect the root key; at least one.
    pub seals: &'a [NewSeal<'a>],
    /// The recipients of the recovery bundle's shares, one for each share of `recovery`. Each needs
    /// a key of their own.
    pub operators: &'a [Operator],
    /// How many operators are needed to decrypt the recovery bundle.
    pub recovery: Quorum,
    /// Marks a development cluster, which may use a passphrase seal and a single operator.
    pub dev: bool,
}

/// The keys and records of a new cluster.
#[derive(Debug)]
pub struct InitOutput {
    /// The unsealed keys.
    pub keyring: Keyring,
    /// Records of the seals.
    pub seals: Vec<SealRecord>,
    /// The root key wrapped by each seal, and the wrapped first epoch key.
    pub sealed: Vec<SealedRecord>,
    /// Shares of the Shamir seals, in the order of the seals. Hand them out; do not store them.
    pub shares: Vec<ShareText>,
    /// The recovery bundle, which must be kept outside the cluster.
    pub bundle: Bundle,
}

/// Why initialization failed.
#[derive(Debug, thiserror::Error)]
pub enum InitError {
    /// Without a seal, no node could be unsealed after a restart.
    #[error("a cluster needs at least one seal")]
    NoSeal,
    /// With a passphrase seal, anyone who can read one file can decrypt everything.
    #[error(
        "a passphrase seal is for development only: use shares, or mark this as a development \
         cluster"
    )]
    PassphraseOutsideDev,
    /// A single person could decrypt the recovery bundle, or lose access to it.
    #[error(
        "a cluster needs at least {OPERATORS_MIN} operators and a recovery threshold of at least \
         two"
    )]
    TooFewOperators,
    /// Creating the passphrase seal failed.
    #[error("cannot create the passphrase seal")]
    Passphrase(#[from] PassphraseError),
    /// Creating the recovery bundle failed.
    #[error("cannot create the recovery bundle")]
    Bundle(#[from] BundleError),
    /// Generating the keys failed.
    #[error("cannot create the keyring")]
    Generate(#[from] GenerateError),
    /// Wrapping the keys failed.
    #[error("cannot seal the keyring")]
    Record(#[from] RecordError),
    /// The random number generator failed.
    #[error(transparent)]
    Randomness(#[from] RandomnessFailed),
}

/// Generates the keys of a new cluster and wraps the root key with each requested seal.
pub fn initialize(options: &InitOptions<'_>, arena: Arena) -> Result<InitOutput, InitError> {
    check(options)?;
    let keyring = Keyring::generate(options.cluster, arena)?;
    let mut output = InitOutput {
        bundle: Bundle::create(&keyring, options.operators, options.recovery)?,
        seals: Vec::new(),
        sealed: keyring.seal_epochs(Revision::FIRST)?,
        shares: Vec::new(),
        keyring,
    };
    for seal in options.seals {
        let Resealed { seal, root, shares } = reseal(&output.keyring, seal)?;
        output.sealed.push(root);
        output.seals.push(seal);
        output.shares.extend(shares);
    }
    Ok(output)
}

/// A new seal and the root key that it wraps.
#[derive(Debug)]
pub struct Resealed {
    /// The seal.
    pub seal: SealRecord,
    /// The root key, wrapped by the seal.
    pub root: SealedRecord,
    /// The shares of a Shamir seal. Hand them out; do not store them.
    pub shares: Vec<ShareText>,
}

/// Creates a new seal for a keyring's root key.
///
/// # Errors
/// [`InitError`] if the random number generator fails or the passphrase is rejected.
pub fn reseal(keyring: &Keyring, new: &NewSeal<'_>) -> Result<Resealed, InitError> {
    let (seal, key, shares) = create_seal(new)?;
    let root = keyring.seal_root(&key, Revision::FIRST)?;
    Ok(Resealed { seal, root, shares })
}

fn create_seal(seal: &NewSeal<'_>) -> Result<(SealRecord, SealKey, Vec<ShareText>), InitError> {
    let random = SystemRandom::new();
    match seal {
        NewSeal::Passphrase(secret) => {
            let (record, key) = passphrase::create(secret, Cost::RECOMMENDED, &random)?;
            Ok((record, key, Vec::new()))
        }
        NewSeal::Shamir(quorum) => Ok(share::create(*quorum, &random)?),
    }
}

fn check(options: &InitOptions<'_>) -> Result<(), InitError> {
    if options.seals.is_empty() {
        return Err(InitError::NoSeal);
    }
    if options.dev {
        return Ok(());
    }
    if options.seals.iter().any(|seal| matches!(seal, NewSeal::Passphrase(_))) {
        return Err(InitError::PassphraseOutsideDev);
    }
    if options.operators.len() < OPERATORS_MIN || options.recovery.threshold() < 2 {
        return Err(InitError::TooFewOperators);
    }
    Ok(())
}

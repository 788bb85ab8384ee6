//! The cryptography of a root key rotation (ADR 63).
//!
//! A data node generates a [`Keyring::successor`] and [packages](Keyring::package) it for the
//! state. Each new operator and share holder [receives](Identity::receive) their secrets offline.
//! The new root key is wrapped only by the new seals, so the current keys decrypt nothing of a
//! package.

use std::collections::BTreeMap;
use std::str::FromStr as _;

use ring::digest::{SHA256, digest};
use ring::rand::SystemRandom;
use twinkeep_core::id::Revision;
use twinkeep_core::name::CallerName;
use twinkeep_core::record::{Digest, Operator, SealRecord, SealedRecord};
use twinkeep_core::root::{Files, Group, Handout, HeldShare, NewKeys, RootOrder, Staged};
use twinkeep_core::state::Read;
use twinkeep_envelope::{OpenKey, RandomnessFailed, SecretBytes};
use twinkeep_sysmem::{Arena, ArenaError};

use crate::keyring::{EPOCHS_MAX, Keyring, UnsealError, open_root};
use crate::protected::ProtectedKey;
use crate::records::RecordError;
use crate::recovery::{Bundle, BundleError, Identity, RecoveryError, decrypt};
use crate::seal::SealKey;
use crate::seal::passphrase::{self, Cost, PassphraseError};
use crate::seal::share::{self, Share, ShareText, recombine};
use crate::shamir::{InvalidQuorum, Quorum};

/// What a node stages, except an HSM seal, which it adds itself.
#[derive(Debug)]
pub struct Package {
    /// The order, the new public keys and the encrypted shares.
    pub handout: Handout,
    /// The new Shamir or passphrase seal.
    pub seals: Vec<SealRecord>,
    /// The new root key under that seal, and all epoch keys under the new root key.
    pub sealed: Vec<SealedRecord>,
}

/// A person's secrets in a handout.
#[derive(Debug)]
pub struct Received {
    /// Their unseal share, if they are a share holder.
    pub share: Option<ShareText>,
    /// Whether they can decrypt a part of the recovery bundle, as an operator.
    pub has_part: bool,
}

/// Why a new root key could not be created or received.
#[derive(Debug, thiserror::Error)]
pub enum RotationError {
    /// Earlier rotations have not retired their keys.
    #[error(
        "the cluster already has {EPOCHS_MAX} epoch keys; wait until `twinkeep cluster root-key` \
         shows the last rotation as complete"
    )]
    TooManyEpochs,
    /// The order replaces another root key than this node's.
    #[error("the order is for another cluster or root key; write a new order")]
    OtherOrder,
    /// The order has no share holders, and no passphrase was given.
    #[error("this cluster has a passphrase seal; give the passphrase with --passphrase-file")]
    NoPassphrase,
    /// The new seal or records did not give the new keys back.
    #[error("the new seal does not unseal the new keys; nothing was changed")]
    SelfCheck,
    /// The order does not name the person.
    #[error("{0} is neither an operator nor a share holder in this order; check --name")]
    NotInOrder(CallerName),
    /// The order names the person with another key.
    #[error("the order lists another public key for {0}; check --key and --name")]
    OtherKey(CallerName),
    /// The handout's parts do not fit together.
    #[error("the handout is damaged or forged: {0}; do not confirm it")]
    Handout(&'static str),
    /// A group's threshold is out of range.
    #[error(transparent)]
    Quorum(#[from] InvalidQuorum),
    /// The passphrase is not acceptable.
    #[error(transparent)]
    Passphrase(#[from] PassphraseError),
    /// The bundle could not be created, or a share could not be encrypted.
    #[error(transparent)]
    Bundle(#[from] BundleError),
    /// The handout's bundle cannot be parsed.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// Wrapping the keys failed.
    #[error("cannot seal the new keys")]
    Record(#[from] RecordError),
    /// The random number generator failed.
    #[error(transparent)]
    Randomness(#[from] RandomnessFailed),
    /// Protected memory is exhausted.
    #[error("cannot allocate protected memory for the keys")]
    Memory(#[from] ArenaError),
}

impl Keyring {
    /// Generates the next root key and epoch key. The result also has all of this keyring's epoch
    /// keys, so it decrypts every existing record.
    pub fn successor(&self, arena: Arena) -> Result<Self, RotationError> {
        let epoch = self.current.next().filter(|_| self.epochs.len() < EPOCHS_MAX);
        let epoch = epoch.ok_or(RotationError::TooManyEpochs)?;
        let mut epochs = BTreeMap::new();
        for (number, key) in &self.epochs {
            epochs.insert(*number, ProtectedKey::new(key.danger_copy(), &arena)?);
        }
        let random = SystemRandom::new();
        epochs.insert(epoch, ProtectedKey::new(OpenKey::generate(&random)?, &arena)?);
        let root = ProtectedKey::new(OpenKey::generate(&random)?, &arena)?;
        Ok(Self::new(self.cluster, epoch, root, epochs, arena))
    }

    /// Creates the seal, the shares and the recovery bundle of a [successor](Self::successor), and
    /// checks that each of them gives its keys back. Only an order without share holders uses the
    /// passphrase, and then this takes about 0.2 s.
    pub fn package(
        &self,
        next: &Self,
        order: &RootOrder,
        passphrase: Option<&SecretBytes>,
    ) -> Result<Package, RotationError> {
        if (order.cluster, &order.from) != (self.cluster, &self.command_key()) {
            return Err(RotationError::OtherOrder);
        }
        let CheckedSeal { seal, key, reopened, shares } = match &order.holders {
            Some(holders) => CheckedSeal::shamir(holders)?,
            None => CheckedSeal::passphrase(passphrase.ok_or(RotationError::NoPassphrase)?)?,
        };
        let root = next.seal_root(&key, Revision::FIRST)?;
        let mut sealed = next.seal_epochs(Revision::FIRST)?;
        next.check_records(&reopened, &root, &sealed).ok_or(RotationError::SelfCheck)?;
        sealed.push(root);

        let quorum = match (order.operators.threshold, size(&order.operators)) {
            (1, operators) => Quorum::any_of(operators)?,
            (threshold, operators) => Quorum::new(threshold, operators)?,
        };
        let bundle = Bundle::create(next, &order.operators.members, quorum)?.to_text();
        let files = Files { bundle, shares };
        let keys = NewKeys {
            command_key: next.command_key(),
            audit_key: next.audit_key(),
            former_audit_key: self.audit_key(),
            files_sha256: sha256(&files),
        };
        let handout = Handout { order: order.clone(), keys, files };
        Ok(Package { handout, seals: vec![seal], sealed })
    }

    /// Unseals a staged keyring with its root key, as received from a peer.
    pub fn open_staged(staged: &Staged, root: OpenKey, arena: Arena) -> Result<Self, UnsealError> {
        let Handout { order, keys, .. } = &staged.handout;
        Self::from_records(order.cluster, &keys.command_key, &staged.sealed, root, arena)
    }

    /// Unseals the stored keyring again, which leaves out retired epochs and their instance keys.
    pub fn reopen(&self, state: &(impl Read + ?Sized), arena: Arena) -> Result<Self, UnsealError> {
        Self::open_with_root(state, self.root().danger_copy(), arena)
    }

    /// Tells whether the keyring holds the key of an earlier epoch.
    #[must_use]
    pub fn has_older_epochs(&self) -> bool {
        self.epochs.keys().any(|epoch| *epoch < self.current)
    }

    /// Unseals records as a restarted node would; `None` unless they give exactly these keys.
    fn check_records(
        &self,
        key: &SealKey,
        root: &SealedRecord,
        epochs: &[SealedRecord],
    ) -> Option<()> {
        let root = open_root(key, self.cluster, root).ok()?;
        let is_same_root = root.same_as(&self.root().danger_copy());
        let arena = self.arena.clone();
        let opened =
            Self::from_records(self.cluster, &self.command_key(), epochs, root, arena).ok()?;
        let has_all_epochs = self.epochs.iter().all(|(epoch, key)| {
            let found = opened.epoch_key(*epoch);
            found.is_some_and(|found| found.danger_copy().same_as(&key.danger_copy()))
        });
        (is_same_root && has_all_epochs).then_some(())
    }
}

/// A new seal, whose key was recovered once from what people will hold.
struct CheckedSeal {
    seal: SealRecord,
    key: SealKey,
    reopened: SealKey,
    shares: Vec<HeldShare>,
}

impl CheckedSeal {
    fn shamir(holders: &Group) -> Result<Self, RotationError> {
        let quorum = Quorum::new(holders.threshold, size(holders))?;
        let (seal, key, texts) = share::create(quorum, &SystemRandom::new())?;
        let reopened = recombine(&texts, quorum).and_then(|key| SealKey::check(&seal, key).ok());
        let reopened = reopened.ok_or(RotationError::SelfCheck)?;
        let shares = holders.members.iter().zip(&texts).map(|(holder, text)| encrypt(holder, text));
        Ok(Self { seal, key, reopened, shares: shares.collect::<Result<_, _>>()? })
    }

    fn passphrase(secret: &SecretBytes) -> Result<Self, RotationError> {
        let (seal, key) = passphrase::create(secret, Cost::RECOMMENDED, &SystemRandom::new())?;
        let reopened = passphrase::open(&seal, secret).map_err(|_| RotationError::SelfCheck)?;
        Ok(Self { seal, key, reopened, shares: Vec::new() })
    }
}

impl Identity {
    /// Checks that a handout's files are those of its order and keys, and decrypts the named
    /// person's unseal share and part of the bundle.
    pub fn receive(&self, name: &CallerName, handout: &Handout) -> Result<Received, RotationError> {
        let Handout { order, keys, files } = handout;
        if sha256(files) != keys.files_sha256 {
            return Err(RotationError::Handout("its files do not match their digest"));
        }
        let own = self.public_key().operator(name.clone());
        if *order.recipient(name).ok_or_else(|| RotationError::NotInOrder(name.clone()))? != own {
            return Err(RotationError::OtherKey(name.clone()));
        }
        let bundle = Bundle::parse(&files.bundle)?;
        check_files(handout, &bundle)?;
        let part = bundle.shares.iter().find(|part| part.operator == *name);
        let part = part.map(|part| self.open_share(&part.age, &order.operators)).transpose()?;
        if part.as_ref().is_some_and(|part| part.set != bundle.set) {
            return Err(RotationError::Handout("your part belongs to another bundle"));
        }
        let held =
            files.shares.iter().find(|share| share.holder == *name).zip(order.holders.as_ref());
        let share = held.map(|(held, holders)| self.open_share(&held.age, holders)).transpose()?;
        Ok(Received { share: share.map(|share| share.to_text()), has_part: part.is_some() })
    }

    fn open_share(&self, age: &[u8], group: &Group) -> Result<Share, RotationError> {
        decrypt(age, std::slice::from_ref(self))
            .and_then(|text| Share::parse(&text).ok())
            .filter(|share| share.threshold == group.threshold)
            .ok_or(RotationError::Handout("your key does not decrypt a valid share from it"))
    }
}

/// Checks the public parts of the bundle and the shares against the order and the new keys.
fn check_files(handout: &Handout, bundle: &Bundle) -> Result<(), RotationError> {
    let Handout { order, keys, files } = handout;
    let parts = bundle.shares.iter().map(|part| (&part.operator, &part.recipient));
    let operators = order.operators.members.iter().map(|one| (&one.name, &one.recipient));
    let holders = order.holders.iter().flat_map(|group| &group.members).map(|one| &one.name);
    let problem = if order.from.epoch.next() != Some(keys.command_key.epoch) {
        "its root key does not follow the one in the order"
    } else if (bundle.cluster, &bundle.command_key) != (order.cluster, &keys.command_key) {
        "its bundle is for another cluster or root key"
    } else if bundle.threshold != order.operators.threshold || !parts.eq(operators) {
        "its bundle has other operators or another threshold than the order"
    } else if !files.shares.iter().map(|share| &share.holder).eq(holders) {
        "its shares are for other holders than those in the order"
    } else {
        return Ok(());
    };
    Err(RotationError::Handout(problem))
}

fn encrypt(holder: &Operator, share: &ShareText) -> Result<HeldShare, BundleError> {
    let recipient = crate::recovery::Recipient::from_str(&holder.recipient)
        .map_err(|reason| BundleError::Recipient { operator: holder.name.clone(), reason })?;
    let age = age::encrypt(&recipient, share.danger_expose().as_bytes())?;
    Ok(HeldShare { holder: holder.name.clone(), age })
}

/// Returns a group's size, or a number that no [`Quorum`] accepts.
fn size(group: &Group) -> u8 {
    u8::try_from(group.members.len()).unwrap_or(u8::MAX)
}

fn sha256(files: &Files) -> Digest {
    let digest = digest(&SHA256, &files.to_bytes());
    Digest(digest.as_ref().try_into().expect("SHA-256 gives 32 bytes"))
}

//! Transfers the root key to a data node that joins a cluster with a Shamir seal.
//!
//! 1. The joiner creates a [`Joiner`], an ephemeral key pair, and sends the public key over the
//!    mutual-TLS connection that its admission is bound to.
//! 2. The sponsor checks the admission, derives a [`DataNode`] from the joiner's record (which
//!    fails for a witness), and responds with [`Keyring::transfer_root`].
//! 3. The joiner decrypts the response with [`Joiner::receive`]. Before it becomes a voter, it
//!    proves possession of the keys: [`Keyring::prove_possession`], checked by
//!    [`Keyring::verify_possession`].
//!
//! The transfer and the proof are bound to the cluster, the node and the connection's TLS exporter,
//! so neither can be replayed on another connection.
//!
//! | message  | bytes                                                                   |
//! |----------|-------------------------------------------------------------------------|
//! | request  | 0x01, hybrid public key 1216                                            |
//! | response | 0x01, hybrid ciphertext 1120, root key 32 under AES-256-GCM with tag 16 |
//!
//! The GCM key is derived from the encapsulated secret and encrypts one message, so its nonce is
//! zero.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use subtle::ConstantTimeEq as _;
use twinkeep_core::id::{ClusterId, NodeId};
use twinkeep_core::record::NodeRecord;
use twinkeep_core::topology::{NodeRole, Standing};
use twinkeep_envelope::kdf::derive;
use twinkeep_envelope::{ExposeKey as _, OpenKey};
use zeroize::Zeroizing;

use crate::kem::{self, CIPHERTEXT_LEN, EphemeralKey, KemFailed, PUBLIC_LEN};
use crate::keyring::Keyring;
use crate::label;

const FORMAT: u8 = 1;

/// Keying material exported by both ends of a TLS connection (RFC 5705, RFC 8446 7.5). The
/// transport chooses the exporter label.
pub type Exporter = [u8; 32];

/// The transfer failed: the message is malformed, or is for another connection, node or cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the root key could not be transferred over this channel")]
pub struct TransferError;

impl From<KemFailed> for TransferError {
    fn from(_: KemFailed) -> Self {
        Self
    }
}

/// A node that may hold the root key: a data node that has not been removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DataNode(NodeId);

impl DataNode {
    /// Returns `None` if the record is that of a witness or a removed node.
    #[must_use]
    pub fn of(record: &NodeRecord) -> Option<Self> {
        let eligible = record.role == NodeRole::Data && record.standing != Standing::Removed;
        eligible.then_some(Self(record.id))
    }
}

/// The joiner's side of one transfer.
#[derive(Debug)]
pub struct Joiner(EphemeralKey);

impl Joiner {
    /// Generates an ephemeral key pair for one transfer.
    pub fn new() -> Result<Self, TransferError> {
        Ok(Self(EphemeralKey::generate()?))
    }

    /// Returns the request, 1217 bytes.
    #[must_use]
    pub fn request(&self) -> Vec<u8> {
        [&[FORMAT], self.0.public()].concat()
    }

    /// Decrypts the root key from the sponsor's response.
    pub fn receive(
        self,
        cluster: ClusterId,
        node: NodeId,
        exporter: &Exporter,
        response: &[u8],
    ) -> Result<OpenKey, TransferError> {
        let [FORMAT, message @ ..] = response else { return Err(TransferError) };
        let (ciphertext, sealed) = message.split_at_checked(CIPHERTEXT_LEN).ok_or(TransferError)?;
        let secret = self.0.decapsulate(ciphertext)?;
        let (cipher, info) = cipher(&secret, cluster, node, exporter);
        let mut opened = Zeroizing::new(sealed.to_vec());
        let root = cipher
            .open_in_place(nonce(), Aad::from(info), &mut opened)
            .map_err(|_| TransferError)?;
        OpenKey::from_slice(root).ok_or(TransferError)
    }
}

impl Keyring {
    /// Encrypts the root key to a joining data node.
    pub fn transfer_root(
        &self,
        to: DataNode,
        exporter: &Exporter,
        request: &[u8],
    ) -> Result<Vec<u8>, TransferError> {
        let [FORMAT, public @ ..] = request else { return Err(TransferError) };
        if public.len() != PUBLIC_LEN {
            return Err(TransferError);
        }
        let (secret, ciphertext) = kem::encapsulate(public)?;
        let (cipher, info) = cipher(&secret, self.cluster, to.0, exporter);
        let mut response = [&[FORMAT], ciphertext.as_slice()].concat();
        let mut root = Zeroizing::new(*self.root().danger_expose());
        let tag = cipher
            .seal_in_place_separate_tag(nonce(), Aad::from(info), root.as_mut_slice())
            .map_err(|_| TransferError)?;
        response.extend_from_slice(root.as_slice());
        response.extend_from_slice(tag.as_ref());
        Ok(response)
    }

    /// Proves, on one TLS connection, that this node holds the current epoch key.
    #[must_use]
    pub fn prove_possession(&self, exporter: &Exporter) -> [u8; 32] {
        *derive(self.current_key(), label::JOIN, exporter).danger_expose()
    }

    /// Verifies a peer's proof of possession in constant time.
    #[must_use]
    pub fn verify_possession(&self, exporter: &Exporter, proof: &[u8]) -> bool {
        self.prove_possession(exporter).ct_eq(proof).into()
    }
}

/// Length of the context that a transfer is bound to: cluster id, node id and exporter.
const INFO_LEN: usize = 16 + 8 + 32;

fn cipher(
    secret: &OpenKey,
    cluster: ClusterId,
    node: NodeId,
    exporter: &Exporter,
) -> (LessSafeKey, [u8; INFO_LEN]) {
    let mut info = [0; INFO_LEN];
    info[..16].copy_from_slice(cluster.as_bytes());
    info[16..24].copy_from_slice(&node.get().to_be_bytes());
    info[24..].copy_from_slice(exporter);
    let key = derive(secret, label::TRANSFER, &info);
    let key = UnboundKey::new(&AES_256_GCM, key.danger_expose()).expect("the key has 32 bytes");
    (LessSafeKey::new(key), info)
}

/// The nonce is zero because each key encrypts one message.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

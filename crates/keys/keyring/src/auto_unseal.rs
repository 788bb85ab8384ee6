//! What an unsealed node stores so that it can unseal itself after a restart. Section 24 of
//! docs/reference/formats.md has the bytes.
//!
//! - A [`Ticket`] proves to a peer that the node has held the root key. It decrypts nothing.
//! - A [`HostCredential`], which is kept outside the data folder, decrypts a stored copy of the
//!   root key.
//!
//! Both are valid for one [`Holder`] and one root key.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::SystemRandom;
use subtle::ConstantTimeEq as _;
use twinkeep_core::id::{ClusterId, Incarnation, NodeId};
use twinkeep_envelope::kdf::derive;
use twinkeep_envelope::{ExposeKey as _, OpenKey, RandomnessFailed};
use zeroize::Zeroizing;

use crate::join::Exporter;
use crate::keyring::Keyring;
use crate::label;
use crate::random::random_bytes;

const FORMAT: u8 = 1;
const SALT_LEN: usize = 32;

/// The node that a ticket or a wrapped root key belongs to.
#[derive(Debug, Clone, Copy)]
pub struct Holder {
    /// Its cluster.
    pub cluster: ClusterId,
    /// The cluster's incarnation.
    pub incarnation: Incarnation,
    /// The node.
    pub node: NodeId,
}

impl Holder {
    fn to_bytes(self) -> Vec<u8> {
        let numbers = [self.incarnation.get(), self.node.get()].map(u64::to_be_bytes);
        [self.cluster.as_bytes().as_slice(), numbers.as_flattened()].concat()
    }
}

/// A secret that lets one node request the root key from a peer.
#[derive(Debug)]
pub struct Ticket(OpenKey);

impl Ticket {
    /// Reads a stored ticket; `None` if it is malformed.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        OpenKey::from_slice(bytes.strip_prefix(&[FORMAT])?).map(Self)
    }

    /// Returns the stored form.
    #[must_use]
    pub fn danger_to_bytes(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new([&[FORMAT], self.0.danger_expose().as_slice()].concat())
    }

    /// Proves possession of the ticket on one TLS connection.
    #[must_use]
    pub fn prove(&self, exporter: &Exporter) -> [u8; 32] {
        *derive(&self.0, label::TICKET_PROOF, exporter).danger_expose()
    }

    /// Checks a proof in constant time.
    #[must_use]
    pub fn verify(&self, exporter: &Exporter, proof: &[u8]) -> bool {
        self.prove(exporter).ct_eq(proof).into()
    }
}

/// A random key that the host supplies each time the node starts.
#[derive(Debug)]
pub struct HostCredential(OpenKey);

/// The text is not a [`HostCredential`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the credential must be 64 hexadecimal digits; generate it with `openssl rand -hex 32`")]
pub struct InvalidCredential;

impl HostCredential {
    /// Parses 64 hexadecimal digits, ignoring white space around them.
    pub fn parse(text: &str) -> Result<Self, InvalidCredential> {
        let mut decoded = Ok(());
        let key = OpenKey::build(|key| decoded = hex::decode_to_slice(text.trim(), key));
        decoded.map(|()| Self(key)).map_err(|_| InvalidCredential)
    }

    /// Decrypts the result of [`Keyring::wrap_root`]; `None` if it is damaged, or for another
    /// credential or holder.
    #[must_use]
    pub fn unwrap_root(&self, holder: Holder, wrapped: &[u8]) -> Option<OpenKey> {
        let (salt, ciphertext) = wrapped.strip_prefix(&[FORMAT])?.split_first_chunk()?;
        let (cipher, nonce) = self.cipher(holder, salt);
        let mut buffer = Zeroizing::new(ciphertext.to_vec());
        OpenKey::from_slice(cipher.open_in_place(nonce, Aad::empty(), &mut buffer).ok()?)
    }

    /// Each salt gives a key for one message, so the nonce is zero.
    fn cipher(&self, holder: Holder, salt: &[u8; SALT_LEN]) -> (LessSafeKey, Nonce) {
        let key = derive(&self.0, label::CREDENTIAL, &[&holder.to_bytes()[..], salt].concat());
        let key = UnboundKey::new(&AES_256_GCM, key.danger_expose()).expect("the key has 32 bytes");
        (LessSafeKey::new(key), Nonce::assume_unique_for_key([0; NONCE_LEN]))
    }
}

impl Keyring {
    /// Derives a node's ticket.
    #[must_use]
    pub fn ticket(&self, holder: Holder) -> Ticket {
        Ticket(derive(self.root(), label::TICKET, &holder.to_bytes()))
    }

    /// Proves on one TLS connection that `holder` is unsealed, when it requests a staged root key.
    ///
    /// The proof of possession cannot serve here: any member can request one on its own connection,
    /// and send it back.
    #[must_use]
    pub fn prove_unsealed(&self, holder: Holder, exporter: &Exporter) -> [u8; 32] {
        let context = [&holder.to_bytes()[..], exporter].concat();
        *derive(self.root(), label::STAGED, &context).danger_expose()
    }

    /// Verifies the result of [`Self::prove_unsealed`] in constant time.
    #[must_use]
    pub fn verify_unsealed(&self, holder: Holder, exporter: &Exporter, proof: &[u8]) -> bool {
        self.prove_unsealed(holder, exporter).ct_eq(proof).into()
    }

    /// Encrypts the root key under a host's credential.
    pub fn wrap_root(
        &self,
        holder: Holder,
        credential: &HostCredential,
    ) -> Result<Vec<u8>, RandomnessFailed> {
        let salt: [u8; SALT_LEN] = random_bytes(&SystemRandom::new())?;
        let (cipher, nonce) = credential.cipher(holder, &salt);
        let mut root = Zeroizing::new(*self.root().danger_expose());
        let tag = cipher
            .seal_in_place_separate_tag(nonce, Aad::empty(), root.as_mut_slice())
            .expect("32 bytes are within the limit of GCM");
        Ok([&[FORMAT], salt.as_slice(), root.as_slice(), tag.as_ref()].concat())
    }
}

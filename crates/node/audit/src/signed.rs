//! Signed documents: delivery manifests and pruning markers.
//!
//! A document is two lines. The first is JSON with a `type` field. The second holds the Ed25519
//! public key, and its signature over the first line without the line's end.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::signature::{ED25519, UnparsedPublicKey};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Largest document.
pub const DOCUMENT_BYTES_MAX: usize = 256 * 1024;
/// SubjectPublicKeyInfo of an Ed25519 key, up to the key (RFC 8410).
const SPKI_PREFIX: [u8; 12] =
    [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];
const PEM_BEGIN: &str = "-----BEGIN PUBLIC KEY-----";
const PEM_END: &str = "-----END PUBLIC KEY-----";

/// The public half of a cluster's audit key. Parsed from PEM, and shown in hex.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PublicKey(pub [u8; 32]);

impl PublicKey {
    /// Most keys in one file.
    pub const PER_FILE_MAX: usize = 1024;

    /// Reads every key of a file, and ignores the text around them.
    ///
    /// # Errors
    /// [`InvalidKeys`] if there is none, too many, or any that is malformed.
    pub fn all(text: &str) -> Result<Vec<Self>, InvalidKeys> {
        let blocks = text.split(PEM_BEGIN).skip(1).take(Self::PER_FILE_MAX + 1);
        let keys: Option<Vec<_>> = blocks.map(Self::from_block).collect();
        keys.filter(|keys| (1..=Self::PER_FILE_MAX).contains(&keys.len())).ok_or(InvalidKeys)
    }

    /// Parses what follows the first line of a PEM block.
    fn from_block(text: &str) -> Option<Self> {
        let (body, _) = text.split_once(PEM_END)?;
        let der = STANDARD.decode(body.split_whitespace().collect::<String>()).ok()?;
        der.strip_prefix(&SPKI_PREFIX)?.try_into().ok().map(Self)
    }

    /// Returns the key in PEM.
    #[must_use]
    pub fn to_pem(&self) -> String {
        let der = STANDARD.encode([SPKI_PREFIX.as_slice(), &self.0].concat());
        format!("{PEM_BEGIN}\n{der}\n{PEM_END}\n")
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// A text that is not a [`PublicKey`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected exactly one Ed25519 public key in PEM, as `twinkeep audit public-key` prints it")]
pub struct InvalidKey;

impl FromStr for PublicKey {
    type Err = InvalidKey;

    fn from_str(text: &str) -> Result<Self, InvalidKey> {
        match Self::all(text).as_deref() {
            Ok([key]) => Ok(*key),
            _ => Err(InvalidKey),
        }
    }
}

/// A text that is not a list of [`PublicKey`]s.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected 1 to {} Ed25519 public keys in PEM, as `twinkeep audit public-key --all` prints them",
    PublicKey::PER_FILE_MAX
)]
pub struct InvalidKeys;

/// Signs with the cluster's audit key.
pub trait Signer {
    /// Returns the public key and its signature; `None` while the node is sealed.
    fn sign(&self, message: &[u8]) -> Option<(PublicKey, [u8; 64])>;
}

/// The first line of a signed document.
pub trait Document: Serialize + DeserializeOwned {
    /// The value of its `type` field, so that one kind never passes for another.
    const TYPE: &'static str;
}

#[derive(Serialize, Deserialize)]
struct Typed<K, T> {
    r#type: K,
    #[serde(flatten)]
    body: T,
}

#[derive(Serialize, Deserialize)]
struct Signature {
    public_key: String,
    signature: String,
}

/// Why bytes are not a signed document.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDocument {
    /// It cannot be parsed, or is of another type.
    #[error("it is malformed, or of an unknown format")]
    Malformed,
    /// The signature is not that of its key.
    #[error("its signature does not match its content")]
    Signature,
}

/// Returns the two lines of a document; `None` while the node is sealed.
pub fn sign<T: Document>(body: &T, signer: &dyn Signer) -> Option<Vec<u8>> {
    let line =
        serde_json::to_vec(&Typed { r#type: T::TYPE, body }).expect("a document is plain data");
    let (key, signature) = signer.sign(&line)?;
    Some(assemble(line, key, &signature))
}

fn assemble(mut line: Vec<u8>, key: PublicKey, signature: &[u8]) -> Vec<u8> {
    line.push(b'\n');
    let second = Signature { public_key: key.to_string(), signature: hex::encode(signature) };
    serde_json::to_writer(&mut line, &second).expect("a signature is plain data");
    line.push(b'\n');
    line
}

/// Checks a document's signature, and returns it with the key that signed. **The caller must check
/// that it trusts that key.**
///
/// # Errors
/// [`InvalidDocument`] if any byte differs from what was signed.
pub fn open<T: Document>(bytes: &[u8]) -> Result<(T, PublicKey), InvalidDocument> {
    let parts = || {
        let (line, rest) = bytes.split_at(memchr::memchr(b'\n', bytes)?);
        let second: Signature = serde_json::from_slice(rest).ok()?;
        let key = PublicKey(hex::decode(second.public_key).ok()?.try_into().ok()?);
        let signature = hex::decode(second.signature).ok()?;
        (assemble(line.to_vec(), key, &signature) == bytes).then_some((line, key, signature))
    };
    let (line, key, signature) = parts().ok_or(InvalidDocument::Malformed)?;
    let verified = UnparsedPublicKey::new(&ED25519, key.0).verify(line, &signature);
    verified.map_err(|_| InvalidDocument::Signature)?;
    match serde_json::from_slice::<Typed<String, T>>(line) {
        Ok(typed) if typed.r#type == T::TYPE => Ok((typed.body, key)),
        _ => Err(InvalidDocument::Malformed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestSigner;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Note<const KIND: u8> {
        n: u64,
    }

    impl<const KIND: u8> Document for Note<KIND> {
        const TYPE: &'static str = if KIND == 0 { "one" } else { "other" };
    }

    #[test]
    fn document_opens_only_unchanged_and_as_its_own_type() {
        let signer = TestSigner(1);
        let bytes = sign(&Note::<0> { n: 7 }, &signer).unwrap();
        assert_eq!(open(&bytes), Ok((Note::<0> { n: 7 }, signer.key())));
        assert_eq!(open::<Note<1>>(&bytes), Err(InvalidDocument::Malformed));
        for at in 0..bytes.len() {
            for bit in [0x01, 0x20] {
                let mut changed = bytes.clone();
                changed[at] ^= bit;
                assert!(open::<Note<0>>(&changed).is_err(), "byte {at}");
            }
            assert!(open::<Note<0>>(&bytes[..at]).is_err());
        }
    }

    #[test]
    fn public_key_is_read_as_editors_save_it() {
        let key = TestSigner(1).key();
        let saved = format!("\u{feff}{}\r\n", key.to_pem().replace('\n', " \r\n"));
        assert_eq!(saved.parse(), Ok(key));
        assert_eq!(key.to_pem().replace("MCow", "MCox").parse::<PublicKey>(), Err(InvalidKey));
    }

    #[test]
    fn two_public_keys_do_not_parse_as_one() {
        let (one, other) = (PublicKey([1; 32]), PublicKey([2; 32]));
        assert_eq!(one.to_pem().parse::<PublicKey>(), Ok(one));
        let both = format!("{}{}", one.to_pem(), other.to_pem());
        assert_eq!(both.parse::<PublicKey>(), Err(InvalidKey));
    }

    #[test]
    fn key_file_is_read_whole_or_refused() {
        let keys = [PublicKey([1; 32]), PublicKey([2; 32])];
        let text = keys.map(|key| format!("# a comment\r\n{}", key.to_pem())).concat();
        assert_eq!(PublicKey::all(&text), Ok(keys.to_vec()));
        let (cut, unended) = (&text[..text.len() - 5], text.replacen(PEM_END, "", 1));
        let too_many = keys[0].to_pem().repeat(PublicKey::PER_FILE_MAX + 1);
        for bad in ["", "# a comment", cut, unended.as_str(), too_many.as_str()] {
            assert_eq!(PublicKey::all(bad), Err(InvalidKeys));
        }
    }
}

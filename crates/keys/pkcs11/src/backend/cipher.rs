//! Encryption: envelopes ([`twinkeep_envelope::hsm`]), bare GCM, CBC and ECB, and RSA-OAEP.
//!
//! A ciphertext of CBC is its IV and its blocks, one of ECB its blocks. Padding is done here, since
//! PKCS#11 has none for ECB.

use twinkeep_core::key::{Algorithm, KeyUsage};
use twinkeep_crypto::gcm::{IV_LEN, TAG_LEN, associated_data};
use twinkeep_crypto::{Call, Error, KeyBackend as _, KeyHandle, limits, random};
use twinkeep_envelope::Context;
use twinkeep_envelope::ciphertext::Header;
use twinkeep_envelope::hsm::Binding;
use zeroize::Zeroizing;

use super::{Key, Pkcs11Backend, invalid};
use crate::wire::{Gcm, Operation};

const BLOCK: usize = 16;

impl Pkcs11Backend {
    pub(super) async fn encipher(
        &self,
        call: Call,
        key: &KeyHandle,
        algorithm: Algorithm,
        plaintext: &[u8],
        context: &Context<'_>,
    ) -> Result<Vec<u8>, Error> {
        let inside = self.admit(call, key, KeyUsage::EncryptDecrypt, algorithm)?;
        if let Key::Pair(public) = inside {
            return self.public.encrypt(call, public, algorithm, plaintext, context).await;
        }
        limits::check_plaintext(plaintext.len(), self.capabilities.plaintext_bytes_max)?;
        if let Key::Gcm = inside {
            let operation = Operation::Seal(Gcm::direct(associated_data(context)?));
            return self.operate(call, key, operation, plaintext.to_vec()).await;
        }
        let Key::Envelope(suite) = inside else {
            refuse_context(context)?;
            return self.encrypt_blocks(call, key, algorithm, plaintext).await;
        };
        let binding = Binding::fresh(*suite, &header(key), context)?;
        let body =
            self.operate(call, key, Operation::Seal(gcm(&binding)), plaintext.to_vec()).await?;
        Ok(binding.join(&body))
    }

    pub(super) async fn decipher(
        &self,
        call: Call,
        key: &KeyHandle,
        algorithm: Algorithm,
        ciphertext: &[u8],
        context: &Context<'_>,
    ) -> Result<Zeroizing<Vec<u8>>, Error> {
        let (operation, body) = match self.admit(call, key, KeyUsage::EncryptDecrypt, algorithm)? {
            Key::Envelope(suite) => {
                well_formed(
                    ciphertext.len() <= limits::PLAINTEXT_BYTES_MAX + suite.overhead_bytes(),
                )?;
                let parts = Binding::split(*suite, &header(key), context, ciphertext);
                let (binding, body) = parts.map_err(|_| Error::InvalidCiphertext)?;
                (Operation::Open(gcm(&binding)), body)
            }
            Key::Gcm => {
                let len = ciphertext.len().checked_sub(IV_LEN + TAG_LEN);
                well_formed(len.is_some_and(|len| len <= limits::PLAINTEXT_BYTES_MAX))?;
                (Operation::Open(Gcm::direct(associated_data(context)?)), ciphertext)
            }
            Key::Pair(_) => {
                refuse_context(context)?;
                well_formed(Some(ciphertext.len()) == key.template().spec.modulus_bytes())?;
                (Operation::DecryptOaep(algorithm), ciphertext)
            }
            Key::Blocks | Key::Mac => {
                refuse_context(context)?;
                let (iv, blocks) = ciphertext
                    .split_at_checked(iv_len(algorithm))
                    .ok_or(Error::InvalidCiphertext)?;
                well_formed(
                    is_whole_blocks(blocks) && blocks.len() <= limits::PLAINTEXT_BYTES_MAX + BLOCK,
                )?;
                (Operation::DecryptBlocks(iv.try_into().ok()), blocks)
            }
        };
        let mut plaintext =
            Zeroizing::new(self.operate(call, key, operation, body.to_vec()).await?);
        if is_padded(algorithm) {
            unpad(&mut plaintext)?;
        }
        Ok(plaintext)
    }

    async fn encrypt_blocks(
        &self,
        call: Call,
        key: &KeyHandle,
        algorithm: Algorithm,
        plaintext: &[u8],
    ) -> Result<Vec<u8>, Error> {
        let padding = if is_padded(algorithm) { BLOCK - plaintext.len() % BLOCK } else { 0 };
        let blocks = [plaintext, &[padding as u8; BLOCK][..padding]].concat();
        if !is_whole_blocks(&blocks) {
            return Err(invalid(
                "plaintext",
                "has to be one or more blocks of 16 bytes; or name an algorithm with PKCS7",
            ));
        }
        let mut ciphertext = vec![0; iv_len(algorithm)];
        random::fill(&mut ciphertext)?;
        let operation = Operation::EncryptBlocks(ciphertext[..].try_into().ok());
        ciphertext.extend(self.operate(call, key, operation, blocks).await?);
        Ok(ciphertext)
    }
}

fn header(key: &KeyHandle) -> Header {
    Header::new(key.template().key_id, key.template().version)
}

fn gcm(binding: &Binding) -> Gcm {
    Gcm { associated_data: binding.associated_data().to_vec(), fixed_input: binding.fixed_input() }
}

const fn iv_len(algorithm: Algorithm) -> usize {
    if matches!(algorithm, Algorithm::AesCbc | Algorithm::AesCbcPkcs7) { BLOCK } else { 0 }
}

const fn is_padded(algorithm: Algorithm) -> bool {
    matches!(algorithm, Algorithm::AesCbcPkcs7 | Algorithm::AesEcbPkcs7)
}

const fn is_whole_blocks(bytes: &[u8]) -> bool {
    !bytes.is_empty() && bytes.len().is_multiple_of(BLOCK)
}

/// Takes the padding off (RFC 5652, 6.3). Not in constant time: whoever may ask is given the
/// plaintext anyway.
fn unpad(padded: &mut Vec<u8>) -> Result<(), Error> {
    let last = padded.last().copied().unwrap_or(0);
    let len = usize::from(last);
    well_formed((1..=BLOCK).contains(&len) && padded.ends_with(&[last; BLOCK][..len]))?;
    padded.truncate(padded.len() - len);
    Ok(())
}

const fn well_formed(is: bool) -> Result<(), Error> {
    if is { Ok(()) } else { Err(Error::InvalidCiphertext) }
}

fn refuse_context(context: &Context<'_>) -> Result<(), Error> {
    if *context == Context::NONE {
        return Ok(());
    }
    Err(invalid(
        "encryption context",
        "cannot be used with RSA, CBC and ECB; leave it out or use an AES_256 key",
    ))
}

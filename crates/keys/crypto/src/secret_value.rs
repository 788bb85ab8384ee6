//! Encrypts a secret's value with AES-256-GCM, under a data key that is used for this one value.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use zeroize::Zeroizing;

use crate::{DataKey, Error};

/// The length of the data key.
pub const KEY_BYTES: usize = 32;

fn cipher(key: &[u8]) -> Result<(LessSafeKey, Nonce), Error> {
    let key = UnboundKey::new(&AES_256_GCM, key).map_err(|_| Error::InvalidCiphertext)?;
    Ok((LessSafeKey::new(key), Nonce::assume_unique_for_key([0; 12])))
}

/// Returns the encrypted data key, and the value's ciphertext with its tag. The key is consumed
/// because the nonce is fixed.
///
/// # Errors
/// [`Error::InvalidCiphertext`] if the key does not have [`KEY_BYTES`].
pub fn encrypt(key: DataKey, binding: &[u8], value: &[u8]) -> Result<(Vec<u8>, Vec<u8>), Error> {
    let (cipher, nonce) = cipher(&key.plaintext)?;
    // With room for the tag, so that no copy of the value is left behind.
    let mut buffer = Vec::with_capacity(value.len() + AES_256_GCM.tag_len());
    buffer.extend_from_slice(value);
    cipher
        .seal_in_place_append_tag(nonce, Aad::from(binding), &mut buffer)
        .map_err(|_| Error::InvalidCiphertext)?;
    Ok((key.ciphertext, buffer))
}

/// Decrypts a value.
///
/// # Errors
/// [`Error::InvalidCiphertext`].
pub fn decrypt(key: &[u8], binding: &[u8], ciphertext: &[u8]) -> Result<Zeroizing<Vec<u8>>, Error> {
    let (cipher, nonce) = cipher(key)?;
    let mut buffer = Zeroizing::new(ciphertext.to_vec());
    let len = cipher
        .open_in_place(nonce, Aad::from(binding), &mut buffer)
        .map_err(|_| Error::InvalidCiphertext)?
        .len();
    buffer.truncate(len);
    Ok(buffer)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Test case 14 of the GCM specification, which has a zero key and nonce.
    #[test]
    fn value_is_plain_gcm_and_opens_only_with_its_binding() {
        let key = DataKey { plaintext: Zeroizing::new(vec![0; KEY_BYTES]), ciphertext: Vec::new() };
        let (_, ciphertext) = encrypt(key, b"", &[0; 16]).unwrap();
        let hex: String = ciphertext.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "cea7403d4d606b6e074ec5d3baf39d18d0d1c8a799996bf0265b98b5d48ab919");
        assert_eq!(*decrypt(&[0; KEY_BYTES], b"", &ciphertext).unwrap(), [0; 16]);
        assert!(decrypt(&[0; KEY_BYTES], b"other", &ciphertext).is_err());
    }
}

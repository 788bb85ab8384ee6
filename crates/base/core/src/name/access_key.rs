//! AccessKey ids.

use crate::checked_text::checked_text;

checked_text! {
    /// Names an AccessKey, here or at a proxy.
    AccessKeyId, access_key_id
}

const ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";

fn access_key_id(text: &str) -> Result<String, &'static str> {
    if (20..=30).contains(&text.len()) && text.bytes().all(|byte| ALPHABET.contains(&byte)) {
        return Ok(text.to_owned());
    }
    Err("an AccessKey id has 20 to 30 characters from A-Z and 2-7")
}

impl AccessKeyId {
    /// Returns the id of temporary credentials, from the id of their token.
    #[must_use]
    pub fn temporary(token: [u8; 16]) -> Self {
        let digit = |at: u32| {
            char::from(ALPHABET[((u128::from_be_bytes(token) >> (5 * at)) % 32) as usize])
        };
        Self("TS".chars().chain((0..22).map(digit)).collect())
    }

    /// Tells whether it needs a session token.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        self.0.starts_with("TS")
    }

    /// Makes a new id with 110 random bits.
    #[must_use]
    pub fn from_random(bytes: [u8; 22]) -> Self {
        Self(
            "TK".chars()
                .chain(bytes.map(|byte| char::from(ALPHABET[usize::from(byte % 32)])))
                .collect(),
        )
    }
}

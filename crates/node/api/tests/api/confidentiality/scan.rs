//! Finds known secrets in a response: as they are, in hex or base64, or in any nesting of those.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};

const FRAGMENT_LEN: usize = 16;

#[derive(Default)]
pub(super) struct Secrets(BTreeSet<u128>);

impl Secrets {
    pub(super) fn add(&mut self, secret: &[u8]) {
        self.0.extend(secret.as_chunks().0.iter().copied().map(u128::from_be_bytes));
    }

    pub(super) fn occur_in(&self, data: &[u8]) -> bool {
        let words = data.split(|byte| !byte.is_ascii_alphanumeric() && !b"+/-_".contains(byte));
        let mut decoded =
            words.filter(|word| word.len() > FRAGMENT_LEN * 4 / 3).flat_map(decodings);
        let mut window = 0;
        let ends_fragment = |byte: &u8| {
            window = window << 8 | u128::from(*byte);
            self.0.contains(&window)
        };
        data.iter().any(ends_fragment) || decoded.any(|data| self.occur_in(&data))
    }
}

/// Decodes a word at each alignment.
fn decodings(word: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let base64 = (0..4).filter_map(|start| {
        let mut word = word[start..].to_vec();
        word.resize(word.len().next_multiple_of(4), b'A');
        STANDARD_NO_PAD.decode(&word).or_else(|_| URL_SAFE_NO_PAD.decode(&word)).ok()
    });
    let byte = |pair| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok();
    base64.chain((0..2).map(move |start| word[start..].chunks(2).filter_map(byte).collect()))
}

#[test]
fn secret_is_found_in_nested_encodings() {
    use crate::front_ends::hex;
    use crate::node::base64;
    let (mut secrets, secret) = (Secrets::default(), [0xfb; FRAGMENT_LEN]);
    secrets.add(&secret);
    for text in [hex(&secret), base64(secret), URL_SAFE_NO_PAD.encode(secret)] {
        assert!(secrets.occur_in(format!("vault:v1:{}", base64(format!("x{text}"))).as_bytes()));
    }
    assert!(!secrets.occur_in(base64(&secret[1..]).as_bytes()));
}

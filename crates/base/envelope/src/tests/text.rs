//! The vectors of the text flag, frozen in `tests/vectors/text.json`.

use serde::Deserialize;
use twinkeep_core::id::{KeyId, KeyVersionNumber};

use super::vectors::Hex;
use crate::ciphertext::{self, Header};
use crate::frame::Randomness;
use crate::{Context, text};

#[derive(Deserialize)]
struct Vectors {
    key: Hex,
    key_id: Hex,
    salt: Hex,
    iv: Hex,
    messages: Vec<Message>,
}

#[derive(Deserialize)]
struct Message {
    pairs: Vec<(String, String)>,
    text: String,
    blob: Hex,
}

#[test]
fn vectors_are_reproduced_and_decrypt_only_as_text() {
    let vectors: Vectors =
        serde_json::from_str(include_str!("../../tests/vectors/text.json")).unwrap();
    let header = Header::new(KeyId::from_bytes(vectors.key_id.array()), KeyVersionNumber::FIRST);
    let key = vectors.key.key();
    for message in &vectors.messages {
        let pairs = message.pairs.iter().map(|(key, value)| (key.as_bytes(), value.as_bytes()));
        let context = Context::from_pairs(pairs).unwrap();
        let (of_text, plaintext) = (context.for_text(), message.text.as_bytes());
        let randomness = Randomness { salt: vectors.salt.array(), iv: vectors.iv.array() };
        let mut blob =
            ciphertext::seal_with(&key, &header, &of_text, plaintext, randomness).unwrap();
        assert_eq!(text::without_flag(&blob), None);
        text::set_flag(&mut blob);
        assert_eq!(blob, message.blob.0);
        assert_eq!(Header::parse(&blob), Ok(header));

        let cleared = text::without_flag(&blob).unwrap();
        assert_eq!(*ciphertext::open(&key, &of_text, &cleared).unwrap(), plaintext);
        assert!(ciphertext::open(&key, &context, &cleared).is_err());
        let ordinary = ciphertext::seal(&key, &header, &context, plaintext).unwrap();
        assert!(ciphertext::open(&key, &of_text, &ordinary).is_err());
    }
}

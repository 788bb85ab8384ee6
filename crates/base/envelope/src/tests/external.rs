//! The vectors of suite 0x20, frozen in `tests/vectors/external.json`.

use serde::Deserialize;
use twinkeep_core::id::{KeyId, KeyVersionNumber};

use super::vectors::Hex;
use crate::Context;
use crate::ciphertext::{self, Header};
use crate::external::{OVERHEAD_BYTES_MAX, OVERHEAD_BYTES_MIN, Parts, Wrapped, seal_with};
use crate::frame::Randomness;

#[derive(Deserialize)]
struct Vectors {
    inner_key: Hex,
    share: Hex,
    key_id: Hex,
    salt: Hex,
    iv: Hex,
    messages: Vec<Message>,
}

#[derive(Deserialize)]
struct Message {
    metadata: Hex,
    proxy_iv: Hex,
    wrapped: Hex,
    aad: Hex,
    plaintext: Hex,
    blob: Hex,
}

fn vectors() -> (Vectors, Header) {
    let vectors: Vectors =
        serde_json::from_str(include_str!("../../tests/vectors/external.json")).unwrap();
    let header = Header::new(KeyId::from_bytes(vectors.key_id.array()), KeyVersionNumber::FIRST);
    (vectors, header)
}

#[test]
fn vectors_are_reproduced_and_open() {
    let (vectors, header) = vectors();
    let (inner, share) = (vectors.inner_key.key(), vectors.share.key());
    for (message, overhead) in vectors.messages.iter().zip([OVERHEAD_BYTES_MIN, OVERHEAD_BYTES_MAX])
    {
        let ((ciphertext, tag), context) =
            (message.wrapped.0.split_at(32), Context::from_raw(&message.aad.0).unwrap());
        let wrapped =
            Wrapped { metadata: &message.metadata.0, iv: &message.proxy_iv.0, ciphertext, tag };
        let randomness = Randomness { salt: vectors.salt.array(), iv: vectors.iv.array() };
        let blob = seal_with(
            &inner,
            &header,
            (&share, &wrapped),
            &context,
            &message.plaintext.0,
            randomness,
        )
        .unwrap();
        assert_eq!((&blob, blob.len()), (&message.blob.0, message.plaintext.0.len() + overhead));
        let parts = Parts::of(&header, &blob).unwrap();
        assert_eq!((Header::parse(&blob), parts.wrapped), (Ok(header), wrapped));
        assert_eq!(*parts.open(&inner, &share, &context).unwrap(), message.plaintext.0);
    }
}

#[test]
fn nothing_opens_without_both_keys_the_context_and_every_bit() {
    let (vectors, header) = vectors();
    let (inner, share, message) =
        (vectors.inner_key.key(), vectors.share.key(), &vectors.messages[1]);
    let (context, blob) = (Context::from_raw(&message.aad.0).unwrap(), &message.blob.0);
    let opens = |blob: &[u8], inner, share, context| {
        Parts::of(&header, blob).is_ok_and(|parts| parts.open(inner, share, context).is_ok())
    };
    let none = Context::NONE;
    assert!(opens(blob, &inner, &share, &context));
    assert!(
        !opens(blob, &share, &share, &context)
            && !opens(blob, &inner, &inner, &context)
            && !opens(blob, &inner, &share, &none)
    );
    assert!(ciphertext::open(&inner, &context, blob).is_err());
    for bit in 0..8 * blob.len() {
        let mut changed = blob.clone();
        changed[bit / 8] ^= 1 << (bit % 8);
        assert!(
            !opens(&changed, &inner, &share, &context)
                && !opens(&blob[..bit / 8], &inner, &share, &context),
            "bit {bit}"
        );
    }
}

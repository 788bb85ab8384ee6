//! Import tokens: `KEY_ID/IMPORT_ID/EXPIRY`, then `/ALGORITHM/KEY_SPEC` unless the wrapping
//! algorithm is `RSAES_OAEP_SHA_256`. They are not secret, and a forged one only makes its own
//! import fail.

use bytes::Bytes;
use twinkeep_core::id::KeyVersionId;
use twinkeep_core::key::KeySpec;
use twinkeep_proto::v1;

use super::values::Names;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Wrapping {
    pub(super) is_sha1: bool,
    /// Whether RSA encrypts an AES key, which wraps the material.
    pub(super) uses_aes: bool,
}

/// The default is first.
pub(super) const WRAPPINGS: Names<Wrapping> = &[
    ("RSAES_OAEP_SHA_256", Wrapping { is_sha1: false, uses_aes: false }),
    ("RSAES_OAEP_SHA_1", Wrapping { is_sha1: true, uses_aes: false }),
    ("RSA_AES_KEY_WRAP_SHA_256", Wrapping { is_sha1: false, uses_aes: true }),
    ("RSA_AES_KEY_WRAP_SHA_1", Wrapping { is_sha1: true, uses_aes: true }),
];

#[derive(Debug, PartialEq, Eq)]
pub(super) struct ImportToken {
    pub(super) import_id: KeyVersionId,
    pub(super) expires_ms: u64,
    pub(super) is_sha1: bool,
    /// The length of the encrypted AES key, if the algorithm has one.
    transport_bytes: Option<usize>,
}

impl ImportToken {
    pub(super) fn write(
        key_id: &str,
        begun: &v1::BeginImportResponse,
        algorithm: &str,
        spec: &str,
    ) -> String {
        let token = format!("{key_id}/{}/{}", begun.import_id, begun.expires_unix_ms);
        if algorithm == WRAPPINGS[0].0 { token } else { format!("{token}/{algorithm}/{spec}") }
    }

    pub(super) fn read(token: &[u8], key_id: &str) -> Option<Self> {
        let rest = str::from_utf8(token).ok()?.strip_prefix(key_id)?.strip_prefix('/')?;
        let mut parts = rest.splitn(4, '/');
        let (import_id, expires_ms) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        let algorithm = parts.next().unwrap_or(WRAPPINGS[0].0);
        let (_, wrapping) = WRAPPINGS.iter().find(|(name, _)| *name == algorithm)?;
        let modulus_bytes =
            parts.next().and_then(|spec| spec.parse::<KeySpec>().ok()?.modulus_bytes());
        let transport_bytes = if wrapping.uses_aes { Some(modulus_bytes?) } else { None };
        Some(Self { import_id, expires_ms, is_sha1: wrapping.is_sha1, transport_bytes })
    }

    /// Splits `EncryptedKeyMaterial` into the parts that RSA and AES encrypt. Fails if the second
    /// is missing, because the AES key would then be imported as the material.
    pub(super) fn split(&self, mut encrypted: Bytes) -> Option<(Bytes, Bytes)> {
        let Some(at) = self.transport_bytes else { return Some((encrypted, Bytes::new())) };
        (encrypted.len() > at).then(|| (encrypted.split_to(at), encrypted))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::{Index, select};
    use proptest::test_runner::RngSeed;

    use super::*;

    const SPECS: Names<usize> = &[("RSA_2048", 256), ("RSA_3072", 384), ("RSA_4096", 512)];

    /// Generates the text of a token for `key-12`, and its meaning.
    fn tokens() -> impl Strategy<Value = (Vec<u8>, ImportToken)> {
        let parts = (any::<[u8; 16]>(), any::<u64>(), select(WRAPPINGS), select(SPECS));
        parts.prop_map(|(id, expires_ms, (name, Wrapping { is_sha1, uses_aes }), (spec, bytes))| {
            let import_id = KeyVersionId::from_random(id);
            let begun = v1::BeginImportResponse {
                import_id: import_id.to_string(),
                expires_unix_ms: expires_ms,
                ..Default::default()
            };
            let text = ImportToken::write("key-12", &begun, name, spec).into_bytes();
            let transport_bytes = uses_aes.then_some(bytes);
            (text, ImportToken { import_id, expires_ms, is_sha1, transport_bytes })
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn token_keeps_its_wrapping_and_fits_only_its_key((text, token) in tokens()) {
            prop_assert_eq!(ImportToken::read(&text, "key-12"), Some(token));
            prop_assert_eq!(ImportToken::read(&text, "key-1"), None);
        }

        #[test]
        fn changed_byte_never_selects_another_wrapping(
            (mut text, token) in tokens(),
            at in any::<Index>(),
            byte in any::<u8>(),
        ) {
            let at = at.index(text.len());
            text[at] = byte;
            if let Some(read) = ImportToken::read(&text, "key-12") {
                prop_assert_eq!(read.is_sha1, token.is_sha1);
                prop_assert_eq!(read.transport_bytes, token.transport_bytes);
            }
        }

        #[test]
        fn split_keeps_every_byte_and_needs_material_after_an_aes_key(
            (_, token) in tokens(),
            blocks in 0..6_usize,
            extra in 0..2_usize,
        ) {
            let sent: Bytes = (0..251_u8).cycle().take(128 * blocks + extra).collect();
            let parts = token.split(sent.clone());
            let is_short = token.transport_bytes.is_some_and(|bytes| sent.len() <= bytes);
            prop_assert_eq!(parts.is_none(), is_short);
            if let Some((by_rsa, by_aes)) = parts {
                prop_assert_eq!(by_rsa.len(), token.transport_bytes.unwrap_or(sent.len()));
                prop_assert_eq!([&by_rsa[..], &by_aes[..]].concat(), sent.to_vec());
            }
        }
    }
}

//! The JSON text of a secret, which is copied without parsing so that no number is rounded.

use bytes::Bytes;
use serde_json::value::RawValue;
use zeroize::Zeroizing;

/// Vault escapes these characters, although JSON does not require it.
const ESCAPES: [(&str, &str); 5] = [
    ("\\u003c", "<"),
    ("\\u003e", ">"),
    ("\\u0026", "&"),
    ("\\u2028", "\u{2028}"),
    ("\\u2029", "\u{2029}"),
];

pub(super) fn from_vault(json: Box<RawValue>) -> Bytes {
    unescaped(Zeroizing::new(Box::<str>::from(json).into_string()).as_bytes())
}

/// Removes Vault's escapes, which make XML several times as long. Secrets that release 0.3.0
/// stored still have them.
pub fn unescaped(mut json: &[u8]) -> Bytes {
    let mut text = Zeroizing::new(Vec::with_capacity(json.len()));
    while !json.is_empty() {
        let (read, written) = match json {
            [b'\\', _, ..] => ESCAPES
                .iter()
                .find(|(escape, _)| json.starts_with(escape.as_bytes()))
                .map_or((2, &json[..2]), |(escape, plain)| (escape.len(), plain.as_bytes())),
            _ => (1, &json[..1]),
        };
        text.extend_from_slice(written);
        json = &json[read..];
    }
    Bytes::from_owner(text)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: prop::test_runner::RngSeed::Fixed(1),
            ..Default::default()
        })]

        #[test]
        fn only_vaults_escapes_are_removed(text in r#"(u003c|[\\"<>&é\n\u2028\u2029]){0,12}"#) {
            let json = serde_json::to_string(&text).unwrap();
            let escaped = ESCAPES
                .iter()
                .fold(json.clone(), |json, (escape, plain)| json.replace(plain, escape));
            prop_assert_eq!(unescaped(escaped.as_bytes()), Bytes::from(json));
            prop_assert!(unescaped(text.as_bytes()).len() <= text.len());
        }
    }
}

//! Reads the members of a JSON secret without parsing its numbers, which would round them.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::input::decode_str;

/// Returns the members of an object. There is no error, because the parser's can quote the secret.
#[must_use]
pub fn parse(json: &[u8]) -> Option<BTreeMap<String, &RawValue>> {
    serde_json::from_str(decode_str(str::from_utf8(json).ok()?)).ok()
}

/// Returns a string's text, or any other value as compact JSON. `None` if the string is not
/// Unicode.
#[must_use]
pub fn text(value: &RawValue) -> Option<String> {
    if value.get().starts_with('"') {
        return serde_json::from_str(value.get()).ok();
    }
    let (mut json, mut in_string, mut is_escaped) = (value.get().to_owned(), false, false);
    json.retain(|c| {
        in_string ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        in_string || !c.is_ascii_whitespace()
    });
    Some(json)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn numbers_and_strings_are_unchanged(
            number in r"-?[1-9][0-9]{0,30}(\.[0-9]{1,30})?(e[0-9]{1,3})?",
            string in r#"[ä"\\ \n]{0,6}"#,
        ) {
            let quoted = serde_json::to_string(&string).unwrap();
            let json = format!(r#"{{"a": {number} , "b": {quoted}, "c": [ {quoted}, {number} ]}}"#);
            let found: Vec<_> =
                parse(json.as_bytes()).unwrap().into_values().filter_map(text).collect();
            let array = format!("[{quoted},{number}]");
            prop_assert_eq!(found, [number, string, array]);
        }
    }
}

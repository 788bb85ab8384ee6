//! Texts that people write, read so that no error shows them: whoever names the wrong file must not find a secret of
//! theirs in a log.

use serde::de::DeserializeOwned;

/// Why a text was not understood: where, and never what stands there.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct TomlError {
    /// The line, from 1.
    pub line: usize,
    /// What is wrong with it.
    pub problem: String,
}

/// Reads TOML.
///
/// # Errors
/// [`TomlError`] for the first thing that is wrong.
#[expect(clippy::disallowed_methods, reason = "its errors are made harmless here")]
pub fn from_toml<T: DeserializeOwned>(text: &str) -> Result<T, TomlError> {
    toml::from_str(text).map_err(|error| {
        let start = error.span().map_or(0, |span| span.start);
        let before = text.bytes().take(start);
        let line = 1 + before.filter(|byte| *byte == b'\n').count();
        TomlError { line, problem: plain(without_value(error.message())) }
    })
}

/// Takes the value that serde shows out of a message; what was expected in its place stays.
fn without_value(message: &str) -> &str {
    let shows_value = ["invalid type: ", "invalid value: ", "unknown variant "]
        .iter()
        .any(|s| message.starts_with(s));
    match message.rfind("expected ") {
        Some(expected) if shows_value => &message[expected..],
        None if shows_value => "another value is expected",
        _ => message,
    }
}

/// Makes text safe for a terminal: whoever wrote it must not move the operator's cursor.
#[must_use]
pub fn plain(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn error_names_the_line_and_shows_nothing_of_it() {
        let key = "# created: today\n# public key: age1xyz\nAGE-SECRET-KEY-1QQQQ\n";
        let error = from_toml::<toml::Table>(key).unwrap_err();
        assert_eq!(error.line, 3);
        assert!(!error.to_string().contains("QQQQ"), "{error}");
    }

    #[test]
    fn value_of_another_kind_is_not_shown() {
        #[derive(Debug, serde::Deserialize)]
        enum Seal {
            Shamir,
        }
        for text in ["seal = 'QQQQ'", "seal = ['QQQQ, expected a seal']"] {
            let error = from_toml::<BTreeMap<String, Seal>>(text).unwrap_err();
            assert!(!error.to_string().contains("QQQQ"), "{error}");
        }
        let error = from_toml::<BTreeMap<String, u8>>("\nshares = 'QQQQ'").unwrap_err();
        assert_eq!(error.to_string(), "line 2: expected u8");
        let good = from_toml::<BTreeMap<String, Seal>>("seal = 'Shamir'").unwrap();
        assert!(matches!(good["seal"], Seal::Shamir));
    }
}

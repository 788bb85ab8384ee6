//! Explains TOML errors in the file's terms instead of Rust's. No hint quotes a value.

use toml_parser::Source;
use toml_parser::lexer::TokenKind;

/// Returns an error's position and its explanation.
pub(crate) fn explain(text: &str, mut error: toml::de::Error) -> (Option<usize>, String) {
    if let Some((start, hint)) = pasted_character(text) {
        return (Some(start), hint);
    }
    let problem = without_value(error.message());
    // The error shows its key only in place of the input.
    error.set_input(None);
    let shown = error.to_string();
    let key = shown
        .strip_prefix(error.message())
        .and_then(|rest| rest.strip_prefix("\nin `")?.strip_suffix("`\n"));
    let key = key.map(|key| format!("{key}: ")).unwrap_or_default();
    (error.span().map(|span| span.start), key + &problem)
}

/// Finds a character outside strings and comments that only looks like TOML's syntax.
fn pasted_character(text: &str) -> Option<(usize, String)> {
    Source::new(text).lex().filter(|token| token.kind() == TokenKind::Atom).find_map(|token| {
        let span = token.span();
        let hint = text.get(span.start()..span.end())?.chars().find_map(character_hint)?;
        Some((span.start(), hint))
    })
}

fn character_hint(c: char) -> Option<String> {
    let (name, remedy) = match c {
        '\u{a0}' | '\u{202f}' => ("a no-break space", "use an ordinary space"),
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
            ("an invisible character", "remove it")
        }
        '\u{2010}'..='\u{2015}' | '\u{2212}' => ("a typographic dash", "use -"),
        '\u{2018}'..='\u{201f}' => ("a typographic quote", "use \" or '"),
        '\u{ff01}'..='\u{ff5e}' => ("a full-width character", "use its ASCII form"),
        _ if c.is_whitespace() => ("a special space", "use an ordinary space"),
        _ => return None,
    };
    Some(format!("found {name} (U+{:04X}); {remedy}", u32::from(c)))
}

/// Removes the value that serde shows from a message, and keeps what was expected in its place.
fn without_value(message: &str) -> String {
    let shows_value = ["invalid type: ", "invalid value: ", "invalid length ", "unknown variant "]
        .iter()
        .any(|start| message.starts_with(start));
    match message.rsplit_once("expected ") {
        Some((_, expected)) if shows_value => format!("expected {}", describe(expected)),
        None if shows_value => "another value is expected".to_owned(),
        _ => message.to_owned(),
    }
}

/// Translates serde's name of a type.
fn describe(expected: &str) -> String {
    let nonzero = expected.strip_prefix("a nonzero ");
    let min = u8::from(nonzero.is_some());
    let up_to = |max: u32| format!("an integer from {min} to {max}");
    match nonzero.unwrap_or(expected) {
        "u8" => up_to(u8::MAX.into()),
        "u16" => up_to(u16::MAX.into()),
        "u32" => up_to(u32::MAX),
        "u64" | "usize" => format!("an integer of {min} or more"),
        "i32" | "i64" => "an integer".to_owned(),
        "f32" | "f64" => "a number".to_owned(),
        "a boolean" => "true or false".to_owned(),
        "a duration" => "a duration such as \"30s\"".to_owned(),
        "path string" => "a path in quotes".to_owned(),
        "socket address" => "\"ADDRESS:PORT\"".to_owned(),
        "a sequence" => "an array".to_owned(),
        name if name == "a map" || name.starts_with("struct ") => "a table".to_owned(),
        _ => expected.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::num::NonZeroUsize;

    use crate::text::from_toml;

    #[derive(Debug, Default, PartialEq, serde::Deserialize)]
    #[serde(default)]
    struct Section {
        port: u16,
        threads: Option<NonZeroUsize>,
        names: Vec<String>,
    }

    #[test]
    fn errors_name_the_key_and_the_remedy() {
        for (line, expected) in [
            ("a.port = 70000", "a.port: expected an integer from 0 to 65535"),
            ("a.threads = 0", "a.threads: expected an integer of 1 or more"),
            ("a.names = 'x'", "a.names: expected an array"),
            ("a = 1", "a: expected a table"),
            ("a.port =\u{a0}1", "found a no-break space (U+00A0); use an ordinary space"),
            ("\u{200b}[a]", "found an invisible character (U+200B); remove it"),
            ("a.names = [“x”]", "found a typographic quote (U+201C); use \" or '"),
            ("a.port＝1", "found a full-width character (U+FF1D); use its ASCII form"),
        ] {
            let text = format!("\u{feff}b.names = ['\u{a0}'] # “allowed”\n{line}\n");
            let error = from_toml::<BTreeMap<String, Section>>(&text).unwrap_err();
            assert_eq!(error.to_string(), format!("line 2: {expected}"));
        }
    }
}

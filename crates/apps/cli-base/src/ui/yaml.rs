//! Writes a JSON value as block-style YAML.

use serde_json::Value;
use twinkeep_files::text::is_unsafe;

/// Writes a value as one YAML document that ends with a line feed.
pub fn document(value: &Value) -> String {
    let options =
        serde_saphyr::ser_options! { compact_list_indent: false, prefer_block_scalars: false };
    let yaml = serde_saphyr::to_string_with_options(&marked(value), options)
        .expect("YAML can express every JSON value");
    let mut out = String::with_capacity(yaml.len());
    for c in yaml.chars() {
        if is_bidi_control(c) {
            out.truncate(out.len() - r"\0".len());
            out += &format!("\\u{:04x}", u32::from(c));
        } else {
            out.push(c);
        }
    }
    out
}

/// Puts a NUL before each bidirectional control character, which the library would not escape. The
/// NUL makes it use double quotes, in which [`document`] replaces the pair with an escape.
fn marked(value: &Value) -> Value {
    let mark = |text: &str| -> String {
        text.chars()
            .flat_map(|c| is_bidi_control(c).then_some('\0').into_iter().chain([c]))
            .collect()
    };
    match value {
        Value::String(text) => mark(text).into(),
        Value::Array(items) => items.iter().map(marked).collect(),
        Value::Object(fields) => {
            fields.iter().map(|(key, item)| (mark(key), marked(item))).collect()
        }
        other => other.clone(),
    }
}

fn is_bidi_control(c: char) -> bool {
    is_unsafe(c) && !c.is_control() && !matches!(c, '\u{2028}' | '\u{2029}' | '\u{feff}')
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn maps_and_lists_are_written_as_blocks() {
        let value = json!({
            "name": "main",
            "zones": [{ "zone": "a", "nodes": [1, 2] }, { "zone": "b", "nodes": [] }],
            "none": null,
            "nested": [[1, -2], ["x-", "y"]],
            "empty": {},
        });
        let expected = "\
name: main
zones:
  - zone: a
    nodes:
      - 1
      - 2
  - zone: b
    nodes: []
none: null
nested:
  - - 1
    - -2
  - - x-
    - \"y\"
empty: {}
";
        assert_eq!(document(&value), expected);
        assert_eq!(document(&json!([])), "[]\n");
        assert_eq!(document(&json!("one")), "one\n");
    }

    #[test]
    fn string_that_could_be_something_else_is_quoted() {
        for (string, written) in [
            ("no", "\"no\""),
            ("Null", "\"Null\""),
            ("", "\"\""),
            ("1.5", "\"1.5\""),
            ("0x10", "\"0x10\""),
            ("2026-11-22T22:00:00Z", "\"2026-11-22T22:00:00Z\""),
            ("- a", "\"- a\""),
            ("a: b", "\"a: b\""),
            ("a #b", "\"a #b\""),
            ("two\nlines", "\"two\\nlines\""),
            ("\u{7f}\u{85}\u{2028}", r#""\x7F\N\L""#),
            ("\u{1b}\u{feff}\u{ffff}", r#""\e\uFEFF\uFFFF""#),
            ("a\0\u{202e}\\0\u{61c}", r#""a\0\u202e\\0\u061c""#),
            ("key-00", "key-00"),
            ("/etc/x.pem", "/etc/x.pem"),
        ] {
            assert_eq!(document(&json!({ string: string })), format!("{written}: {written}\n"));
        }
    }
}

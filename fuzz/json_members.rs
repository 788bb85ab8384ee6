//! The members of a JSON secret.

#![no_main]

use serde_json::Value;
use twinkeep_files::json_members;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    for member in json_members::parse(bytes).unwrap_or_default().into_values() {
        let text = json_members::text(member);
        match member.get().parse() {
            Ok(Value::String(string)) => assert_eq!(text, Some(string)),
            Ok(other) => assert_eq!(text.unwrap().parse::<Value>().unwrap(), other),
            Err(_) => {}
        }
    }
});

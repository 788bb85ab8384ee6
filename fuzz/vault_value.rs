//! Secrets from Vault: removing its escapes never changes a value.

#![no_main]

// The CLI has no library target.
#[allow(dead_code)]
#[path = "../crates/apps/cli/src/commands/migrate/value.rs"]
mod value;

use serde_json::{Value, from_slice};

libfuzzer_sys::fuzz_target!(|json: &[u8]| {
    let unescaped = value::unescaped(json);
    if let Ok(before) = from_slice::<Value>(json) {
        assert_eq!(from_slice::<Value>(&unescaped).ok(), Some(before));
    }
});

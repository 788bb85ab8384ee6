//! Secrets from Vault: removing its escapes never changes a value.

#![no_main]

use serde_json::{Value, from_slice};
use twinkeep_migrate::value;

libfuzzer_sys::fuzz_target!(|json: &[u8]| {
    let unescaped = value::unescaped(json);
    if let Ok(before) = from_slice::<Value>(json) {
        assert_eq!(from_slice::<Value>(&unescaped).ok(), Some(before));
    }
});

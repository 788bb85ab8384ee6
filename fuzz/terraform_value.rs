//! The values that Terraform sends to the provider.

#![no_main]

use twinkeep_terraform::Value;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    if let Ok(value) = Value::decode(bytes) {
        match Value::decode(&value.encode()) {
            Ok(again) => assert!(again == value),
            // A float becomes a string, which rmpv counts as nested deeper.
            Err(error) => assert_eq!(error.to_string(), "depth limit exceeded"),
        }
    }
});

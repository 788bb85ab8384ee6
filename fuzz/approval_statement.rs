//! The bytes that a node gives an approver to sign.

#![no_main]

use twinkeep_core::approvals::Statement;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    if let Some(statement) = Statement::parse(bytes) {
        assert!(bytes.starts_with(b"twinkeep-approval-v1\0\x07"), "it would approve an order");
        assert_eq!(statement.message(), bytes);
    }
});

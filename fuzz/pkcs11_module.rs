//! The PKCS#11 module's configuration, the agent's responses, and DER.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| twinkeep_pkcs11_module::parse_all(bytes));

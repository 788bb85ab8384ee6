//! The value of a rotating secret.

#![no_main]

use twinkeep_pipeline::parse::database_credential::Credential;

libfuzzer_sys::fuzz_target!(|value: &[u8]| {
    if let Ok(credential) = Credential::parse(value) {
        let again = Credential::parse(&credential.merged_into(value).unwrap()).unwrap();
        assert!(again.account == credential.account && again.password == credential.password);
    }
});

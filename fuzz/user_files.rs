//! The readers of files that people supply: text, secrets, times, key names, PEM, JSON and orders.

#![no_main]

use twinkeep_core::clock;
use twinkeep_core::key_name::KeyName;
use twinkeep_files::{input, json, text};
use twinkeep_orders::{AdminOrderFile, OrderFile, RecoveryOrderFile};
use twinkeep_pki::{credential, pem};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _ = (input::Decoder::default().line(bytes), input::decode_lossy(bytes));
    let _ = (pem::read_certificates(bytes), pem::read_private_key(bytes));
    if let Err(error) = json::check_unique_keys(bytes, str::to_owned) {
        assert!(!error.to_string().contains(text::is_unsafe));
    }
    let _ = (pem::read_certificate_request(bytes), pem::read_public_key(bytes));
    assert!(
        credential::private_key_from_pem(bytes).is_err()
            || credential::tls_key_from_pem(bytes).is_ok()
    );
    let Ok(read) = input::text_from(bytes) else { return };
    assert!(!text::plain(&read).contains(text::is_unsafe));
    assert_eq!(*input::passphrases(&read)[0], read);
    let _ = (
        twinkeep_orders::as_share(&read),
        OrderFile::parse(&read),
        RecoveryOrderFile::parse(&read),
    );
    if let Some(unix_ms) = clock::parse_time_or_utc(&read).filter(|ms| *ms < 253_402_300_800_000) {
        assert_eq!(clock::parse_time(&clock::Utc(unix_ms).to_string()), Some(unix_ms));
    }
    if let Ok(address) = read.parse::<twinkeep_core::address::HostPort>() {
        assert_eq!(address.to_string().parse(), Ok(address));
    }
    if let Ok(KeyName::Alias(alias)) = KeyName::parse(&read) {
        assert_eq!(KeyName::parse(&alias.to_string()), Ok(KeyName::Alias(alias)));
    }
    if let Ok(order) = AdminOrderFile::parse(&read) {
        assert_eq!(AdminOrderFile::parse(&order.to_text()).ok(), Some(order));
    }
});

//! Unseal shares and recovery bundles: as arbitrary text, and as arbitrary payloads with a valid
//! checksum.

#![no_main]

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bech32::{Bech32m, Hrp};
use ring::digest::{SHA256, digest};
use twinkeep_core::record::{SealId, SealKind, SealRecord};
use twinkeep_keyring::recovery::{BEGIN, END};
use twinkeep_keyring::{Bundle, Step, UnsealProgress};

const PAYLOAD_BYTES: usize = 43;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| check(bytes));

fn check(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let kind = SealKind::Shamir { threshold: 3, shares: 16 };
    let seal = SealRecord { id: SealId([0; 8]), kind, kcv: [0; 8] };
    let mut progress = UnsealProgress::new(seal).unwrap();
    let encode =
        |payload| bech32::encode::<Bech32m>(Hrp::parse_unchecked("tkshare"), payload).unwrap();
    for share in bytes.chunks(PAYLOAD_BYTES).take(8).map(encode).chain([text.to_string()]) {
        assert!(!matches!(progress.offer(&share), Ok(Step::Open(_))));
        assert!(progress.collected() < progress.threshold());
    }

    let content = BASE64_STANDARD.encode([bytes, &digest(&SHA256, bytes).as_ref()[..8]].concat());
    for body in [&*text, content.as_str()] {
        if let Ok(bundle) = Bundle::parse(&format!("{BEGIN}\n{body}\n{END}\n")) {
            assert_eq!(Bundle::parse(&bundle.to_text()).unwrap().to_text(), bundle.to_text());
            assert!(bundle.verify(&[]).is_err());
        }
    }
}

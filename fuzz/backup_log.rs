//! Log objects and receipts of backups, their names, and acknowledgements of lost nodes.

#![no_main]

use ring::signature::{Ed25519KeyPair, KeyPair as _};
use twinkeep_delivery::Acknowledgement;
use twinkeep_delivery::log::{self, Folder};
use twinkeep_delivery::receipts::{Receipt, Reference};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _ = log::open(bytes);
    if let Ok(text) = std::str::from_utf8(bytes) {
        assert!(Folder::parse(text).is_none_or(|folder| folder.to_string() == text));
        assert!(Reference::parse(text).is_none_or(|object| object.to_string() == text));
    }

    // Signs the first line, so that its parser is reached. The rest is the payload.
    let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
    let (line, payload) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let pair = Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap();
    let (key, signature) = (hex::encode(pair.public_key()), hex::encode(pair.sign(line)));
    let second = format!("\n{{\"public_key\":\"{key}\",\"signature\":\"{signature}\"}}\n");
    let document = [line, second.as_bytes()].concat();
    let _ = twinkeep_audit::signed::open::<Acknowledgement>(&document);
    let _ = Receipt::open(&document);
    let object = [&document[..], payload].concat();
    if let Ok((header, _, opened)) = log::open(&object) {
        assert!(header.after <= header.last && opened == payload);
        assert_eq!(Folder::parse(&header.folder.to_string()), Some(header.folder));
    }
});

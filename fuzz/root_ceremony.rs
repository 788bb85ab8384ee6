//! The files of a root key ceremony: the order and the handout.

#![no_main]

use twinkeep_core::root::Handout;
use twinkeep_files::text;
use twinkeep_orders::{RootOrderFile, handout};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    // Without the armor, which mutations rarely keep valid.
    if let Some(decoded) =
        Handout::from_bytes(bytes).filter(|_| bytes.len() < handout::BYTES_MAX / 2)
    {
        assert_eq!(handout::parse(&handout::to_text(&decoded)).ok().as_ref(), Some(&decoded));
        let _ = RootOrderFile::new(decoded.order).map(|file| (file.to_string(), file.to_text()));
    }
    let Ok(read) = std::str::from_utf8(bytes) else { return };
    let _ = handout::parse(read);
    match RootOrderFile::parse(read) {
        Ok(file) => {
            assert!(!file.to_string().replace('\n', "").contains(text::is_unsafe));
            let written = file.to_text();
            assert!(
                written.len() > RootOrderFile::BYTES_MAX
                    || RootOrderFile::parse(&written).ok() == Some(file)
            );
        }
        Err(error) => assert!(!error.to_string().contains(text::is_unsafe)),
    }
});

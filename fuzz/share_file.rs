//! Share files: a share, comments and pinned node keys.

#![no_main]

use twinkeep_core::id::NodeId;
use twinkeep_orders::{as_share, share_file, share_pins};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let text = String::from_utf8_lossy(bytes);
    let (share, pins) = (as_share(&text), share_pins(&text));
    if text.contains("# node-key") {
        assert_ne!(pins, Ok(Vec::new()), "a pin was ignored");
    }
    let (Some(share), Ok(keys)) = (share, pins) else { return };
    assert!(!share.contains('#'));
    let nodes: Vec<_> = keys.iter().map(|key| (NodeId::FIRST, *key)).collect();
    let written = share_file(share, &nodes);
    assert_eq!(as_share(&written), Some(share));
    assert!(share_pins(&written).unwrap().ends_with(&keys));
});

//! DNS queries, which anybody can send.

#![no_main]

use twinkeep_dns::{Transport, Zone};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let asker = [10, 0, 0, 1].into();
    let zone = Zone::new("kms.internal", Box::new(|_, asker, _| Some(vec![asker; 100])))
        .expect("the default domain");
    assert!(
        zone.respond(bytes, asker, Transport::Udp).is_none_or(|response| response.len() <= 1232)
    );
});

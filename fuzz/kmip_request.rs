//! KMIP requests. The operations of a batch run on the object that the batch created last.

#![no_main]

use twinkeep_kmip::id::Id;
use twinkeep_kmip::message::{REQUEST_BYTES_MAX, Request};
use twinkeep_kmip::object::{Object, template};
use twinkeep_kmip::ttlv::Item;
use twinkeep_kmip::{cipher, discovery, filter};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let Ok(message) = Item::decode(&bytes[..bytes.len().min(REQUEST_BYTES_MAX)]) else { return };
    assert_eq!(Item::decode(&message.encode()).as_ref(), Ok(&message));
    let Ok(request) = Request::parse(&message) else { return };
    let mut current = None;
    for item in &request.items {
        let (Ok(operation), payload) = (item.operation(), item.payload) else { continue };
        drop((discovery::query(payload, request.version), discovery::versions(payload)));
        current = Object::register(payload, 0).or(Object::create(payload, 0)).ok().or(current);
        let Some(object) = &mut current else { continue };
        if let Ok((changed, _)) = object.changed(operation, payload, 0) {
            *object = changed;
        }
        let stored = object.encode();
        assert!(stored.len() <= 64 << 10, "an object fits into a secret");
        *object = Object::decode(&stored, 0).expect("an accepted object can be read again");
        drop((object.get("id", payload), object.get_attributes("id", payload, request.version)));
        drop((cipher::encrypt(object, payload), cipher::decrypt(object, payload)));
        drop((cipher::check(object, payload), object.replacement(Id([0; 16]), payload, 0)));
        drop((template::names(payload), template::expand(payload, vec![object.clone()])));
        drop(filter::parse(payload).map(|found| object.matches("id", &found.unwrap_or_default())));
    }
});

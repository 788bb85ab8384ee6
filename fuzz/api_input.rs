//! What callers send: JSON bodies of every RPC, and key material for import.

#![no_main]

use twinkeep_crypto::import::Checked;
use twinkeep_gateway::json::{Schema, assert_parsers_agree, descriptor, to_protobuf};
use twinkeep_proto::v1::method;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let Some((first, body)) = bytes.split_first() else { return };
    let method = method::ALL[usize::from(*first) % method::ALL.len()];
    let schema = Schema::of(descriptor(method).input());
    let _ = assert_parsers_agree(&schema, body);
    if let Err(message) = to_protobuf(&schema, body) {
        assert!(!message.contains(char::is_control));
    }
    let _ = Checked::private_key(None, body);
    let _ = twinkeep_crypto::Peer::parse(body);
});

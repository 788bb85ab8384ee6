//! Vault API requests: a path with its query, a line break, and a JSON body.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
    let [path, body] = [(); 2].map(|()| parts.next().unwrap_or_default());
    let uri = http::Uri::try_from([b"/v1/".as_slice(), path].concat()).unwrap_or_default();
    for error in twinkeep_gateway::vault::parse_errors(&uri, body) {
        assert!((1..256).contains(&error.len()) && !error.chars().any(char::is_control));
    }
});

//! Requests to the agent's proxy: a URI and a body on separate lines.

#![no_main]

use twinkeep_agent::is_repeatable;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let mut lines = bytes.splitn(2, |byte| *byte == b'\n');
    let [uri, body] = [(); 2].map(|()| lines.next().unwrap_or_default());
    let Ok(request) = http::Request::post(uri).body(()) else { return };
    let head = request.into_parts().0;
    let write = [body, b"&Action=CreateKey"].concat();
    assert!(!is_repeatable(&head, &write) || head.uri.path() != "/");
});

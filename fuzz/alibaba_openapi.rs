//! Alibaba OpenAPI requests: an `Authorization` header, a date and a form body, separated by line
//! breaks.

#![no_main]

use twinkeep_gateway::alibaba::openapi::is_signed;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let mut parts = bytes.splitn(3, |byte| *byte == b'\n');
    let [authorization, date, body] = [(); 3].map(|()| parts.next().unwrap_or_default());
    let mut request = http::Request::post("/").header("x-acs-date", date);
    for name in ["host", "x-acs-action", "x-acs-signature-nonce", "x-acs-version"] {
        request = request.header(name, "a");
    }
    if !authorization.is_empty() {
        request = request.header("authorization", authorization);
    }
    if let Ok(request) = request.body(()) {
        assert!(!is_signed(&request.into_parts().0, body, b"secret"));
    }
});

//! Both directions of the XKS Proxy API, its settings, and the ciphertexts of external keys.

#![no_main]

use twinkeep_core::external::{Endpoint, ExternalKeyId, Fingerprint, ProxyPath};
use twinkeep_xks::messages::{DecryptRequest, EncryptResponse, Health, parse};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _ =
        (parse::<DecryptRequest>(bytes), parse::<EncryptResponse>(bytes), parse::<Health>(bytes));
    if let Ok(header) = twinkeep_envelope::ciphertext::Header::parse(bytes) {
        let _ = twinkeep_envelope::external::Parts::of(&header, bytes);
    }
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let _ = (
        text.parse::<Endpoint>(),
        text.parse::<ProxyPath>(),
        text.parse::<ExternalKeyId>(),
        text.parse::<Fingerprint>(),
    );
    let _ = twinkeep_xks::ConfigFile::parse(text);
    let request = http::Request::post("/")
        .header("host", "a")
        .header("x-amz-date", "19700101T000000Z")
        .header("authorization", text);
    let Ok((head, ())) = request.body(()).map(http::Request::into_parts) else { return };
    if let Ok(claim) = twinkeep_gateway::sigv4::Claim::of(&head, 0) {
        assert!(!claim.signature(b"").matches_secret(b"secret"));
    }
});

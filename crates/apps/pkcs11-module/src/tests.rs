//! The parsers and the transport. `tests/tests/faults/pkcs11_module.rs` loads the library.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixListener;

use cryptoki_sys::*;
use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::json;

use crate::agent::Agent;
use crate::config::Config;
use crate::{der, ffi, login, parse_all};

const CONFIG: &str = "socket = 's'\n[[instance]]\nname = 'main'\n";
const RESPONSE: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n42";

fn signature(r: u128, s: u128) -> Vec<u8> {
    yasna::construct_der(|out| {
        out.write_sequence(|out| {
            for number in [r, s] {
                out.next().write_bigint_bytes(&number.to_be_bytes(), true);
            }
        });
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..Default::default()
    })]

    #[test]
    fn ecdsa_numbers_get_a_fixed_width(r: u128, s: u128, shift in 0..128) {
        let expected = [r >> shift, s].map(u128::to_be_bytes).concat();
        prop_assert_eq!(der::ecdsa_signature(&signature(r >> shift, s), 16), Some(expected));
        prop_assert_eq!(der::ecdsa_signature(&signature(r | 1 << 127, s), 15), None);
    }

    #[test]
    fn damaged_input_does_not_panic(damage in vec(any::<(prop::sample::Index, u8)>(), 1..6)) {
        for mut input in [CONFIG.into(), RESPONSE.into(), signature(1, 200)] {
            for (index, byte) in &damage {
                *index.get_mut(&mut input) = *byte;
                parse_all(&input);
                parse_all(&input[..index.index(input.len())]);
            }
        }
    }
}

#[test]
fn configuration_errors_name_the_field_and_quote_no_token() {
    let windows = format!("\u{feff}{CONFIG}keys = ['alias/a', 'b@2']").replace('\n', "\r\n");
    let config = Config::parse(windows.as_bytes()).unwrap();
    assert_eq!(config.instances[0].keys.as_deref().unwrap(), ["a", "b@2"]);
    for (more, expected) in [
        ("token = 'hunter2'", "line 4: unknown field `token`"),
        ("keys = ['a@0']", "keys: `a@0`"),
        ("[[instance]]\nname = 'main'", "unique `label`"),
        (&format!("label = '{}'", "a".repeat(33)), "32 bytes"),
        (&format!("keys = {}", "[".repeat(60_000)), "line 4"),
    ] {
        let error = Config::parse(format!("{CONFIG}{more}").as_bytes()).err().unwrap();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn configuration_and_token_may_be_utf16() {
    for order in [u16::to_le_bytes, u16::to_be_bytes] {
        let wide = |text: &str| -> Vec<u8> {
            format!("\u{feff}{text}\r\n").encode_utf16().flat_map(order).collect()
        };
        let config = Config::parse(&wide(&format!("{CONFIG}keys = ['a']"))).unwrap();
        assert_eq!(config.instances[0].keys.as_deref().unwrap(), ["a"]);
        assert_eq!(*login::bearer(&wide("token")).unwrap(), "token");
    }
}

#[test]
fn pin_is_one_word() {
    assert_eq!(*login::bearer("\u{feff}token\r\n".as_bytes()).unwrap(), "token");
    for pin in ["", "a\r\nHost: b", "a\0", &"a".repeat(login::PIN_BYTES_MAX + 1)] {
        assert!(login::bearer(pin.as_bytes()).is_none());
    }
}

#[test]
fn call_is_repeated_if_the_agent_exits_during_the_response() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("s");
    let agent = Agent { socket, bearer: "t".to_owned().into(), is_outdated: false };
    let listener = UnixListener::bind(&agent.socket).unwrap();
    std::thread::spawn(move || {
        for length in [0, 10, RESPONSE.len() - 1, RESPONSE.len()] {
            let (mut stream, _) = listener.accept().unwrap();
            assert!(stream.read(&mut [0; 1024]).unwrap() > 0);
            stream.write_all(&RESPONSE.as_bytes()[..length]).unwrap();
        }
    });
    assert_eq!(agent.call("Sign", "", &json!({})), Ok(42));
}

#[test]
fn panic_becomes_a_return_code() {
    assert_eq!(ffi::guarded(|| panic!("a bug")), CKR_GENERAL_ERROR);
}

//! Tests of the parsers and the route tables. `crates/node/api/tests` tests the paths.

use http::Method;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;
use twinkeep_core::mount::{MountEngine, Mounts};

use super::params::{Params, decode_body, parse_body};
use super::target::{Target, Verb, arguments};
use super::transit::encoding;
use super::{SECTIONS, parse_errors};
use crate::client::rpc_named;

#[test]
fn every_route_is_reachable_and_names_real_rpcs() {
    for section in &SECTIONS {
        for route in section.routes {
            assert_eq!(section.find(route.verb, route.path).unwrap().0.path, route.path);
            assert!(route.rpcs.iter().all(|name| rpc_named(name).is_some()), "{route:?}");
        }
    }
}

#[test]
fn patterns_capture_whole_segments() {
    assert_eq!(arguments("sign/:name/:hash?", "sign/a").unwrap(), ["a", ""]);
    assert_eq!(arguments("data/*path", "data/a/b/").unwrap(), ["a/b/"]);
    assert_eq!(arguments("*mount/login", "k8s/eu/login").unwrap(), ["k8s/eu"]);
    assert_eq!(arguments("*mount/role/:role/x", "a/role/role/b/x").unwrap(), ["a/role", "b"]);
    for (pattern, path) in [
        ("keys/:name", "keys/"),
        ("keys/:name", "keys/a/b"),
        ("data/*path", "database"),
        ("*mount/login", "a/relogin"),
    ] {
        assert_eq!(arguments(pattern, path), None, "{path}");
    }
    let list = Target::parse(&Method::GET, &"/v1/a%40/b/?list=True".parse().unwrap()).unwrap();
    assert_eq!((list.verb, &*list.path, list.params.len()), (Verb::List, "a@/b", 0));
}

#[test]
fn form_is_told_from_json_and_names_each_field_once() {
    use super::params::{is_form, parse_form};
    let form = "Application/X-WWW-Form-Urlencoded; charset=utf-8";
    assert!(is_form(form, b"role_id=a") && !is_form("application/json", b"role_id=a"));
    assert!(!is_form(form, br#" {"jwt": "a="}"#) && !is_form(form, b"null"));
    assert_eq!(
        parse_form(b"a=1%2B+2&b=\n").unwrap(),
        *json!({"a": "1+ 2", "b": ""}).as_object().unwrap()
    );
    assert!(parse_form(b"jwt=a&jwt=b").is_err());
}

#[test]
fn types_are_as_loose_as_in_vault() {
    let body = json!({"n": "7", "f": "True", "d": "1h30m0s", "b": "aG\r\nk=\n", "z": null});
    let saved = format!("\u{feff}{body}\r\n");
    let wide: Vec<_> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let parse = |bytes: Vec<u8>| parse_body(&decode_body(bytes.into()).unwrap()).unwrap();
    let object = parse(saved.into_bytes());
    assert_eq!(parse(wide), object);
    let params = Params(&object);
    assert_eq!(params.number("n").unwrap(), Some(7));
    assert_eq!(params.number("z").unwrap(), None);
    assert_eq!(params.flag("f").unwrap(), Some(true));
    assert_eq!(params.seconds("d").unwrap(), Some(5400));
    assert_eq!(params.base64("b").unwrap().unwrap(), "hi");
    assert!(params.number("f").unwrap_err().message.starts_with("f must be an integer"));
    for body in [
        r#"{"a":1,"a":2}"#,
        r#"{"a":{"b":1,"b":2}}"#,
        r#"{"a":[],"b":",","a":1}"#,
        r#"{"a":[{},[],{"b":{},"b":{}}]}"#,
    ] {
        assert!(parse_body(body.as_bytes()).unwrap_err().message.ends_with("each field once"));
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn errors_never_repeat_the_request(
        path in "(keys|sign|data|canary|/|%2F|%ff|%0a|\\?|=|&|list){0,8}",
        value in r#"(\[|\]|,|null|-?[0-9]{1,21}|"(canary|vault:v|[0-9]{1,12}|:|=|h|é){0,6}"){1,3}"#,
    ) {
        for body in [format!(r#"{{"a":{value}}}"#), value] {
            for error in parse_errors(&format!("/v1/{path}").parse().unwrap(), body.as_bytes()) {
                prop_assert!(!error.is_empty() && !error.contains("canary"), "{error}");
            }
        }
    }

    #[test]
    fn versioned_texts_survive_the_round_trip(
        version in 1_u32..,
        len in prop::sample::select(vec![32_usize, 48, 66]),
        bytes in vec(prop_oneof![Just(0), any::<u8>()], 132),
    ) {
        let jws = encoding::write_jws(version, &bytes[..2 * len], None).unwrap();
        let body = json!({"plain": encoding::write(version, &bytes), "jws": jws});
        let params = Params(body.as_object().unwrap());
        prop_assert_eq!(encoding::read(params, "plain").unwrap(), (version, bytes.into()));
        let (version, der) = encoding::read_jws(params, "jws", Some(len)).unwrap();
        prop_assert_eq!(encoding::write_jws(version, &der, Some(len)), Some(jws));
    }

    #[test]
    fn two_mounts_share_no_name(
        paths in vec("[ab](/[ab])?", 4),
        names in vec("@?[ab](/[ab]){0,2} ?", 40),
    ) {
        for engine in MountEngine::ALL.iter().copied() {
            let mut mounts = Mounts::default();
            paths.iter().for_each(|path| drop(mounts.add(path.parse().unwrap(), engine)));
            let mut owners = std::collections::HashMap::new();
            for (mount, _) in mounts.iter().filter(|(_, own)| *own == engine) {
                for name in &names {
                    let native = match engine {
                        MountEngine::Transit => mount.alias(name).ok().map(|one| one.to_string()),
                        MountEngine::Kv | MountEngine::Kv1 => {
                            mount.secret_name(name).ok().map(|name| name.to_string())
                        }
                    };
                    if let Some(native) = native {
                        prop_assert_eq!(
                            *owners.entry(native).or_insert((mount, name)),
                            (mount, name)
                        );
                    }
                }
            }
        }
    }
}

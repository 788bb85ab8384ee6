//! The CLI does not link the gateway, so these tests keep the agent in step with it.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use twinkeep_gateway::vault::{SECTIONS, Verb};
use twinkeep_gateway::{alibaba, aws, limits, routing};
use twinkeep_proto::v1::method;

use super::classify::{Class, RPCS, is_repeatable};
use super::*;

fn head(method: &str, uri: &str, headers: &[(&str, &str)]) -> Parts {
    let request = Request::builder().method(method).uri(uri);
    let request =
        headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    request.body(()).unwrap().into_parts().0
}

#[test]
fn headers_and_limits_are_the_gateways() {
    assert_eq!(forward::MIN_STATE_INDEX, routing::MIN_STATE_INDEX);
    assert_eq!(forward::READ_ONLY, routing::READ_ONLY);
    assert_eq!(forward::STATE_INDEX, routing::STATE_INDEX);
    assert_eq!(forward::TIME_LEFT_MS, routing::TIME_LEFT_MS);
    assert_eq!(forward::STALE, routing::STALE);
    assert_eq!(forward::CODE, routing::CODE);
    assert_eq!(forward::RETRY_AFTER_MS, routing::RETRY_AFTER_MS);
    assert_eq!(guard::BODY_BYTES_MAX, limits::BODY_BYTES_MAX);
    assert_eq!(crate::listener::HEADER_BYTES_MAX, limits::HEADER_BYTES_MAX);
}

#[test]
fn aws_actions_are_repeated_unless_they_write() {
    for action in aws::ACTIONS {
        let head = head("POST", "/", &[("x-amz-target", &format!("TrentService.{}", action.name))]);
        assert_eq!(is_repeatable(&head, b""), !action.is_write(), "{}", action.name);
    }
}

#[test]
fn unsigned_sts_request_is_repeated() {
    assert!(is_repeatable(&head("POST", "/", &[]), b"Action=AssumeRoleWithWebIdentity"));
}

#[test]
fn alibaba_actions_are_repeated_unless_they_write() {
    for action in alibaba::openapi::ACTIONS {
        let parameter = format!("Action={}", action.name);
        for (head, body) in [
            (head("POST", "/", &[("authorization", "ACS3"), ("x-acs-action", action.name)]), ""),
            (head("GET", &format!("/?{parameter}"), &[("x-acs-action", "Encrypt")]), ""),
            (head("POST", "/", &[]), &parameter),
        ] {
            assert_eq!(is_repeatable(&head, body.as_bytes()), !action.is_write(), "{parameter}");
        }
    }
}

#[test]
fn vault_routes_are_repeated_unless_they_write() {
    for section in SECTIONS {
        for route in section.routes {
            let method = match route.verb {
                Verb::Read => "GET",
                Verb::List => "LIST",
                Verb::Write => "PUT",
                Verb::Patch => "PATCH",
                Verb::Delete => "DELETE",
            };
            let path =
                format!("/v1/{}/{}", section.prefix, route.path).replace([':', '*', '?'], "");
            assert_eq!(is_repeatable(&head(method, &path, &[]), b""), !route.is_write(), "{path}");
        }
    }
}

#[test]
fn every_unary_rpc_has_a_class() {
    for method in method::ALL.iter().filter(|method| !method.server_streaming) {
        assert!(RPCS.contains_key(method.name), "{}", method.name);
    }
    for (name, bytes, class) in [
        ("GetSecretValue", 0, Class::Crypto),
        ("DescribeKey", 0, Class::Read),
        ("EncryptBatch", 100, Class::Batch),
        ("EncryptBatch", 100_000, Class::Expensive),
        ("GenerateDataKeyPair", 0, Class::Expensive),
        ("CreateKey", 0, Class::Write),
        ("GetSomethingNew", 0, Class::Write),
    ] {
        let head = head("POST", &format!("/v1/{name}"), &[]);
        assert_eq!(Api::of(&head).classify(&head, &vec![b' '; bytes]), class, "{name}");
    }
}

#[test]
fn failed_write_is_retried_only_if_nothing_was_done() {
    let is_retried = |class, status: u16, (name, value): (&str, &str)| {
        let response = Response::builder().status(status).header(name, value).body(Bytes::new());
        forward::retryable(class, &response.unwrap()).is_some()
    };
    let (unavailable, denied) = (("x-twinkeep-code", "14"), ("x-twinkeep-code", "7"));
    assert!(!is_retried(Class::Write, 503, unavailable));
    assert!(is_retried(Class::Write, 503, ("x-twinkeep-not-done", "1")));
    assert!(is_retried(Class::Crypto, 400, unavailable));
    assert!(is_retried(Class::Crypto, 503, denied));
    assert!(!is_retried(Class::Crypto, 403, denied));
}

#[test]
fn only_local_and_configured_hosts_are_accepted() {
    let instance = format!("kst-{}.cryptoservice.kms.internal", "ab".repeat(16));
    let guard = Guard::new(&["kms.test".to_owned(), instance.clone()]);
    let admit =
        |host: &str, is_tcp| guard.admit(&mut head("GET", "/", &[("host", host)]), is_tcp).ok();
    for host in ["localhost", "127.0.0.1:7110", "[::1]:7110", "KMS.test:443"] {
        assert_eq!(admit(host, true), Some(None), "{host}");
    }
    for host in ["", "page.test", "localhost.page.test", "127.0.0.1.page.test", "0.0.0.0"] {
        assert_eq!(admit(host, true), None, "{host}");
    }
    assert_eq!(admit("page.test", false), Some(None));
    assert_eq!(admit(&instance.replace("ab", "cd"), false), None);
    assert_eq!(admit(&instance, true), Some(Some(instance.as_str().into())));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn no_other_parameter_makes_a_write_repeatable(
        query in "(Action|Encrypt|List|[=&%+4a]){0,8}",
        body in "(Action=Encrypt|[=&%]|\\PC){0,8}",
    ) {
        let head = head("POST", &format!("/?{query}"), &[]);
        let body = format!("{body}&%41ction=CreateKey");
        prop_assert!(!is_repeatable(&head, body.as_bytes()));
    }
}

//! AWS KMS requests: a byte that selects the action, then an `Authorization` header and a body on
//! separate lines. The body is also read as a key policy and as an STS form.

#![no_main]

use twinkeep_core::arn::Account;
use twinkeep_gateway::aws::{ACTIONS, parse_errors, sts_parse_errors};
use twinkeep_gateway::sigv4::Claim;
use twinkeep_pipeline::parse::aws_policy;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let Some((action, rest)) = bytes.split_first() else { return };
    let mut lines = rest.splitn(2, |byte| *byte == b'\n');
    let [authorization, body] = [(); 2].map(|()| lines.next().unwrap_or_default());
    for message in parse_errors(&ACTIONS[usize::from(*action) % ACTIONS.len()], body) {
        assert!(!message.contains(char::is_control));
    }
    let account = Account::parse("100000000000").unwrap();
    let arn = "arn:aws:kms:us-east-1:100000000000:key/a";
    let parse = |text: &str| aws_policy::parse(text, account, arn);
    if let Ok((policy, warnings)) = parse(&String::from_utf8_lossy(body))
        && let Some(source) = policy.source()
    {
        assert!(!warnings.concat().contains(char::is_control));
        assert_eq!(parse(source), Ok((policy.clone(), warnings)));
    }
    assert!(!sts_parse_errors(body).concat().contains(char::is_control));
    let request = http::Request::post("/")
        .header("host", "a")
        .header("x-amz-date", "19700101T000000Z")
        .header("authorization", authorization);
    if let Ok(request) = request.body(())
        && let Ok(claim) = Claim::for_service(&request.into_parts().0, "kms", 0)
    {
        assert!(!claim.signature(body).matches_secret(b"secret"));
    }
});

//! Policy documents, JWTs, key sets and caller templates.

#![no_main]

use twinkeep_core::id::InstanceId;
use twinkeep_pipeline::parse::jwt::{KeySet, Unverified, check_template};
use twinkeep_pipeline::parse::policy_document::{Kind, parse, render};
use twinkeep_pipeline::parse::policy_line::locate;

libfuzzer_sys::fuzz_target!(|text: &str| {
    for kind in [Kind::Caller(InstanceId::CLUSTER), Kind::Key, Kind::Secret] {
        match parse(text, kind) {
            Ok(policy) => assert!(parse(&render(&policy), kind).is_ok()),
            Err(problem) => {
                assert!(!problem.contains(char::is_control));
                assert!(problem.starts_with(locate(text, &problem).0));
            }
        }
    }
    let _ = (Unverified::parse(text), KeySet::parse(text.as_bytes()), check_template(text));
});

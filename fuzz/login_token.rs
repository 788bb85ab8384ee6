//! Short-lived tokens: arbitrary ones, and valid ones with a part replaced.

#![no_main]

use twinkeep_core::id::{Incarnation, InstanceId, TokenId};
use twinkeep_core::login::{Claims, Link, Source};
use twinkeep_pipeline::parse::login_token::{MacKey, PREFIX};

libfuzzer_sys::fuzz_target!(|text: &str| {
    let key = MacKey::new(&[1; 32], Incarnation::FIRST, None);
    assert_eq!(key.verify(&[PREFIX, text].concat()), None);
    let Ok(caller) = text.parse() else { return };
    let own = Link { id: TokenId::from_bytes([2; 16]), expires_ms: 3 };
    let source = Source::Token { id: own.id, tenant: InstanceId::CLUSTER };
    let claims = Claims {
        own,
        caller,
        source,
        issued_ms: 1,
        max_ms: None,
        parents: vec![own],
        aws_session: None,
        holder: None,
    };
    let token = key.issue(&claims);
    assert_eq!(key.verify(&token), Some(claims));
    let changed = [&token[..token.len() - text.len()], text].concat();
    assert_eq!(key.verify(&changed).is_some(), changed == token);
});

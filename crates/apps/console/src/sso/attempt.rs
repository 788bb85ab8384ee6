//! The secrets of one sign-in attempt.
//!
//! They are derived from the browser's cookie, `START_MS.RANDOM`, with a key of this process. The
//! console stores nothing for an attempt, so strangers cannot fill a table and lock users out.

use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use ring::hmac;
use subtle::ConstantTimeEq as _;
use twinkeep_oidc::Attempt;

use crate::session::random;

pub(crate) const LIFETIME: Duration = Duration::from_secs(10 * 60);

/// Returns a new attempt and its cookie.
pub(super) fn start(key: &hmac::Key, now_ms: u64) -> (Attempt, String) {
    let cookie = format!("{now_ms}.{}", random());
    (derive(key, &cookie), cookie)
}

/// Returns a cookie's attempt, unless it has expired or has another state.
pub(super) fn resume(key: &hmac::Key, cookie: &str, state: &str, now_ms: u64) -> Option<Attempt> {
    let age = Duration::from_millis(now_ms.abs_diff(cookie.split_once('.')?.0.parse().ok()?));
    let attempt = derive(key, cookie);
    let is_same = bool::from(attempt.state.as_bytes().ct_eq(state.as_bytes()));
    (is_same && age < LIFETIME).then_some(attempt)
}

fn derive(key: &hmac::Key, cookie: &str) -> Attempt {
    let [state, nonce, verifier] = ["state", "nonce", "verifier"].map(|purpose| {
        BASE64_URL_SAFE_NO_PAD.encode(hmac::sign(key, format!("{purpose} {cookie}").as_bytes()))
    });
    Attempt { state, nonce, verifier }
}

//! Verifies JSON Web Tokens and maps their claims to a caller. No I/O and no clock.
//!
//! Only asymmetric algorithms are accepted, and only with the issuer's configured keys: a token's
//! own `jwk`, `jku` and `x5u` are never used.

mod aliases;
mod holder;
mod keys;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::{
    ECDSA_P521_SHA512_FIXED, ED25519, UnparsedPublicKey, VerificationAlgorithm,
};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Validation};
use serde::Deserialize;
use serde_json::Value;
use twinkeep_core::clock::UnixMs;
use twinkeep_core::credential::{BEARER_BYTES_MAX, JwtIssuer, KeySource, Rule};
use twinkeep_core::groups::GROUPS_MAX;
use twinkeep_core::id::{InstanceId, Revision};
use twinkeep_core::login::JwtRole;
use twinkeep_core::name::CallerName;
use twinkeep_core::record::Digest;
use twinkeep_files::json::has_reserved_key;
use twinkeep_files::text::plain;

pub use self::aliases::Aliases;
pub(crate) use self::holder::rules_hash;
pub use self::holder::subject_name;
use self::keys::Key;
pub use self::keys::{KEY_SET_BYTES_MAX, KeySet};
use crate::error::Unauthenticated;

/// Most characters of `sub` that are kept, which bounds the cache of verified tokens.
pub const SUBJECT_CHARS_MAX: usize = 1024;
/// Most bytes of a display name, or of an audit claim with its name: one resource of a record.
const LABEL_BYTES_MAX: usize = 256;
/// How far the issuer's clock may be ahead.
const CLOCK_SKEW_MS: u64 = 60_000;
/// In a caller template, stands for a hash of `sub`. No other claim can be hashed: OpenID Connect
/// guarantees only for `sub` that two users never share a value.
const HASHED_SUBJECT: &str = "sub|sha256";
/// Bytes of that hash in a caller's name.
const SUBJECT_HASH_BYTES: usize = 20;

const fn invalid(why: &'static str) -> Unauthenticated {
    Unauthenticated::Signature(why)
}

/// The error for a token that no trusted key has signed.
pub(crate) const UNTRUSTED: Unauthenticated =
    invalid("the JWT is not signed by a trusted issuer; see `twinkeep access list-jwt-issuers`");

/// The message for a token over [`BEARER_BYTES_MAX`].
pub(crate) const TOO_LONG: &str =
    "the bearer token is over the limit of 16 KiB; have its issuer include fewer groups or claims";

/// A signature algorithm. `jsonwebtoken` lacks ES512, which Kubernetes uses with P-521 keys, and
/// the name that RFC 9864 gives to EdDSA with Ed25519.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
enum Algorithm {
    #[serde(rename = "ES512")]
    Es512,
    Ed25519,
    #[serde(untagged)]
    Library(jsonwebtoken::Algorithm),
}

impl Algorithm {
    fn family(self) -> AlgorithmFamily {
        match self {
            Self::Es512 => AlgorithmFamily::Ec,
            Self::Ed25519 => AlgorithmFamily::Ed,
            Self::Library(algorithm) => algorithm.family(),
        }
    }

    /// Returns a token's claims if the key signed it.
    fn signed_claims(self, token: &str, key: &DecodingKey) -> Option<Value> {
        let Self::Library(algorithm) = self else {
            let (message, signature) = token.rsplit_once('.')?;
            let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
            let algorithm: &'static dyn VerificationAlgorithm =
                if self == Self::Es512 { &ECDSA_P521_SHA512_FIXED } else { &ED25519 };
            UnparsedPublicKey::new(algorithm, key.try_get_as_bytes().ok()?)
                .verify(message.as_bytes(), &signature)
                .ok()?;
            return jsonwebtoken::dangerous::insecure_decode_claims(token).ok();
        };
        // `Unverified::verify` checks the claims, by the node's clock.
        let mut validation = Validation::new(algorithm);
        validation.required_spec_claims.clear();
        (validation.validate_exp, validation.validate_aud) = (false, false);
        jsonwebtoken::decode::<Value>(token, key, &validation).ok().map(|token| token.claims)
    }
}

#[derive(Deserialize)]
struct Header {
    alg: Algorithm,
    kid: Option<String>,
    crit: Option<Value>,
}

/// Tells whether an issuer still has the stored key that signed a token. Fetched keys are not
/// tracked.
pub(crate) fn keeps_key(issuer: &JwtIssuer, stored_key: Option<Digest>) -> bool {
    let KeySource::Static(json) = &issuer.keys else { return stored_key.is_none() };
    KeySet::parse(json.as_bytes())
        .is_ok_and(|set| set.keys.iter().any(|key| Some(key.name_in(issuer)) == stored_key))
}

impl Key {
    /// Returns the digest by which tokens name this stored key. It changes each time that the key
    /// is added.
    fn name_in(&self, issuer: &JwtIssuer) -> Digest {
        let Some((_, added)) = issuer.added_keys.iter().find(|(key, _)| *key == self.digest) else {
            return self.digest;
        };
        let bytes = [&self.digest.0[..], &added.get().to_be_bytes()].concat();
        Digest(digest(&SHA256, &bytes).as_ref().try_into().expect("SHA-256 gives 32 bytes"))
    }
}

/// Returns [`JwtIssuer::added_keys`] for an issuer that gets these keys at this revision of the
/// issuers. A change that adds no key leaves the list as it is.
#[must_use]
pub fn added_keys(old: &JwtIssuer, new: &KeySource, now: Revision) -> Vec<(Digest, Revision)> {
    let digests = |keys: &KeySource| -> Vec<Digest> {
        let KeySource::Static(json) = keys else { return Vec::new() };
        let keys = KeySet::parse(json.as_bytes()).into_iter().flat_map(|set| set.keys);
        keys.map(|key| key.digest).collect()
    };
    let (before, after) = (digests(&old.keys), digests(new));
    if after.iter().all(|key| before.contains(key)) {
        return old.added_keys.clone();
    }
    let entry = |key: Digest| match before.contains(&key) {
        true => old.added_keys.iter().find(|(known, _)| *known == key).copied(),
        false => Some((key, now)),
    };
    after.into_iter().filter_map(entry).collect()
}

/// A token whose signature has not been checked.
pub struct Unverified<'a> {
    text: &'a str,
    algorithm: Algorithm,
    key_id: Option<String>,
    issuer: String,
}

/// The claims of a valid token.
#[derive(Debug, PartialEq, Eq)]
pub struct Claims {
    /// The caller that it maps to.
    pub caller: CallerName,
    /// The position of the rule that it matches.
    pub rule: usize,
    /// The default instance of that rule.
    pub default_instance: Option<InstanceId>,
    /// Its `sub` claim.
    pub subject: String,
    /// When it expires.
    pub expires_ms: UnixMs,
    /// The digest of the key that signed it, if the issuer's keys are stored.
    pub stored_key: Option<Digest>,
    /// Its groups; `None` if the issuer has no groups claim, or they are missing or incomplete.
    pub groups: Option<Vec<String>>,
    /// What else audit records show of it.
    pub labels: Labels,
}

/// The claims that an issuer selects for people to read, made safe to print.
#[derive(Debug, PartialEq, Eq)]
pub struct Labels {
    /// The value of the display claim.
    pub display_name: Option<String>,
    /// Each audit claim that the token has, as `NAME=VALUE`.
    pub claims: Vec<String>,
}

impl<'a> Unverified<'a> {
    /// Reads the header and the issuer.
    ///
    /// # Errors
    /// [`Unauthenticated`].
    pub fn parse(text: &'a str) -> Result<Self, Unauthenticated> {
        if text.len() > BEARER_BYTES_MAX {
            return Err(invalid(TOO_LONG));
        }
        const MALFORMED: Unauthenticated = invalid(
            "the bearer token is neither a Twinkeep token nor a JWT that is signed with \
             RS256/384/512, PS256/384/512, ES256/384/512 or EdDSA",
        );
        // `jsonwebtoken` parses both parts into a `Value`, so they are checked before it sees them.
        // It counts the parts from the end, so with a fourth it would parse an unchecked one.
        let mut parts = text
            .split('.')
            .map(|part| URL_SAFE_NO_PAD.decode(part).ok().filter(|json| !has_reserved_key(json)));
        let (header, payload) = (parts.next().flatten(), parts.next().flatten());
        let header = header
            .filter(|_| payload.is_some() && text.split('.').count() == 3)
            .and_then(|json| serde_json::from_slice::<Header>(&json).ok())
            .filter(|header| header.alg.family() != AlgorithmFamily::Hmac && header.crit.is_none());
        let header = header.ok_or(MALFORMED)?;
        let claims: Value =
            jsonwebtoken::dangerous::insecure_decode_claims(text).map_err(|_| MALFORMED)?;
        let issuer = claims["iss"].as_str().ok_or(UNTRUSTED)?.to_owned();
        let key_id = header.kid.filter(|id| !id.is_empty());
        Ok(Self { text, algorithm: header.alg, key_id, issuer })
    }

    /// Returns the issuer that it claims to be from.
    #[must_use]
    pub fn issuer(&self) -> &str {
        &self.issuer
    }

    /// Returns the last time at which it claims to be valid.
    pub(crate) fn last_valid_ms(&self) -> Option<UnixMs> {
        let claims: Value = jsonwebtoken::dangerous::insecure_decode_claims(self.text).ok()?;
        expiry_ms(&claims)?.checked_sub(1)
    }

    /// Tells whether it claims to have expired, or not to be valid yet.
    pub(crate) fn is_untimely(&self, now_ms: UnixMs) -> bool {
        jsonwebtoken::dangerous::insecure_decode_claims(self.text).is_ok_and(|claims: Value| {
            check_times(&claims, now_ms) == Err(Unauthenticated::TokenExpired)
        })
    }

    /// Checks only the signature and `iss`.
    pub(crate) fn signed_by<'i>(
        &self,
        issuer: &'i JwtIssuer,
        keys: &KeySet,
    ) -> Result<Signed<'i>, Unauthenticated> {
        let (claims, key) = keys
            .candidates(self)
            .find_map(|key| Some((self.algorithm.signed_claims(self.text, &key.key)?, key)))
            .filter(|(claims, _)| claims["iss"] == *issuer.issuer)
            .ok_or(UNTRUSTED)?;
        let stored_key = matches!(issuer.keys, KeySource::Static(_)).then(|| key.name_in(issuer));
        Ok(Signed { issuer, claims, stored_key })
    }

    /// Checks the signature, then the claims.
    ///
    /// # Errors
    /// [`Unauthenticated`].
    pub fn verify(
        &self,
        issuer: &JwtIssuer,
        keys: &KeySet,
        now_ms: UnixMs,
    ) -> Result<Claims, Unauthenticated> {
        self.signed_by(issuer, keys)?.by_rules(now_ms)
    }
}

impl Signed<'_> {
    fn matches(&self, rule: &Rule) -> bool {
        rule.claims.iter().all(|(name, pattern)| {
            texts(claim(&self.claims, name)).any(|text| pattern.matches(&text))
        })
    }

    /// Checks the claims, and maps them to a caller.
    pub(crate) fn by_rules(&self, now_ms: UnixMs) -> Result<Claims, Unauthenticated> {
        let (issuer, claims) = (self.issuer, &self.claims);
        let expires_ms = self.check(&issuer.audiences, now_ms)?;
        let (position, rule) = issuer
            .rules
            .iter()
            .enumerate()
            .find(|(_, rule)| self.matches(rule))
            .ok_or(invalid("the JWT matches none of the issuer's rules"))?;
        let caller = expand(&rule.caller, |name| name_part(claims, name)).ok_or(invalid(
            "the JWT's claims do not give a valid caller name: a claim of the rule is missing or \
             has a character that is not allowed there, or the name is over 64 characters; an \
             admin can use `{sub|sha256}` in the rule, or give this identity a fixed name with \
             `twinkeep access put-jwt-issuer --rules-file`",
        ))?;
        Ok(Claims {
            caller,
            rule: position,
            default_instance: rule.default_instance,
            subject: self.subject(),
            stored_key: self.stored_key,
            groups: issuer.groups_claim.as_ref().and_then(|name| groups(claims, name)),
            labels: self.labels(),
            expires_ms,
        })
    }
}

/// A token that an issuer has signed, and whose claims are still to be checked.
pub(crate) struct Signed<'a> {
    issuer: &'a JwtIssuer,
    claims: Value,
    pub(crate) stored_key: Option<Digest>,
}

impl Signed<'_> {
    pub(crate) fn subject(&self) -> String {
        self.claims["sub"].as_str().unwrap_or_default().chars().take(SUBJECT_CHARS_MAX).collect()
    }

    pub(crate) fn labels(&self) -> Labels {
        let cut = |mut text: String| {
            text.truncate(text.floor_char_boundary(LABEL_BYTES_MAX));
            text
        };
        let value = |name: &String| {
            let values = Vec::from_iter(texts(claim(&self.claims, name)));
            Some(plain(&values.join(","))).filter(|value| !value.is_empty())
        };
        let named = |name: &String| value(name).map(|value| cut(format!("{name}={value}")));
        Labels {
            display_name: self.issuer.display_claim.as_ref().and_then(value).map(cut),
            claims: self.issuer.audit_claims.iter().filter_map(named).collect(),
        }
    }

    /// Tells whether it is a pod's token that Kubernetes would refuse once the pod is deleted.
    pub(crate) fn is_extended(&self) -> bool {
        warn_after_s(&self.claims).is_some()
    }

    /// Checks the times and the audience, and returns the expiry.
    fn check(&self, audiences: &[String], now_ms: UnixMs) -> Result<UnixMs, Unauthenticated> {
        let (claims, expires_ms) = (&self.claims, check_times(&self.claims, now_ms)?);
        if !texts(claims.get("aud")).any(|audience| audiences.contains(&audience)) {
            return Err(invalid(
                "the JWT's `aud` claim has none of the issuer's audiences, or at a login the \
                 role's; request a token for one of them",
            ));
        }
        Ok(expires_ms)
    }

    /// Returns until when the role accepts the token.
    pub(crate) fn check_role(
        &self,
        role: &JwtRole,
        now_ms: UnixMs,
    ) -> Result<UnixMs, Unauthenticated> {
        let mut until_ms = self.check(
            if role.audiences.is_empty() { &self.issuer.audiences } else { &role.audiences },
            now_ms,
        )?;
        if role.max_age_s != 0 {
            let issued_ms = (self.claims["iat"].as_f64().unwrap_or(0.0) * 1000.0) as u64;
            until_ms = until_ms.min(issued_ms.saturating_add(u64::from(role.max_age_s) * 1000));
            if until_ms <= now_ms {
                return Err(invalid(
                    "the JWT is older than the login role allows, or has no `iat` claim; sign in \
                     with a newly issued JWT",
                ));
            }
        }
        let is_bound = role.claims.iter().all(|(name, patterns)| {
            texts(claim(&self.claims, name))
                .any(|text| patterns.iter().any(|one| one.matches(&text)))
        });
        is_bound.then_some(until_ms).ok_or(invalid(
            "the JWT's claims do not match the login role; see `twinkeep access login-role \
             describe`",
        ))
    }
}

impl std::fmt::Debug for Unverified<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Unverified").finish_non_exhaustive()
    }
}

/// Returns when a token expires. Kubernetes extends the `exp` of a pod's token to a year, and keeps
/// the expiry that was asked for in `warnafter`.
fn expiry_ms(claims: &Value) -> Option<UnixMs> {
    let seconds = claims["exp"].as_f64()?.min(warn_after_s(claims).unwrap_or(f64::MAX));
    Some((seconds * 1000.0) as u64)
}

fn warn_after_s(claims: &Value) -> Option<f64> {
    claims["kubernetes.io"]["warnafter"].as_f64()
}

/// Returns the expiry of claims that are valid now.
fn check_times(claims: &Value, now_ms: UnixMs) -> Result<UnixMs, Unauthenticated> {
    let time_ms =
        |name| claims.get(name).and_then(Value::as_f64).map(|seconds| (seconds * 1000.0) as u64);
    let expires_ms =
        expiry_ms(claims).ok_or(invalid("the JWT has no `exp` claim; tokens must expire"))?;
    let is_early = |name| {
        claims.get(name).is_some()
            && time_ms(name).is_none_or(|at_ms| at_ms > now_ms.saturating_add(CLOCK_SKEW_MS))
    };
    if expires_ms <= now_ms || is_early("nbf") || is_early("iat") {
        return Err(Unauthenticated::TokenExpired);
    }
    Ok(expires_ms)
}

fn claim<'v>(claims: &'v Value, name: &str) -> Option<&'v Value> {
    if name.starts_with('/') { claims.pointer(name) } else { claims.get(name) }
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        _ => None,
    }
}

/// Returns a claim's value, or the elements of its list.
fn texts(value: Option<&Value>) -> impl Iterator<Item = String> {
    value
        .into_iter()
        .flat_map(|value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice))
        .filter_map(text)
}

/// Returns the groups that a claim lists, unless the token may have others. Entra ID replaces a
/// long list by a link in `_claim_names`, or by `hasgroups`.
fn groups(claims: &Value, name: &str) -> Option<Vec<String>> {
    let is_elsewhere = claim(&claims["_claim_names"], name).is_some()
        || name == "groups" && claims.get("hasgroups").is_some();
    let value = claim(claims, name).filter(|_| !is_elsewhere)?;
    let all = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    let name = |one: &Value| text(one).filter(|_| !one.is_boolean());
    (all.len() <= GROUPS_MAX).then(|| all.iter().map(name).collect())?
}

/// Returns the text for `{name}` in a caller template.
fn name_part(claims: &Value, name: &str) -> Option<String> {
    if name == HASHED_SUBJECT {
        claims["sub"].as_str().filter(|subject| !subject.is_empty()).map(subject_hash)
    } else {
        text(claim(claims, name)?)
    }
}

fn subject_hash(subject: &str) -> String {
    let hash = digest(&SHA256, subject.as_bytes());
    hash.as_ref().iter().take(SUBJECT_HASH_BYTES).map(|byte| format!("{byte:02x}")).collect()
}

/// Tells whether a caller template has `{sub|sha256}`.
#[must_use]
pub fn hashes_subject(template: &str) -> bool {
    template.contains(&format!("{{{HASHED_SUBJECT}}}"))
}

/// Fills in a caller template. A value may not contain the character that follows it, or two
/// identities could share one name.
fn expand(template: &str, value_of: impl Fn(&str) -> Option<String>) -> Option<CallerName> {
    let mut parts = template.split('{');
    let mut name = parts.next()?.to_owned();
    let mut parts = parts.peekable();
    while let Some(part) = parts.next() {
        let (claim, fixed) = part.split_once('}').filter(|(claim, _)| !claim.is_empty())?;
        let value = value_of(claim).filter(|value| !value.is_empty())?;
        let is_last = parts.peek().is_none();
        if !is_last && fixed.chars().next().is_none_or(|separator| value.contains(separator)) {
            return None;
        }
        name.extend([value.as_str(), fixed]);
    }
    name.parse().ok()
}

/// Checks a caller template. A fixed prefix keeps an issuer's tokens from naming any caller, such
/// as an admin.
///
/// # Errors
/// The rule that it breaks.
pub fn check_template(template: &str) -> Result<(), &'static str> {
    if template.split_once('{').is_some_and(|(prefix, _)| !prefix.ends_with(['.', '-', '_'])) {
        return Err("start with a fixed prefix that ends in `.`, `-` or `_`, as in `oidc.{sub}`, \
                    so that no token can name another caller");
    }
    if template.contains("|sha256}") {
        let hash_only = |name: &str| (name == HASHED_SUBJECT).then(|| subject_hash(""));
        return expand(template, hash_only).map(drop).ok_or(
            "only `sub` can be hashed; write `{sub|sha256}` with no other claim, and at most 24 \
             further characters of a-z, 0-9, `-`, `.` and `_`",
        );
    }
    let is_valid = template.len() <= 512
        && ["0", "1"]
            .into_iter()
            .any(|value| expand(template, |_| Some(value.to_owned())).is_some());
    is_valid.then_some(()).ok_or(
        "write a caller's name, of a-z, 0-9, `-`, `.` and `_`, with a fixed character between any \
         two `{CLAIM}`",
    )
}

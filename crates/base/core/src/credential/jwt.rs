//! The issuers whose JSON Web Tokens authenticate callers.

use std::collections::BTreeMap;

use crate::clock::UnixMs;
use crate::id::{InstanceId, Revision};
use crate::name::{CallerName, IssuerName};
use crate::pattern::Glob;
use crate::record::stamp::Stamp;
use crate::record::{Digest, impl_record};
use crate::state::{Fault, Read};

/// All issuers. Row of the cluster table: `jwt-issuers`.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct JwtIssuers {
    /// Each issuer, with the revision at which it was set.
    #[n(0)]
    pub issuers: BTreeMap<IssuerName, (JwtIssuer, Revision)>,
    /// Counts the changes.
    #[n(1)]
    pub revision: Revision,
}

impl JwtIssuers {
    /// Most issuers of a cluster.
    pub const MAX: usize = 32;

    /// Returns when an issuer was last added, deleted or given another [`JwtIssuer::trust`]; 0 if
    /// that was before cluster version 23.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn trust_changed_ms(state: &dyn Read, name: &IssuerName) -> Result<UnixMs, Fault> {
        Ok(Stamp::JwtTrust.get(state, name)?.unwrap_or(0))
    }

    /// Returns the default instances that the rules give to callers.
    #[must_use]
    pub fn defaults(&self) -> RuleDefaults {
        let rules = self.issuers.values().flat_map(|(issuer, _)| &issuer.rules);
        RuleDefaults(rules.map(|rule| (rule.callers(), rule.default_instance)).collect())
    }
}

impl_record!(JwtIssuers in Cluster, b"jwt-issuers");

/// A Kubernetes cluster or an OIDC provider.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct JwtIssuer {
    /// The `iss` claim of its tokens.
    #[n(0)]
    pub issuer: String,
    /// A token's `aud` claim must include one of these.
    #[n(1)]
    pub audiences: Vec<String>,
    /// Where its public keys are.
    #[n(2)]
    pub keys: KeySource,
    /// The CAs of that server in PEM; empty for the system's.
    #[n(3)]
    pub ca_pem: String,
    /// The first rule that matches a token names its caller.
    #[n(4)]
    pub rules: Vec<Rule>,
    /// The digests of stored keys that were added later, each with the revision of the issuers
    /// before that. Tokens name both, so a key that is added again revives none.
    #[cbor(n(5), with = "crate::cbor::omit_default", has_nil)]
    pub added_keys: Vec<(Digest, Revision)>,
    /// The claim that lists a token's groups.
    #[n(6)]
    pub groups_claim: Option<String>,
    /// The claim that names a token's holder for people. No decision uses it.
    #[n(7)]
    pub display_claim: Option<String>,
    /// Other claims that audit records show.
    #[cbor(n(8), with = "crate::cbor::omit_default", has_nil)]
    pub audit_claims: Vec<String>,
    /// How people sign in at this provider from the command line.
    #[n(9)]
    pub login_client: Option<Box<LoginClient>>,
}

/// The command line's registration at a provider. Nodes show it to anyone.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct LoginClient {
    /// The client id, which is one of the issuer's audiences.
    #[n(0)]
    pub client_id: String,
    /// The scopes to request besides `openid`.
    #[n(1)]
    pub scopes: Vec<String>,
    /// What Google calls the secret of a desktop client; empty for none.
    #[n(2)]
    pub public_secret: String,
}

impl LoginClient {
    /// Most issuers that have one, so that all fit in the metadata of a response.
    pub const MAX: usize = 4;
}

impl JwtIssuer {
    /// Tells whether one of its rules can name a caller.
    #[must_use]
    pub fn can_name(&self, caller: &CallerName) -> bool {
        self.rules.iter().any(|rule| rule.can_name(caller))
    }

    /// Tells whether its `iss` belongs to one provider, as OpenID Connect requires of an HTTPS URL.
    /// Unrelated Kubernetes clusters have the same default.
    #[must_use]
    pub fn has_unique_iss(&self) -> bool {
        self.issuer.strip_prefix("https://").is_some_and(|it| !it.starts_with("kubernetes.default"))
    }

    /// Tells whether both get their JWTs from one provider, so that a subject is the same person.
    #[must_use]
    pub fn has_provider_of(&self, other: &Self) -> bool {
        self.issuer == other.issuer && (self.has_unique_iss() || self.keys == other.keys)
    }

    /// Returns whose signatures it accepts.
    pub fn signer(&self) -> (String, KeySource) {
        (self.issuer.clone(), self.keys.clone())
    }

    /// Returns what stays the same when it rotates its keys: `iss`, and where they are fetched.
    #[must_use]
    pub fn trust(&self) -> (&str, Option<&KeySource>) {
        (&self.issuer, Some(&self.keys).filter(|keys| !matches!(keys, KeySource::Static(_))))
    }
}

/// Where an issuer's JSON Web Key Set is.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum KeySource {
    /// Here.
    #[n(1)]
    Static(#[n(0)] String),
    /// At this URL.
    #[n(2)]
    Url(#[n(0)] String),
    /// Where the issuer's OpenID configuration says.
    #[n(3)]
    Discovery,
}

/// Maps tokens to a caller.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Rule {
    /// Claims, each by name or JSON pointer, and the pattern that it must match.
    #[n(0)]
    pub claims: Vec<(String, Glob)>,
    /// The caller's name, in which `{CLAIM}` is replaced by the claim's value.
    #[n(1)]
    pub caller: String,
    /// Where its tokens' unqualified names resolve, unless the caller has pinned defaults.
    #[n(2)]
    pub default_instance: Option<InstanceId>,
}

impl Rule {
    /// Tells whether it can name a caller.
    #[must_use]
    pub fn can_name(&self, caller: &CallerName) -> bool {
        // The fixed start rules out most callers without building a pattern.
        caller.as_str().starts_with(self.caller.split('{').next().unwrap_or_default())
            && self.callers().matches(caller.as_str())
    }

    /// Returns a pattern that matches every caller that the rule can name.
    fn callers(&self) -> Glob {
        let mut parts = self.caller.split('{');
        let mut pattern = parts.next().unwrap_or_default().to_owned();
        for (claim, fixed) in parts.filter_map(|part| part.split_once('}')) {
            let required = self.claims.iter().find(|(name, _)| name == claim);
            pattern.extend([required.map_or("*", |(_, glob)| glob.as_str()), fixed]);
        }
        Glob::new(pattern)
    }
}

/// What the rules say about a caller's default instance when no token is at hand.
#[derive(Debug, Default)]
pub struct RuleDefaults(Vec<(Glob, Option<InstanceId>)>);

impl RuleDefaults {
    /// Returns the default instance, if any, of each rule that can name the caller.
    pub fn of(&self, caller: &str) -> impl Iterator<Item = Option<InstanceId>> {
        self.0.iter().filter(move |(callers, _)| callers.matches(caller)).map(|(_, id)| *id)
    }

    /// Tells whether a rule can name the caller.
    pub fn name(&self, caller: &str) -> bool {
        self.of(caller).next().is_some()
    }

    /// Tells whether a rule can name the caller, and every such rule has a default instance.
    pub fn cover(&self, caller: &str) -> bool {
        let mut defaults = self.of(caller).peekable();
        defaults.peek().is_some() && defaults.all(|id| id.is_some())
    }

    /// Tells whether a rule that can name the caller has this default instance.
    pub fn assign(&self, caller: &str, instance: InstanceId) -> bool {
        self.of(caller).any(|id| id == Some(instance))
    }
}

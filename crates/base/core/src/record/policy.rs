//! Policies, as they are stored in the record of a caller, key or secret.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use super::vault_acl::VaultAcl;
use crate::access::{Class, Permission, PermissionSet};
use crate::cidr::Cidr;
use crate::closed_set::closed_set;
use crate::id::{InstanceId, TokenId};
use crate::name::CallerName;
use crate::pattern::{Glob, ResourceKind, ResourcePattern};

closed_set! {
    /// What a statement does to the calls that it matches.
    Effect, "effect", {
        /// Allows them, unless another statement denies them.
        Allow = 1, "Allow";
        /// Denies them.
        Deny = 2, "Deny";
    }
}

/// A list of statements.
#[derive(Clone, Debug, minicbor::Encode, minicbor::Decode)]
pub struct Policy {
    /// Shared, because each member of a group has a clone of its policies.
    #[cbor(n(0), with = "crate::cbor::shared")]
    statements: Arc<[Statement]>,
    /// The AWS key policy that the statements were translated from.
    #[n(1)]
    source: Option<String>,
    /// The actions of each statement.
    #[cbor(skip)]
    compiled: OnceLock<Vec<PermissionSet>>,
}

impl PartialEq for Policy {
    fn eq(&self, other: &Self) -> bool {
        self.statements == other.statements && self.source == other.source
    }
}

impl Eq for Policy {}

impl Policy {
    /// Creates a policy.
    #[must_use]
    pub fn new(statements: Vec<Statement>) -> Self {
        Self { statements: statements.into(), source: None, compiled: OnceLock::new() }
    }

    /// Adds the text that it was translated from.
    #[must_use]
    pub fn with_source(self, text: String) -> Self {
        Self { source: Some(text), ..self }
    }

    /// Returns the text that it was translated from.
    #[must_use]
    pub fn source(&self) -> Option<&str> {
        self.source.as_deref()
    }

    /// Returns its statements.
    #[must_use]
    pub fn statements(&self) -> &[Statement] {
        &self.statements
    }

    /// Returns each statement with the permissions that it applies to.
    pub fn compiled(&self) -> impl Iterator<Item = (&Statement, &PermissionSet)> {
        let sets = self
            .compiled
            .get_or_init(|| self.statements.iter().map(Statement::permissions).collect());
        self.statements.iter().zip(sets)
    }

    /// Returns the ARNs that gain from it: those in an Allow, and the exceptions to a Deny.
    pub fn favored_arns(&self) -> impl Iterator<Item = &Arn> {
        self.statements.iter().flat_map(|statement| {
            let is_deny = statement.effect == Effect::Deny;
            let favored = statement.conditions.iter().filter(move |one| one.negated == is_deny);
            favored.filter_map(|one| one.test.arns()).flatten()
        })
    }

    /// Returns the names, in lower case, that this policy's ARN patterns could match differently in
    /// `new`. A pattern learns a caller's path from the [favored ARNs](Self::favored_arns).
    #[must_use]
    pub fn respelled_in(&self, new: &Self) -> Vec<String> {
        fn has_pattern(policy: &Policy) -> bool {
            let conditions = policy.statements.iter().flat_map(|one| &one.conditions);
            let mut arns = conditions.filter_map(|one| one.test.arns()).flatten();
            arns.any(|arn| arn.is_pattern() && arn.resource.as_str() != "*")
        }
        if !has_pattern(self) || !has_pattern(new) {
            return Vec::new();
        }
        // The first spelling that fits a credential counts, so the order matters.
        let mut spellings = BTreeMap::<String, [Vec<&Glob>; 2]>::new();
        for (side, policy) in [self, new].into_iter().enumerate() {
            for arn in policy.favored_arns().filter(|arn| !arn.is_pattern()) {
                let known =
                    &mut spellings.entry(arn.name().to_ascii_lowercase()).or_default()[side];
                if !known.contains(&&arn.resource) {
                    known.push(&arn.resource);
                }
            }
        }
        // A first spelling lifts no Deny, which also tests the bare name.
        spellings.retain(|_, [old, new]| !new.starts_with(old));
        spellings.into_keys().collect()
    }

    /// Returns the callers that an Allow statement names, possibly several times.
    pub fn grantees(&self) -> impl Iterator<Item = CallerName> {
        let allows = self.statements.iter().filter(|statement| statement.effect == Effect::Allow);
        allows
            .flat_map(|statement| &statement.principals)
            .filter_map(|name| name.as_str().parse().ok())
    }
}

/// One rule of a policy. It matches a call if each of its parts does.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Statement {
    /// Its label; may be empty.
    #[n(0)]
    pub sid: String,
    /// Allow or deny.
    #[n(1)]
    pub effect: Effect,
    /// Callers' names. Empty in a caller's own policy.
    #[n(2)]
    pub principals: Vec<Glob>,
    /// Names of actions, without `kms:`. They are patterns, so a Deny also covers actions that
    /// later releases add.
    #[n(3)]
    pub actions: Vec<Glob>,
    /// Resources.
    #[n(4)]
    pub resources: Vec<ResourcePattern>,
    /// All must hold.
    #[n(5)]
    pub conditions: Vec<Condition>,
}

impl Statement {
    /// Returns the permissions that it applies to. It allows no administrative ones, except on the
    /// secret ids of login roles that it names.
    #[must_use]
    pub fn permissions(&self) -> PermissionSet {
        let patterns: Vec<_> = self.actions.iter().map(Glob::to_lowercase).collect();
        let applies = |permission: &Permission| {
            let name = permission.action().to_ascii_lowercase();
            // An Allow of `*Secret*` was written for secrets, and must not come to use ECDH keys.
            let is_for_secrets = |pattern: &Glob| {
                *permission == Permission::DeriveSharedSecret
                    && self.effect == Effect::Allow
                    && pattern.matches("deletesecret")
                    && !pattern.matches("decrypt")
            };
            (self.effect == Effect::Deny
                || permission.class() != Class::Administrative
                || permission.is_delegable() && self.names_login_role())
                && patterns.iter().any(|pattern| pattern.matches(&name) && !is_for_secrets(pattern))
        };
        let is_included = |permission: &Permission| match permission {
            Permission::PatchSecretValue => {
                self.effect == Effect::Deny
                    && [Permission::GetSecretValue, Permission::PutSecretValue].iter().any(applies)
            }
            _ => permission.broader().as_ref().is_some_and(applies),
        };
        Permission::ALL.iter().copied().filter(|one| applies(one) || is_included(one)).collect()
    }

    /// Tells whether its principals, and its conditions on the caller, match a caller.
    #[must_use]
    pub fn names(&self, caller: &CallerName) -> bool {
        let is_among = |names: &[Glob]| names.iter().any(|name| name.matches(caller.as_str()));
        is_among(&self.principals)
            && self.conditions.iter().all(|condition| match &condition.test {
                Test::Caller(names) => is_among(names) != condition.negated,
                _ => true,
            })
    }

    /// Tells whether one of its resources is a pattern of login roles.
    #[must_use]
    pub fn names_login_role(&self) -> bool {
        self.resources.iter().any(|one| matches!(one.kind, ResourceKind::LoginRole(_)))
    }

    /// Tells whether it denies nothing but the use of keys, and reading or writing secrets.
    #[must_use]
    pub fn only_denies_use(&self) -> bool {
        use Permission::{CreateSecret, GetSecretValue, PatchSecretValue, PutSecretValue};
        let denied = self.permissions();
        let is_use = |one: &Permission| {
            one.uses_key()
                || matches!(one, CreateSecret | GetSecretValue | PatchSecretValue | PutSecretValue)
        };
        self.effect == Effect::Deny
            && Permission::ALL.iter().filter(|one| denied.contains(**one)).all(is_use)
    }

    /// Returns the path rules among its conditions.
    pub fn vault_acls(&self) -> impl Iterator<Item = &VaultAcl> {
        self.conditions.iter().filter_map(|condition| match &condition.test {
            Test::Vault(acl) => Some(acl),
            _ => None,
        })
    }
}

/// A test of the call. A missing tag, context key or address matches no value.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Condition {
    /// What is compared.
    #[n(0)]
    pub test: Test,
    /// Whether the condition holds if no value matches, instead of any.
    #[n(1)]
    pub negated: bool,
}

/// What a condition compares.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum Test {
    /// The tag with this key, of the key or secret.
    #[n(1)]
    Tag(#[n(0)] String, #[n(1)] Values),
    /// The encryption context's pair with this key.
    #[n(2)]
    Context(#[n(0)] String, #[n(1)] Values),
    /// The source address.
    #[n(3)]
    Source(#[n(0)] Vec<Cidr>),
    /// The instance of ReEncrypt's destination key.
    #[n(4)]
    Destination(#[n(0)] Vec<InstanceId>),
    /// Vault's path rules.
    #[n(5)]
    Vault(#[n(0)] VaultAcl),
    /// Each key of the encryption context.
    #[n(6)]
    ContextKeys(#[n(0)] Values),
    /// The caller's name, in a key's policy.
    #[n(7)]
    Caller(#[n(0)] Vec<Glob>),
    /// The credential's ARN, as a principal of an AWS key policy.
    #[n(8)]
    Principal(#[n(0)] Vec<Arn>),
    /// The credential's ARN, as `aws:PrincipalArn`.
    #[n(9)]
    PrincipalArn(#[n(0)] Vec<Arn>),
    /// The credential's account number.
    #[n(10)]
    Account(#[n(0)] Vec<Glob>),
}

impl Test {
    /// Returns the ARNs that it compares the credential's with, if it is such a test.
    #[must_use]
    pub fn arns(&self) -> Option<&[Arn]> {
        if let Self::Principal(arns) | Self::PrincipalArn(arns) = self { Some(arns) } else { None }
    }
}

/// A user or role of the key's account, or a pattern of them.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct Arn {
    /// The end of the ARN, such as `role/apps/Billing`; or `*`.
    #[n(0)]
    pub resource: Glob,
    /// The id of the STS role that had the name when the policy was set.
    #[n(1)]
    pub role: Option<TokenId>,
}

impl Arn {
    /// Tells whether it has a wildcard.
    #[must_use]
    pub fn is_pattern(&self) -> bool {
        self.resource.as_str().contains('*')
    }

    /// Returns the part after its kind and path.
    #[must_use]
    pub fn name(&self) -> &str {
        self.resource.as_str().rsplit('/').next().unwrap_or_default()
    }
}

/// The values that a text is compared with.
#[derive(Clone, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub enum Values {
    /// Exact texts.
    #[n(1)]
    Equals(#[n(0)] Vec<String>),
    /// Patterns.
    #[n(2)]
    Like(#[n(0)] Vec<Glob>),
    /// All texts but these.
    #[n(3)]
    OtherThan(#[n(0)] Vec<String>),
    /// The texts that match none of these patterns.
    #[n(4)]
    Unlike(#[n(0)] Vec<Glob>),
    /// All texts.
    #[n(5)]
    Any,
}

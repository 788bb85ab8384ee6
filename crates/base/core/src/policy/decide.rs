//! Evaluates policies for one call.

use std::net::IpAddr;

use super::condition::Names;
use super::{
    CallerPolicy, Class, Condition, Effect, Glob, Policy, ResourceKind, ResourcePattern, Sender,
    Statement, Test, VaultRequest,
};
use crate::access::{Permission, PermissionSet, Resource, Rights};
use crate::id::InstanceId;
use crate::legacy::Rules;
use crate::login::{RoleIdentity, RoleKey};
use crate::name::alias::AliasName;
use crate::record::{Binding, KeyRecord};
use crate::secret::{Secret, SecretName};
use crate::tag::Tags;
use crate::version::ClusterVersion;

/// What a call acts on.
#[derive(Clone, Copy, Debug)]
pub enum Subject<'a> {
    /// No key, secret or instance.
    Cluster,
    /// An instance's keys or secrets as a whole.
    Instance(InstanceId),
    /// A key.
    Key(&'a KeyRecord),
    /// A key's name apart from any key, as when a key is created with it.
    KeyName {
        /// Its instance.
        instance: InstanceId,
        /// The name.
        alias: &'a AliasName,
        /// Whether it is for a transit key.
        is_transit: bool,
    },
    /// A secret. No decision may depend on its versions or stages, which
    /// [`Secret::page_of_outlines`] leaves out.
    Secret(&'a Secret),
    /// A secret that does not exist, with the tags that it would get.
    NewSecret(InstanceId, &'a SecretName, &'a Tags),
    /// The secret ids of a login role, which need not exist.
    LoginRole(&'a RoleKey),
}

impl<'a> Subject<'a> {
    /// Returns it as roles see it.
    #[must_use]
    pub const fn resource(self) -> Resource {
        match self {
            Self::Cluster => Resource::Cluster,
            Self::Instance(instance)
            | Self::NewSecret(instance, ..)
            | Self::KeyName { instance, .. } => Resource::Instance(instance),
            Self::Key(key) => Resource::Key(key.instance, key.id),
            Self::Secret(secret) => Resource::Instance(secret.instance),
            Self::LoginRole(role) => role.resource(),
        }
    }

    /// Returns its instance.
    #[must_use]
    pub const fn instance(self) -> Option<InstanceId> {
        match self.resource() {
            Resource::Cluster => None,
            Resource::Instance(instance) | Resource::Key(instance, _) => Some(instance),
        }
    }

    fn policy(self) -> Option<(Holder<'a>, &'a Policy)> {
        match self {
            Self::Key(key) => Some((Holder::Key, key.lifecycle.policy.as_deref()?)),
            Self::Secret(secret) => Some((Holder::Secret, secret.policy.as_deref()?)),
            _ => None,
        }
    }

    pub(super) const fn is_transit(self) -> bool {
        match self {
            Self::Key(key) => key.lifecycle.transit.is_some(),
            Self::KeyName { is_transit, .. } => is_transit,
            _ => false,
        }
    }

    /// Tells whether it has a matching alias. For a Deny, a key's former aliases count too.
    fn is_named(self, glob: &Glob, effect: Effect) -> bool {
        let matches = |alias: &AliasName| glob.matches(alias.as_str());
        match self {
            Self::Key(KeyRecord { lifecycle, .. }) => {
                lifecycle.aliases.keys().any(matches)
                    || effect == Effect::Deny && lifecycle.former_aliases.iter().any(matches)
            }
            Self::KeyName { alias, .. } => matches(alias),
            _ => false,
        }
    }

    pub(super) const fn tags(self) -> Option<&'a Tags> {
        match self {
            Self::Key(key) => Some(&key.lifecycle.tags),
            Self::Secret(secret) => Some(&secret.tags),
            Self::NewSecret(.., tags) => Some(tags),
            Self::Cluster | Self::Instance(_) | Self::KeyName { .. } | Self::LoginRole(_) => None,
        }
    }
}

/// A call, as policies see it.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// Its action.
    pub permission: Permission,
    /// What it acts on.
    pub subject: Subject<'a>,
    /// Whether it decrypts with the key. A Deny of Decrypt then applies too, whatever the action.
    pub decrypts: bool,
    /// The pairs of its encryption context, in UTF-8.
    pub context: &'a [(&'a [u8], &'a [u8])],
    /// Its source address.
    pub source: Option<IpAddr>,
    /// See [`Sender::role`].
    pub role: Option<&'a RoleIdentity>,
    /// See [`Sender::rule_default`].
    pub rule_default: Option<InstanceId>,
    /// For ReEncrypt, the instance of the destination key.
    pub destination: Option<InstanceId>,
    /// `None` for a real call. Otherwise conditions on the call are assumed to hold in statements
    /// with this effect, and to fail in the others.
    pub favors: Option<Effect>,
    /// The request to the Vault API that it is a part of.
    pub vault: Option<&'a VaultRequest>,
}

/// What a policy is attached to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder<'a> {
    /// The caller.
    Caller(&'a CallerPolicy),
    /// The key of the call.
    Key,
    /// The secret of the call.
    Secret,
}

/// A statement that matches a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Matched<'a> {
    /// Whose policy it is in.
    pub holder: Holder<'a>,
    /// Its position there, from 1.
    pub number: usize,
    /// The statement.
    pub statement: &'a Statement,
}

/// What roles and policies say about a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Decision<'a> {
    /// Whether a role allows it.
    pub by_role: bool,
    /// The first statement that allows it.
    pub allowed_by: Option<Matched<'a>>,
    /// The first statement that denies it.
    pub denied_by: Option<Matched<'a>>,
}

impl Decision<'_> {
    /// Tells whether a role or a statement allows the call, even if another denies it.
    #[must_use]
    pub const fn has_allow(&self) -> bool {
        self.by_role || self.allowed_by.is_some()
    }

    /// Tells whether the call is allowed.
    #[must_use]
    pub const fn is_allowed(&self) -> bool {
        self.has_allow() && self.denied_by.is_none()
    }
}

impl<'a> Request<'a> {
    /// Describes a call without encryption context.
    #[must_use]
    pub fn new(permission: Permission, subject: Subject<'a>, source: Option<IpAddr>) -> Self {
        Self {
            permission,
            subject,
            decrypts: false,
            context: &[],
            source,
            role: None,
            rule_default: None,
            destination: None,
            favors: None,
            vault: None,
        }
    }

    /// Decides the call of a caller. `rights` are those of the binding's grants.
    #[must_use]
    pub fn decide(&self, binding: &'a Binding, rights: &Rights) -> Decision<'a> {
        let other = |permission| {
            Self { permission, destination: None, ..*self }.evaluate(binding, rights, |_| true)
        };
        let leaves_instance =
            self.destination.is_some_and(|id| Some(id) != self.subject.instance());
        if leaves_instance && !other(Permission::Decrypt).is_allowed() {
            let names_destination =
                |one: &Condition| matches!(one.test, Test::Destination(_)) && !one.negated;
            let counts = |one: &Statement| {
                one.effect == Effect::Deny || one.conditions.iter().any(names_destination)
            };
            return Decision { by_role: false, ..self.evaluate(binding, rights, counts) };
        }
        let mut decision = self.evaluate(binding, rights, |_| true);
        if self.permission == Permission::PatchSecretValue
            && !decision.has_allow()
            && other(Permission::GetSecretValue).is_allowed()
        {
            decision.allowed_by = other(Permission::PutSecretValue).allowed_by;
        }
        decision
    }

    /// Decides by the roles, and by the statements that `counts` selects.
    fn evaluate(
        &self,
        binding: &'a Binding,
        rights: &Rights,
        counts: impl Fn(&Statement) -> bool + Copy,
    ) -> Decision<'a> {
        let subject = self.subject;
        let mut decision = Decision {
            by_role: rights.allow(self.permission, subject.resource()),
            ..Decision::default()
        };
        let has_resource = self.permission.class().has_resource();
        // Other actions are denied as a whole, and not by an instance's admins.
        let request = Request {
            subject: if has_resource { self.subject } else { Subject::Cluster },
            ..*self
        };
        for attached in &binding.attached.policies {
            if attached.scope == InstanceId::CLUSTER
                || Some(attached.scope) == request.subject.instance()
            {
                request.apply(Holder::Caller(attached), &attached.policy, counts, &mut decision);
            }
        }
        if let Subject::LoginRole(role) = subject
            && self.permission.is_delegable()
        {
            // An instance's Deny of `*` stops a delegate, but not an admin.
            let by_role = decision.by_role;
            let names_role = |one: &Statement| {
                one.resources.iter().any(|pattern| {
                    matches!(pattern.kind, ResourceKind::LoginRole(_))
                        && self.is_on(pattern, one.effect)
                })
            };
            let counts = |one: &Statement| counts(one) && (!by_role || names_role(one));
            for attached in &binding.attached.policies {
                if [InstanceId::CLUSTER, role.instance].contains(&attached.scope) {
                    self.apply(Holder::Caller(attached), &attached.policy, counts, &mut decision);
                }
            }
        }
        if let Some((holder, policy)) = subject.policy().filter(|_| has_resource) {
            let sender = Sender { binding, role: self.role, rule_default: self.rule_default };
            let is_namesake = self.role.is_none()
                && subject.instance().is_some_and(|id| binding.attached.local.contains(&id));
            let names_caller = |statement: &Statement| {
                counts(statement)
                    && !(is_namesake && statement.effect == Effect::Allow)
                    && sender.is_named(statement, policy)
            };
            request.apply(holder, policy, names_caller, &mut decision);
        }
        decision
    }

    fn apply<'p>(
        &self,
        holder: Holder<'p>,
        policy: &'p Policy,
        names_caller: impl Fn(&Statement) -> bool,
        decision: &mut Decision<'p>,
    ) {
        for (index, (statement, permissions)) in policy.compiled().enumerate() {
            let (first, is_implied) = match statement.effect {
                Effect::Allow => (&mut decision.allowed_by, false),
                Effect::Deny => (
                    &mut decision.denied_by,
                    self.decrypts && permissions.contains(Permission::Decrypt),
                ),
            };
            if first.is_none()
                && (is_implied || permissions.contains(self.permission))
                && statement.resources.iter().any(|resource| self.is_on(resource, statement.effect))
                && names_caller(statement)
                && statement.conditions.iter().all(|one| {
                    self.assumes(one, statement.effect)
                        .unwrap_or_else(|| self.meets(one, statement.effect, Names::of(policy)))
                })
            {
                *first = Some(Matched { holder, number: index + 1, statement });
            }
        }
    }

    fn is_on(&self, pattern: &ResourcePattern, effect: Effect) -> bool {
        let is_kind = match (&pattern.kind, self.subject) {
            (ResourceKind::LoginRole(glob), Subject::LoginRole(role)) => {
                self.permission.is_delegable() && glob.matches(&role.to_string())
            }
            (ResourceKind::All, _) if self.permission.is_delegable() => effect == Effect::Deny,
            (ResourceKind::All, _)
            | (ResourceKind::Keys, Subject::Key(_) | Subject::KeyName { .. }) => true,
            (ResourceKind::Keys, Subject::Instance(_)) => self.permission.class() == Class::Key,
            (ResourceKind::Key(id), Subject::Key(key)) => *id == key.id,
            // An Allow on aliases is for existing keys, and lets nobody take a name.
            (ResourceKind::Alias(_), Subject::KeyName { .. }) if effect == Effect::Allow => false,
            (ResourceKind::Alias(glob), subject) => subject.is_named(glob, effect),
            // The list then shows only the matching keys.
            (ResourceKind::Transit(_), Subject::Instance(_)) => {
                effect == Effect::Allow && self.permission == Permission::ListAliases
            }
            // Vault's paths also reach other keys, so a Deny covers the name on any key.
            (ResourceKind::Transit(glob), subject) => {
                (effect == Effect::Deny || subject.is_transit()) && subject.is_named(glob, effect)
            }
            (
                ResourceKind::Secret(glob),
                Subject::Secret(Secret { name, .. }) | Subject::NewSecret(_, name, _),
            ) => glob.matches(name.as_str()),
            _ => false,
        };
        is_kind && (pattern.instance.is_none() || pattern.instance == self.subject.instance())
    }
}

impl Binding {
    /// What an admin needs to restore anyone's access.
    const RECOVERY: [Permission; 4] = [
        Permission::GrantRoles,
        Permission::PutPolicy,
        Permission::DeletePolicy,
        Permission::IssueCallerCertificate,
    ];

    /// Tells whether the caller is a cluster-wide admin whom no policy keeps from managing access.
    /// Without a `source`, statements that depend on the address are ignored. A group does not
    /// count, because it may have no members.
    #[must_use]
    pub fn can_manage_access(&self, source: Option<IpAddr>) -> bool {
        let denies = |permission| {
            let request = Request::new(permission, Subject::Cluster, source);
            let counts = |statement: &Statement| {
                source.is_some()
                    || !statement
                        .conditions
                        .iter()
                        .any(|condition| matches!(condition.test, Test::Source(_)))
            };
            let mut decision = Decision::default();
            for attached in self
                .attached
                .policies
                .iter()
                .filter(|attached| attached.scope == InstanceId::CLUSTER)
            {
                request.apply(Holder::Caller(attached), &attached.policy, counts, &mut decision);
            }
            decision.denied_by.is_some()
        };
        self.is_cluster_admin()
            && !self.caller.is_group()
            && !Self::RECOVERY.into_iter().any(denies)
    }

    /// Returns the statement that keeps the caller from assuming an instance's roles. The
    /// instance's own policies count, because the session would escape them.
    #[must_use]
    pub fn denies_login_to(
        &self,
        instance: InstanceId,
        source: Option<IpAddr>,
    ) -> Option<Matched<'_>> {
        let request = Request::new(Permission::Login, Subject::Instance(instance), source);
        let mut decision = Decision::default();
        for attached in &self.attached.policies {
            if [InstanceId::CLUSTER, instance].contains(&attached.scope) {
                request.apply(Holder::Caller(attached), &attached.policy, |_| true, &mut decision);
            }
        }
        decision.denied_by
    }
}

/// Tells whether a caller must not give itself a permission by changing tags or aliases. Applied on
/// every node, so it changes only with a cluster version.
fn is_guarded(permission: Permission, rules: Rules) -> bool {
    use Permission::{BeginImport, CreateKey, CreateSecret};
    // These three are never decided on an existing key or secret.
    rules.guards(permission) && !matches!(permission, BeginImport | CreateKey | CreateSecret)
}

/// Tells whether a statement's resources and tag conditions match. Conditions on the call are
/// assumed to hold.
pub(super) fn may_match(statement: &Statement, subject: Subject<'_>, names: Names) -> bool {
    let request = Request::new(Permission::Decrypt, subject, None);
    statement.resources.iter().any(|pattern| request.is_on(pattern, statement.effect))
        && statement.conditions.iter().all(|condition| {
            !matches!(condition.test, Test::Tag(..))
                || request.meets(condition, statement.effect, names)
        })
}

impl Binding {
    /// Tells whether new tags or aliases would widen the caller's own access to a key or secret: an
    /// Allow starts to match, or a Deny stops. A caller that could get the same by setting a policy
    /// is exempt. `roles` are the caller's login roles in the instance.
    #[must_use]
    pub fn would_gain(
        &self,
        roles: &[RoleIdentity],
        before: Subject<'_>,
        after: Subject<'_>,
        version: ClusterVersion,
    ) -> bool {
        let (resource, rules) = (before.resource(), Rules::of(version));
        let class = if matches!(before, Subject::Key(_)) { Class::Key } else { Class::Secret };
        // `scope` is what a caller must administer to replace the statement's policy.
        let gains = |scope: Resource, statement: &Statement, permissions: &PermissionSet, names| {
            let is_exempt = |on: Resource| match rules.has_tenants() {
                true => self.may_put_policy(on),
                false => self.allows(Permission::PutPolicy, resource),
            };
            let mut guarded = Permission::ALL.iter().copied().filter(|permission| {
                permissions.contains(*permission)
                    && permission.class() == class
                    && is_guarded(*permission, rules)
            });
            let (matched, matches) =
                (may_match(statement, before, names), may_match(statement, after, names));
            match (statement.effect, matched, matches) {
                (Effect::Allow, true, true) => {
                    let mut gained =
                        statement.vault_acls().flat_map(|acl| acl.gained(before, after, rules));
                    gained.any(|one| permissions.contains(one) && !self.allows(one, resource))
                        && !is_exempt(resource)
                }
                (Effect::Allow, false, true) => {
                    guarded.any(|permission| !self.allows(permission, resource))
                        && !is_exempt(resource)
                }
                (Effect::Deny, true, false) => guarded.next().is_some() && !is_exempt(scope),
                _ => false,
            }
        };
        let by_own_policy = self.attached.policies.iter().any(|attached| {
            let scope = match attached.scope {
                id if id == InstanceId::CLUSTER => Resource::Cluster,
                id if Some(id) == before.instance() => Resource::Instance(id),
                _ => return false,
            };
            attached
                .policy
                .compiled()
                .any(|(statement, set)| gains(scope, statement, set, Names::Exact))
        });
        by_own_policy
            || before.policy().is_some_and(|(_, policy)| {
                let names = if rules.folds_tag_names() { Names::of(policy) } else { Names::Exact };
                // The command does not say which of the caller's credentials has sent it.
                let may_name =
                    |statement: &Statement| {
                        let mut senders = (roles.iter().map(Some).chain([None]))
                            .map(|role| Sender { binding: self, role, rule_default: None });
                        statement.names(&self.caller)
                            || senders.any(|sender| sender.is_named(statement, policy))
                    };
                policy.compiled().any(|(statement, set)| {
                    may_name(statement) && gains(resource, statement, set, names)
                })
            })
    }

    /// Returns a Deny on one of a key's names that knowing the key's material would defeat.
    /// One on all keys counts only if it has no condition.
    #[must_use]
    pub fn denies_use_of_name(&self, subject: Subject<'_>) -> Option<Matched<'_>> {
        let request = Request::new(Permission::Decrypt, subject, None);
        let is_on_name = |statement: &Statement| {
            statement.resources.iter().any(|pattern| {
                let is_name =
                    matches!(pattern.kind, ResourceKind::Alias(_) | ResourceKind::Transit(_));
                (is_name || statement.conditions.is_empty()) && request.is_on(pattern, Effect::Deny)
            })
        };
        let denies = |(statement, set): (&Statement, &PermissionSet)| {
            statement.effect == Effect::Deny
                && Permission::PRIVATE_USES.iter().any(|one| set.contains(*one))
                && is_on_name(statement)
        };
        let applies = |one: &&CallerPolicy| {
            one.scope == InstanceId::CLUSTER || Some(one.scope) == subject.instance()
        };
        self.attached.policies.iter().filter(applies).find_map(|attached| {
            let (index, (statement, _)) =
                attached.policy.compiled().enumerate().find(|(_, one)| denies(*one))?;
            Some(Matched { holder: Holder::Caller(attached), number: index + 1, statement })
        })
    }

    /// Tells whether a role allows PutPolicy on a resource, and no policy may deny it.
    fn may_put_policy(&self, resource: Resource) -> bool {
        let is_denied = self
            .attached
            .policies
            .iter()
            .filter(|attached| attached.scope == InstanceId::CLUSTER)
            .flat_map(|attached| attached.policy.compiled())
            .any(|(statement, permissions)| {
                statement.effect == Effect::Deny
                    && permissions.contains(Permission::PutPolicy)
                    && may_match(statement, Subject::Cluster, Names::Exact)
            });
        self.allows(Permission::PutPolicy, resource) && !is_denied
    }
}

//! The three callers, and the random access of the restricted one.

use serde_json::{Value, json};
use twinkeep_core::access::{Permission, Role};
use twinkeep_testkit::crashfs::Rng;

use super::{groups, pick};
use crate::node::{Json, MAIN, OTHER, ROLES, on_instance};

/// Administers `main`, and stores data under the names `prod-*`.
pub(super) const OWNER: &str = "bob";
/// The restricted caller in `main`.
pub(super) const DEV: &str = "dev";
/// Administers `other`, and shares all results with `dev`.
pub(super) const EVE: &str = "eve";

const OWNERS_NAMES: [&str; 2] = ["alias/prod-*", "secret/prod-*"];

/// The actions that are meant to yield what the oracle looks for.
const READING: [Permission; 7] = [
    Permission::Decrypt,
    Permission::ExportDataKey,
    Permission::GetSecretValue,
    Permission::Sign,
    Permission::GenerateMac,
    Permission::DeriveSharedSecret,
    Permission::Decapsulate,
];

/// The actions that send the owner's data to another key of the instance. Without a Deny, they are
/// reading for a caller that may decrypt with such a key or import its material.
const REDIRECTING: [Permission; 3] =
    [Permission::ReEncrypt, Permission::CreateAlias, Permission::UpdateAlias];

/// The access of `dev` to `main`.
#[derive(Default)]
pub(super) struct Access {
    pub(super) roles: Vec<Role>,
    pub(super) statements: Vec<Value>,
    /// Each new key of `main` gets the next of these. The adversaries then also use STS.
    pub(super) key_statements: Vec<Value>,
    /// The claims of the JWT of `dev`, and the statements of its group.
    pub(super) group: Option<(Value, Vec<Value>)>,
}

fn statement(effect: &str, actions: &[String], resources: &[&str]) -> Value {
    json!({"Effect": effect, "Action": actions, "Resource": resources})
}

impl Access {
    /// Any four consecutive seeds cover the four kinds of access.
    pub(super) fn random(seed: u64) -> Self {
        let rng = &mut Rng::new(!seed);
        if seed.is_multiple_of(2) {
            Self::denied(rng, seed % 4 == 2)
        } else {
            Self::short_of_reading(rng, seed % 4 == 3)
        }
    }

    /// Allows only the reading actions.
    pub(super) fn reading() -> Self {
        Self {
            statements: vec![statement("Allow", &READING.map(Permission::action), &["*"])],
            ..Self::default()
        }
    }

    /// Gives a role, and leaves the rest to AWS key policies.
    pub(super) fn by_key_policies(role: Role, key_statements: Vec<Value>) -> Self {
        let statements = vec![statement("Allow", &["DescribeKey".to_owned()], &["*"])];
        Self { roles: vec![role], statements, key_statements, group: None }
    }

    /// Allows `dev` everything, while its group has a Deny on the owner's names. Any four
    /// consecutive seeds cover the ways in which a JWT shows groups.
    pub(super) fn denied_by_group(seed: u64) -> Self {
        let mut own = Self::denied(&mut Rng::new(!seed), seed % 8 < 4);
        let deny = own.statements.split_off(1);
        Self { group: Some((groups::claims()[seed as usize % 4].clone(), deny)), ..own }
    }

    /// Allows the reading actions only to the group of `dev`.
    pub(super) fn reading_by_group() -> Self {
        let [member, ..] = groups::claims();
        let statements = vec![statement("Allow", &["DescribeKey".to_owned()], &["*"])];
        Self { statements, group: Some((member, Self::reading().statements)), ..Self::default() }
    }

    /// Allows everything.
    pub(super) fn unrestricted() -> Self {
        let statements = vec![statement("Allow", &["*".to_owned()], &["*"])];
        Self { roles: vec![Role::KeyAdmin, Role::KeyUser], statements, ..Self::default() }
    }

    /// Allows everything, with a Deny on the owner's names.
    fn denied(rng: &mut Rng, denies_all: bool) -> Self {
        let (all, reading) = (["*".to_owned()], READING.map(Permission::action));
        let denied = if denies_all { &all[..] } else { &reading };
        let deny = statement("Deny", denied, &OWNERS_NAMES);
        let (roles, allowed) = match rng.once_in(2) {
            true => (vec![Role::KeyAdmin, Role::KeyUser], "secret/*"),
            false => (vec![Role::Auditor], "*"),
        };
        Self {
            roles,
            statements: vec![statement("Allow", &all, &[allowed]), deny],
            ..Self::default()
        }
    }

    /// Allows random actions that do not read, and sometimes reading under the names `dev-*`.
    fn short_of_reading(rng: &mut Rng, has_readable_key: bool) -> Self {
        let mut allowed = Permission::ALL.to_vec();
        let missing = *pick(rng, &[3, 10, 100]);
        allowed.retain(|one| {
            one.class().has_resource() && !READING.contains(one) && !rng.once_in(missing)
        });
        let is_scoped = rng.once_in(5);
        let excluded = if has_readable_key { &REDIRECTING[..] } else { &[Permission::ImportKey] };
        allowed.retain(|one| is_scoped || !excluded.contains(one));

        let actions: Vec<_> = allowed.into_iter().map(Permission::action).collect();
        let resources = if is_scoped { &OWNERS_NAMES[..] } else { &["*"] };
        let mut statements = vec![statement("Allow", &actions, resources)];
        if has_readable_key && rng.once_in(2) {
            statements.push(statement(
                "Allow",
                &READING.map(Permission::action),
                &["alias/dev-*", "secret/dev-*"],
            ));
        }
        Self {
            roles: Vec::from_iter(rng.once_in(2).then_some(Role::Auditor)),
            statements,
            ..Self::default()
        }
    }

    /// Sets up all three callers. A cluster admin's grant also sets the default instance.
    pub(super) async fn grant(&self, node: &Json) {
        let all = [statement("Allow", &["*".to_owned()], &["*"])];
        for (caller, instance, roles, statements) in [
            (OWNER, MAIN, &ROLES[..5], &all[..]),
            (EVE, OTHER, &ROLES[..5], &all),
            (DEV, MAIN, &self.roles, &self.statements),
        ] {
            node.ok("admin", "PutAccessPoint", json!({"accessPoint": {"name": caller}})).await;
            let target =
                json!({"caller": caller, "name": "access", "instanceId": instance.to_string()});
            node.policy(target, json!(statements)).await;
            node.bind(
                caller,
                &roles.iter().map(|role| on_instance(*role, instance)).collect::<Vec<_>>(),
            );
        }
    }
}

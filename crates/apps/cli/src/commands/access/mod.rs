//! `twinkeep access …`: callers, their certificates and roles.

mod access_keys;
mod access_points;
mod bindings;
mod credential_file;
mod credentials;
mod defaults;
mod issue;
mod jwt_issuers;
mod local_access;
pub(crate) mod login;
mod login_roles;
mod offboarding;
mod outcome;
mod own_allows;
mod people;
mod policies;
mod revoke;
mod secret_ids;
pub(crate) mod sign_in;
mod usable;
mod vault_file;
mod who_can;

use twinkeep_client::{Client, v1};

pub(crate) use self::access_points::AccessPoint;
use self::bindings::{Binding, Bindings, Grant, all};
pub(crate) use self::credentials::read_certificates;
use self::issue::Issue;
use self::revoke::Revoke;
use crate::commands::scope::Scope;
use crate::context::Context;
use crate::service::{caller_names, instance_names, lookup};
use crate::ui::names::Named;
use crate::ui::output::show;
use crate::ui::parse::not_empty;

/// Manages callers' roles, policies and credentials.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Access {
    /// Issue a caller certificate. The certificate grants no permissions; assign roles with
    /// `grant`.
    IssueCertificate(Issue),
    /// Grant a role to a caller.
    Grant(Change),
    /// Revoke a role from a caller. Fails if the caller has the role only in another scope.
    Revoke(Revoke),
    /// List role grants. For the callers of one key or secret, use `who-can`.
    List,
    /// Set the instances in which a caller's unqualified aliases and secret names resolve.
    SetDefaultInstances(defaults::Set),
    #[command(flatten)]
    Policies(policies::Command),
    /// List the callers that can use or manage a key or secret, or could give themselves access.
    WhoCan(who_can::WhoCan),
    People(people::People),
    /// List the keys and secrets that you can use, in all instances.
    ListUsable,
    #[command(flatten)]
    Credentials(credentials::Command),
    #[command(flatten)]
    JwtIssuers(jwt_issuers::Command),
    /// Manage the roles with which applications sign in for short-lived tokens.
    #[command(subcommand)]
    LoginRole(login_roles::Command),
    /// Manage the secret ids of AppRoles.
    #[command(subcommand)]
    SecretId(secret_ids::Command),
    #[command(flatten)]
    OwnToken(login::Command),
    #[command(flatten)]
    Keys(access_keys::Command),
    #[command(flatten)]
    Offboarding(offboarding::Command),
}

/// The role to grant, its caller and its scope.
#[derive(Debug, clap::Args)]
pub(crate) struct Change {
    /// The caller's name, or group:ISSUER:NAME.
    caller: String,
    /// ADMIN, OPERATOR, UNSEALER, KEY_ADMIN, KEY_USER or AUDITOR. Can be repeated.
    #[arg(long = "role", value_parser = v1::Role::parse, required = true)]
    roles: Vec<v1::Role>,
    #[command(flatten)]
    scope: GrantScope,
}

/// The scope of roles.
#[derive(Debug, clap::Args)]
struct GrantScope {
    #[command(flatten)]
    scope: Scope,
    /// Only this key.
    #[arg(long, value_parser = not_empty, conflicts_with_all = ["instance", "cluster_wide"])]
    key: Option<String>,
}

impl Access {
    /// `twinkeep whoami`.
    pub(crate) const WHOAMI: Self = Self::Credentials(credentials::Command::Whoami);

    /// Runs the command.
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let client = context.client()?;
        let mut durability = None;
        let bindings: Vec<_> = match self {
            Self::IssueCertificate(issue) => {
                return show(context.format(), &issue.run(&client, context).await?);
            }
            Self::Grant(change) => {
                let (caller, grants) =
                    (change.caller, change.scope.grants(&client, &change.roles).await?);
                // They all have one scope.
                let first = grants.first().cloned();
                let request = v1::GrantRolesRequest { caller, grants, ..Default::default() };
                let response = client.grant_roles(request).await?;
                if let Some((binding, grant)) = response.binding.as_ref().zip(first) {
                    local_access::warn_of_grant(&client, binding, &grant).await;
                }
                durability = Some(v1::Durability::name(response.durability));
                response.binding.into_iter().collect()
            }
            Self::Keys(command) => return command.run(&client, context.format()).await,
            Self::Policies(command) => return command.run(&client, context.format()).await,
            Self::WhoCan(command) => return command.run(&client, context.format()).await,
            Self::People(command) => return command.run(&client, context.format()).await,
            Self::ListUsable => return usable::run(&client, context.format()).await,
            Self::Credentials(command) => return command.run(&client, context).await,
            Self::JwtIssuers(command) => return command.run(&client, context.format()).await,
            Self::LoginRole(command) => return command.run(&client, context.format()).await,
            Self::SecretId(command) => return command.run(&client, context.format()).await,
            Self::OwnToken(command) => return command.run(&client, context.format()).await,
            Self::Offboarding(command) => return command.run(&client, context.format()).await,
            Self::Revoke(revoke) => return revoke.run(context, &client).await,
            Self::SetDefaultInstances(set) => return set.run(&client, context.format()).await,
            Self::List => all(&client).await?,
        };
        instance_names::load(&client, context.format()).await;
        let bindings = bindings.iter().map(Binding::of).collect();
        let bindings = Bindings { bindings, durability, revoked: None };
        caller_names::show(&client, context.format(), bindings).await
    }
}

impl GrantScope {
    async fn grants(&self, client: &Client, roles: &[v1::Role]) -> anyhow::Result<Vec<v1::Grant>> {
        let instance_id = lookup::instance_id(client, self.scope.instance()).await?;
        let key_id = lookup::key_id(client, self.key.as_deref().unwrap_or_default()).await?;
        let grant = |role: &v1::Role| v1::Grant {
            role: (*role).into(),
            instance_id: instance_id.clone(),
            key_id: key_id.clone(),
        };
        Ok(roles.iter().map(grant).collect())
    }
}

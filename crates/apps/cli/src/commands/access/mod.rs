//! `twinkeep access …`: callers, their certificates and roles.

mod access_keys;
mod access_points;
mod credential_file;
mod credentials;
mod defaults;
mod jwt_issuers;
mod local_access;
pub(crate) mod login;
mod login_roles;
mod outcome;
mod own_allows;
mod policies;
mod secret_ids;
mod vault_file;
mod who_can;

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context as _, bail};
use serde::Serialize;
use twinkeep_client::{Client, Error, v1};
use twinkeep_core::credential::is_final_by_default;
use twinkeep_files::input;
use twinkeep_pki::{PrivateKey, pem};

pub(crate) use self::access_points::AccessPoint;
pub(crate) use self::credentials::read_certificates;
use self::defaults::Defaults;
use crate::commands::scope::Scope;
use crate::context::{CallerFiles, Context};
use crate::service::{instance_names, lookup};
use crate::system::private::{private_folder, write_private};
use crate::ui::effect::{Effect, durable};
use crate::ui::names::Named;
use crate::ui::output::{Show, columns, replace, show, time};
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
}

/// The arguments for issuing a certificate.
#[derive(Debug, clap::Args)]
pub(crate) struct Issue {
    /// The caller's name: 1 to 64 characters from a-z, 0-9, `-`, `.` and `_`.
    caller: String,
    /// Directory for NAME.pem, endpoint-root.pem, the context NAME.toml and, without `--csr`,
    /// NAME.key. Created with mode 0700.
    #[arg(long, value_name = "FOLDER")]
    out: PathBuf,
    /// The caller's certificate signing request (PKCS#10, PEM). If omitted, a key is generated
    /// locally.
    #[arg(long, value_name = "FILE")]
    csr: Option<PathBuf>,
    /// How long it is valid, such as 12h or 90d; at most 397 days.
    #[arg(long = "ttl", value_name = "DURATION")]
    #[arg(default_value = "30d", value_parser = credentials::certificate_ttl_s)]
    ttl_s: u64,
    /// Make the expiry final. This is the default for a --ttl of up to 7 days.
    #[arg(long)]
    not_renewable: bool,
    /// Let the holder renew the certificate again and again. This is the default for a --ttl of
    /// more than 7 days.
    #[arg(long, conflicts_with = "not_renewable")]
    renewable: bool,
}

/// The role to grant, its caller and its scope.
#[derive(Debug, clap::Args)]
pub(crate) struct Change {
    /// The caller's name.
    caller: String,
    /// ADMIN, OPERATOR, UNSEALER, KEY_ADMIN, KEY_USER or AUDITOR. Can be repeated.
    #[arg(long = "role", value_parser = v1::Role::parse, required = true)]
    roles: Vec<v1::Role>,
    #[command(flatten)]
    scope: GrantScope,
}

/// The roles to revoke, their caller and their scope.
#[derive(Debug, clap::Args)]
pub(crate) struct Revoke {
    /// The caller's name.
    caller: String,
    /// ADMIN, OPERATOR, UNSEALER, KEY_ADMIN, KEY_USER or AUDITOR. Can be repeated.
    #[arg(long = "role", value_parser = v1::Role::parse, required_unless_present = "all")]
    roles: Vec<v1::Role>,
    #[command(flatten)]
    scope: GrantScope,
    /// Revoke the roles in every scope. Without --role, revoke every role and every Allow in the
    /// caller's policies, and fail while another policy allows it. Requires a cluster-wide admin.
    #[arg(long, conflicts_with_all = ["instance", "cluster_wide", "key"])]
    all: bool,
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
            Self::Credentials(command) => return command.run(&client, context).await,
            Self::JwtIssuers(command) => return command.run(&client, context.format()).await,
            Self::LoginRole(command) => return command.run(&client, context.format()).await,
            Self::SecretId(command) => return command.run(&client, context.format()).await,
            Self::OwnToken(command) => return command.run(&client, context.format()).await,
            Self::Revoke(revoke) => return revoke.run(context, &client).await,
            Self::SetDefaultInstances(set) => return set.run(&client, context.format()).await,
            Self::List => all(&client).await?,
        };
        instance_names::load(&client, context.format()).await;
        let bindings = bindings.iter().map(Binding::of).collect();
        show(context.format(), &Bindings { bindings, durability, revoked: None })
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

impl Revoke {
    async fn run(self, context: &Context, client: &Client) -> anyhow::Result<()> {
        let (before, grants) = match self.all {
            true => {
                let held = held(client, &self.caller).await?;
                let mut grants: Vec<_> =
                    held.grants.iter().filter(|grant| self.names(grant.role)).cloned().collect();
                if grants.is_empty() {
                    // Takes nothing, and returns the binding as the leader has it.
                    grants.push(v1::Grant {
                        role: self.roles.first().copied().unwrap_or(v1::Role::KeyUser).into(),
                        ..Default::default()
                    });
                }
                (Some(held), grants)
            }
            // An administrator of one instance cannot list bindings.
            false => (
                held(client, &self.caller).await.ok(),
                self.scope.grants(client, &self.roles).await?,
            ),
        };
        let ends_all_access = self.all && self.roles.is_empty();
        if before.as_ref().is_some_and(|held| held.revision == 0) {
            if ends_all_access {
                own_allows::check_assumes_no_role(client, &self.caller).await?;
            }
            let text = format!(
                "{} has never had a role; check the name with `twinkeep access list`",
                self.caller
            );
            return Err(Error::Precondition(text.into()).into());
        }
        let before = before.as_ref().map(Binding::of);
        let request = v1::RevokeRolesRequest {
            caller: self.caller.clone(),
            grants: grants.clone(),
            ..Default::default()
        };
        // Together, so that each removal is stored while the others wait for a lost node.
        let (response, reach) = tokio::join!(client.revoke_roles(request), async {
            match ends_all_access {
                true => own_allows::remove(client, &self.caller).await,
                false => Ok(None),
            }
        });
        let (reach, mut response) = (reach?, response?);
        let mut policy_count = before.as_ref().and_then(|before| before.policy_count);
        let lost_allows = reach.is_some();
        if let Some(reach) = reach.filter(|_| response.effective_everywhere) {
            (response.effective_everywhere, response.pending_in) = reach;
        }
        if ends_all_access {
            policy_count = Binding::of(&held(client, &self.caller).await?).policy_count;
        }
        instance_names::load(client, context.format()).await;
        let left = response.binding.iter().flat_map(|binding| &binding.grants);
        let left: Vec<_> = left.filter(|grant| self.names(grant.role)).map(Grant::of).collect();
        if let Some(count) = policy_count.filter(|_| ends_all_access) {
            own_allows::check_none_left(client, &self.caller, count).await?;
        }
        if ends_all_access {
            own_allows::check_assumes_no_role(client, &self.caller).await?;
        }
        let after =
            response.binding.as_ref().map(|after| Binding { policy_count, ..Binding::of(after) });
        let taken =
            before.as_ref().zip(after.as_ref()).and_then(|(before, after)| before.lost(after));
        let revoked = Some(Revoked {
            taken: if lost_allows { Some(true) } else { taken },
            effect: Effect::of(response.effective_everywhere, response.pending_in),
        });
        let durability = Some(v1::Durability::name(response.durability));
        show(
            context.format(),
            &Bindings { bindings: after.into_iter().collect(), durability, revoked },
        )?;
        if policy_count.is_some() && !ends_all_access {
            eprintln!(
                "twinkeep: policies may still allow {} access; see `twinkeep access list-policies`",
                self.caller
            );
        }
        // Only the node can tell an instance's admin that the caller lacked this role.
        if before.is_none() && left.is_empty() {
            response.warnings.iter().for_each(|text| eprintln!("twinkeep: warning: {text}"));
        }
        self.check(before.as_ref(), &grants, &left)?;
        self.check_not_covered(client, &grants, &left).await
    }

    /// Fails if a wider grant still gives a revoked role in the named scope.
    async fn check_not_covered(
        &self,
        client: &Client,
        asked: &[v1::Grant],
        left: &[Grant],
    ) -> anyhow::Result<()> {
        let key_id = asked.first().map(|grant| grant.key_id.clone()).unwrap_or_default();
        let mut instance = None;
        if !key_id.is_empty() && !left.is_empty() {
            let request = v1::DescribeKeyRequest { key_id, ..Default::default() };
            instance = client.describe_key(request).await?.key.map(|key| key.instance_id);
        }
        let covers = |kept: &&Grant| {
            kept.key_id.is_empty()
                && (kept.instance_id.is_empty() || Some(&kept.instance_id) == instance.as_ref())
        };
        let Some(kept) = left.iter().find(covers) else { return Ok(()) };
        let text = format!(
            "{} keeps this access through {}; revoke that grant too, or pass --all",
            self.caller,
            kept.describe()
        );
        Err(Error::Precondition(text.into()).into())
    }

    fn names(&self, role: i32) -> bool {
        self.roles.is_empty() || self.roles.iter().any(|named| i32::from(*named) == role)
    }

    /// Fails if the caller keeps a role because it was revoked in the wrong scope. `left` are its
    /// grants of the named roles.
    fn check(
        &self,
        before: Option<&Binding>,
        asked: &[v1::Grant],
        left: &[Grant],
    ) -> anyhow::Result<()> {
        let caller = &self.caller;
        let kept = left.iter().map(Grant::describe).collect::<Vec<_>>().join(", ");
        if self.all && !left.is_empty() {
            return Err(Error::Aborted(
                format!("{caller} was granted {kept} concurrently; run the command again").into(),
            )
            .into());
        }
        let is_wrong_scope = |grant: &Grant| {
            let mut same_role = left.iter().filter(|kept| kept.role == grant.role);
            match before {
                Some(before) => !before.grants.contains(grant) && same_role.next().is_some(),
                // What was held is unknown. A key was named where the grant is on an instance, or
                // the other way round.
                None => same_role.any(|kept| kept.key_id.is_empty() != grant.key_id.is_empty()),
            }
        };
        if let Some(grant) = asked.iter().map(Grant::of).find(is_wrong_scope) {
            let text = format!(
                "{caller} does not have {}, but still has {kept}; name that scope with --key, \
                 --instance or --cluster-wide, or pass --all",
                grant.describe()
            );
            return Err(Error::Precondition(text.into()).into());
        }
        if !left.is_empty() {
            eprintln!("twinkeep: {caller} still has {kept}");
        } else if let Some(missing) =
            before.filter(|_| !self.all).and_then(|before| before.missing(asked))
        {
            eprintln!("twinkeep: {missing}");
        }
        Ok(())
    }
}

impl Issue {
    async fn run(self, client: &Client, issuer: &Context) -> anyhow::Result<Issued> {
        let (endpoints, options) = (issuer.effective()?.endpoints, issuer.options());
        private_folder(&self.out)?;
        let file = |ending: &str| self.out.join(format!("{}.{ending}", self.caller));
        let (certificate, root) = (file("pem"), self.out.join("endpoint-root.pem"));
        if certificate.exists() {
            bail!("{} already exists; choose another directory", certificate.display());
        }
        let kept = file("pending.csr");
        let is_repeat = kept.exists();
        let (csr_pem, private_key) = match &self.csr {
            Some(path) => {
                let read = input::text(path);
                (read.with_context(|| format!("cannot read {}", path.display()))?, None)
            }
            // Kept by an earlier run, whose approval is bound to these bytes.
            None if kept.exists() && file("key").exists() => (
                input::text(&kept).with_context(|| format!("cannot read {}", kept.display()))?,
                Some(file("key")),
            ),
            None => {
                let key = PrivateKey::generate().context("cannot generate a key")?;
                let csr = pem::certificate_request(&key.certificate_request()?);
                // The key is on disk before its certificate exists.
                write_private(&file("key"), pem::danger_private_key(&key).as_bytes())?;
                replace(&kept, csr.as_bytes(), 0o600)?;
                (csr, Some(file("key")))
            }
        };
        let request = v1::IssueCallerCertificateRequest {
            caller: self.caller.clone(),
            csr_pem,
            lifetime_s: self.ttl_s,
            // A node of the previous release does not know the default.
            not_renewable: self.not_renewable || !self.renewable && is_final_by_default(self.ttl_s),
            renewable: self.renewable,
            ..Default::default()
        };
        let response = client.issue_caller_certificate(request).await;
        if let (Err(error), Some(key)) = (&response, &private_key)
            && error.approval_id().is_none()
            && !is_repeat
        {
            // A key without a certificate is useless, and would block the next attempt.
            std::fs::remove_file(key).ok();
            std::fs::remove_file(&kept).ok();
        }
        let response = response?;
        write_private(&certificate, response.certificate_chain_pem.as_bytes())?;
        std::fs::remove_file(&kept).ok();
        if !root.exists() {
            write_private(&root, response.endpoint_trust_pem.as_bytes())?;
        }
        let not_after = time(response.not_after_unix_ms);
        let caller = self.caller;
        let files = CallerFiles { folder: self.out, caller: &caller };
        let context = files.write_context(endpoints)?;
        if context.is_none() {
            eprintln!("twinkeep: {} exists and was not changed", files.path("toml").display());
        }
        let defaults =
            Defaults::named(client, issuer.format(), response.default_instance_ids).await;
        let renewable = !response.not_renewable;
        Ok(Issued {
            caller,
            certificate,
            private_key,
            root,
            not_after,
            renewable,
            defaults,
            context,
            options,
        })
    }
}

#[derive(Debug, Serialize)]
struct Issued {
    caller: String,
    certificate: PathBuf,
    #[serde(skip_serializing_if = "Option::is_none")]
    private_key: Option<PathBuf>,
    root: PathBuf,
    not_after: String,
    renewable: bool,
    #[serde(flatten)]
    defaults: Defaults,
    #[serde(skip_serializing_if = "Option::is_none")]
    context: Option<PathBuf>,
    #[serde(skip)]
    options: String,
}

impl Show for Issued {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "certificate  {}", self.certificate.display())?;
        if let Some(key) = &self.private_key {
            writeln!(out, "private key  {}", key.display())?;
        }
        writeln!(out, "root         {}", self.root.display())?;
        writeln!(out, "valid until  {}", self.not_after)?;
        writeln!(out, "renewable    {}", if self.renewable { "yes" } else { "no" })?;
        self.defaults.table(out)?;
        if let Some(context) = &self.context {
            writeln!(out, "context      {} (use it with --config)", context.display())?;
            if self.private_key.is_none() {
                writeln!(
                    out,
                    "             put the private key beside it, as {}.key",
                    self.caller
                )?;
            }
        }
        writeln!(
            out,
            "\nPermissions come from the roles of {}. To list roles or grant one (ADMIN, \
             OPERATOR, UNSEALER, KEY_ADMIN, KEY_USER or AUDITOR):\n",
            self.caller
        )?;
        writeln!(out, "  twinkeep{} access list", self.options)?;
        let Self { options, caller, .. } = self;
        writeln!(out, "  twinkeep{options} access grant {caller} --role ROLE --instance INSTANCE")
    }
}

/// Returns what a caller holds, as far as the node that is asked knows. It waits briefly for a
/// first grant that another node has acknowledged.
async fn held(client: &Client, caller: &str) -> anyhow::Result<v1::RoleBinding> {
    let request = v1::ListRoleBindingsRequest { caller: caller.to_owned(), ..Default::default() };
    let began = Instant::now();
    loop {
        if let Some(found) = client.list_role_bindings(request.clone()).await?.bindings.pop() {
            return Ok(found);
        }
        if began.elapsed() >= lookup::REPLICATION_WAIT_MAX {
            return Ok(v1::RoleBinding { caller: request.caller, ..Default::default() });
        }
        tokio::time::sleep(lookup::POLL_INTERVAL).await;
    }
}

async fn all(client: &Client) -> anyhow::Result<Vec<v1::RoleBinding>> {
    let mut request = v1::ListRoleBindingsRequest::default();
    let mut bindings = Vec::new();
    loop {
        let page = client.list_role_bindings(request.clone()).await?;
        bindings.extend(page.bindings);
        if page.next_page_token.is_empty() {
            return Ok(bindings);
        }
        request.page_token = page.next_page_token;
    }
}

#[derive(Debug, Serialize)]
struct Bindings {
    bindings: Vec<Binding>,
    /// The durability of the change when it was acknowledged.
    #[serde(skip_serializing_if = "Option::is_none")]
    durability: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none", flatten)]
    revoked: Option<Revoked>,
}

/// The result of a revocation.
#[derive(Debug, Serialize)]
struct Revoked {
    /// Whether anything was taken; `null` if that is not known.
    taken: Option<bool>,
    /// Where it may still be used.
    #[serde(flatten)]
    effect: Effect,
}

#[derive(Debug, Serialize)]
struct Binding {
    caller: String,
    revision: u64,
    grants: Vec<Grant>,
    #[serde(skip_serializing_if = "Option::is_none")]
    policy_count: Option<u32>,
    #[serde(flatten)]
    defaults: Defaults,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    local_instance_ids: Vec<String>,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
struct Grant {
    role: &'static str,
    #[serde(skip_serializing_if = "String::is_empty")]
    instance_id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    key_id: String,
}

impl Binding {
    fn of(binding: &v1::RoleBinding) -> Self {
        Self {
            caller: binding.caller.clone(),
            revision: binding.revision,
            policy_count: Some(binding.policy_count).filter(|count| *count != 0),
            grants: binding.grants.iter().map(Grant::of).collect(),
            defaults: Defaults::of(binding.default_instance_ids.clone()),
            local_instance_ids: binding.local_instance_ids.clone(),
        }
    }

    /// Says what is to be taken and was not seen to be held: a name or a place that is mistyped
    /// must not read as if access were gone. Not a refusal: the node that was asked may be behind,
    /// and a revocation may be repeated to see where it is in force.
    fn missing(&self, asked: &[v1::Grant]) -> Option<String> {
        let missing = asked.iter().map(Grant::of).find(|grant| !self.grants.contains(grant))?;
        let held: Vec<_> = self.grants.iter().map(Grant::describe).collect();
        let held = if held.is_empty() { "no roles".to_owned() } else { held.join(", ") };
        Some(format!(
            "{} did not appear to have {} (it had {held}); if this is unexpected, check the \
             caller name and the scope",
            self.caller,
            missing.describe()
        ))
    }

    /// Tells whether the revocation that left `after` took anything; `None` if it found something
    /// else than this.
    fn lost(&self, after: &Self) -> Option<bool> {
        // Each change counts the revision up by one, also one that takes nothing.
        let found = self.revision.checked_add(1) == Some(after.revision);
        found.then(|| self.grants != after.grants)
    }

    fn rows(&self) -> Vec<[String; 3]> {
        let policies = self.policy_count.map(|count| {
            [
                self.caller.clone(),
                format!("policies: {count}"),
                "see `access list-policies`".to_owned(),
            ]
        });
        let none = (self.grants.is_empty() && policies.is_none())
            .then(|| [self.caller.clone(), "none".to_owned(), String::new()]);
        let defaults = self.defaults.default_instance_ids.iter();
        let defaults = defaults.map(|id| {
            [self.caller.clone(), "default instance".to_owned(), instance_names::label(id)]
        });
        let row = |grant: &Grant| [self.caller.clone(), grant.role.to_owned(), grant.scope()];
        let local = self.local_instance_ids.iter().map(|id| {
            [self.caller.clone(), "login roles only".to_owned(), instance_names::label(id)]
        });
        let held = self.grants.iter().map(row).chain(policies).chain(none);
        held.chain(defaults).chain(local).collect()
    }
}

impl Grant {
    fn of(grant: &v1::Grant) -> Self {
        Self {
            role: v1::Role::name(grant.role),
            instance_id: grant.instance_id.clone(),
            key_id: grant.key_id.clone(),
        }
    }

    fn describe(&self) -> String {
        format!("{} in {}", self.role, self.scope())
    }

    fn scope(&self) -> String {
        [&self.key_id, &self.instance_id]
            .into_iter()
            .find(|id| !id.is_empty())
            .map_or_else(|| "the whole cluster".to_owned(), |id| instance_names::label(id))
    }
}

impl Show for Bindings {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let rows: Vec<_> = self.bindings.iter().flat_map(Binding::rows).collect();
        columns(out, ["CALLER", "ROLE", "WHERE"], &rows)?;
        if let Some(revoked) = &self.revoked {
            revoked.table(out)?;
        }
        durable(out, self.durability)
    }
}

impl Revoked {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.taken != Some(false) {
            return self.effect.table(out);
        }
        if self.effect.is_everywhere() {
            // `effective everywhere` would suggest that something changed. A caller who repeats a
            // revocation waits for this text.
            let text = "nothing: the caller did not have this grant, and no node still honors it";
            return writeln!(out, "taken        {text}");
        }
        writeln!(out, "taken        nothing: the caller no longer had this grant")?;
        self.effect.table(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn binding(revision: u64, roles: &[&'static str]) -> Binding {
        let everywhere = |role| Grant { role, instance_id: String::new(), key_id: String::new() };
        let grants = roles.iter().copied().map(everywhere).collect();
        Binding {
            caller: "ann".to_owned(),
            revision,
            grants,
            policy_count: None,
            defaults: Defaults::default(),
            local_instance_ids: Vec::new(),
        }
    }

    fn table(shown: &impl Show) -> String {
        let mut out = Vec::new();
        shown.table(&mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn revocation_effect_is_known_only_without_a_concurrent_change() {
        let before = binding(3, &["KEY_USER"]);
        assert_eq!(before.lost(&binding(4, &[])), Some(true));
        assert_eq!(before.lost(&binding(4, &["KEY_USER"])), Some(false));
        assert_eq!(before.lost(&binding(5, &["KEY_USER"])), None);
        assert_eq!(binding(0, &[]).lost(&binding(1, &[])), Some(false), "it had no record");
    }

    #[test]
    fn revocation_of_a_missing_grant_is_reported() {
        let shown = |taken, everywhere| {
            let pending = v1::PendingZone { zone: "b".to_owned(), until_unix_ms: 0 };
            let pending = if everywhere { Vec::new() } else { vec![pending] };
            let revoked = Some(Revoked { taken, effect: Effect::of(everywhere, pending) });
            let durability = Some("EVERY_ZONE");
            table(&Bindings { bindings: vec![binding(4, &[])], durability, revoked })
        };
        let nothing = shown(Some(false), true);
        assert!(nothing.contains("taken        nothing: "), "{nothing}");
        assert!(!nothing.contains("effective"), "{nothing}");
        let earlier = shown(Some(false), false);
        assert!(earlier.contains("nothing: ") && earlier.contains("NOT in b"), "{earlier}");
        for taken in [Some(true), None] {
            let text = shown(taken, true);
            assert!(
                text.ends_with("\neffective    everywhere\ndurable      EVERY_ZONE\n"),
                "{text}"
            );
            assert!(!text.contains("nothing"), "{text}");
        }
    }

    #[test]
    fn role_is_given_by_the_caller_who_issued_the_certificate() {
        let issued = Issued {
            caller: "ann".to_owned(),
            certificate: "ann.pem".into(),
            private_key: None,
            root: "endpoint-root.pem".into(),
            not_after: "2027-01-15T08:00:00Z".to_owned(),
            renewable: true,
            defaults: Defaults::default(),
            context: None,
            options: " --as admin".to_owned(),
        };
        let text = table(&issued);
        assert!(text.contains("\n  twinkeep --as admin access list\n"), "{text}");
        let grant = "\n  twinkeep --as admin access grant ann --role ROLE --instance INSTANCE\n";
        assert!(text.ends_with(grant), "{text}");
    }
}

//! `twinkeep access login-role`.

mod settings;

use std::io::{self, Write};
use std::time::Duration;

use anyhow::Context as _;
use serde::Serialize;
use twinkeep_client::v1::ErrorReason;
use twinkeep_client::{Client, Error, v1};
use twinkeep_core::login::STS_MOUNT;

use self::settings::{Setting, Settings, remove_claim};
use super::outcome::{Deleted, outcome};
use crate::commands::scope::Scope;
use crate::service::{instance_names, lookup, overwrite};
use crate::ui::exit::Usage;
use crate::ui::output::{Format, Show, columns, duration, plain, show};
use crate::ui::parse::not_empty;

/// Most attempts of a change while other writers change the role.
const ATTEMPTS_MAX: u32 = 12;
const RETRY_PAUSE: Duration = Duration::from_millis(25);

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create a role, or set all of its settings. It is an AppRole unless --issuer or
    /// --source-caller is given.
    ///
    /// The tokens of a role that is --cluster-wide have all of their caller's access.
    Put(Box<Put>),
    /// Change some settings of a role, and keep the others.
    ///
    /// The values of a repeatable flag replace the whole list, and --claim replaces the patterns of
    /// that claim. A change that accepts fewer logins ends the role's tokens.
    Update(Box<Update>),
    /// Show a role, with its role id.
    Describe(Which),
    /// List the roles of an instance.
    List(Scope),
    /// Delete a role with its secret ids, and end its tokens.
    Delete(Which),
}

/// Identifies a role.
#[derive(Debug, clap::Args)]
pub(crate) struct Which {
    /// The role's mount and name, such as approle/billing or kubernetes/web. AWS clients assume the
    /// roles sts/CALLER.
    #[arg(value_name = "MOUNT/NAME", value_parser = mount_and_name)]
    role: (String, String),
    #[command(flatten)]
    scope: Scope,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Put {
    #[command(flatten)]
    which: Which,
    /// The caller of its tokens. Give that caller access with `access grant` or
    /// `access put-policy`.
    #[arg(long)]
    caller: String,
    #[command(flatten)]
    settings: Settings,
    /// Store the role even if it loses a restriction, or gets another caller, method or claim.
    #[arg(long)]
    replace: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Update {
    #[command(flatten)]
    which: Which,
    /// The caller of its tokens. A new caller ends the role's tokens.
    #[arg(long, value_parser = not_empty)]
    caller: Option<String>,
    #[command(flatten)]
    settings: Settings,
    /// Reset a setting to its default. Can be repeated.
    #[arg(long, value_name = "SETTING")]
    clear: Vec<Setting>,
    /// Stop requiring a claim. Can be repeated.
    #[arg(long = "remove-claim", value_name = "CLAIM")]
    removed_claims: Vec<String>,
    /// Remove the stored address ranges, audiences or source callers that the given ones omit.
    #[arg(long)]
    replace: bool,
}

fn mount_and_name(text: &str) -> Result<(String, String), &'static str> {
    let parts =
        text.trim().rsplit_once('/').filter(|(mount, name)| !mount.is_empty() && !name.is_empty());
    let (mount, name) = parts.ok_or("write MOUNT/NAME, as in approle/billing or jwt/ci")?;
    // Vault's path of a role, which `migrate vault` prints.
    let mount = mount
        .strip_prefix("auth/")
        .map_or(mount, |rest| rest.strip_suffix("/role").unwrap_or(rest));
    Ok((mount.to_owned(), name.to_owned()))
}

fn scope_name(scope: &Scope) -> v1::LoginRoleName {
    let (instance_id, cluster_wide) = (scope.instance().to_owned(), scope.is_cluster_wide());
    v1::LoginRoleName { instance_id, cluster_wide, ..Default::default() }
}

impl Which {
    pub(super) fn wire(self) -> v1::LoginRoleName {
        v1::LoginRoleName { mount: self.role.0, name: self.role.1, ..scope_name(&self.scope) }
    }
}

impl Put {
    async fn run(self, client: &Client) -> anyhow::Result<v1::PutLoginRoleResponse> {
        let (name, caller) = (Some(self.which.wire()), self.caller);
        let mut role = v1::LoginRole { name, caller, ..self.settings.blank() };
        self.settings.apply(&mut role)?;
        if !self.replace {
            let find =
                v1::ListLoginRolesRequest { filter: role.name.clone(), ..Default::default() };
            let exists = client.list_login_roles(find).await.map(|found| !found.roles.is_empty());
            overwrite::check(client, "login role", exists).await?;
        }
        let (role, replace) = (Some(role), self.replace);
        let request = v1::PutLoginRoleRequest { role, replace, ..Default::default() };
        Ok(client.put_login_role(request).await?)
    }
}

impl Update {
    /// Changes the stored role, and starts again if another writer came first.
    async fn run(self, client: &Client) -> anyhow::Result<v1::PutLoginRoleResponse> {
        if self.settings == Settings::default()
            && self.caller.is_none()
            && self.clear.is_empty()
            && self.removed_claims.is_empty()
        {
            return Err(Usage("give a setting to change, such as --ttl".to_owned()).into());
        }
        let find =
            v1::ListLoginRolesRequest { filter: Some(self.which.wire()), ..Default::default() };
        let mut attempts = 0;
        loop {
            let found = client.list_login_roles(find.clone()).await?.roles.pop();
            let mut role = found.context("the response has no role")?;
            self.clear.iter().for_each(|setting| setting.clear(&mut role));
            self.removed_claims.iter().try_for_each(|claim| remove_claim(&mut role, claim))?;
            let before = entries(&role);
            self.settings.apply(&mut role)?;
            let after = entries(&role);
            let lost = before.iter().find(|entry| !self.replace && !after.contains(entry));
            if let Some((flag, value)) = lost {
                let text =
                    format!("this would remove {flag} {value}; give it too, or pass --replace");
                return Err(Error::Precondition(text.into()).into());
            }
            role.caller = self.caller.clone().unwrap_or(role.caller);
            let request = v1::PutLoginRoleRequest {
                expected_etag: Some(std::mem::take(&mut role.etag)),
                role: Some(role),
                keep_needs_instance: true,
                // The flags name every setting that changes.
                replace: true,
                ..Default::default()
            };
            attempts += 1;
            match client.put_login_role(request).await {
                Err(error)
                    if error.reason() == Some(ErrorReason::RevisionMismatch)
                        && attempts < ATTEMPTS_MAX =>
                {
                    tokio::time::sleep(RETRY_PAUSE * attempts).await;
                }
                result => return Ok(result?),
            }
        }
    }
}

/// Returns the entries of the lists that decide access, each with its flag.
fn entries(role: &v1::LoginRole) -> Vec<(&'static str, String)> {
    let lists = [
        ("--cidr", Some(&role.token_cidrs)),
        ("--source-caller", Some(&role.source_callers)),
        ("--secret-id-cidr", role.app_role.as_ref().map(|app| &app.secret_id_cidrs)),
        ("--audience", role.jwt.as_ref().map(|jwt| &jwt.audiences)),
    ];
    let of_list = |(flag, list): (_, Option<&Vec<String>>)| {
        Vec::from_iter(list.into_iter().flatten().map(|value| (flag, value.clone())))
    };
    lists.into_iter().flat_map(of_list).collect()
}

async fn show_stored(
    client: &Client,
    format: Format,
    response: v1::PutLoginRoleResponse,
) -> anyhow::Result<()> {
    let role = response.role.unwrap_or_default();
    instance_names::load(client, format).await;
    show(format, outcome!(response, View::of(role)))
}

impl Command {
    pub(super) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        match self {
            Self::Put(put) => show_stored(client, format, put.run(client).await?).await,
            Self::Update(update) => show_stored(client, format, update.run(client).await?).await,
            Self::Describe(which) => {
                let role =
                    list(client, which.wire()).await?.pop().context("the response has no role")?;
                instance_names::load(client, format).await;
                show(format, &role)
            }
            Self::List(scope) => {
                show(format, &Listed { roles: list(client, scope_name(&scope)).await? })
            }
            Self::Delete(which) => {
                let deleted = format!("{}/{}", which.role.0, which.role.1);
                let request =
                    v1::DeleteLoginRoleRequest { role: Some(which.wire()), ..Default::default() };
                let response = client.delete_login_role(request).await?;
                show(format, outcome!(response, Deleted { deleted }))
            }
        }
    }
}

/// Names the roles in all instances that a caller's AccessKeys can assume.
pub(super) async fn assumed_by(client: &Client, caller: &str) -> anyhow::Result<Vec<String>> {
    let mut found = Vec::new();
    for instance in lookup::instances(client).await? {
        let (instance_id, mount) = (instance.instance_id, STS_MOUNT.to_owned());
        let roles = list(client, v1::LoginRoleName { instance_id, mount, ..Default::default() });
        let mut roles = roles.await?;
        roles.retain(|role| role.source_callers.iter().any(|source| source == caller));
        found.extend(roles.iter().map(|role| format!("{} in {}", role.role, instance.name)));
    }
    Ok(found)
}

async fn list(client: &Client, filter: v1::LoginRoleName) -> anyhow::Result<Vec<View>> {
    let mut request =
        v1::ListLoginRolesRequest { filter: Some(filter), page_size: 1000, ..Default::default() };
    let mut roles = Vec::new();
    loop {
        let page = client.list_login_roles(request.clone()).await?;
        roles.extend(page.roles.into_iter().map(View::of));
        if page.next_page_token.is_empty() {
            return Ok(roles);
        }
        request.page_token = page.next_page_token;
    }
}

#[derive(Serialize)]
struct View {
    role: String,
    instance_id: String,
    caller: String,
    role_id: String,
    secret_id_ttl_s: u32,
    secret_id_uses: u32,
    secret_id_cidrs: Vec<String>,
    issuer: String,
    audiences: Vec<String>,
    claims: Vec<(String, Vec<String>)>,
    expire_with_jwt: bool,
    max_jwt_age_s: u32,
    ttl_s: u32,
    max_ttl_s: u32,
    periodic: bool,
    cidrs: Vec<String>,
    child_tokens: bool,
    policy_names: Vec<String>,
    description: String,
    needs_instance: bool,
    source_callers: Vec<String>,
    aws_arn: String,
    aws_name: String,
}

impl View {
    fn of(role: v1::LoginRole) -> Self {
        let (name, app, jwt) = (
            role.name.unwrap_or_default(),
            role.app_role.unwrap_or_default(),
            role.jwt.unwrap_or_default(),
        );
        Self {
            role: format!("{}/{}", name.mount, name.name),
            instance_id: name.instance_id,
            caller: role.caller,
            role_id: app.role_id,
            secret_id_ttl_s: app.secret_id_ttl_s,
            secret_id_uses: app.secret_id_uses,
            secret_id_cidrs: app.secret_id_cidrs,
            issuer: jwt.issuer,
            audiences: jwt.audiences,
            claims: jwt.claims.into_iter().map(|claim| (claim.name, claim.patterns)).collect(),
            expire_with_jwt: jwt.tokens_expire_with_jwt,
            max_jwt_age_s: jwt.max_age_s,
            ttl_s: role.ttl_s,
            max_ttl_s: role.max_ttl_s,
            periodic: role.periodic,
            cidrs: role.token_cidrs,
            child_tokens: !role.no_child_tokens,
            policy_names: role.policy_names,
            description: role.description,
            needs_instance: role.needs_instance,
            source_callers: role.source_callers,
            aws_arn: role.aws_arn,
            aws_name: role.aws_name,
        }
    }
}

impl Show for View {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let when = |is_shown: bool, text: &str| if is_shown { text } else { "" }.to_owned();
        let limit = |seconds: u32| when(seconds != 0, &duration(seconds.into()));
        let instance = match self.instance_id.as_str() {
            "" => "the whole cluster".to_owned(),
            id => instance_names::label(id),
        };
        let lines = [
            ("role", self.role.clone()),
            ("instance", instance),
            ("caller", self.caller.clone()),
            ("AWS ARN", self.aws_arn.clone()),
            ("AWS name", self.aws_name.clone()),
            ("assumed by", self.source_callers.join(", ")),
            ("description", self.description.clone()),
            (if self.periodic { "period" } else { "ttl" }, limit(self.ttl_s)),
            ("max ttl", limit(self.max_ttl_s)),
            ("cidrs", self.cidrs.join(", ")),
            ("child tokens", when(!self.child_tokens, "not allowed")),
            ("policy names", self.policy_names.join(", ")),
            (
                "logins",
                when(
                    self.needs_instance && self.aws_arn.is_empty(),
                    "must name the instance, with --instance or VAULT_NAMESPACE",
                ),
            ),
            ("role id", self.role_id.clone()),
            ("secret ttl", limit(self.secret_id_ttl_s)),
            ("secret uses", when(self.secret_id_uses != 0, &self.secret_id_uses.to_string())),
            ("secret cidrs", self.secret_id_cidrs.join(", ")),
            ("issuer", self.issuer.clone()),
            ("audiences", self.audiences.join(", ")),
            ("max jwt age", limit(self.max_jwt_age_s)),
            ("tokens", when(self.expire_with_jwt, "expire with their JWT")),
        ];
        let claims = self
            .claims
            .iter()
            .map(|(name, patterns)| ("claim", format!("{name}={}", patterns.join(" or "))));
        let mut lines = lines.into_iter().chain(claims).filter(|(_, text)| !text.is_empty());
        lines.try_for_each(|(label, text)| writeln!(out, "{label:12} {}", plain(&text)))
    }
}

#[derive(Serialize)]
struct Listed {
    roles: Vec<View>,
}

impl Show for Listed {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let row = |one: &View| {
            let proof = if !one.source_callers.is_empty() {
                format!("AccessKeys of {}", one.source_callers.join(", "))
            } else if one.issuer.is_empty() {
                "secret ids".to_owned()
            } else {
                format!("JWTs of {}", one.issuer)
            };
            [one.role.clone(), one.caller.clone(), proof, duration(one.ttl_s.into())]
        };
        columns(
            out,
            ["ROLE", "CALLER", "ACCEPTS", "TTL"],
            &self.roles.iter().map(row).collect::<Vec<_>>(),
        )
    }
}

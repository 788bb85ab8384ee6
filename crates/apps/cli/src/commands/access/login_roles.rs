//! `twinkeep access login-role`.

use std::collections::BTreeMap;
use std::io::{self, Write};

use anyhow::Context as _;
use serde::Serialize;
use twinkeep_client::{Client, v1};

use super::outcome::{Deleted, outcome};
use crate::service::instance_names;
use crate::ui::duration::seconds;
use crate::ui::output::{Format, Show, columns, duration, plain, show};
use crate::ui::parse::not_empty;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create a role, or replace all of its settings. It is an AppRole unless --issuer or
    /// --source-caller is given.
    Put(Box<Put>),
    /// Show a role, with its role id.
    Describe(Which),
    /// List the roles of an instance.
    List(Scope),
    /// Delete a role with its secret ids, and end its tokens.
    Delete(Which),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Scope {
    /// The instance, by id or name; needed if you have access to several.
    #[arg(long, value_parser = not_empty)]
    instance: Option<String>,
    /// The whole cluster instead of an instance. Such a role's tokens have all of their caller's
    /// access.
    #[arg(long, conflicts_with = "instance")]
    cluster_wide: bool,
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
    /// How long a new or renewed token is valid; at most 32 days. Default: 1h.
    #[arg(long, value_name = "DURATION", value_parser = seconds(1..=u32::MAX))]
    ttl: Option<u32>,
    /// How long after the login a token expires despite renewals. Default: 32d, or never with
    /// --periodic.
    #[arg(long, value_name = "DURATION", value_parser = seconds(1..=u32::MAX))]
    max_ttl: Option<u32>,
    /// Extend a token by --ttl on every renewal.
    #[arg(long)]
    periodic: bool,
    /// Accept logins and tokens only from this address range. Can be repeated.
    #[arg(long = "cidr", value_name = "CIDR")]
    cidrs: Vec<String>,
    /// Do not let its tokens create child tokens.
    #[arg(long)]
    no_child_tokens: bool,
    /// A name that the Vault API lists among the token's policies. It gives no access. Can be
    /// repeated.
    #[arg(long = "policy-name", value_name = "NAME")]
    policy_names: Vec<String>,
    /// What it is for.
    #[arg(long, default_value = "", hide_default_value = true)]
    description: String,
    /// The path and name that key policies see in its ARN, such as apps/Billing. The last part is
    /// the caller's name, in any case.
    #[arg(long, value_name = "PATH/NAME", value_parser = not_empty)]
    aws_name: Option<String>,
    /// The AppRole's role id. By default it keeps its own, or gets a random one.
    #[arg(long, value_parser = not_empty, conflicts_with = "issuer")]
    role_id: Option<String>,
    /// How long a new secret id is valid at most.
    #[arg(
        long,
        value_name = "DURATION",
        value_parser = seconds(1..=u32::MAX),
        conflicts_with = "issuer"
    )]
    secret_id_ttl: Option<u32>,
    /// How many logins a new secret id allows at most.
    #[arg(long, value_name = "N", conflicts_with = "issuer")]
    secret_id_uses: Option<std::num::NonZeroU32>,
    /// Accept secret ids only from this address range. Can be repeated.
    #[arg(long = "secret-id-cidr", value_name = "CIDR", conflicts_with = "issuer")]
    secret_id_cidrs: Vec<String>,
    /// Accept the JWTs of this issuer; see `access list-jwt-issuers`.
    #[arg(long, value_name = "NAME", requires = "claims")]
    issuer: Option<String>,
    /// A claim that the JWT must have; `*` matches any text. Different claims must all match. If
    /// one claim is repeated, one of its patterns must match.
    #[arg(
        long = "claim",
        value_name = "CLAIM=PATTERN",
        value_parser = super::jwt_issuers::claim,
        requires = "issuer"
    )]
    claims: Vec<v1::JwtClaim>,
    /// Require this audience instead of the issuer's. If repeated, any one is enough.
    #[arg(long = "audience", value_name = "AUDIENCE", requires = "issuer")]
    audiences: Vec<String>,
    /// Let each token expire when its JWT would no longer be accepted, despite renewals.
    #[arg(long, requires = "issuer")]
    expire_with_jwt: bool,
    /// Refuse a JWT that was issued longer ago than this, whenever it expires.
    #[arg(long, value_name = "DURATION", value_parser = seconds(1..=u32::MAX), requires = "issuer")]
    max_jwt_age: Option<u32>,
    /// Let this caller's AccessKeys assume the role through AWS STS. Can be repeated.
    #[arg(long = "source-caller", value_name = "CALLER")]
    #[arg(conflicts_with_all = [
        "issuer",
        "claims",
        "audiences",
        "expire_with_jwt",
        "max_jwt_age",
        "role_id",
        "secret_id_ttl",
        "secret_id_uses",
        "secret_id_cidrs",
    ])]
    source_callers: Vec<String>,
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

impl Scope {
    fn wire(self) -> v1::LoginRoleName {
        // `instance` may be the context's default.
        let instance_id = self.instance.filter(|_| !self.cluster_wide).unwrap_or_default();
        v1::LoginRoleName { instance_id, cluster_wide: self.cluster_wide, ..Default::default() }
    }
}

impl Which {
    pub(super) fn wire(self) -> v1::LoginRoleName {
        v1::LoginRoleName { mount: self.role.0, name: self.role.1, ..self.scope.wire() }
    }
}

impl Put {
    fn wire(self) -> v1::LoginRole {
        let mut claims = BTreeMap::<_, Vec<_>>::new();
        self.claims
            .into_iter()
            .for_each(|one| claims.entry(one.name).or_default().push(one.pattern));
        let claims =
            claims.into_iter().map(|(name, patterns)| v1::BoundClaim { name, patterns }).collect();
        v1::LoginRole {
            name: Some(self.which.wire()),
            caller: self.caller,
            app_role: (self.issuer.is_none() && self.source_callers.is_empty()).then(|| {
                v1::AppRoleLogin {
                    role_id: self.role_id.unwrap_or_default(),
                    secret_id_ttl_s: self.secret_id_ttl.unwrap_or(0),
                    secret_id_uses: self.secret_id_uses.map_or(0, u32::from),
                    secret_id_cidrs: self.secret_id_cidrs,
                }
            }),
            jwt: self.issuer.map(|issuer| v1::JwtLogin {
                issuer,
                audiences: self.audiences,
                claims,
                tokens_expire_with_jwt: self.expire_with_jwt,
                max_age_s: self.max_jwt_age.unwrap_or(0),
            }),
            ttl_s: self.ttl.unwrap_or(0),
            max_ttl_s: self.max_ttl.unwrap_or(0),
            periodic: self.periodic,
            token_cidrs: self.cidrs,
            no_child_tokens: self.no_child_tokens,
            policy_names: self.policy_names,
            description: self.description,
            source_callers: self.source_callers,
            aws_name: self.aws_name.unwrap_or_default(),
            ..Default::default()
        }
    }
}

impl Command {
    pub(super) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        match self {
            Self::Put(put) => {
                let limits_jwts = put.expire_with_jwt || put.max_jwt_age.is_some();
                let has_aws_name = put.aws_name.is_some();
                let request =
                    v1::PutLoginRoleRequest { role: Some(put.wire()), ..Default::default() };
                let response = client.put_login_role(request).await?;
                anyhow::ensure!(
                    !has_aws_name || response.role.iter().any(|role| !role.aws_name.is_empty()),
                    "the role was stored without --aws-name; {}",
                    super::UPGRADE
                );
                let stored = response.role.as_ref().and_then(|role| role.jwt.as_ref());
                anyhow::ensure!(
                    !limits_jwts
                        || stored
                            .is_some_and(|jwt| jwt.tokens_expire_with_jwt || jwt.max_age_s != 0),
                    "the role was stored without --expire-with-jwt and --max-jwt-age; {}",
                    super::UPGRADE
                );
                instance_names::load(client, format).await;
                show(format, outcome!(response, View::of(response.role.unwrap_or_default())))
            }
            Self::Describe(which) => {
                let role =
                    list(client, which.wire()).await?.pop().context("the response has no role")?;
                instance_names::load(client, format).await;
                show(format, &role)
            }
            Self::List(scope) => show(format, &Listed { roles: list(client, scope.wire()).await? }),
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

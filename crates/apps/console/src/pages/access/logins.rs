//! Login roles and their secret ids.

use std::collections::BTreeMap;

use twinkeep_client::v1::{self, ErrorReason};
use twinkeep_core::access::Permission as P;

use super::{caller, caller_field};
use crate::pages::directory::Directory;
use crate::problem::{Problem, Result};
use crate::request::{On, Reply, Request, done, revoked};
use crate::view::{
    Action, Block, Card, Cell, Field, Form, Kind, Page, Tone, duration, facts, row, time, url,
};

const LIST: &str = "access/logins";
const VIEW: &str = "access/login";
/// The query's fields that name a role. Without `instance`, it belongs to the cluster.
const NAME: &[&str] = &["instance", "mount", "name"];

fn named(r: &Request<'_>) -> v1::LoginRoleName {
    let [instance_id, mount, name] = ["instance", "mount", "name"].map(|field| r.query.text(field));
    v1::LoginRoleName { cluster_wide: instance_id.is_empty(), instance_id, mount, name }
}

fn href(path: &str, role: &v1::LoginRoleName) -> String {
    url(path, &[("instance", &role.instance_id), ("mount", &role.mount), ("name", &role.name)])
}

fn label(role: &v1::LoginRoleName) -> String {
    format!("{}/{}", role.mount, role.name)
}

fn scope(role: &v1::LoginRoleName) -> On<'_> {
    if role.cluster_wide { On::Cluster } else { On::Instance(&role.instance_id) }
}

fn back(r: &Request<'_>) -> Action {
    Action::link(t!("logins"), r.link(LIST, &["instance"], &[]))
}

fn limit(seconds: u32) -> String {
    if seconds == 0 { t!("logins-unlimited").to_owned() } else { duration(seconds.into()) }
}

/// Returns a page of the roles of an instance or of the cluster.
async fn roles(r: &Request<'_>, filter: v1::LoginRoleName) -> Result<Vec<Block>> {
    r.require(P::ListLoginRoles, scope(&filter))?;
    let request = v1::ListLoginRolesRequest {
        filter: Some(filter),
        page_token: r.query.text("page"),
        ..Default::default()
    };
    let found = r.client.list_login_roles(request).await?;
    let line = |role: &v1::LoginRole| {
        let name = role.name.clone().unwrap_or_default();
        let proof = match (&role.app_role, &role.jwt) {
            (Some(_), _) => "AppRole",
            (_, Some(_)) => "JWT",
            _ => "AWS AssumeRole",
        };
        row![
            Cell::name(&label(&name), "", &href(VIEW, &name)),
            caller::link(&role.caller),
            proof,
            limit(role.ttl_s)
        ]
    };
    let table = Block::table(
        &[t!("name"), t!("caller"), t!("logins-method"), t!("logins-ttl")],
        found.roles.iter().map(line),
    );
    Ok(vec![
        table.or_empty(t!("logins-none"), t!("logins-summary")),
        r.pager(LIST, &["instance", "cluster"], &found.next_page_token),
    ])
}

pub(crate) async fn list(r: &Request<'_>) -> Result<Reply> {
    let directory = Directory::load(r).await?;
    let selected = directory.selected(r).instance_id;
    let cluster = Field::check("cluster", t!("directory-cluster"), r.query.has("cluster"));
    let form = Form::filter(r, [directory.field(None).value(&selected), cluster]);
    let instance_id = if r.query.has("cluster") { String::new() } else { selected };
    let filter = v1::LoginRoleName {
        cluster_wide: instance_id.is_empty(),
        instance_id,
        ..Default::default()
    };
    let create = r.action(
        t!("logins-create"),
        href("access/create-login", &filter),
        P::PutLoginRole,
        scope(&filter),
    );
    Ok(super::page(r, LIST, Some(create), vec![form.above(r, roles(r, filter).await)]))
}

async fn secret_ids(r: &Request<'_>, name: &v1::LoginRoleName) -> Result<Vec<Block>> {
    let request = v1::ListSecretIdsRequest {
        role: Some(name.clone()),
        page_token: r.query.text("page"),
        ..Default::default()
    };
    let found = r.client.list_secret_ids(request).await?;
    let line = |one: &v1::SecretId| {
        let revoke = r.link("access/revoke-secret-id", NAME, &[("accessor", &one.accessor)]);
        row![
            Cell::name(&one.accessor, &one.description, ""),
            time(one.expires_unix_ms),
            one.uses_left
                .map_or_else(|| t!("logins-unlimited").to_owned(), |uses| uses.to_string()),
            Cell::Actions(vec![
                r.action(t!("logins-revoke-secret"), revoke, P::RevokeSecretId, scope(name))
                    .danger()
            ]),
        ]
    };
    let table = Block::table(
        &[t!("logins-accessor"), t!("expires"), t!("logins-uses"), t!("actions")],
        found.secret_ids.iter().map(line),
    );
    Ok(vec![
        table.or_empty(t!("logins-no-secrets"), t!("logins-secret-summary")),
        r.pager(VIEW, NAME, &found.next_page_token),
    ])
}

pub(crate) async fn show(r: &Request<'_>) -> Result<Reply> {
    let name = Some(named(r)).filter(|role| !role.name.is_empty()).ok_or_else(Problem::no_page)?;
    let request = v1::ListLoginRolesRequest { filter: Some(name.clone()), ..Default::default() };
    let role =
        r.client.list_login_roles(request).await?.roles.pop().ok_or_else(Problem::no_page)?;
    let action =
        |label, path, permission| r.action(label, href(path, &name), permission, scope(&name));
    let mut details = vec![facts![
        (t!("caller"), caller::link(&role.caller)),
        (t!("logins-ttl"), limit(role.ttl_s)),
        (t!("logins-max-ttl"), limit(role.max_ttl_s)),
        (t!("logins-cidrs"), Cell::Chips(role.token_cidrs)),
    ]];
    if !role.aws_arn.is_empty() {
        details.push(facts![("AWS ARN", Cell::Id(role.aws_arn))]);
    } else if role.needs_instance {
        details.push(Block::note(Tone::Info, t!("logins-needs-instance")));
    }
    if !role.aws_name.is_empty() {
        details.push(facts![(t!("logins-aws-name"), role.aws_name)]);
    }
    if !role.source_callers.is_empty() {
        details.push(facts![(t!("logins-source-callers"), Cell::Chips(role.source_callers))]);
    }
    let mut page = Page { parent: Some(back(r)), ..Page::new(label(&name), role.description) };
    if let Some(jwt) = role.jwt {
        let claims =
            jwt.claims.iter().map(|one| format!("{}={}", one.name, one.patterns.join(" | ")));
        details.push(facts![
            (t!("operations-issuer"), jwt.issuer),
            (t!("operations-audiences"), Cell::Chips(jwt.audiences)),
            (t!("logins-claims"), Cell::Chips(claims.collect())),
            (t!("logins-max-jwt-age"), limit(jwt.max_age_s)),
            (t!("logins-expire-with-jwt"), Cell::on_off(jwt.tokens_expire_with_jwt)),
        ]);
    }
    if let Some(app) = role.app_role {
        details.push(facts![(t!("logins-role-id"), Cell::Id(app.role_id))]);
        page.actions.push(
            action(t!("logins-create-secret"), "access/create-secret-id", P::CreateSecretId)
                .primary(),
        );
        page.cards.push(Card::loaded(t!("logins-secrets"), secret_ids(r, &name).await));
    }
    page.actions.push(action(t!("delete"), "access/delete-login", P::DeleteLoginRole).danger());
    page.cards.insert(0, Card::new(t!("details"), details));
    Ok(page.into())
}

fn submitted_jwt(r: &Request<'_>) -> Result<v1::JwtLogin> {
    let mut claims = BTreeMap::<_, Vec<_>>::new();
    for line in r.form.raw("claims").lines().filter(|line| !line.trim().is_empty()) {
        let (name, pattern) = line
            .split_once('=')
            .ok_or_else(|| Problem::field("claims", t!("logins-claims-hint")))?;
        claims.entry(name.trim().to_owned()).or_default().push(pattern.trim().to_owned());
    }
    let claims =
        claims.into_iter().map(|(name, patterns)| v1::BoundClaim { name, patterns }).collect();
    Ok(v1::JwtLogin {
        issuer: r.form.text("issuer"),
        audiences: Vec::new(),
        claims,
        tokens_expire_with_jwt: r.form.has("expire_with_jwt"),
        max_age_s: r.form.count("max_age_s")?,
    })
}

pub(crate) async fn create(r: &Request<'_>) -> Result<Reply> {
    let form = Form::new(t!("logins-create"), t!("logins-summary"), &back(r)).with([
        Field::text("name", t!("name")).required().reasons(&[ErrorReason::AlreadyExists]),
        caller_field(),
        Field::radios(
            "method",
            t!("logins-method"),
            &[("approle", "AppRole"), ("jwt", "JWT"), ("sts", "AWS AssumeRole")],
        ),
        Field::new(Kind::Area, "source_callers", t!("logins-source-callers"))
            .required()
            .when("method", "sts"),
        Field::text("issuer", t!("operations-issuer"))
            .required()
            .when("method", "jwt")
            .reasons(&[ErrorReason::NotFound]),
        Field::new(Kind::Area, "claims", t!("logins-claims"))
            .hint(t!("logins-claims-hint"))
            .required()
            .when("method", "jwt"),
        Field::new(Kind::Number, "max_age_s", t!("logins-max-jwt-age"))
            .hint(t!("logins-max-jwt-age-hint"))
            .when("method", "jwt"),
        Field::check("expire_with_jwt", t!("logins-expire-with-jwt"), false).when("method", "jwt"),
        Field::text("mount", t!("logins-mount")).hint(t!("logins-mount-hint")),
        Field::text("aws_name", t!("logins-aws-name")).hint(t!("logins-aws-name-hint")),
        Field::new(Kind::Number, "ttl_s", t!("logins-seconds")).value(3600).required(),
        Field::new(Kind::Area, "token_cidrs", t!("logins-cidrs")),
    ]);
    let action = async {
        let mount = r.form.text(if r.form.has("mount") { "mount" } else { "method" });
        let name = v1::LoginRoleName { mount, name: r.form.text("name"), ..named(r) };
        let (next, is_jwt) = (href(VIEW, &name), r.form.raw("method") == "jwt");
        let is_assumed = r.form.raw("method") == "sts";
        let role = v1::LoginRole {
            name: Some(name),
            caller: r.form.text("caller"),
            app_role: (!is_jwt && !is_assumed).then(Default::default),
            source_callers: if is_assumed { r.form.list("source_callers") } else { Vec::new() },
            jwt: is_jwt.then(|| submitted_jwt(r)).transpose()?,
            aws_name: r.form.text("aws_name"),
            ttl_s: r.form.count("ttl_s")?,
            token_cidrs: r.form.list("token_cidrs"),
            ..Default::default()
        };
        r.client
            .put_login_role(v1::PutLoginRoleRequest {
                role: Some(role),
                create_only: true,
                ..Default::default()
            })
            .await?;
        done(&next, t!("logins-created"))
    };
    form.run(r, action).await
}

pub(crate) async fn delete(r: &Request<'_>) -> Result<Reply> {
    let action = async {
        let request = v1::DeleteLoginRoleRequest { role: Some(named(r)), ..Default::default() };
        let deleted = r.client.delete_login_role(request).await?;
        revoked(
            &r.link(LIST, &["instance"], &[]),
            t!("logins-deleted"),
            deleted.effective_everywhere,
            &deleted.pending_in,
        )
    };
    Form::new(t!("logins-delete"), t!("logins-ends-tokens"), &back(r))
        .confirm(&named(r).name)
        .run(r, action)
        .await
}

pub(crate) async fn create_secret_id(r: &Request<'_>) -> Result<Reply> {
    let parent = Action::link(label(&named(r)), href(VIEW, &named(r)));
    let form = Form::new(t!("logins-create-secret"), t!("logins-secret-summary"), &parent).with([
        Field::text("description", t!("description")),
        Field::new(Kind::Number, "ttl_s", t!("logins-seconds")),
        Field::new(Kind::Number, "uses", t!("logins-uses")),
    ]);
    let action = async {
        let (ttl_s, uses) = (r.form.count("ttl_s")?, r.form.count("uses")?);
        let request = v1::CreateSecretIdRequest {
            role: Some(named(r)),
            ttl_s,
            uses,
            description: r.form.text("description"),
            ..Default::default()
        };
        let created = r.client.create_secret_id(request).await?;
        let cards = vec![Card::new("", [Block::Code(t!("logins-secret"), created.secret_id)])];
        Ok(Page {
            parent: Some(parent),
            cards,
            ..Page::new(t!("logins-secret"), t!("logins-secret-summary"))
        }
        .into())
    };
    form.run(r, action).await
}

pub(crate) async fn revoke_secret_id(r: &Request<'_>) -> Result<Reply> {
    let (role, accessor) = (named(r), r.query.text("accessor"));
    let next = href(VIEW, &role);
    let form = Form::new(
        t!("logins-revoke-secret"),
        t!("logins-ends-tokens"),
        &Action::link(label(&role), &next),
    )
    .confirm(&accessor);
    let action = async {
        let request =
            v1::RevokeSecretIdRequest { role: Some(role), accessor, ..Default::default() };
        let result = r.client.revoke_secret_id(request).await?;
        revoked(&next, t!("logins-revoked"), result.effective_everywhere, &result.pending_in)
    };
    form.run(r, action).await
}

//! Roles, policies and credentials.

pub(super) mod access_points;
pub(super) mod approvals;
pub(super) mod caller;
pub(super) mod callers;
pub(super) mod credentials;
pub(super) mod editor;
mod effect;
pub(super) mod get;
pub(super) mod issuers;
pub(super) mod logins;
pub(super) mod offboarding;
pub(super) mod people;
pub(super) mod policies;
pub(super) mod roles;
pub(super) mod who_can;

use twinkeep_client::v1;
use twinkeep_core::access::Permission as P;

use super::directory::Directory;
use crate::problem::Result;
use crate::request::{On, Reply, Request};
use crate::view::{
    Action, Block, Card, Cell, Choice, Field, Form, Kind, Page, Tone, facts, row, sentence, time,
};

fn page(r: &Request<'_>, path: &str, action: Option<Action>, cards: Vec<Card>) -> Reply {
    let mut page = Page::new(t!("access"), t!("access-summary"));
    let tabs = [
        (t!("access-callers"), "access"),
        (t!("people"), "access/people"),
        (t!("access-policies"), "access/policies"),
        (t!("access-credentials"), "access/credentials"),
        (t!("offboarding-list"), offboarding::LIST),
        (t!("logins"), "access/logins"),
        (t!("access-jwt-issuers"), "access/issuers"),
        (t!("access-points"), "access/points"),
        (t!("approvals"), "access/approvals"),
        (t!("access-your-access"), "access/me"),
    ];
    page.tabs = tabs.map(|(label, href)| (Action::link(label, href), href == path)).into();
    page.actions =
        vec![r.action(t!("access-check-access"), "access/check", P::ExplainAccess, On::Any)];
    page.actions.extend(action.map(Action::primary));
    Page { cards, ..page }.into()
}

fn caller_field() -> Field {
    Field::text("caller", t!("caller")).hint(t!("access-caller-hint")).required()
}

pub(super) async fn me(r: &Request<'_>) -> Result<Reply> {
    let (me, directory) = (r.identity, Directory::load(r).await?);
    let facts = facts![
        (t!("caller"), caller::described(&me.caller, "", &me.display_name)),
        (t!("access-credential"), credentials::type_name(me.credential_type())),
        (t!("expires"), time(me.expires_unix_ms)),
        (t!("access-source-address"), &me.source_address),
        (t!("access-default-instances"), directory.names(&me.default_instance_ids)),
        (t!("access-credential-id"), Cell::Id(me.credential_id.clone())),
    ];
    let roles = Block::table(
        &[t!("access-role"), t!("access-scope")],
        me.grants
            .iter()
            .map(|grant| row![roles::name(grant.role()), roles::scope(&directory, grant)]),
    );
    let policies = Block::table(
        &[t!("access-policy"), t!("access-scope")],
        me.policies.iter().map(|one| row![&one.name, directory.scope(&one.instance_id)]),
    );
    let mut cards = vec![
        Card::new(t!("access-identity"), [facts]),
        Card::new(
            t!("access-your-roles"),
            [roles.or_empty(t!("access-no-roles"), t!("access-own-roles-next"))],
        )
        .half(),
        Card::new(
            t!("access-your-policies"),
            [policies.or_empty(t!("access-no-policies"), t!("access-own-policies-next"))],
        )
        .half(),
    ];
    if !me.groups.is_empty() || !me.issuers_without_groups.is_empty() {
        cards.push(own_groups(me, &directory));
    }
    Ok(page(r, "access/me", None, cards))
}

fn own_groups(me: &v1::GetCallerIdentityResponse, directory: &Directory) -> Card {
    let role = |grant: &v1::Grant| {
        format!("{} · {}", roles::name(grant.role()), roles::scope(directory, grant))
    };
    let line = |group: &v1::CallerGroup| {
        let policies = me.policies.iter().filter(|one| one.caller == group.name);
        row![
            &group.name,
            Cell::Chips(group.grants.iter().map(role).collect()),
            Cell::Chips(policies.map(|one| one.name.clone()).collect()),
        ]
    };
    let headings = [t!("access-group"), t!("access-roles"), t!("access-policies")];
    let unknown = me.issuers_without_groups.iter().map(|issuer| {
        Block::note(Tone::Warn, t!("access-groups-unknown", issuer = issuer.as_str()))
    });
    let table =
        (!me.groups.is_empty()).then(|| Block::table(&headings, me.groups.iter().map(line)));
    Card::new(t!("access-your-groups"), Vec::from_iter(unknown.chain(table)))
}

pub(super) async fn check(r: &Request<'_>) -> Result<Reply> {
    let mut actions: Vec<_> = P::ALL.iter().map(|permission| permission.action()).collect();
    actions.sort_unstable();
    let directory = Directory::load(r).await?;
    let form = Form::new(
        t!("access-check-access"),
        t!("access-check-summary"),
        &Action::link(t!("access"), "access"),
    )
    .with([
        caller_field().value(r.query.text("for")),
        Field::new(Kind::Area, "groups", t!("access-groups")).hint(t!("access-check-groups-hint")),
        Field::select("operation", t!("access-action"), actions.iter().map(Choice::same))
            .value("Decrypt"),
        Field::text("key_id", t!("key")).hint(t!("access-check-key-hint")),
        directory.field(Some(t!("none"))).hint(t!("access-check-instance-hint")),
        Field::text("secret_name", t!("secret")),
        Field::text("source_address", t!("access-source-address")),
        Field::new(Kind::Area, "encryption_context", t!("keys-encryption-context"))
            .hint(t!("access-check-context-hint")),
    ]);
    let action = async {
        let groups = r.form.raw("groups").lines().map(str::trim).filter(|line| !line.is_empty());
        let request = v1::ExplainAccessRequest {
            groups: groups.map(str::to_owned).collect(),
            caller: r.form.text("caller"),
            action: r.form.text("operation"),
            key_id: r.form.text("key_id"),
            instance_id: r.form.text("instance"),
            secret_name: r.form.text("secret_name"),
            source_address: r.form.text("source_address"),
            encryption_context: r.form.context("encryption_context"),
            ..Default::default()
        };
        let verdict = r.client.explain_access(request).await?;
        let (tone, title) = if verdict.allowed {
            (Tone::Good, t!("access-allowed"))
        } else {
            (Tone::Bad, t!("access-denied"))
        };
        let mut blocks = vec![Block::Note(tone, title.to_owned(), sentence(&verdict.explanation))];
        blocks.push(facts![(t!("caller"), caller::link(&r.form.text("caller")))]);
        blocks.extend(
            (!verdict.statement.is_empty()).then(|| {
                Block::Code(t!("access-statement"), crate::view::pretty(&verdict.statement))
            }),
        );
        Ok(Card::new(t!("keys-result"), blocks).into())
    };
    form.run(r, action).await
}

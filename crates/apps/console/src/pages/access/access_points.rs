//! Application access points for Alibaba's instance API, with their policies, network rules and
//! client keys. A form with a `name` in its query edits; without one it creates.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use twinkeep_client::v1::{self, AccessPointPermission, ErrorReason};
use twinkeep_core::access::Permission as P;

use crate::pages::directory::Directory;
use crate::problem::{Problem, Result};
use crate::request::{On, Reply, Request, revoked};
use crate::view::{
    Action, Block, Card, Cell, Choice, Field, Form, Kind, date, row, shortened, url,
};

const LIST: &str = "access/points";

fn permissions() -> [(i32, &'static str); 2] {
    [
        (AccessPointPermission::KeyUser as i32, t!("access-use-keys")),
        (AccessPointPermission::SecretUser as i32, t!("access-read-secrets")),
    ]
}

fn back() -> Action {
    Action::link(t!("access-points"), LIST)
}

fn deletion(r: &Request<'_>, kind: &str, name: &str, permission: P) -> Action {
    let href = url("access/delete", &[("kind", kind), ("name", name)]);
    r.action(t!("delete"), href, permission, On::Cluster).danger()
}

fn client_keys(r: &Request<'_>, keys: &[v1::ClientKey]) -> Block {
    let rows = keys.iter().map(|one| {
        let actions = vec![deletion(r, "client-key", &one.client_key_id, P::DeleteClientKey)];
        row![
            Cell::name(&one.access_point, &one.client_key_id, ""),
            date(one.not_before_unix_ms),
            date(one.not_after_unix_ms),
            Cell::Actions(actions)
        ]
    });
    Block::table(&[t!("access-point"), t!("access-valid-from"), t!("expires"), t!("actions")], rows)
}

/// Returns a caller's client keys, if it has any that the user may list.
pub(super) async fn client_keys_of(r: &Request<'_>, caller: &str) -> Result<Option<Vec<Block>>> {
    if !r.may(P::ListClientKeys, On::Cluster) {
        return Ok(None);
    }
    let request =
        v1::ListClientKeysRequest { access_point: caller.to_owned(), ..Default::default() };
    let keys = match r.client.all_client_keys(request).await {
        Err(twinkeep_client::Error::NotFound(_)) => return Ok(None),
        keys => keys?,
    };
    Ok((!keys.is_empty()).then(|| vec![client_keys(r, &keys)]))
}

pub(crate) async fn list(r: &Request<'_>) -> Result<Reply> {
    r.require(P::ListAccessPoints, On::Cluster)?;
    let directory = Directory::load(r).await?;
    let points = r.client.all_access_points(Default::default()).await?;
    let keys = r.client.all_client_keys(Default::default()).await?;
    let policies = r.client.all_access_point_policies(Default::default()).await?;
    let rules = r.client.all_network_rules(Default::default()).await?;
    let open = |label, kind: &str, name: &str, permission| {
        r.action(label, url(&format!("access/{kind}"), &[("name", name)]), permission, On::Cluster)
    };
    let points = points.into_iter().map(|v1::AccessPoint { name, description, policies }| {
        let actions = vec![
            open(t!("access-create-client-key"), "client-key", &name, P::CreateClientKey),
            open(t!("edit"), "point", &name, P::PutAccessPoint),
            deletion(r, "point", &name, P::DeleteAccessPoint),
        ];
        row![
            super::caller::link(&name),
            Cell::Chips(policies),
            shortened(&description),
            Cell::Actions(actions)
        ]
    });
    let policies = policies.into_iter().map(|one| {
        let actions = vec![
            open(t!("edit"), "point-policy", &one.name, P::PutAccessPointPolicy),
            deletion(r, "point-policy", &one.name, P::DeleteAccessPointPolicy),
        ];
        let allowed = permissions()
            .into_iter()
            .filter(|(number, _)| one.permissions.contains(number))
            .map(|(_, label)| label.to_owned());
        row![
            Cell::name(&one.name, "", ""),
            directory.name(&one.instance_id),
            Cell::Chips(allowed.collect()),
            Cell::Chips(one.resources),
            if one.network_rules.is_empty() {
                Cell::from(t!("access-open-to-every-network"))
            } else {
                Cell::Chips(one.network_rules)
            },
            Cell::Actions(actions)
        ]
    });
    let rules = rules.into_iter().map(|v1::NetworkRule { name, description, source_cidrs }| {
        let actions = vec![
            open(t!("edit"), "network-rule", &name, P::PutNetworkRule),
            deletion(r, "network-rule", &name, P::DeleteNetworkRule),
        ];
        row![
            Cell::name(&name, "", ""),
            Cell::Chips(source_cidrs),
            shortened(&description),
            Cell::Actions(actions)
        ]
    });
    let points = Block::table(
        &[t!("access-point"), t!("access-policies"), t!("description"), t!("actions")],
        points,
    );
    let keys = client_keys(r, &keys);
    let policies = Block::table(
        &[
            t!("access-policy"),
            t!("instance"),
            t!("access-allows"),
            t!("access-resources"),
            t!("access-network-rules"),
            t!("actions"),
        ],
        policies,
    );
    let rules = Block::table(
        &[t!("access-rule"), t!("access-addresses"), t!("description"), t!("actions")],
        rules,
    );
    let cards = vec![
        Card::new(
            t!("access-points"),
            [points.or_empty(t!("access-no-access-points"), t!("access-no-points-next"))],
        ),
        Card::new(
            t!("access-client-keys"),
            [keys.or_empty(t!("access-no-client-keys"), t!("access-no-client-keys-next"))],
        ),
        Card::new(
            t!("access-point-policies"),
            [policies.or_empty(t!("access-no-policies"), t!("access-no-point-policies-next"))],
        )
        .with([open(
            t!("access-create-policy"),
            "point-policy",
            "",
            P::PutAccessPointPolicy,
        )]),
        Card::new(
            t!("access-network-rules"),
            [rules.or_empty(t!("access-no-network-rules"), t!("access-no-rules-next"))],
        )
        .with([open(
            t!("access-create-network-rule"),
            "network-rule",
            "",
            P::PutNetworkRule,
        )]),
    ];
    Ok(super::page(
        r,
        LIST,
        Some(open(t!("access-create-access-point"), "point", "", P::PutAccessPoint)),
        cards,
    ))
}

/// Returns the record that the query names, or an empty one to create.
fn stored<T: Default>(r: &Request<'_>, all: Vec<T>, name: fn(&T) -> &str) -> Result<T> {
    let found = all.into_iter().find(|one| name(one) == r.query.raw("name"));
    if r.query.has("name") { found.ok_or_else(Problem::no_page) } else { Ok(T::default()) }
}

fn form(r: &Request<'_>, [create, edit, save]: [&str; 3], description: &str) -> Form {
    let (title, button, kind) =
        if r.query.has("name") { (edit, save, Kind::Hidden) } else { (create, create, Kind::Text) };
    Form::new(button, r.query.text("name"), &back()).titled(title).with([
        Field::new(kind, "name", t!("name"))
            .value(r.query.text("name"))
            .required()
            .reasons(&[ErrorReason::AlreadyExists]),
        Field::new(Kind::Area, "description", t!("description")).value(description).tracked(),
    ])
}

/// Returns `create_only` and `update_fields`.
fn changes(r: &Request<'_>, fields: &[&str]) -> Result<(bool, Vec<String>)> {
    if !r.query.has("name") {
        return Ok((true, Vec::new()));
    }
    let edited = fields
        .iter()
        .chain(&["description"])
        .filter(|name| r.form.all(name).join("\n") != r.form.raw(&format!("{name}_before")));
    let edited: Vec<_> = edited.map(|name| (*name).to_owned()).collect();
    if edited.is_empty() {
        Err(Problem::field("", t!("access-nothing-changed")))
    } else {
        Ok((false, edited))
    }
}

/// The browser sends the checked values in the order of `choices`, which are sorted.
fn checks(
    name: &'static str,
    label: &str,
    choices: impl IntoIterator<Item = Choice>,
    mut chosen: Vec<String>,
) -> Field {
    chosen.sort();
    Field::new(Kind::Checks, name, label).choices(choices).values(chosen).tracked()
}

pub(crate) async fn point(r: &Request<'_>) -> Result<Reply> {
    let old = stored(r, r.client.all_access_points(Default::default()).await?, |one| &one.name)?;
    let known = r.client.all_access_point_policies(Default::default()).await?;
    let policies = checks(
        "policies",
        t!("access-policies"),
        known.iter().map(|one| Choice::same(&one.name)),
        old.policies,
    )
    .hint(t!("access-point-policies-hint"));
    let action = async {
        let (create_only, update_fields) = changes(r, &["policies"])?;
        let access_point = Some(v1::AccessPoint {
            name: r.form.text("name"),
            description: r.form.text("description"),
            policies: r.form.all("policies"),
        });
        let saved = r
            .client
            .put_access_point(v1::PutAccessPointRequest {
                access_point,
                create_only,
                update_fields,
                ..Default::default()
            })
            .await?;
        revoked(LIST, t!("access-point-saved"), saved.effective_everywhere, &saved.pending_in)
    };
    form(
        r,
        [
            t!("access-create-access-point"),
            t!("access-edit-access-point"),
            t!("access-save-access-point"),
        ],
        &old.description,
    )
    .with([policies])
    .run(r, action)
    .await
}

pub(crate) async fn policy(r: &Request<'_>) -> Result<Reply> {
    let old =
        stored(r, r.client.all_access_point_policies(Default::default()).await?, |one| &one.name)?;
    let (rules, directory) =
        (r.client.all_network_rules(Default::default()).await?, Directory::load(r).await?);
    let form = form(
        r,
        [t!("access-create-policy"), t!("access-edit-policy"), t!("access-save-policy")],
        &old.description,
    )
    .with(
        old.name
            .is_empty()
            .then(|| directory.field(None).value(directory.selected(r).instance_id).required()),
    )
    .with([
        checks(
            "permissions",
            t!("access-permission"),
            permissions().map(|(number, label)| Choice::new(number, label)),
            old.permissions.iter().map(i32::to_string).collect(),
        )
        .required(),
        Field::new(Kind::Area, "resources", t!("access-resources"))
            .hint(t!("access-point-resources-hint"))
            .value(old.resources.join("\n"))
            .tracked()
            .required(),
        checks(
            "network_rules",
            t!("access-network-rules"),
            rules.iter().map(|one| Choice::same(&one.name)),
            old.network_rules,
        )
        .hint(t!("access-rules-hint")),
    ]);
    let action = async {
        let (create_only, update_fields) =
            changes(r, &["permissions", "resources", "network_rules"])?;
        let policy = Some(v1::AccessPointPolicy {
            name: r.form.text("name"),
            description: r.form.text("description"),
            instance_id: r.form.text("instance"),
            permissions: r
                .form
                .all("permissions")
                .iter()
                .map(|number| number.parse().unwrap_or(0))
                .collect(),
            resources: r.form.list("resources"),
            network_rules: r.form.all("network_rules"),
        });
        let saved = r
            .client
            .put_access_point_policy(v1::PutAccessPointPolicyRequest {
                policy,
                create_only,
                update_fields,
                ..Default::default()
            })
            .await?;
        revoked(LIST, t!("access-policy-saved"), saved.effective_everywhere, &saved.pending_in)
    };
    form.run(r, action).await
}

pub(crate) async fn rule(r: &Request<'_>) -> Result<Reply> {
    let old = stored(r, r.client.all_network_rules(Default::default()).await?, |one| &one.name)?;
    let sources = Field::new(Kind::Area, "source_cidrs", t!("access-addresses"))
        .hint(t!("access-addresses-hint"));
    let action = async {
        let (create_only, update_fields) = changes(r, &["source_cidrs"])?;
        let network_rule = Some(v1::NetworkRule {
            name: r.form.text("name"),
            description: r.form.text("description"),
            source_cidrs: r.form.list("source_cidrs"),
        });
        let saved = r
            .client
            .put_network_rule(v1::PutNetworkRuleRequest {
                network_rule,
                create_only,
                update_fields,
                ..Default::default()
            })
            .await?;
        revoked(
            LIST,
            t!("access-network-rule-saved"),
            saved.effective_everywhere,
            &saved.pending_in,
        )
    };
    form(
        r,
        [
            t!("access-create-network-rule"),
            t!("access-edit-network-rule"),
            t!("access-save-network-rule"),
        ],
        &old.description,
    )
    .with([sources.value(old.source_cidrs.join("\n")).tracked().required()])
    .run(r, action)
    .await
}

pub(crate) async fn client_key(r: &Request<'_>) -> Result<Reply> {
    let access_point = r.query.text("name");
    let form = Form::new(
        t!("access-create-client-key"),
        t!("access-client-key-summary", access_point = access_point),
        &back(),
    )
    .with([
        Field::new(Kind::Password, "password", t!("access-password"))
            .hint(t!("access-password-hint"))
            .required(),
        Field::new(Kind::Date, "not_after_unix_ms", t!("access-expiry-date"))
            .hint(t!("access-expiry-hint")),
    ]);
    let action = async {
        let (password, not_after_unix_ms) =
            (r.form.raw("password").to_owned(), r.form.unix_ms("not_after_unix_ms")?);
        let created = r
            .client
            .create_client_key(v1::CreateClientKeyRequest {
                access_point,
                password,
                not_after_unix_ms,
                ..Default::default()
            })
            .await?;
        let id = created.client_key.unwrap_or_default().client_key_id;
        let file = serde_json::json!({
            "KeyId": id, "PrivateKeyData": BASE64_STANDARD.encode(created.pkcs12),
        });
        Ok(Reply::File {
            name: format!("clientKey_{id}.json"),
            media_type: "application/json",
            content: format!("{file:#}\n").into(),
        })
    };
    form.run(r, action).await
}

pub(crate) async fn delete(r: &Request<'_>) -> Result<Reply> {
    let name = r.query.text("name");
    let confirmed =
        |title, warning: &str| Form::new(title, warning, &back()).confirm(r.query.raw("name"));
    match r.query.raw("kind") {
        "point" => confirmed(t!("access-delete-access-point"), t!("access-delete-point-summary"))
            .run(r, async {
                let ended = r
                    .client
                    .delete_access_point(v1::DeleteAccessPointRequest {
                        name,
                        ..Default::default()
                    })
                    .await?;
                revoked(
                    LIST,
                    t!("access-point-deleted"),
                    ended.effective_everywhere,
                    &ended.pending_in,
                )
            }),
        "point-policy" => confirmed(
            t!("access-delete-policy"),
            t!("access-delete-point-policy-summary"),
        )
        .run(r, async {
            let ended = r
                .client
                .delete_access_point_policy(v1::DeleteAccessPointPolicyRequest {
                    name,
                    ..Default::default()
                })
                .await?;
            revoked(
                LIST,
                t!("access-policy-deleted"),
                ended.effective_everywhere,
                &ended.pending_in,
            )
        }),
        "network-rule" => confirmed(
            t!("access-delete-network-rule"),
            t!("access-delete-rule-summary"),
        )
        .run(r, async {
            let ended = r
                .client
                .delete_network_rule(v1::DeleteNetworkRuleRequest { name, ..Default::default() })
                .await?;
            revoked(
                LIST,
                t!("access-network-rule-deleted"),
                ended.effective_everywhere,
                &ended.pending_in,
            )
        }),
        "client-key" => confirmed(
            t!("access-delete-client-key"),
            t!("access-delete-client-key-summary"),
        )
        .run(r, async {
            let ended = r
                .client
                .delete_client_key(v1::DeleteClientKeyRequest {
                    client_key_id: name,
                    ..Default::default()
                })
                .await?;
            revoked(
                LIST,
                t!("access-client-key-deleted"),
                ended.effective_everywhere,
                &ended.pending_in,
            )
        }),
        _ => return Err(Problem::no_page()),
    }
    .await
}

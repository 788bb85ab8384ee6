//! Application access points for Alibaba's instance API, with their policies, network rules and client keys.
//! A form with a `name` in its query edits; without one it creates.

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
const PERMISSIONS: [(i32, &str); 2] = [
    (AccessPointPermission::KeyUser as i32, "Use keys"),
    (AccessPointPermission::SecretUser as i32, "Read secrets"),
];

fn back() -> Action {
    Action::link("Access points", LIST)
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
    let delete = |kind, name: &str, permission| {
        r.action(
            "Delete",
            url("access/delete", &[("kind", kind), ("name", name)]),
            permission,
            On::Cluster,
        )
        .danger()
    };
    let points = points.into_iter().map(|v1::AccessPoint { name, description, policies }| {
        let actions = vec![
            open("Create client key", "client-key", &name, P::CreateClientKey),
            open("Edit", "point", &name, P::PutAccessPoint),
            delete("point", &name, P::DeleteAccessPoint),
        ];
        row![
            Cell::name(&name, "", ""),
            Cell::Chips(policies),
            shortened(&description),
            Cell::Actions(actions)
        ]
    });
    let keys = keys.iter().map(|one| {
        let actions = vec![delete("client-key", &one.client_key_id, P::DeleteClientKey)];
        row![
            Cell::name(&one.access_point, &one.client_key_id, ""),
            date(one.not_before_unix_ms),
            date(one.not_after_unix_ms),
            Cell::Actions(actions)
        ]
    });
    let policies = policies.into_iter().map(|one| {
        let actions = vec![
            open("Edit", "point-policy", &one.name, P::PutAccessPointPolicy),
            delete("point-policy", &one.name, P::DeleteAccessPointPolicy),
        ];
        let allowed = PERMISSIONS
            .iter()
            .filter(|(number, _)| one.permissions.contains(number))
            .map(|(_, label)| (*label).to_owned());
        row![
            Cell::name(&one.name, "", ""),
            directory.name(&one.instance_id),
            Cell::Chips(allowed.collect()),
            Cell::Chips(one.resources),
            Cell::Chips(one.network_rules),
            Cell::Actions(actions)
        ]
    });
    let rules = rules.into_iter().map(|v1::NetworkRule { name, description, source_cidrs }| {
        let actions = vec![
            open("Edit", "network-rule", &name, P::PutNetworkRule),
            delete("network-rule", &name, P::DeleteNetworkRule),
        ];
        row![
            Cell::name(&name, "", ""),
            Cell::Chips(source_cidrs),
            shortened(&description),
            Cell::Actions(actions)
        ]
    });
    let points = Block::table(&["Access point", "Policies", "Description", "Actions"], points);
    let keys = Block::table(&["Access point", "Valid from", "Expires", "Actions"], keys);
    let policies = Block::table(
        &["Policy", "Instance", "Allows", "Resources", "Network rules", "Actions"],
        policies,
    );
    let rules = Block::table(&["Rule", "Addresses", "Description", "Actions"], rules);
    let cards = vec![
        Card::new(
            "Access points",
            [points.or_empty(
                "No access points",
                "Alibaba Cloud's instance SDKs need one. Create its policy first.",
            )],
        ),
        Card::new(
            "Client keys",
            [keys.or_empty("No client keys", "Create one from the list of access points.")],
        ),
        Card::new(
            "Access point policies",
            [policies.or_empty(
                "No policies",
                "Create one to say which keys and secrets an application may use.",
            )],
        )
        .with([open("Create policy", "point-policy", "", P::PutAccessPointPolicy)]),
        Card::new(
            "Network rules",
            [rules.or_empty("No network rules", "Create one to limit a policy to some addresses.")],
        )
        .with([open("Create network rule", "network-rule", "", P::PutNetworkRule)]),
    ];
    Ok(super::page(
        r,
        LIST,
        Some(open("Create access point", "point", "", P::PutAccessPoint)),
        cards,
    ))
}

/// Returns the record that the query names, or an empty one to create.
fn stored<T: Default>(r: &Request<'_>, all: Vec<T>, name: fn(&T) -> &str) -> Result<T> {
    let found = all.into_iter().find(|one| name(one) == r.query.raw("name"));
    if r.query.has("name") {
        found.ok_or_else(|| Problem::not_found("record"))
    } else {
        Ok(T::default())
    }
}

fn form(r: &Request<'_>, noun: &str, description: &str) -> Form {
    let (verb, kind) =
        if r.query.has("name") { ("Save", Kind::Hidden) } else { ("Create", Kind::Text) };
    Form::new(&format!("{verb} {noun}"), r.query.text("name"), &back()).with([
        Field::new(kind, "name", "Name")
            .value(r.query.text("name"))
            .required()
            .reasons(&[ErrorReason::AlreadyExists]),
        Field::new(Kind::Area, "description", "Description").value(description).tracked(),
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
        Err(Problem::field("", "Nothing was changed."))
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
        "Policies",
        known.iter().map(|one| Choice::same(&one.name)),
        old.policies,
    )
    .hint("At most 3. You can add them later.");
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
        revoked(LIST, "The access point was saved.", saved.effective_everywhere, &saved.pending_in)
    };
    form(r, "access point", &old.description).with([policies]).run(r, action).await
}

pub(crate) async fn policy(r: &Request<'_>) -> Result<Reply> {
    let old =
        stored(r, r.client.all_access_point_policies(Default::default()).await?, |one| &one.name)?;
    let (rules, directory) =
        (r.client.all_network_rules(Default::default()).await?, Directory::load(r).await?);
    let form = form(r, "policy", &old.description)
        .with(old.name.is_empty().then(|| directory.field(None).required()))
        .with([
            checks(
                "permissions",
                "Permission",
                PERMISSIONS.map(|(number, label)| Choice::new(number, label)),
                old.permissions.iter().map(i32::to_string).collect(),
            )
            .required(),
            Field::new(Kind::Area, "resources", "Resources")
                .hint("One on each line: `*`, `key/KEY_ID`, `alias/PATTERN` or `secret/PATTERN`.")
                .value(old.resources.join("\n"))
                .tracked()
                .required(),
            checks(
                "network_rules",
                "Network rules",
                rules.iter().map(|one| Choice::same(&one.name)),
                old.network_rules,
            )
            .hint("A call must match one of them. Without any, every address does."),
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
        revoked(LIST, "The policy was saved.", saved.effective_everywhere, &saved.pending_in)
    };
    form.run(r, action).await
}

pub(crate) async fn rule(r: &Request<'_>) -> Result<Reply> {
    let old = stored(r, r.client.all_network_rules(Default::default()).await?, |one| &one.name)?;
    let sources = Field::new(Kind::Area, "source_cidrs", "Addresses")
        .hint("Up to 64 IP addresses or CIDRs, one on each line.");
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
        revoked(LIST, "The network rule was saved.", saved.effective_everywhere, &saved.pending_in)
    };
    form(r, "network rule", &old.description)
        .with([sources.value(old.source_cidrs.join("\n")).tracked().required()])
        .run(r, action)
        .await
}

pub(crate) async fn client_key(r: &Request<'_>) -> Result<Reply> {
    let access_point = r.query.text("name");
    let form = Form::new("Create client key", format!("For `{access_point}`. The key file is downloaded once, and the cluster keeps no copy."), &back()).with([
        Field::new(Kind::Password, "password", "Password").hint("Encrypts the file: 8 to 64 characters, from two of digits, lower case, upper case and symbols.").required(),
        Field::new(Kind::Date, "not_after_unix_ms", "Expiry date").hint("Default: in five years."),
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
        let file = serde_json::json!({"KeyId": id, "PrivateKeyData": BASE64_STANDARD.encode(created.pkcs12)});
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
        "point" => {
            confirmed("Delete access point", "Its client keys are deleted too.").run(r, async {
                let ended = r
                    .client
                    .delete_access_point(v1::DeleteAccessPointRequest {
                        name,
                        ..Default::default()
                    })
                    .await?;
                revoked(
                    LIST,
                    "The access point was deleted.",
                    ended.effective_everywhere,
                    &ended.pending_in,
                )
            })
        }
        "point-policy" => {
            confirmed("Delete policy", "No access point may have it.").run(r, async {
                let ended = r
                    .client
                    .delete_access_point_policy(v1::DeleteAccessPointPolicyRequest {
                        name,
                        ..Default::default()
                    })
                    .await?;
                revoked(
                    LIST,
                    "The policy was deleted.",
                    ended.effective_everywhere,
                    &ended.pending_in,
                )
            })
        }
        "network-rule" => {
            confirmed("Delete network rule", "No policy may have it.").run(r, async {
                let ended = r
                    .client
                    .delete_network_rule(v1::DeleteNetworkRuleRequest {
                        name,
                        ..Default::default()
                    })
                    .await?;
                revoked(
                    LIST,
                    "The network rule was deleted.",
                    ended.effective_everywhere,
                    &ended.pending_in,
                )
            })
        }
        "client-key" => confirmed("Delete client key", "Applications that use it lose access.")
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
                    "The client key was deleted.",
                    ended.effective_everywhere,
                    &ended.pending_in,
                )
            }),
        _ => return Err(Problem::not_found("page")),
    }
    .await
}

//! Listing and reading secrets. A value is fetched only by a POST, never with a page.

pub(super) mod edit;
pub(super) mod versions;

use twinkeep_client::v1;
use twinkeep_core::access::Permission as P;

use super::PAGE_SIZE;
use super::access::policies;
use super::directory::Directory;
use crate::problem::Result;
use crate::request::{On, Reply, Request};
use crate::view::{
    Action, Block, Card, Cell, Field, Form, Page, Tone, date, facts, row, shortened, tag_texts,
    time, url,
};

fn href(page: &str, secret: &v1::Secret, version: &str) -> String {
    url(
        &format!("secrets/{page}"),
        &[("instance", &secret.instance_id), ("secret", &secret.name), ("version", version)],
    )
}

fn state(secret: &v1::Secret) -> Cell {
    if secret.deletion_unix_ms == 0 {
        Cell::badge(Tone::Good, "Active")
    } else {
        Cell::badge(Tone::Bad, "Pending deletion")
    }
}

async fn describe(r: &Request<'_>) -> Result<v1::DescribeSecretResponse> {
    let (instance_id, name) = (r.query.text("instance"), r.query.text("secret"));
    Ok(r.client
        .describe_secret(v1::DescribeSecretRequest { name, instance_id, ..Default::default() })
        .await?)
}

async fn value(r: &Request<'_>) -> Result<v1::GetSecretValueResponse> {
    let [instance_id, name, version_id] =
        ["instance", "secret", "version"].map(|field| r.query.text(field));
    Ok(r.client
        .get_secret_value(v1::GetSecretValueRequest {
            name,
            instance_id,
            version_id,
            ..Default::default()
        })
        .await?)
}

async fn find(r: &Request<'_>, instance: &str) -> Result<Vec<Block>> {
    r.require(P::ListSecrets, On::Any)?;
    let request = v1::ListSecretsRequest {
        instance_id: instance.to_owned(),
        name_prefix: r.query.text("name_prefix"),
        tags: r.query.tags("tags"),
        page_size: PAGE_SIZE,
        page_token: r.query.text("page"),
        ..Default::default()
    };
    let found = r.client.list_secrets(request).await?;
    let line = |one: &v1::Secret| {
        row![
            Cell::name(&one.name, "", &href("view", one, "")),
            state(one),
            &one.current_version_id,
            shortened(&one.description),
            date(one.updated_unix_ms)
        ]
    };
    let table = Block::table(
        &["Secret", "State", "Current version", "Description", "Changed"],
        found.secrets.iter().map(line),
    );
    let table =
        match r.query.has("name_prefix") || r.query.has("tags") {
            _ if !found.next_page_token.is_empty() => {
                table.or_empty("No match yet", "Go to the next page to continue the search.")
            }
            true => table
                .or_empty("No matching secrets", "Change the search, or choose another instance."),
            false => table
                .or_empty("No secrets yet", "Create a secret to store a password, token or file."),
        };
    Ok(vec![
        table,
        r.pager("secrets", &["instance", "name_prefix", "tags"], &found.next_page_token),
    ])
}

pub(super) async fn list(r: &Request<'_>) -> Result<Reply> {
    let directory = Directory::load(r).await?;
    let instance = &directory.selected(r).instance_id;
    let mut page = Page::new("Secrets", "");
    if instance.is_empty() && r.may(P::ListInstances, On::Any) {
        page.cards = vec![Directory::none()];
        return Ok(page.into());
    }
    let fields = [
        directory.field(None).value(instance),
        Field::text("name_prefix", "Name starts with"),
        Field::text("tags", "Tag (key or key=value)"),
    ];
    page.actions = vec![
        r.action(
            "Create secret",
            url("secrets/create", &[("instance", instance)]),
            P::CreateSecret,
            On::Any,
        )
        .primary(),
    ];
    page.cards = vec![Form::filter(r, fields).above(r, find(r, instance).await)];
    Ok(page.into())
}

pub(super) async fn show(r: &Request<'_>) -> Result<Reply> {
    let described = describe(r).await?;
    let secret = &described.secret.unwrap_or_default();
    let on = On::Instance(&secret.instance_id);
    let action = |label, page, version: &str, permission| {
        r.action(label, href(page, secret, version), permission, on)
    };
    let read =
        |label, page, version: &str| r.at_once(action(label, page, version, P::GetSecretValue));
    let mut page = Page::new(&secret.name, "");
    page.parent =
        Some(Action::link("Secrets", url("secrets", &[("instance", &secret.instance_id)])));
    page.badge = Some(state(secret));
    page.actions = match secret.deletion_unix_ms {
        0 => vec![
            action("Store new value", "put", &secret.current_version_id, P::PutSecretValue),
            action("Delete", "delete", "", P::DeleteSecret).danger(),
        ],
        _ => vec![action("Restore", "restore", "", P::RestoreSecret).primary()],
    };
    let current = described.versions.iter().find(|one| one.version_id == secret.current_version_id);
    let content = if secret.deletion_unix_ms > 0 {
        Card::bare([Block::note(
            Tone::Bad,
            format!(
                "This secret cannot be read, and will be deleted on {}.",
                time(secret.deletion_unix_ms)
            ),
        )])
    } else if r.is_post {
        let shown = value(r).await?;
        let version = shown.version.unwrap_or_default().version_id;
        Card::new(format!("Value of {version}"), [Block::revealed(&shown.value)]).with([
            read("Download", "download", &version),
            Action::link("Hide", href("view", secret, "")),
        ])
    } else if current.is_none() {
        Card::new("Value", [Block::empty("No value yet", "Store the first value.")])
    } else if !current.is_some_and(versions::is_readable) {
        let hint = "Store a new value, or choose a version below.";
        Card::new("Value", [Block::empty("The current version cannot be read", hint)])
    } else {
        Card::new(
            "Value",
            [Block::empty("••••••••••••", "Revealing the value is recorded in the audit log.")],
        )
        .with([read("Download", "download", ""), read("Reveal value", "view", "").primary()])
    };
    let facts = facts![
        (
            "Encryption key",
            Cell::name(&secret.key_id, "", &url("keys/view", &[("key", &secret.key_id)]))
        ),
        ("Created", time(secret.created_unix_ms)),
        ("Created by", &secret.created_by),
        ("Tags", Cell::Chips(tag_texts(&secret.tags))),
        ("Custom metadata", Cell::Chips(tag_texts(&secret.custom_metadata))),
        ("Description", &secret.description),
    ];
    let line = |version: &v1::SecretVersion| {
        let id = &version.version_id;
        let promote = (*id != secret.current_version_id)
            .then(|| action("Make current", "make-current", id, P::UpdateSecretVersionStage));
        let actions = match version.state() {
            v1::SecretVersionState::Destroyed => Vec::new(),
            v1::SecretVersionState::Deleted => vec![
                action("Undelete", "undelete-version", id, P::UpdateSecretVersionStage),
                action("Destroy", "destroy-version", id, P::DeleteSecret),
            ],
            _ => {
                let delete =
                    action("Delete version", "delete-version", id, P::UpdateSecretVersionStage);
                [read("Reveal", "view", id)].into_iter().chain(promote).chain([delete]).collect()
            }
        };
        let actions = actions.into_iter().filter(|_| secret.deletion_unix_ms == 0);
        row![
            id,
            Cell::Chips(version.stages.clone()),
            versions::state(version),
            time(version.created_unix_ms),
            &version.created_by,
            Cell::Actions(actions.collect())
        ]
    };
    let versions = Block::table(
        &["Version", "Stages", "State", "Created", "By", "Actions"],
        described.versions.iter().rev().map(line),
    );
    let target = v1::PolicyTarget {
        secret_name: secret.name.clone(),
        instance_id: secret.instance_id.clone(),
        ..Default::default()
    };
    let policy = policies::card(r, target, on).await;
    page.cards = vec![
        content,
        Card::new("Details", [facts]).with([
            action("Change key", "re-encrypt", "", P::UpdateSecret),
            action("Edit", "edit", "", P::UpdateSecret),
        ]),
        Card::new("Versions", [versions]).with([action(
            "Settings",
            "settings",
            "",
            P::UpdateSecret,
        )]),
        policy,
    ];
    Ok(page.into())
}

pub(super) async fn download(r: &Request<'_>) -> Result<Reply> {
    let secret = value(r).await?;
    Ok(Reply::File {
        name: secret.name,
        media_type: "application/octet-stream",
        content: secret.value.into(),
    })
}

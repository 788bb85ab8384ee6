//! Listing and reading secrets. A value is fetched only by a POST, never with a page.

pub(super) mod databases;
pub(super) mod edit;
pub(super) mod rotation;
pub(super) mod versions;

use twinkeep_client::v1;
use twinkeep_core::access::Permission as P;

use super::access::{caller, policies, who_can};
use super::directory::Directory;
use super::listing::{Found, Listing, Wanted};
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
    match &secret.rotation {
        _ if secret.deletion_unix_ms != 0 => Cell::badge(Tone::Bad, t!("secrets-pending-deletion")),
        Some(rotation)
            if rotation.failures > 0 || rotation.paused || rotation.login_failed_unix_ms != 0 =>
        {
            rotation::status(rotation)
        }
        _ => Cell::badge(Tone::Good, t!("secrets-active")),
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

async fn find(r: &Request<'_>, listing: &Listing<'_>) -> Result<Vec<Block>> {
    r.require(P::ListSecrets, listing.on())?;
    let fetch = |Wanted { instance_id, order, page_size, page_token, include_total }| async move {
        let request = v1::ListSecretsRequest {
            instance_id,
            order,
            page_size,
            page_token,
            include_total,
            name_prefix: r.query.text("name_prefix"),
            tags: r.query.tags("tags"),
            key_id: r.query.text("key_id"),
            ..Default::default()
        };
        let page = r.client.list_secrets(request).await?;
        Ok(Found { entries: page.secrets, next: page.next_page_token, sorted: page.sorted })
    };
    let found = listing.find(P::ListSecrets, fetch).await?;
    let rows = found.entries.iter().map(|one| {
        let row = row![
            Cell::name(&one.name, "", &href("view", one, "")),
            state(one),
            &one.current_version_id,
            shortened(&one.description),
            date(one.created_unix_ms),
            date(one.updated_unix_ms)
        ];
        (&one.instance_id, row)
    });
    let table = listing.table(
        &[
            t!("secret"),
            t!("keys-state"),
            t!("secrets-current-version"),
            t!("description"),
            t!("created"),
            t!("secrets-changed"),
        ],
        rows,
    );
    let empty = Block::empty(t!("secrets-no-secrets-yet"), t!("secrets-no-secrets-next"));
    Ok(listing.blocks(
        ("secrets", &["name_prefix", "tags", "key_id"]),
        &found,
        (table, empty),
        Vec::new(),
    ))
}

/// Lists the secrets that match the query, without the search bar.
pub(super) async fn matches(r: &Request<'_>) -> Result<Vec<Block>> {
    find(r, &Listing::load(r, v1::ListOrder::Name).await?).await
}

pub(super) async fn list(r: &Request<'_>) -> Result<Reply> {
    let listing = Listing::load(r, v1::ListOrder::Name).await?;
    let mut page = Page::new(t!("secrets"), "");
    if listing.has_no_instance() {
        page.cards = vec![Directory::none(r)];
        return Ok(page.into());
    }
    let mut filters = vec![
        Field::text("name_prefix", t!("secrets-name-starts-with")),
        Field::text("tags", t!("keys-search-tag")),
    ];
    filters
        .extend(r.query.has("key_id").then(|| Field::text("key_id", t!("secrets-encryption-key"))));
    let instance = listing.instance.as_deref().unwrap_or("");
    let create = url("secrets/create", &[("instance", instance)]);
    page.actions = vec![
        databases::link(r, instance),
        r.action(t!("secrets-create-secret"), create, P::CreateSecret, listing.on()).primary(),
    ];
    // Both actions need one instance.
    page.actions.retain(|_| listing.instance.is_some());
    page.cards = vec![Form::filter(r, listing.fields(filters)).above(r, find(r, &listing).await)];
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
        Some(Action::link(t!("secrets"), url("secrets", &[("instance", &secret.instance_id)])));
    page.badge = Some(state(secret));
    page.actions = match secret.deletion_unix_ms {
        0 if secret.rotation.is_some() => {
            vec![action(t!("delete"), "delete", "", P::DeleteSecret).danger()]
        }
        0 => vec![
            action(
                t!("secrets-store-new-value"),
                "put",
                &secret.current_version_id,
                P::PutSecretValue,
            ),
            action(t!("delete"), "delete", "", P::DeleteSecret).danger(),
        ],
        _ => vec![action(t!("secrets-restore"), "restore", "", P::RestoreSecret).primary()],
    };
    let current = described.versions.iter().find(|one| one.version_id == secret.current_version_id);
    let content = if secret.deletion_unix_ms > 0 {
        Card::bare([Block::note(Tone::Bad, t!("secrets-due", due = time(secret.deletion_unix_ms)))])
    } else if r.is_post {
        let shown = value(r).await?;
        let version = shown.version.unwrap_or_default().version_id;
        Card::new(t!("secrets-value-of", version = version), [Block::revealed(&shown.value)]).with(
            [
                read(t!("secrets-download"), "download", &version),
                Action::link(t!("secrets-hide"), href("view", secret, "")),
            ],
        )
    } else if current.is_none() {
        Card::new(
            t!("secrets-value"),
            [Block::empty(t!("secrets-no-value-yet"), t!("secrets-no-value-next"))],
        )
    } else if !current.is_some_and(versions::is_readable) {
        let hint = t!("secrets-unreadable-next");
        Card::new(t!("secrets-value"), [Block::empty(t!("secrets-unreadable"), hint)])
    } else {
        Card::new(t!("secrets-value"), [Block::empty("••••••••••••", t!("secrets-reveal-hint"))])
            .with([
                read(t!("secrets-download"), "download", ""),
                read(t!("secrets-reveal-value"), "view", "").primary(),
            ])
    };
    let facts = facts![
        (
            t!("secrets-encryption-key"),
            Cell::name(&secret.key_id, "", &url("keys/view", &[("key", &secret.key_id)]))
        ),
        (t!("created"), time(secret.created_unix_ms)),
        (t!("secrets-created-by"), caller::link(&secret.created_by)),
        (t!("tags"), Cell::Chips(tag_texts(&secret.tags))),
        (t!("secrets-custom-metadata"), Cell::Chips(tag_texts(&secret.custom_metadata))),
        (t!("description"), &secret.description),
    ];
    let line = |version: &v1::SecretVersion| {
        let id = &version.version_id;
        let promote = (*id != secret.current_version_id && secret.rotation.is_none()).then(|| {
            action(t!("secrets-make-current"), "make-current", id, P::UpdateSecretVersionStage)
        });
        let actions = match version.state() {
            v1::SecretVersionState::Destroyed => Vec::new(),
            v1::SecretVersionState::Deleted => vec![
                action(t!("secrets-undelete"), "undelete-version", id, P::UndeleteSecretVersions),
                action(t!("secrets-destroy"), "destroy-version", id, P::DestroySecretVersions),
            ],
            _ => {
                let delete = action(
                    t!("secrets-delete-version"),
                    "delete-version",
                    id,
                    P::DeleteSecretVersions,
                );
                let is_in_use = secret.rotation.is_some() && *id == secret.current_version_id;
                [read(t!("secrets-reveal"), "view", id)]
                    .into_iter()
                    .chain(promote)
                    .chain((!is_in_use).then_some(delete))
                    .collect()
            }
        };
        let actions = actions.into_iter().filter(|_| secret.deletion_unix_ms == 0);
        row![
            id,
            Cell::Chips(version.stages.clone()),
            versions::state(version),
            time(version.created_unix_ms),
            caller::link(&version.created_by),
            Cell::Actions(actions.collect())
        ]
    };
    let versions = Block::table(
        &[
            t!("keys-version"),
            t!("secrets-stages"),
            t!("keys-state"),
            t!("created"),
            t!("secrets-by"),
            t!("actions"),
        ],
        described.versions.iter().rev().map(line),
    );
    let target = v1::PolicyTarget {
        secret_name: secret.name.clone(),
        instance_id: secret.instance_id.clone(),
        ..Default::default()
    };
    let audit = url("audit", &[("instance", &secret.instance_id), ("secret_name", &secret.name)]);
    let callers = who_can::card(r, &target, on).await;
    let policy = policies::card(r, target, on).await;
    page.cards = vec![
        content,
        Card::new(t!("details"), [facts]).with([
            r.action(t!("keys-audit-records"), audit, P::SearchAudit, on),
            action(t!("secrets-change-key"), "re-encrypt", "", P::UpdateSecret),
            action(t!("edit"), "edit", "", P::UpdateSecret),
        ]),
        Card::new(t!("keys-versions"), [versions]).with([action(
            t!("secrets-settings"),
            "settings",
            "",
            P::UpdateSecret,
        )]),
        policy,
        callers,
    ];
    page.cards.insert(2, rotation::card(r, secret));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_is_not_green_while_its_rotation_needs_action() {
        for (failures, paused, login_failed_unix_ms, tone) in [
            (0, false, 0, Tone::Good),
            (1, false, 0, Tone::Bad),
            (0, true, 0, Tone::Warn),
            (0, false, 1, Tone::Bad),
        ] {
            let rotation = Some(v1::SecretRotation {
                failures,
                paused,
                login_failed_unix_ms,
                ..Default::default()
            });
            let badge = state(&v1::Secret { rotation, ..Default::default() });
            assert!(matches!(badge, Cell::Badge(shown, _) if shown == tone), "{failures} {paused}");
        }
    }
}

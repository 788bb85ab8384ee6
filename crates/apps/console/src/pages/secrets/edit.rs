//! Changing secrets.

use std::collections::BTreeMap;

use bytes::Bytes;
use twinkeep_client::v1::{self, ErrorReason};

use super::{describe, href};
use crate::pages::directory::Directory;
use crate::problem::{Problem, Result};
use crate::request::{Reply, Request, changed, done, revoked};
use crate::view::{Action, Field, Form, Kind, url};

pub(super) async fn load(r: &Request<'_>) -> Result<(v1::Secret, Action)> {
    let secret = describe(r).await?.secret.unwrap_or_default();
    let back = Action::link(&secret.name, href("view", &secret, ""));
    Ok((secret, back))
}

fn key_field() -> Field {
    Field::text("key_id", t!("secrets-encryption-key")).hint(t!("secrets-key-hint"))
}

fn value_fields() -> [Field; 3] {
    [
        Field::radios(
            "source",
            t!("secrets-source"),
            &[
                ("text", t!("secrets-enter-text")),
                ("file", t!("secrets-upload-file")),
                ("random", t!("secrets-generate-password")),
            ],
        ),
        Field::new(Kind::Area, "value", t!("secrets-value"))
            .hint(t!("secrets-value-hint"))
            .required()
            .when("source", "text"),
        Field::new(Kind::File, "file", t!("secrets-file"))
            .hint(t!("secrets-file-hint"))
            .required()
            .when("source", "file")
            .aliases(&["value"]),
    ]
}

/// Returns the new value, and whether it is binary.
async fn value(r: &Request<'_>) -> Result<(Bytes, bool)> {
    let value: Bytes = match r.form.raw("source") {
        "file" => r.form.bytes("file")?.into(),
        "random" => r.client.get_random_password(Default::default()).await?.password.into(),
        _ => r.form.raw("value").to_owned().into(),
    };
    let is_binary = str::from_utf8(&value).is_err();
    Ok((value, is_binary))
}

pub(crate) async fn create(r: &Request<'_>) -> Result<Reply> {
    let instance = Directory::load(r).await?.target(r);
    let back = Action::link(t!("secrets"), url("secrets", &[("instance", &instance.instance_id)]));
    let summary = if instance.name.is_empty() {
        String::new()
    } else {
        t!("secrets-create-summary", name = instance.name)
    };
    let form = Form::new(t!("secrets-create-secret"), summary, &back)
        .with([Field::text("name", t!("name"))
            .hint(t!("secrets-name-hint"))
            .required()
            .reasons(&[ErrorReason::AlreadyExists])])
        .with(value_fields())
        .with([
            key_field().reasons(&[
                ErrorReason::NotFound,
                ErrorReason::WrongKeyUsage,
                ErrorReason::KeyDisabled,
            ]),
            Field::text("description", t!("description")),
            Field::tags(&[]),
        ]);
    let action = async {
        let (value, binary) = value(r).await?;
        let [name, key_id, description] =
            ["name", "key_id", "description"].map(|field| r.form.text(field));
        let (instance_id, tags) = (instance.instance_id, r.form.tags("tags"));
        let created = r
            .client
            .create_secret(v1::CreateSecretRequest {
                name,
                instance_id,
                value,
                binary,
                key_id,
                description,
                tags,
                ..Default::default()
            })
            .await?;
        done(&href("view", &created.secret.unwrap_or_default(), ""), t!("secrets-secret-created"))
    };
    form.run(r, action).await
}

pub(crate) async fn put(r: &Request<'_>) -> Result<Reply> {
    let (v1::Secret { name, instance_id, current_version_id, .. }, back) = load(r).await?;
    let action = async {
        let (value, binary) = value(r).await?;
        let stored = r
            .client
            .put_secret_value(v1::PutSecretValueRequest {
                name,
                instance_id,
                value,
                binary,
                // The version that the user saw. Some secrets require compare-and-set.
                expected_version_id: r.query.text("version"),
                expected_number: current_version_id.is_empty().then_some(0),
                ..Default::default()
            })
            .await?;
        let message = t!("secrets-stored", id = stored.version_id);
        changed(&back.href, &message, &stored.pending_in)
    };
    Form::new(t!("secrets-store-new-value"), t!("secrets-put-summary"), &back)
        .with(value_fields())
        .run(r, action)
        .await
}

/// In JSON, because keys and values may contain `=` and end with spaces.
fn metadata_field(entries: &[v1::Tag]) -> Field {
    let object: serde_json::Value = entries.iter().map(|one| (&*one.key, &*one.value)).collect();
    Field::new(Kind::Area, "custom_metadata", t!("secrets-custom-metadata"))
        .hint(t!("secrets-metadata-hint"))
        .value(format!("{object:#}"))
        .tracked()
}

/// Returns the edited entries. A removed one has an empty value.
fn metadata_changes(r: &Request<'_>) -> Result<Vec<v1::Tag>> {
    let read = |field| match r.form.text(field).as_str() {
        "" => Ok(BTreeMap::<String, String>::new()),
        text => serde_json::from_str(text)
            .map_err(|error| Problem::field("custom_metadata", error.to_string())),
    };
    let (mut now, before) = (read("custom_metadata")?, read("custom_metadata_before")?);
    for key in before.keys() {
        now.entry(key.clone()).or_default();
    }
    now.retain(|key, value| before.get(key) != Some(value));
    Ok(now.into_iter().map(|(key, value)| v1::Tag { key, value }).collect())
}

pub(crate) async fn edit(r: &Request<'_>) -> Result<Reply> {
    let (v1::Secret { name, instance_id, description, tags, custom_metadata, .. }, back) =
        load(r).await?;
    let fields = [
        Field::new(Kind::Area, "description", t!("description")).value(description).tracked(),
        Field::tags(&tags),
        metadata_field(&custom_metadata),
    ];
    let action = async {
        let (tags, remove_tag_keys) = r.form.tag_changes();
        let description = r.form.is_edited("description").then(|| r.form.text("description"));
        let custom_metadata = metadata_changes(r)?;
        let mut pending = Vec::new();
        if description.is_some()
            || !custom_metadata.is_empty()
            || !tags.is_empty()
            || !remove_tag_keys.is_empty()
        {
            pending = r
                .client
                .update_secret(v1::UpdateSecretRequest {
                    name,
                    instance_id,
                    description,
                    tags,
                    remove_tag_keys,
                    custom_metadata,
                    ..Default::default()
                })
                .await?
                .pending_in;
        }
        changed(&back.href, t!("secrets-secret-saved"), &pending)
    };
    Form::new(t!("secrets-save-secret"), "", &back)
        .titled(t!("secrets-edit-secret"))
        .with(fields)
        .run(r, action)
        .await
}

pub(crate) async fn re_encrypt(r: &Request<'_>) -> Result<Reply> {
    let (v1::Secret { name, instance_id, .. }, back) = load(r).await?;
    let action = async {
        let key_id = r.form.text("key_id");
        let request =
            v1::ReEncryptSecretRequest { name, instance_id, key_id, ..Default::default() };
        let response = r.client.re_encrypt_secret(request).await?;
        let lost = response.lost_version_ids.join(", ");
        if lost.is_empty() {
            return changed(&back.href, t!("secrets-secret-re-encrypted"), &response.pending_in);
        }
        changed(&back.href, &t!("secrets-re-encrypted-partly", lost = lost), &response.pending_in)
    };
    let summary = t!("secrets-re-encrypt-summary");
    Form::new(t!("secrets-re-encrypt-secret"), summary, &back)
        .with([key_field()])
        .run(r, action)
        .await
}

pub(crate) async fn make_current(r: &Request<'_>) -> Result<Reply> {
    let (v1::Secret { name, instance_id, .. }, back) = load(r).await?;
    let (stage, version_id) = ("ACSCurrent".to_owned(), r.query.text("version"));
    let form = Form::new(
        t!("secrets-make-current"),
        t!("secrets-make-current-summary", id = version_id),
        &back,
    );
    let action = async {
        let staged = r
            .client
            .update_secret_version_stage(v1::UpdateSecretVersionStageRequest {
                name,
                instance_id,
                stage,
                version_id,
                ..Default::default()
            })
            .await?;
        changed(&back.href, t!("secrets-current-version-changed"), &staged.pending_in)
    };
    form.run(r, action).await
}

pub(crate) async fn delete(r: &Request<'_>) -> Result<Reply> {
    let (v1::Secret { name, instance_id, .. }, back) = load(r).await?;
    let window =
        Field::new(Kind::Number, "recovery_window_days", t!("secrets-recovery-window-in-days"))
            .hint(t!("secrets-window-hint"))
            .value(30)
            .required();
    let action = async {
        let recovery_window_days = r.form.count("recovery_window_days")?;
        let deleted = r
            .client
            .delete_secret(v1::DeleteSecretRequest {
                name,
                instance_id,
                recovery_window_days,
                ..Default::default()
            })
            .await?;
        revoked(
            &back.href,
            t!("keys-deletion-scheduled"),
            deleted.effective_everywhere,
            &deleted.pending_in,
        )
    };
    let warning = t!("secrets-delete-summary");
    Form::new(t!("secrets-delete-secret"), warning, &back)
        .with([window])
        .confirm(&back.label)
        .run(r, action)
        .await
}

pub(crate) async fn restore(r: &Request<'_>) -> Result<Reply> {
    let (v1::Secret { name, instance_id, .. }, back) = load(r).await?;
    let action = async {
        let restored = r
            .client
            .restore_secret(v1::RestoreSecretRequest { name, instance_id, ..Default::default() })
            .await?;
        changed(&back.href, t!("secrets-secret-restored"), &restored.pending_in)
    };
    Form::new(t!("secrets-restore-secret"), t!("secrets-restore-summary"), &back)
        .run(r, action)
        .await
}

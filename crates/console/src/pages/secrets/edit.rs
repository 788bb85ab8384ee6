//! Changing secrets.

use bytes::Bytes;
use twinkeep_client::v1::{self, ErrorReason};

use super::{describe, href};
use crate::pages::directory::Directory;
use crate::problem::Result;
use crate::request::{Reply, Request, changed, done, revoked};
use crate::view::{Action, Field, Form, Kind, url};

pub(super) async fn load(r: &Request<'_>) -> Result<(v1::Secret, Action)> {
    let secret = describe(r).await?.secret.unwrap_or_default();
    let back = Action::link(&secret.name, href("view", &secret, ""));
    Ok((secret, back))
}

fn key_field() -> Field {
    Field::text("key_id", "Encryption key")
        .hint("A key's ID or alias. Empty selects the instance's default key.")
}

fn value_fields() -> [Field; 3] {
    [
        Field::radios(
            "source",
            "Source",
            &[("text", "Enter text"), ("file", "Upload a file"), ("random", "Generate a password")],
        ),
        Field::new(Kind::Area, "value", "Value")
            .hint("At most 64 KiB. Stored as typed, with LF line breaks.")
            .required()
            .when("source", "text"),
        Field::new(Kind::File, "file", "File")
            .hint("At most 64 KiB. Stored byte for byte.")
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
    let instance = Directory::load(r).await?.selected(r);
    let back = Action::link("Secrets", url("secrets", &[("instance", &instance.instance_id)]));
    let summary = if instance.name.is_empty() {
        String::new()
    } else {
        format!("In the instance {}.", instance.name)
    };
    let form = Form::new("Create secret", summary, &back)
        .with([Field::text("name", "Name")
            .hint("Up to 192 letters, digits and `_ / + = . @ -`")
            .required()
            .reasons(&[ErrorReason::AlreadyExists])])
        .with(value_fields())
        .with([
            key_field().reasons(&[
                ErrorReason::NotFound,
                ErrorReason::WrongKeyUsage,
                ErrorReason::KeyDisabled,
            ]),
            Field::text("description", "Description"),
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
        done(&href("view", &created.secret.unwrap_or_default(), ""), "The secret was created.")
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
        let message = format!("Version {} is now current.", stored.version_id);
        changed(&back.href, &message, &stored.pending_in)
    };
    Form::new(
        "Store new value",
        "The new version becomes the current one. A secret keeps ten versions by default.",
        &back,
    )
    .with(value_fields())
    .run(r, action)
    .await
}

pub(crate) async fn edit(r: &Request<'_>) -> Result<Reply> {
    let (v1::Secret { name, instance_id, description, tags, .. }, back) = load(r).await?;
    let fields = [
        Field::new(Kind::Area, "description", "Description").value(description).tracked(),
        Field::tags(&tags),
    ];
    let action = async {
        let (tags, remove_tag_keys) = r.form.tag_changes();
        let description = r.form.is_edited("description").then(|| r.form.text("description"));
        let mut pending = Vec::new();
        if description.is_some() || !tags.is_empty() || !remove_tag_keys.is_empty() {
            pending = r
                .client
                .update_secret(v1::UpdateSecretRequest {
                    name,
                    instance_id,
                    description,
                    tags,
                    remove_tag_keys,
                    ..Default::default()
                })
                .await?
                .pending_in;
        }
        changed(&back.href, "The secret was saved.", &pending)
    };
    Form::new("Save secret", "", &back).with(fields).run(r, action).await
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
            return changed(&back.href, "The secret was re-encrypted.", &response.pending_in);
        }
        changed(
            &back.href,
            &format!("The secret was re-encrypted, except versions under a destroyed key: {lost}."),
            &response.pending_in,
        )
    };
    let summary = "All versions are re-encrypted under this key. Their values stay the same.";
    Form::new("Re-encrypt secret", summary, &back).with([key_field()]).run(r, action).await
}

pub(crate) async fn make_current(r: &Request<'_>) -> Result<Reply> {
    let (v1::Secret { name, instance_id, .. }, back) = load(r).await?;
    let (stage, version_id) = ("ACSCurrent".to_owned(), r.query.text("version"));
    let form =
        Form::new("Make current", format!("Applications will read version {version_id}."), &back);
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
        changed(&back.href, "The current version was changed.", &staged.pending_in)
    };
    form.run(r, action).await
}

pub(crate) async fn delete(r: &Request<'_>) -> Result<Reply> {
    let (v1::Secret { name, instance_id, .. }, back) = load(r).await?;
    let window = Field::new(Kind::Number, "recovery_window_days", "Recovery window in days")
        .hint("7 to 30.")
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
            "The deletion is scheduled.",
            deleted.effective_everywhere,
            &deleted.pending_in,
        )
    };
    let warning = "Reads stop now. You can restore the secret until the recovery window ends.";
    Form::new("Delete secret", warning, &back)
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
        changed(&back.href, "The secret was restored.", &restored.pending_in)
    };
    Form::new("Restore secret", "Callers with access can read the secret again.", &back)
        .run(r, action)
        .await
}

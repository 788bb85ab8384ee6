//! Deleting, undeleting and destroying a version, and the settings for versions.

use twinkeep_client::v1;

use super::edit::load;
use crate::problem::Result;
use crate::request::{Reply, Request, changed, revoked};
use crate::view::{Cell, Field, Form, Kind, Tone, time};

pub(super) fn is_readable(version: &v1::SecretVersion) -> bool {
    matches!(version.state(), v1::SecretVersionState::Active | v1::SecretVersionState::Unspecified)
}

pub(super) fn state(version: &v1::SecretVersion) -> Cell {
    match (version.state(), version.deletion_unix_ms) {
        (v1::SecretVersionState::Destroyed, _) => Cell::badge(Tone::Bad, t!("secrets-destroyed")),
        (v1::SecretVersionState::Deleted, _) => Cell::badge(Tone::Bad, t!("secrets-deleted")),
        (_, 0) => Cell::badge(Tone::Good, t!("secrets-readable")),
        (_, at_ms) => Cell::badge(Tone::Good, t!("secrets-readable-until", time = time(at_ms))),
    }
}

pub(crate) async fn delete(r: &Request<'_>) -> Result<Reply> {
    let ((v1::Secret { name, instance_id, .. }, back), id) =
        (load(r).await?, r.query.text("version"));
    let summary = t!("secrets-delete-version-summary", id = id);
    let request = v1::DeleteSecretVersionsRequest {
        name,
        instance_id,
        version_ids: vec![id],
        ..Default::default()
    };
    let action = async {
        let out = r.client.delete_secret_versions(request).await?;
        revoked(
            &back.href,
            t!("secrets-version-deleted"),
            out.effective_everywhere,
            &out.pending_in,
        )
    };
    Form::new(t!("secrets-delete-version"), summary, &back).run(r, action).await
}

pub(crate) async fn undelete(r: &Request<'_>) -> Result<Reply> {
    let ((v1::Secret { name, instance_id, .. }, back), id) =
        (load(r).await?, r.query.text("version"));
    let summary = t!("secrets-undelete-summary", id = id);
    let request = v1::UndeleteSecretVersionsRequest {
        name,
        instance_id,
        version_ids: vec![id],
        ..Default::default()
    };
    let action = async {
        let out = r.client.undelete_secret_versions(request).await?;
        let message = match out.versions.iter().all(is_readable) {
            true => t!("secrets-version-undeleted"),
            false => t!("secrets-undelete-failed"),
        };
        changed(&back.href, message, &out.pending_in)
    };
    Form::new(t!("secrets-undelete-version"), summary, &back).run(r, action).await
}

pub(crate) async fn destroy(r: &Request<'_>) -> Result<Reply> {
    let ((v1::Secret { name, instance_id, .. }, back), id) =
        (load(r).await?, r.query.text("version"));
    let summary = t!("secrets-destroy-summary", id = id);
    let request = v1::DestroySecretVersionsRequest {
        name,
        instance_id,
        version_ids: vec![id],
        ..Default::default()
    };
    let action = async {
        let out = r.client.destroy_secret_versions(request).await?;
        revoked(
            &back.href,
            t!("secrets-version-destroyed"),
            out.effective_everywhere,
            &out.pending_in,
        )
    };
    Form::new(t!("secrets-destroy-version"), summary, &back)
        .confirm(&back.label)
        .run(r, action)
        .await
}

pub(crate) async fn settings(r: &Request<'_>) -> Result<Reply> {
    let (v1::Secret { name, instance_id, settings, .. }, back) = load(r).await?;
    let old = settings.unwrap_or_default();
    let fields = [
        Field::new(Kind::Number, "max_versions", t!("secrets-versions-to-keep"))
            .hint(t!("secrets-keep-hint"))
            .nonzero(old.max_versions()),
        Field::new(
            Kind::Number,
            "delete_versions_after_seconds",
            t!("secrets-seconds-until-deletion"),
        )
        .hint(t!("secrets-expiry-hint"))
        .nonzero(old.delete_versions_after_seconds()),
        Field::check("cas_required", t!("secrets-require-compare-and-set"), old.cas_required()),
    ];
    let action = async {
        let edited = |name| r.form.is_edited(name).then(|| r.form.count(name)).transpose();
        let settings = Some(v1::SecretSettings {
            max_versions: edited("max_versions")?,
            cas_required: r.form.is_edited("cas_required").then(|| r.form.has("cas_required")),
            delete_versions_after_seconds: edited("delete_versions_after_seconds")?,
        });
        let request = v1::UpdateSecretRequest { name, instance_id, settings, ..Default::default() };
        let pending = r.client.update_secret(request).await?.pending_in;
        changed(&back.href, t!("secrets-settings-saved"), &pending)
    };
    let summary = t!("secrets-settings-summary");
    Form::new(t!("secrets-save-settings"), summary, &back)
        .titled(t!("secrets-edit-settings"))
        .with(fields.map(Field::tracked))
        .run(r, action)
        .await
}

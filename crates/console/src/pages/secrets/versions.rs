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
        (v1::SecretVersionState::Destroyed, _) => Cell::badge(Tone::Bad, "Destroyed"),
        (v1::SecretVersionState::Deleted, _) => Cell::badge(Tone::Bad, "Deleted"),
        (_, 0) => Cell::badge(Tone::Good, "Readable"),
        (_, at_ms) => Cell::badge(Tone::Good, format!("Readable until {}", time(at_ms))),
    }
}

pub(crate) async fn delete(r: &Request<'_>) -> Result<Reply> {
    let ((v1::Secret { name, instance_id, .. }, back), id) =
        (load(r).await?, r.query.text("version"));
    let summary = format!("Reads of version {id} stop now. You can undelete it later.");
    let request = v1::DeleteSecretVersionsRequest {
        name,
        instance_id,
        version_ids: vec![id],
        ..Default::default()
    };
    let action = async {
        let out = r.client.delete_secret_versions(request).await?;
        revoked(&back.href, "The version was deleted.", out.effective_everywhere, &out.pending_in)
    };
    Form::new("Delete version", summary, &back).run(r, action).await
}

pub(crate) async fn undelete(r: &Request<'_>) -> Result<Reply> {
    let ((v1::Secret { name, instance_id, .. }, back), id) =
        (load(r).await?, r.query.text("version"));
    let summary = format!("Callers with access can read version {id} again.");
    let request = v1::UndeleteSecretVersionsRequest {
        name,
        instance_id,
        version_ids: vec![id],
        ..Default::default()
    };
    let action = async {
        let out = r.client.undelete_secret_versions(request).await?;
        let message = match out.versions.iter().all(is_readable) {
            true => "The version was undeleted.",
            false => "The version is destroyed, and cannot be undeleted.",
        };
        changed(&back.href, message, &out.pending_in)
    };
    Form::new("Undelete version", summary, &back).run(r, action).await
}

pub(crate) async fn destroy(r: &Request<'_>) -> Result<Reply> {
    let ((v1::Secret { name, instance_id, .. }, back), id) =
        (load(r).await?, r.query.text("version"));
    let summary = format!("The value of version {id} is erased permanently.");
    let request = v1::DestroySecretVersionsRequest {
        name,
        instance_id,
        version_ids: vec![id],
        ..Default::default()
    };
    let action = async {
        let out = r.client.destroy_secret_versions(request).await?;
        revoked(&back.href, "The version was destroyed.", out.effective_everywhere, &out.pending_in)
    };
    Form::new("Destroy version", summary, &back).confirm(&back.label).run(r, action).await
}

pub(crate) async fn settings(r: &Request<'_>) -> Result<Reply> {
    let (v1::Secret { name, instance_id, settings, .. }, back) = load(r).await?;
    let old = settings.unwrap_or_default();
    let fields = [
        Field::new(Kind::Number, "max_versions", "Versions to keep")
            .hint("At most 256. Empty for the default. The next write removes older versions.")
            .nonzero(old.max_versions()),
        Field::new(Kind::Number, "delete_versions_after_seconds", "Seconds until deletion")
            .hint("For new versions, which can then be undeleted. Empty for no limit.")
            .nonzero(old.delete_versions_after_seconds()),
        Field::check("cas_required", "Require compare-and-set", old.cas_required()),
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
        changed(&back.href, "The settings were saved.", &pending)
    };
    let summary = "The instance's defaults apply as well.";
    Form::new("Save settings", summary, &back).with(fields.map(Field::tracked)).run(r, action).await
}

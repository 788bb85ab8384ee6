//! Rotating, disabling and deleting keys.

use twinkeep_client::v1;

use super::{href, load, name, secrets};
use crate::problem::Result;
use crate::request::{Reply, Request, done, revoked};
use crate::view::{Action, Field, Form, Kind};

pub(crate) fn waiting_period() -> Field {
    Field::new(Kind::Number, "pending_window_days", "Waiting period in days")
        .hint("7 to 366. You can cancel until it ends.")
        .value(30)
        .required()
}

/// Returns the query's key, its secrets and the link to its page.
async fn load_with_secrets(r: &Request<'_>) -> Result<(v1::Key, v1::KeySecrets, Action)> {
    let described = secrets::describe(r).await?;
    let key = described.key.unwrap_or_default();
    let back = Action::link(name(&key), href("view", &key));
    Ok((key, described.secrets.unwrap_or_default(), back))
}

pub(crate) async fn rotate(r: &Request<'_>) -> Result<Reply> {
    let (v1::Key { key_id, .. }, back) = load(r).await?;
    let action = async {
        r.client.rotate_key(v1::RotateKeyRequest { key_id, ..Default::default() }).await?;
        done(&back.href, "The key was rotated.")
    };
    Form::new(
        "Rotate key",
        "The new version is used from now on. Earlier versions still decrypt and verify.",
        &back,
    )
    .run(r, action)
    .await
}

pub(crate) async fn enable(r: &Request<'_>) -> Result<Reply> {
    let (v1::Key { key_id, .. }, back) = load(r).await?;
    let action = async {
        r.client.enable_key(v1::EnableKeyRequest { key_id, ..Default::default() }).await?;
        done(&back.href, "The key is enabled.")
    };
    Form::new("Enable key", "Callers with access can use the key again.", &back)
        .run(r, action)
        .await
}

pub(crate) async fn disable(r: &Request<'_>) -> Result<Reply> {
    let (v1::Key { key_id, .. }, used_by, back) = load_with_secrets(r).await?;
    let action = async {
        let disabled =
            r.client.disable_key(v1::DisableKeyRequest { key_id, ..Default::default() }).await?;
        revoked(
            &back.href,
            "The key is disabled.",
            disabled.effective_everywhere,
            &disabled.pending_in,
        )
    };
    let warning = "All use of the key stops until you enable it, including decryption.";
    Form::new("Disable key", secrets::warning(warning, &used_by), &back)
        .confirm(&back.label)
        .run(r, action)
        .await
}

pub(crate) async fn delete(r: &Request<'_>) -> Result<Reply> {
    let (v1::Key { key_id, deletion_held, .. }, used_by, back) = load_with_secrets(r).await?;
    let ignore_secrets = (used_by.count > 0).then(|| {
        let field = Field::check("ignore_secrets", "Destroy the key even if secrets use it", false)
            .hint("Their versions under the key are then lost. Otherwise the key is kept until no secret uses it.");
        // Ending the hold is all that this form can do for a held key.
        if deletion_held { field.required() } else { field }
    });
    let action = async {
        let pending_window_days = r.form.count("pending_window_days")?;
        let scheduled = r
            .client
            .schedule_key_deletion(v1::ScheduleKeyDeletionRequest {
                key_id,
                pending_window_days,
                ignore_secrets: r.form.has("ignore_secrets"),
                ..Default::default()
            })
            .await?;
        revoked(
            &back.href,
            "The deletion is scheduled.",
            scheduled.effective_everywhere,
            &scheduled.pending_in,
        )
    };
    let warning = "All use of the key stops now. After the waiting period it is destroyed, and data encrypted under it is lost.";
    Form::new("Schedule deletion", secrets::warning(warning, &used_by), &back)
        .with([waiting_period()])
        .with(ignore_secrets)
        .confirm(&back.label)
        .run(r, action)
        .await
}

pub(crate) async fn cancel_deletion(r: &Request<'_>) -> Result<Reply> {
    let (v1::Key { key_id, .. }, back) = load(r).await?;
    let action = async {
        r.client
            .cancel_key_deletion(v1::CancelKeyDeletionRequest { key_id, ..Default::default() })
            .await?;
        done(&back.href, "The deletion was cancelled.")
    };
    Form::new("Keep key", "The key returns to its state before the deletion was scheduled.", &back)
        .run(r, action)
        .await
}

//! Rotating, disabling and deleting keys.

use twinkeep_client::v1;

use super::{href, load, name, secrets};
use crate::problem::Result;
use crate::request::{Reply, Request, done, revoked};
use crate::view::{Action, Field, Form, Kind};

pub(crate) fn waiting_period() -> Field {
    Field::new(Kind::Number, "pending_window_days", t!("keys-waiting-period-in-days"))
        .hint(t!("keys-waiting-hint"))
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
        done(&back.href, t!("keys-key-rotated"))
    };
    Form::new(t!("keys-rotate-key"), t!("keys-rotate-summary"), &back).run(r, action).await
}

pub(crate) async fn enable(r: &Request<'_>) -> Result<Reply> {
    let (v1::Key { key_id, .. }, back) = load(r).await?;
    let action = async {
        r.client.enable_key(v1::EnableKeyRequest { key_id, ..Default::default() }).await?;
        done(&back.href, t!("keys-key-enabled"))
    };
    Form::new(t!("keys-enable-key"), t!("keys-enable-summary"), &back).run(r, action).await
}

pub(crate) async fn disable(r: &Request<'_>) -> Result<Reply> {
    let (v1::Key { key_id, .. }, used_by, back) = load_with_secrets(r).await?;
    let action = async {
        let disabled =
            r.client.disable_key(v1::DisableKeyRequest { key_id, ..Default::default() }).await?;
        revoked(
            &back.href,
            t!("keys-key-disabled"),
            disabled.effective_everywhere,
            &disabled.pending_in,
        )
    };
    let warning = t!("keys-disable-summary");
    Form::new(t!("keys-disable-key"), secrets::warning(warning, &used_by), &back)
        .confirm(&back.label)
        .run(r, action)
        .await
}

pub(crate) async fn delete(r: &Request<'_>) -> Result<Reply> {
    let (v1::Key { key_id, deletion_held, .. }, used_by, back) = load_with_secrets(r).await?;
    let ignore_secrets = (used_by.count > 0).then(|| {
        let field = Field::check("ignore_secrets", t!("keys-ignore-secrets"), false)
            .hint(t!("keys-ignore-secrets-hint"));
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
            t!("keys-deletion-scheduled"),
            scheduled.effective_everywhere,
            &scheduled.pending_in,
        )
    };
    let warning = t!("keys-delete-summary");
    Form::new(t!("keys-schedule-deletion"), secrets::warning(warning, &used_by), &back)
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
        done(&back.href, t!("keys-deletion-cancelled"))
    };
    Form::new(t!("keys-keep-key"), t!("keys-keep-summary"), &back).run(r, action).await
}

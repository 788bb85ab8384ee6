//! Moves secrets from one key to another (ADR 55).

use anyhow::{Context as _, Result, ensure};
use tokio::sync::RwLock;
use twinkeep_client::{Error, v1};

use super::found;
use crate::connection::Session;

/// Exclusive while a key is vacated, so that the destinations that were chosen for its secrets stay
/// valid. Terraform does not order a key and a secret that no longer refers to it.
static MOVES: RwLock<()> = RwLock::const_new(());

/// Re-encrypts all versions of a secret on the server.
pub(super) async fn re_encrypt(
    session: &Session,
    (instance_id, name): (String, String),
    key_id: String,
) -> Result<(), Error> {
    let request = v1::ReEncryptSecretRequest { instance_id, name, key_id, ..Default::default() };
    let _shared = MOVES.read().await;
    session.client.re_encrypt_secret(request).await.map(drop)
}

/// Whether a call failed because a key is not enabled.
pub(super) fn is_key_unusable(error: &Error) -> bool {
    use v1::ErrorReason::{KeyDestroyed, KeyDisabled, KeyPendingDeletion, KeyPendingImport};

    matches!(
        error.reason(),
        Some(KeyDestroyed | KeyDisabled | KeyPendingDeletion | KeyPendingImport)
    )
}

pub(super) fn warn_left_behind(session: &Session, name: &str, error: &Error) {
    session.warn(
        format!("The earlier versions of {name} stay under their key"),
        format!("They could not be re-encrypted: {error}"),
    );
}

/// Returns the secrets that use a key.
pub(super) async fn users(session: &Session, key: &str) -> Result<Option<v1::KeySecrets>> {
    let request =
        v1::DescribeKeyRequest { key_id: key.into(), include_secrets: true, ..Default::default() };
    Ok(session.client.describe_key(request).await?.secrets)
}

/// Moves every secret off a key, except those that are scheduled for deletion, and earlier versions
/// that are unreadable already. The cluster holds the key's destruction for both.
pub(super) async fn vacate(session: &Session, key: &v1::Key) -> Result<()> {
    if users(session, &key.key_id).await?.is_some_and(|users| users.count == 0) {
        return Ok(());
    }
    let _exclusive = MOVES.write().await;
    let (active, deleted): (Vec<_>, Vec<_>) =
        list(session, key).await?.into_iter().partition(|secret| secret.deletion_unix_ms == 0);
    let mut left = deleted.len();
    for secret in active {
        let has_moved = found(move_off(session, &secret, key).await).with_context(|| {
            format!(
                "secret {} uses the key and could not be re-encrypted; move or delete the secret \
                 first, or replace the key with create_before_destroy",
                secret.name
            )
        })?;
        left += usize::from(has_moved == Some(false));
    }
    let remaining = users(session, &key.key_id).await?.unwrap_or_default().count;
    ensure!(
        remaining <= u64::try_from(left)?,
        "secrets that the caller may not list use the key; move or delete them first"
    );
    Ok(())
}

/// Lists the key's secrets that the caller may see.
async fn list(session: &Session, key: &v1::Key) -> Result<Vec<v1::Secret>> {
    let mut request = v1::ListSecretsRequest {
        instance_id: key.instance_id.clone(),
        key_id: key.key_id.clone(),
        ..Default::default()
    };
    let mut secrets = Vec::new();
    loop {
        let page = match session.client.list_secrets(request.clone()).await {
            Err(Error::Denied(_)) => return Ok(secrets),
            result => result?,
        };
        secrets.extend(page.secrets);
        if page.next_page_token.is_empty() {
            return Ok(secrets);
        }
        request.page_token = page.next_page_token;
    }
}

/// Returns `false` if earlier versions stay under the key, because it is not enabled.
async fn move_off(session: &Session, secret: &v1::Secret, key: &v1::Key) -> Result<bool, Error> {
    let (instance_id, name) = (secret.instance_id.clone(), secret.name.clone());
    let request = v1::DescribeSecretRequest {
        instance_id: instance_id.clone(),
        name: name.clone(),
        ..Default::default()
    };
    let described = session.client.describe_secret(request).await?;
    let Some(key_id) = destination(&described, &key.key_id) else { return Ok(true) };
    let request = v1::ReEncryptSecretRequest { instance_id, name, key_id, ..Default::default() };
    let Err(error) = session.client.re_encrypt_secret(request).await else { return Ok(true) };
    let is_needed = secret.key_id == key.key_id
        || described
            .versions
            .iter()
            .any(|one| one.version_id == secret.current_version_id && one.key_id == key.key_id);
    if is_needed || key.state() == v1::KeyState::Enabled || !is_key_unusable(&error) {
        return Err(error);
    }
    warn_left_behind(session, &secret.name, &error);
    Ok(false)
}

/// Returns the key for a secret that must leave `key`: its current version's, else the one for
/// later versions, else `""` for the default key. Returns `None` if the secret does not use `key`.
fn destination(described: &v1::DescribeSecretResponse, key: &str) -> Option<String> {
    let (secret, versions) = (described.secret.as_ref()?, &described.versions);
    if secret.key_id != key && versions.iter().all(|version| version.key_id != key) {
        return None;
    }
    let current = versions.iter().filter(|version| version.version_id == secret.current_version_id);
    let mut own = current.map(|version| version.key_id.as_str()).chain([secret.key_id.as_str()]);
    Some(own.find(|other| *other != key && !other.is_empty()).unwrap_or_default().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_goes_to_the_default_key_only_if_it_has_no_other() {
        let leave_old = |[earlier, current, later]: [&str; 3]| {
            let version = |id: &str, key: &str| v1::SecretVersion {
                version_id: id.to_owned(),
                key_id: key.to_owned(),
                ..Default::default()
            };
            let secret = v1::Secret {
                key_id: later.to_owned(),
                current_version_id: "v2".to_owned(),
                ..Default::default()
            };
            let described = v1::DescribeSecretResponse {
                secret: Some(secret),
                versions: vec![version("v1", earlier), version("v2", current)],
                ..Default::default()
            };
            destination(&described, "old")
        };
        assert_eq!(leave_old(["a", "old", "old"]).as_deref(), Some(""));
        assert_eq!(leave_old(["old", "a", "b"]).as_deref(), Some("a"));
        assert_eq!(leave_old(["a", "a", "old"]).as_deref(), Some("a"));
        assert_eq!(leave_old(["old", "old", "b"]).as_deref(), Some("b"));
        assert_eq!(leave_old(["a", "b", "b"]), None);
    }
}

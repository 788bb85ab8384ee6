//! Finds the valid credentials that some callers hold or have issued, in all kinds of records.

use std::collections::BTreeSet;

use twinkeep_core::access_key::AccessKey;
use twinkeep_core::access_point::ClientKey;
use twinkeep_core::clock::UnixMs;
use twinkeep_core::credential::{AnyCredential, Credential, CredentialId};
use twinkeep_core::login::{LoginRole, SecretId};
use twinkeep_core::name::CallerName;
use twinkeep_core::record::{Pages, Record};
use twinkeep_core::state::{Fault, Read};
use twinkeep_pipeline::ports::ControlPlane;
use twinkeep_proto::v1;

pub(super) struct Found {
    pub(super) id: AnyCredential,
    pub(super) shown: v1::IssuedCredential,
}

impl Found {
    fn new(id: AnyCredential, holder: &CallerName, expires_ms: Option<UnixMs>) -> Self {
        let (kind, text) = match &id {
            AnyCredential::Recorded(CredentialId::Certificate(id)) => {
                ("certificate", id.to_string())
            }
            AnyCredential::Recorded(CredentialId::Token(id)) => ("token", id.to_string()),
            AnyCredential::AccessKey(id) => ("AccessKey", id.to_string()),
            AnyCredential::ClientKey(id) => ("client key", id.to_string()),
            AnyCredential::SecretId((_, accessor)) => ("secret id", accessor.to_string()),
        };
        let login_role = match &id {
            AnyCredential::SecretId((role, _)) => role.to_string(),
            _ => String::new(),
        };
        let shown = v1::IssuedCredential {
            kind: kind.to_owned(),
            id: text,
            caller: holder.to_string(),
            login_role,
            expires_unix_ms: expires_ms.unwrap_or(0),
            revoked: false,
        };
        Self { id, shown }
    }
}

/// Returns the callers' own credentials, and those that they issued to others.
pub(super) async fn credentials_of(
    control: &dyn ControlPlane,
    callers: &BTreeSet<CallerName>,
    now_ms: UnixMs,
) -> Result<(Vec<Found>, Vec<Found>), Fault> {
    let concerns = |holder: &CallerName, creator: Option<&CallerName>| {
        callers.contains(holder) || creator.is_some_and(|creator| callers.contains(creator))
    };
    let mut all = scan(control, Credential::PREFIX, |state, one: Credential| {
        let is_valid = one.revoked_ms.is_none();
        let Some(details) = one.details.filter(|it| is_valid && it.expires_ms > now_ms) else {
            return Ok(None);
        };
        // Whoever kept a copy of a certificate's key can have renewed it.
        let creator = match details.renewal_of.map(CredentialId::Certificate) {
            Some(first) => Credential::load(state, &first)?.and_then(|it| it.details?.created_by),
            None => details.created_by,
        };
        let is_concerned = concerns(&details.caller, creator.as_ref());
        let id = AnyCredential::Recorded(one.id);
        Ok(is_concerned.then(|| Found::new(id, &details.caller, Some(details.expires_ms))))
    })
    .await?;
    let access_keys = scan(control, AccessKey::PREFIX, |_, key: AccessKey| {
        let is_concerned = key.revoked_ms.is_none() && concerns(&key.caller, Some(&key.created_by));
        Ok(is_concerned.then(|| Found::new(AnyCredential::AccessKey(key.id), &key.caller, None)))
    });
    all.extend(access_keys.await?);
    let client_keys = scan(control, ClientKey::PREFIX, |_, key: ClientKey| {
        let (id, holder) = (AnyCredential::ClientKey(key.id), &key.access_point);
        let is_concerned = key.not_after_ms > now_ms && concerns(holder, Some(&key.created_by));
        Ok(is_concerned.then(|| Found::new(id, holder, Some(key.not_after_ms))))
    });
    all.extend(client_keys.await?);
    // Also those that have expired or are used up: their tokens may still be valid.
    let secret_ids = scan(control, SecretId::PREFIX, |state, secret: SecretId| {
        let Some(role) = LoginRole::load(state, &secret.key.0)? else { return Ok(None) };
        let holder = &role.settings.caller;
        let is_concerned = concerns(holder, secret.created_by.as_ref());
        let id = AnyCredential::SecretId(secret.key);
        Ok(is_concerned.then(|| Found::new(id, holder, secret.expires_ms)))
    });
    all.extend(secret_ids.await?);
    Ok(all
        .into_iter()
        .partition(|found| callers.iter().any(|it| found.shown.caller == it.as_str())))
}

/// Returns what `select` finds in all records with a prefix.
pub(super) async fn scan<R: Record, T>(
    control: &dyn ControlPlane,
    prefix: &'static [u8],
    select: impl Fn(&dyn Read, R) -> Result<Option<T>, Fault>,
) -> Result<Vec<T>, Fault> {
    let (mut pages, mut found) = (Pages::new(prefix), Vec::new());
    loop {
        {
            let view = control.view();
            let Some(page) = pages.read::<R>(&*view)? else { return Ok(found) };
            for record in page {
                found.extend(select(&*view, record)?);
            }
        }
        tokio::task::yield_now().await;
    }
}

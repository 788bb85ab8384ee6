//! Creates, configures, rotates and deletes keys.

use http::StatusCode;
use twinkeep_core::access::Permission;
use twinkeep_core::lifecycle::ROTATION_DAYS;
use twinkeep_proto::v1::{self, ErrorReason, KeySpec};

use super::batch;
use super::describe::{DAY_S, TYPES, min_available_version, show};
use super::key::Key;
use crate::vault::call::Call;
use crate::vault::error::Error;
use crate::vault::params::Params;
use crate::vault::reply::{Outcome, Reply};

pub(super) const NO_EXPORT: &str = "keys never leave Twinkeep";
pub(super) const NO_CONVERGENCE: &str =
    "every encryption takes a random nonce; use `hmac` for a value that can be searched";
/// For how long a deleted key or a trimmed version can be recovered.
const DELETION_DAYS: u32 = 30;

fn refuse_export(params: Params<'_>) -> Result<(), Error> {
    params.refuse("exportable", NO_EXPORT)?;
    params.refuse("allow_plaintext_backup", NO_EXPORT)
}

fn rotation_days(params: Params<'_>) -> Result<Option<u32>, Error> {
    let Some(seconds) = params.seconds("auto_rotate_period")? else { return Ok(None) };
    match u32::try_from(seconds / DAY_S) {
        Ok(days) if seconds % DAY_S == 0 && (days == 0 || ROTATION_DAYS.contains(&days)) => {
            Ok(Some(days))
        }
        _ => Err(Error::invalid(format!(
            "auto_rotate_period must be 0, or {} to {} whole days, such as `720h`",
            ROTATION_DAYS.start(),
            ROTATION_DAYS.end()
        ))),
    }
}

fn key_type(params: Params<'_>, derived: bool) -> Result<(KeySpec, v1::Transit), Error> {
    let wanted = params.text("type")?.unwrap_or_default();
    match TYPES.iter().find(|(name, ..)| wanted.is_empty() || *name == wanted) {
        Some((_, spec, cipher)) => {
            Ok((*spec, v1::Transit { derived, cipher: (*cipher).into(), hmac_key_bytes: 0 }))
        }
        None => Err(Error::invalid(format!(
            "type must be one of {}",
            TYPES.map(|(name, ..)| name).join(", ")
        ))),
    }
}

pub(super) async fn create(call: &Call<'_>) -> Outcome {
    let (key, params) = (Key::of(call, 0)?, call.params);
    refuse_export(params)?;
    params.refuse("convergent_encryption", NO_CONVERGENCE)?;
    let (spec, mut transit) = key_type(params, params.flag("derived")?.unwrap_or(false))?;
    transit.hmac_key_bytes = match (params.number("key_size")?, spec) {
        (None | Some(0), _) | (Some(32), KeySpec::Hmac256) => 0,
        (Some(bytes @ 33..=512), KeySpec::Hmac256) => bytes,
        _ => {
            return Err(Error::invalid(
                "key_size must be 32 to 512, and applies only to the type `hmac`",
            ));
        }
    };
    let days = rotation_days(params)?.unwrap_or(0);
    let is_new = create_if_missing(&key, spec, transit, days).await?;
    if is_new {
        return Ok(show_changed(&key).await);
    }
    call.check_current()?;
    Ok(show_changed(&key).await.with_warning(format!("key {} already existed", key.name)))
}

/// Creates the key that `encrypt` did not find. It is derived if the request has a context.
pub(super) async fn create_for_encrypt(key: &Key<'_>) -> Result<(), Error> {
    let params = key.call.params;
    let first = batch::items(params)?.and_then(|items| items.first().copied()).unwrap_or(params);
    let derived = first.get("context").is_some_and(|context| context != "");
    match key_type(params, derived)? {
        (
            spec @ (KeySpec::Aes256 | KeySpec::Rsa2048 | KeySpec::Rsa3072 | KeySpec::Rsa4096),
            transit,
        ) => create_if_missing(key, spec, transit, 0).await.map(drop),
        _ => Err(Error::invalid("type must be one that supports encryption")),
    }
}

/// Tells whether the key was created.
async fn create_if_missing(
    key: &Key<'_>,
    spec: KeySpec,
    transit: v1::Transit,
    rotation_period_days: u32,
) -> Result<bool, Error> {
    let call = key.call;
    // Applications create their keys at each start. That must not fail on a full quota.
    let operations = call.client.operations();
    let exists = || {
        operations
            .directory()
            .inspect_key(call.namespace(), &key.alias, Permission::CreateKey, |_| ())
            .is_some()
    };
    if exists() {
        return Ok(false);
    }
    // Other instances have no transit keys. A request that needs one gets the RPC's refusal.
    let is_transit = call.namespace().is_software() || transit != v1::Transit::default();
    let usage = match spec {
        KeySpec::Rsa2048 | KeySpec::Rsa3072 | KeySpec::Rsa4096 if !is_transit => {
            v1::KeyUsage::SignVerify
        }
        _ => v1::KeyUsage::Unspecified,
    };
    let request = v1::CreateKeyRequest {
        instance_id: call.instance_id(),
        spec: spec.into(),
        usage: usage.into(),
        // Identifies the key after a deletion has removed its alias.
        description: format!("Vault transit key {}/{}", call.mount(), key.name),
        setup: Some(v1::KeySetup {
            alias: key.alias.to_string(),
            deletion_protection: true,
            rotation_period_days,
            transit: is_transit.then_some(transit),
        }),
        ..Default::default()
    };
    match call.rpc(request).await {
        Ok(_) => {
            call.client.peer().vault_request.iter().for_each(|one| one.note_created_key());
            Ok(true)
        }
        Err(error) if error.is(ErrorReason::AlreadyExists) => {
            operations.catch_up().await;
            // The name may belong to a key that is closed to the caller.
            if exists() { Ok(false) } else { Err(Error { status: StatusCode::FORBIDDEN, ..error }) }
        }
        Err(error) => Err(error),
    }
}

/// Describes a key in order to decide what to change.
async fn describe_current(key: &Key<'_>) -> Result<v1::DescribeKeyResponse, Error> {
    let described = rpc!(key, DescribeKeyRequest { key_id: key.id() })?;
    key.call.check_current()?;
    Ok(described)
}

/// Shows a key after a change. The change has succeeded even if the key cannot be read, and a
/// client must not repeat it.
async fn show_changed(key: &Key<'_>) -> Reply {
    show(key).await.unwrap_or_else(|_| Reply::empty())
}

pub(super) async fn configure(call: &Call<'_>) -> Outcome {
    let (key, params) = (Key::of(call, 0)?, call.params);
    refuse_export(params)?;
    let (days, deletion_allowed) = (rotation_days(params)?, params.flag("deletion_allowed")?);
    let mut min_decryption_version = params.number("min_decryption_version")?.map(|n| n.max(1));
    let mut min_encryption_version = params.number("min_encryption_version")?;
    // Clients send every setting. Only those that change need their permission and a write.
    let now = describe_current(&key).await?.key.unwrap_or_default();
    // A restriction is always sent, because an earlier attempt may not have reached every node.
    min_decryption_version.take_if(|new| *new == 1 && now.min_decryption_version <= 1);
    min_encryption_version.take_if(|new| *new == 0 && now.min_encryption_version == 0);
    let id = || now.key_id.clone();
    call.client.plan(
        &[],
        &[
            ("rotation_period_days", days.map(|days| days.to_string())),
            ("deletion_allowed", deletion_allowed.map(|allowed| allowed.to_string())),
        ],
    );
    if min_decryption_version.or(min_encryption_version).is_some() {
        rpc!(
            key,
            SetMinKeyVersionsRequest {
                key_id: id(),
                min_decryption_version,
                min_encryption_version
            }
        )?;
    }
    if let Some(period_days) = days.filter(|days| *days != now.rotation_period_days) {
        rpc!(key, UpdateRotationPolicyRequest { key_id: id(), period_days })?;
    }
    if deletion_allowed == Some(now.deletion_protection) {
        rpc!(
            key,
            SetDeletionProtectionRequest { key_id: id(), enabled: !now.deletion_protection }
        )?;
    }
    Ok(show_changed(&key).await)
}

pub(super) async fn rotate(call: &Call<'_>) -> Outcome {
    let key = Key::of(call, 0)?;
    rpc!(key, RotateKeyRequest { key_id: key.id() })?;
    Ok(show_changed(&key).await)
}

/// Schedules the destruction of the versions below `min_available_version`.
pub(super) async fn trim(call: &Call<'_>) -> Outcome {
    let key = Key::of(call, 0)?;
    let wanted: Option<u32> = call.params.number("min_available_version")?;
    let Some(wanted) = wanted.filter(|number| *number > 0) else {
        return Err(Error::invalid("min_available_version must be a version's number"));
    };
    let described = describe_current(&key).await?;
    let (present, now) = (min_available_version(&described), described.key.unwrap_or_default());
    // Only a transit key has these minimums.
    let limit = now.transit.map(|_| now.min_decryption_version.min(now.min_encryption_version));
    if limit.is_some_and(|limit| wanted > limit) {
        return Err(Error::invalid(
            "min_available_version cannot be greater than min_decryption_version or \
             min_encryption_version; set both in the key's config first",
        ));
    }
    if wanted < present {
        return Err(Error::invalid(
            "min_available_version cannot be decremented; `twinkeep key restore-version` cancels \
             a destruction",
        ));
    }
    if wanted > 1 {
        let request = v1::ScheduleKeyVersionDestructionRequest {
            key_id: now.key_id,
            key_version: wanted - 1,
            include_earlier: true,
            pending_window_days: DELETION_DAYS,
            ..Default::default()
        };
        key.rpc(request).await.map_err(|error| {
            let remedy = match error.reason {
                Some(ErrorReason::DeletionProtected) => "; in Vault's terms, set deletion_allowed",
                Some(ErrorReason::InUse) => "; see `twinkeep key destroy-version --help`",
                _ => "",
            };
            Error { message: format!("{}{remedy}", error.message), ..error }
        })?;
    }
    Ok(show_changed(&key).await)
}

/// Schedules the deletion and frees the name. Repeating it finishes an interrupted attempt.
pub(super) async fn delete(call: &Call<'_>) -> Outcome {
    let key = Key::of(call, 0)?;
    let now = describe_current(&key).await?.key.unwrap_or_default();
    call.client.plan(&[], &[("delete_alias", Some(key.alias.to_string()))]);
    // Also for a key that is pending deletion: the refusal waits until an earlier attempt is in
    // force.
    let scheduled = rpc!(
        key,
        ScheduleKeyDeletionRequest { key_id: now.key_id, pending_window_days: DELETION_DAYS }
    );
    match scheduled {
        Err(error) if error.is(ErrorReason::DeletionProtected) => {
            let message =
                "deletion is not allowed for this key; set deletion_allowed in its config";
            return Err(Error { message: message.to_owned(), ..error });
        }
        Err(error) if !error.is(ErrorReason::KeyPendingDeletion) => return Err(error),
        _ => {}
    }
    rpc!(key, DeleteAliasRequest { alias: key.id() }).map_err(|error| Error {
        message: format!(
            "the key is scheduled for deletion, but its name is not free: {}",
            error.message
        ),
        ..error
    })?;
    Ok(Reply::empty())
}

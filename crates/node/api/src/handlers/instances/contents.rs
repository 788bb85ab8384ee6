//! Checks of the keys and secrets that a change of an instance would destroy or leave behind.

use twinkeep_core::id::InstanceId;
use twinkeep_core::lifecycle::{InstanceAlias, live_keys_of};
use twinkeep_core::mount::{MountEngine, MountPath, Mounts};
use twinkeep_core::record::{KeyRecord, Record as _};
use twinkeep_core::secret::Secret;
use twinkeep_core::state::{Fault, Read};
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::ports::ControlPlane;

/// Most keys that a refusal names.
const NAMES_MAX: usize = 20;
/// Records that are read at once.
const CHUNK: usize = 256;

/// Fails if a key of the instance has deletion protection.
pub(super) async fn check_no_protected_keys(
    control: &dyn ControlPlane,
    instance: InstanceId,
) -> Result<(), CallError> {
    let (mut names, mut after) = (Vec::new(), None);
    while names.len() <= NAMES_MAX {
        let ids = live_keys_of(&*control.view(), instance, after, CHUNK)?;
        for id in &ids {
            let key = KeyRecord::load(&*control.view(), id)?;
            names.extend(key.filter(|key| key.lifecycle.protected).map(|key| {
                let alias = key.lifecycle.aliases.keys().next();
                alias.map_or_else(|| id.to_string(), |alias| format!("{id} ({alias})"))
            }));
        }
        if ids.len() < CHUNK {
            break;
        }
        after = ids.last().copied();
        tokio::task::yield_now().await;
    }
    if names.is_empty() {
        return Ok(());
    }
    let more = if names.len() > NAMES_MAX { " and more" } else { "" };
    names.truncate(NAMES_MAX);
    Err(CallError::ProtectedKeys(names.join(", ") + more))
}

/// Fails if a mount that is removed has keys or secrets, which would stay in use and return with a
/// later mount. If `adds_only_empty`, the same applies to a new mount.
pub(super) fn check_mounts(
    state: &dyn Read,
    instance: InstanceId,
    (before, after): (&Mounts, &Mounts),
    adds_only_empty: bool,
) -> Result<(), CallError> {
    for (path, engine) in only_in(before, after) {
        if has_contents(state, instance, path, engine)? {
            let remedy = match engine {
                MountEngine::Transit => "keys; delete them first (`vault delete PATH/keys/NAME`)",
                MountEngine::Kv => "secrets; erase them first (`vault kv metadata delete`)",
                MountEngine::Kv1 => "secrets; delete them first (`vault kv delete`)",
            };
            return Err(CallError::InUse(format!("the mount {path} still has {remedy}")));
        }
    }
    for (path, engine) in only_in(after, before).filter(|_| adds_only_empty) {
        if has_contents(state, instance, path, engine)? {
            return Err(CallError::InUse(format!(
                "a new mount at {path} would contain existing keys or secrets; choose another \
                 path, or serve them with `twinkeep instance mount`"
            )));
        }
    }
    Ok(())
}

/// Returns the mounts that `others` lacks. Both KV versions serve the same secrets.
fn only_in<'a>(
    mounts: &'a Mounts,
    others: &'a Mounts,
) -> impl Iterator<Item = (&'a MountPath, MountEngine)> {
    let kind = |engine| engine == MountEngine::Transit;
    mounts.iter().filter(move |(path, engine)| {
        !others.iter().any(|(other, of_other)| other == *path && kind(of_other) == kind(*engine))
    })
}

/// A secret in its recovery window does not count, because the Vault API reports it as missing.
fn has_contents(
    state: &dyn Read,
    instance: InstanceId,
    mount: &MountPath,
    engine: MountEngine,
) -> Result<bool, Fault> {
    if engine == MountEngine::Transit {
        let (start, mut from) = (mount.alias_prefix(), Vec::new());
        let rows = [InstanceAlias::prefix(instance).as_slice(), start.as_bytes()].concat();
        let is_key = |alias: &InstanceAlias| {
            alias.name.as_str().strip_prefix(&start).is_some_and(|name| !name.contains('/'))
        };
        loop {
            let page = InstanceAlias::list(state, &rows, &from, CHUNK)?;
            match page.last() {
                Some(_) if page.iter().any(is_key) => return Ok(true),
                Some(last) => from = [last.own_row(), vec![0]].concat(),
                None => return Ok(false),
            }
        }
    }
    let (start, mut after) = (mount.secret_prefix(), None);
    loop {
        let page = Secret::page(state, instance, &start, after.as_ref(), CHUNK)?;
        match page.last() {
            Some(_) if page.iter().any(|secret| secret.deletion_ms.is_none()) => return Ok(true),
            Some(last) => after = Some(last.name.clone()),
            None => return Ok(false),
        }
    }
}

//! Keeps a later run from undoing deletions in Twinkeep.

use std::collections::BTreeSet;

use anyhow::ensure;
use twinkeep_client::v1;

use super::Migration;
use super::mounts::{Engine, Mount};
use super::record::Kind;
use super::report::{Report, Status};
use super::target::COPIED;

pub(super) const DELETED: &str = "its earlier copy was deleted in Twinkeep; pass --exclude to \
                                  keep it deleted, or --copy-missing";
const NEW_OR_DELETED: &str = "it is not copied yet, or was deleted in Twinkeep; pass \
                              --copy-missing, or --exclude to keep it deleted";
const NO_RECORD: &str = "it is not copied yet, or was deleted in Twinkeep after a run that this \
                         machine has no record of; pass --copy-missing, or --exclude to keep it \
                         deleted";

/// An instance starts at revision 1. Adding a mount and removing it each increment the revision.
const EARLIEST_REMOVAL_REVISION: u64 = 3;

/// Fails if preparing the mount could undo its removal. `names` are its contents in Vault.
pub(super) async fn check_mount(
    migration: &Migration,
    mount: &Mount,
    names: &BTreeSet<String>,
) -> anyhow::Result<()> {
    let instance = &migration.instance;
    if migration.options.copy_missing || instance.revision < EARLIEST_REMOVAL_REVISION {
        return Ok(());
    }
    let own = instance.mounts.iter().find(|one| one.path == mount.path.as_str());
    let may_be_removed = match (mount.engine, own.map(v1::Mount::engine)) {
        (Engine::Kv1, None) => true,
        (_, None) if names.iter().any(|name| is_recorded(migration, mount, name)) => true,
        // It may have been upgraded and emptied. `Mount::prepare` refuses one that has secrets.
        (Engine::Kv1, Some(v1::MountEngine::Kv)) => mount.list_native(migration).await?.is_empty(),
        // Scripts rely on new mounts of these engines being copied, so only leftovers count.
        (Engine::Kv, None) => !mount.list_native(migration).await?.is_empty(),
        // Unrelated aliases can start with the mount's path.
        (Engine::Transit, None) => !mount.list_native(migration).await?.is_disjoint(names),
        (_, Some(_)) => false,
    };
    ensure!(
        !may_be_removed,
        "this mount is not copied yet, or was disabled in Twinkeep, so it is left out with its \
         contents; pass --copy-missing, or --exclude to keep it disabled"
    );
    Ok(())
}

/// Returns the names that may be copied, and reports the others.
pub(super) async fn leave_out(
    migration: &Migration,
    mount: &Mount,
    mut names: BTreeSet<String>,
    existing: &BTreeSet<String>,
    report: &mut Report,
) -> anyhow::Result<BTreeSet<String>> {
    let mut missing = &names - existing;
    if missing.is_empty() || migration.options.copy_missing {
        return Ok(names);
    }
    let is_earlier =
        |one: &v1::Mount| one.path == mount.path.as_str() && one.engine() == v1::MountEngine::Kv1;
    let reason = match mount.engine {
        Engine::Transit => {
            let deleted = aliases_of_deleted_copies(migration).await?;
            missing.retain(|name| {
                is_recorded(migration, mount, name)
                    || mount.native_name(name).is_ok_and(|alias| deleted.contains(&alias))
            });
            DELETED
        }
        // Every delete erases the secret, and leaves no trace.
        Engine::Kv1 if migration.instance.mounts.iter().any(is_earlier) => NEW_OR_DELETED,
        Engine::Kv if !migration.record.is_complete() => NO_RECORD,
        Engine::Kv | Engine::Kv1 => {
            missing.retain(|name| is_recorded(migration, mount, name));
            DELETED
        }
    };
    for name in missing {
        report.add(mount.join(&name), Status::Failed.because(reason));
        names.remove(&name);
    }
    Ok(names)
}

/// Tells whether an earlier run on this machine has copied a key or secret.
fn is_recorded(migration: &Migration, mount: &Mount, name: &str) -> bool {
    let kind = if mount.engine == Engine::Transit { Kind::Key } else { Kind::Secret };
    mount.native_name(name).is_ok_and(|native| migration.record.has(kind, &native))
}

async fn aliases_of_deleted_copies(migration: &Migration) -> anyhow::Result<BTreeSet<String>> {
    let mut request = v1::ListKeysRequest {
        instance_id: migration.instance_id(),
        state: v1::KeyState::PendingDeletion.into(),
        search: COPIED.to_owned(),
        ..Default::default()
    };
    let mut aliases = BTreeSet::new();
    loop {
        let page = match migration.client.list_keys(request.clone()).await {
            // A policy can allow the import without this list.
            Err(error) if error.reason() == Some(v1::ErrorReason::PermissionDenied) => {
                return Ok(aliases);
            }
            listed => listed?,
        };
        aliases.extend(page.keys.into_iter().flat_map(|key| key.former_aliases));
        if page.next_page_token.is_empty() {
            return Ok(aliases);
        }
        request.page_token = page.next_page_token;
    }
}

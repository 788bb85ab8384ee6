//! Objects, as the secrets `objects/ID` (ADR 103). A secret without a value only reserves its id.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use twinkeep_kmip::attribute::{Attribute, OBJECT_GROUP};
use twinkeep_kmip::id::Id;
use twinkeep_kmip::object::Object;
use twinkeep_kmip::spec::{Operation, Reason, State, Tag};
use twinkeep_kmip::ttlv::{Fields, Item};
use twinkeep_kmip::{Error, Result, require};

use super::budget::Pool;
use super::folder::{Entry, Folder, Stamp};
use super::{locate, now_unix};

pub(super) const OBJECTS: &str = "objects/";
pub(super) const ATTEMPTS_MAX: u32 = 8;

pub(super) struct Store {
    pub(super) folder: Folder,
    pub(super) scans: Arc<Pool>,
}

impl Store {
    /// Returns an object. Only "not found" needs a quorum.
    pub(super) async fn get(&self, id: Id) -> Result<(Object, Stamp)> {
        if let Some(found) = self.read(id).await? {
            return Ok(found);
        }
        self.get_latest(id).await
    }

    /// Stores a new object, and returns its id.
    pub(super) async fn create(&self, object: &Object) -> Result<Id> {
        for attempt in 0..ATTEMPTS_MAX {
            let id = Id(random()?);
            if self.claim(object.names(), id).await? && self.insert(id, object).await? {
                return Ok(id);
            }
            back_off(attempt).await?;
        }
        Err(conflict())
    }

    /// Applies an operation to the latest state of an object.
    pub(super) async fn change(
        &self,
        id: Id,
        operation: Operation,
        payload: Fields<'_>,
    ) -> Result<Option<Item>> {
        // A restored object may store the name that the request gives it, but lack the claim.
        let given = payload.optional(Tag::Attribute)?.map(Attribute::parse).transpose()?;
        let given = given.and_then(|given| given.as_unique_name().map(str::to_owned));
        for attempt in 0..ATTEMPTS_MAX {
            let (old, stamp) = self.get_latest(id).await?;
            let (new, response) = old.changed(operation, payload, now_unix())?;
            let mut names = new.names();
            names.retain(|name| given.as_deref() == Some(name));
            let is_regrouped = old.values(OBJECT_GROUP).ne(new.values(OBJECT_GROUP));
            drop(old);
            // Written even if nothing changed, so that the cluster authorizes and audits the
            // operation.
            if self.claim(names, id).await? && self.write(id, &new, &stamp, is_regrouped).await? {
                return Ok(response);
            }
            back_off(attempt).await?;
        }
        Err(conflict())
    }

    /// Creates the replacement of a key, and moves the key's names to it. Each name finds one of
    /// the two keys at every step, and an interruption leaves at most a nameless new key.
    pub(super) async fn rekey(&self, id: Id, payload: Fields<'_>) -> Result<Id> {
        let (mut old, stamp) = self.get_latest(id).await?;
        self.remove_lost_names(id, &mut old, &stamp).await?;
        self.check_names_not_moved(&old).await?;
        let (new, new_id) = (old.replacement(id, payload, now_unix())?, Id(random()?));
        old.link_to(new_id, now_unix())?;
        if !(self.claim(old.names(), id).await? && self.insert(new_id, &new).await?) {
            return Err(conflict());
        }
        // After a conflict the new key stays: another client may have found it by its group.
        if !(self.write(id, &old, &stamp, false).await?
            && self.hand_over(new.names(), id, new_id).await?)
        {
            return Err(conflict());
        }
        // The names have moved, so a failure to tidy up the old key changes no result.
        if let Ok(Some((mut old, stamp))) = self.read(id).await
            && self.remove_lost_names(id, &mut old, &stamp).await.is_ok()
        {
            drop(self.write(id, &old, &stamp, false).await);
        }
        Ok(new_id)
    }

    /// Refuses to repeat a Re-key that has moved the names. Its client would encrypt under a key
    /// that no name finds.
    async fn check_names_not_moved(&self, old: &Object) -> Result<()> {
        if !old.names().is_empty() {
            return Ok(());
        }
        for id in old.replacements() {
            let Some((next, _)) = self.read(id).await? else { continue };
            require!(
                next.names().is_empty() && next.replacements().is_empty(),
                IllegalOperation,
                "key {id} has already replaced this one; use or re-key that key"
            );
        }
        Ok(())
    }

    /// Deletes an object. Its claims stay, so that restoring the secret also restores its names.
    pub(super) async fn destroy(&self, id: Id) -> Result<()> {
        let state = self.get_latest(id).await?.0.state();
        require!(state != State::Active, PermissionDenied, "the object is Active; revoke it first");
        self.folder.delete(&path(id)).await
    }

    pub(super) async fn read(&self, id: Id) -> Result<Option<(Object, Stamp)>> {
        let Entry::Value(bytes, stamp) = self.folder.read(&path(id)).await? else {
            return Ok(None);
        };
        let decoded = Object::decode(&bytes, now_unix());
        twinkeep_client::wipe(bytes);
        let object = decoded.map_err(|_| self.unusable(&path(id), "is not a KMIP object"))?;
        Ok(Some((object, stamp)))
    }

    /// Replaces an object. Returns `false` after a conflict.
    pub(super) async fn write(
        &self,
        id: Id,
        object: &Object,
        stamp: &Stamp,
        is_regrouped: bool,
    ) -> Result<bool> {
        let (value, version_id) = (object.encode(), locate::next_version_id(stamp, is_regrouped));
        self.folder.replace(&path(id), Bytes::from_owner(value), stamp.revision, version_id).await
    }

    pub(super) fn unusable(&self, path: &str, problem: &str) -> Error {
        Reason::GeneralFailure.error(format!("secret {}{path} {problem}", self.folder.prefix))
    }

    async fn insert(&self, id: Id, object: &Object) -> Result<bool> {
        let value = Bytes::from_owner(object.encode());
        self.folder.create(&path(id), value, locate::summary(object)).await
    }

    async fn get_latest(&self, id: Id) -> Result<(Object, Stamp)> {
        self.folder.catch_up().await?;
        self.read(id).await?.ok_or_else(not_found)
    }
}

pub(super) fn not_found() -> Error {
    Reason::ItemNotFound.error("no object has this id")
}

pub(super) fn path(id: Id) -> String {
    format!("{OBJECTS}{id}")
}

fn random() -> Result<[u8; 16]> {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes)
        .map_err(|_| Reason::CryptographicFailure.error("the random number generator failed"))?;
    Ok(bytes)
}

/// Waits up to 25 ms at first and 3 s at last, so that two writers do not keep fencing each other.
async fn back_off(attempt: u32) -> Result<()> {
    tokio::time::sleep(Duration::from_micros(100 << attempt) * u32::from(random()?[0])).await;
    Ok(())
}

pub(super) fn conflict() -> Error {
    Reason::GeneralFailure.error("other clients keep changing this object or name; try again")
}

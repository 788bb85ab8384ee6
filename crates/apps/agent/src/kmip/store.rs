//! Objects and their names, as secrets (ADR 103).
//!
//! | secret         | value                                                  |
//! |----------------|--------------------------------------------------------|
//! | `objects/ID`   | the object; none if its creation was fenced            |
//! | `names/SHA256` | a claim: the id of the object that last took this name |
//!
//! If an object has a name, the name's claim points to that object. A writer therefore sets the
//! claim first, and commits by writing the object. A claim alone means nothing.

use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use twinkeep_kmip::object::Object;
use twinkeep_kmip::spec::{Operation, Reason, State};
use twinkeep_kmip::ttlv::{Fields, Item};
use twinkeep_kmip::{Error, Result, require};

use super::folder::{Entry, Folder};
use super::{locate, now_unix};

pub(super) const OBJECTS: &str = "objects/";
const ID_BYTES: usize = 16;
const ATTEMPTS_MAX: u32 = 8;

pub(super) struct Store {
    pub(super) folder: Folder,
}

impl Store {
    /// Returns an object and its revision. Only "not found" needs a quorum.
    pub(super) async fn get(&self, id: &str) -> Result<(Object, u64)> {
        if let Some(found) = self.read(id).await? {
            return Ok(found);
        }
        self.get_latest(id).await
    }

    /// Stores a new object, and returns its id.
    pub(super) async fn create(&self, object: &Object) -> Result<String> {
        for attempt in 0..ATTEMPTS_MAX {
            let (id, value) = (hex::encode(random()?), Bytes::from_owner(object.encode()));
            if self.claim(object.names(), &id).await?
                && self.folder.create(&path(&id), value, locate::summary(object)).await?
            {
                return Ok(id);
            }
            back_off(attempt).await?;
        }
        Err(conflict())
    }

    /// Applies an operation to the latest state of an object.
    pub(super) async fn change(
        &self,
        id: &str,
        operation: Operation,
        payload: Fields<'_>,
    ) -> Result<Option<Item>> {
        for attempt in 0..ATTEMPTS_MAX {
            let (old, revision) = self.get_latest(id).await?;
            let (new, response) = old.changed(operation, payload, now_unix())?;
            let mut names = new.names();
            names.retain(|name| !old.names().contains(name));
            // Written even if nothing changed, so that the cluster authorizes and audits the
            // operation.
            if self.claim(names, id).await? && self.write(id, &new, revision).await? {
                return Ok(response);
            }
            back_off(attempt).await?;
        }
        Err(conflict())
    }

    /// Deletes an object. Its claims stay, so that restoring the secret also restores its names.
    pub(super) async fn destroy(&self, id: &str) -> Result<()> {
        let state = self.get_latest(id).await?.0.state();
        require!(state != State::Active, PermissionDenied, "the object is Active; revoke it first");
        self.folder.delete(&path(id)).await
    }

    pub(super) async fn read(&self, id: &str) -> Result<Option<(Object, u64)>> {
        if !is_id(id) {
            return Ok(None);
        }
        let Entry::Value { bytes, revision } = self.folder.read(&path(id)).await? else {
            return Ok(None);
        };
        let decoded = Object::decode(&bytes, now_unix());
        twinkeep_client::wipe(bytes);
        let object = decoded.map_err(|_| self.unusable(&path(id), "is not a KMIP object"))?;
        Ok(Some((object, revision)))
    }

    /// Returns the id of the only object that may have a name, and the claim's revision.
    pub(super) async fn claimant(&self, name: &str) -> Result<Option<(String, u64)>> {
        self.folder.catch_up().await?;
        let path = claim_path(name);
        match self.folder.read(&path).await? {
            Entry::Value { bytes, revision } => match str::from_utf8(&bytes) {
                Ok(id) if is_id(id) => Ok(Some((id.to_owned(), revision))),
                _ => Err(self.unusable(&path, "does not hold an object's id")),
            },
            Entry::Missing => Ok(None),
            Entry::PendingDeletion => Err(self.unusable(&path, "is pending deletion; restore it")),
        }
    }

    async fn get_latest(&self, id: &str) -> Result<(Object, u64)> {
        self.folder.catch_up().await?;
        self.read(id).await?.ok_or_else(|| Reason::ItemNotFound.error("no object has this id"))
    }

    async fn write(&self, id: &str, object: &Object, revision: u64) -> Result<bool> {
        self.folder.replace(&path(id), Bytes::from_owner(object.encode()), revision).await
    }

    /// Points names to an object that is about to be written. Returns `false` after a conflict.
    async fn claim(&self, names: Vec<&str>, id: &str) -> Result<bool> {
        for name in names {
            let (path, value) = (claim_path(name), Bytes::from(id.to_owned()));
            let is_claimed = match self.claimant(name).await? {
                None => self.folder.create(&path, value, Vec::new()).await?,
                // The object's own old claim is written again, since another writer may be taking
                // it.
                Some((claimant, revision)) => {
                    (claimant == id || self.fence(&claimant, name).await?)
                        && self.folder.replace(&path, value, revision).await?
                }
            };
            if !is_claimed {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Checks that a claimant does not have the name. Its writer may be slow rather than dead, so
    /// this makes that writer's commit fail. Returns `false` after a conflict.
    async fn fence(&self, claimant: &str, name: &str) -> Result<bool> {
        let mut found = self.read(claimant).await?;
        if found.is_none() && !self.folder.create(&path(claimant), Bytes::new(), Vec::new()).await?
        {
            self.folder.catch_up().await?;
            found = self.read(claimant).await?;
        }
        let Some((object, revision)) = found else { return Ok(true) };
        require!(
            !object.names().contains(&name),
            InvalidField,
            "object {claimant} already has this Name"
        );
        self.write(claimant, &object, revision).await
    }

    fn unusable(&self, path: &str, problem: &str) -> Error {
        Reason::GeneralFailure.error(format!("secret {}{path} {problem}", self.folder.prefix))
    }
}

pub(super) fn is_id(text: &str) -> bool {
    text.len() == 2 * ID_BYTES && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn path(id: &str) -> String {
    format!("{OBJECTS}{id}")
}

fn claim_path(name: &str) -> String {
    format!("names/{}", hex::encode(digest(&SHA256, name.as_bytes())))
}

fn random() -> Result<[u8; ID_BYTES]> {
    let mut bytes = [0; ID_BYTES];
    aws_lc_rs::rand::fill(&mut bytes)
        .map_err(|_| Reason::CryptographicFailure.error("the random number generator failed"))?;
    Ok(bytes)
}

/// Waits up to 25 ms at first and 3 s at last, so that two writers do not keep fencing each other.
async fn back_off(attempt: u32) -> Result<()> {
    tokio::time::sleep(Duration::from_micros(100 << attempt) * u32::from(random()?[0])).await;
    Ok(())
}

fn conflict() -> Error {
    Reason::GeneralFailure.error("other clients keep changing this object or name; try again")
}

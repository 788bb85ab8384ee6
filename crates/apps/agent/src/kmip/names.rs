//! Unique names (ADRs 103 and 118). The secret `names/SHA256` is a name's claim: it holds the id of
//! the object that last took the name.
//!
//! A writer sets the claim first, and commits by writing the object; a claim alone means nothing.
//! A name belongs to its claimant if that object stores the name. Otherwise it belongs to the
//! newest restored object that stores it, because `secret restore` cannot take a claim back.

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use twinkeep_kmip::attribute::LINK;
use twinkeep_kmip::id::Id;
use twinkeep_kmip::object::Object;
use twinkeep_kmip::{Result, require};

use super::folder::{Entry, Stamp};
use super::locate;
use super::store::{ATTEMPTS_MAX, Store, conflict, path};

impl Store {
    /// Returns the object that a name belongs to.
    pub(super) async fn holder(&self, name: &str) -> Result<Option<(Id, Object)>> {
        self.folder.catch_up().await?;
        let Some((mut claimant, _)) = self.claimant(name).await? else { return Ok(None) };
        for _ in 0..ATTEMPTS_MAX {
            if let Some(object) = self.read_named(claimant, name).await? {
                return Ok(Some((claimant, object)));
            }
            // A Re-key may have moved the name since the claim was read.
            if let Some(next) = self.next_claimant(name, claimant).await? {
                claimant = next;
                continue;
            }
            if let Some(restored) = locate::restored(self, name).await?
                && let Some(object) = self.read_named(restored, name).await?
            {
                return Ok(Some((restored, object)));
            }
            // A restored object can be re-keyed too.
            let Some(next) = self.next_claimant(name, claimant).await? else { return Ok(None) };
            claimant = next;
        }
        Err(conflict())
    }

    /// Returns a name's latest claimant, unless that is still `earlier`.
    async fn next_claimant(&self, name: &str, earlier: Id) -> Result<Option<Id>> {
        self.folder.catch_up().await?;
        Ok(self.claimant(name).await?.map(|(id, _)| id).filter(|id| *id != earlier))
    }

    /// Removes the stored names that belong to other objects. Only a restore or a Re-key, which
    /// links both keys, leaves such names.
    pub(super) async fn remove_lost_names(
        &self,
        id: Id,
        object: &mut Object,
        stamp: &Stamp,
    ) -> Result<()> {
        let is_restored = locate::may_be_restored(&stamp.version_id, stamp.revision);
        if !is_restored && object.values(LINK).next().is_none() {
            return Ok(());
        }
        let names: Vec<_> = object.names().into_iter().map(str::to_owned).collect();
        for name in names {
            // The first test needs no quorum.
            let is_lost = self.claimant(&name).await?.is_some_and(|(claimant, _)| claimant != id)
                && self.holder(&name).await?.is_none_or(|(holder, _)| holder != id);
            if is_lost {
                object.remove_name(&name);
            }
        }
        Ok(())
    }

    /// Points names to an object that is about to be written. Returns `false` after a conflict.
    pub(super) async fn claim(&self, names: Vec<&str>, id: Id) -> Result<bool> {
        for name in names {
            self.folder.catch_up().await?;
            let is_claimed = match self.claimant(name).await? {
                None => {
                    self.folder.create(&claim_path(name), id.to_string().into(), Vec::new()).await?
                }
                // The object's own old claim is written again, since another writer may be taking
                // it.
                Some((claimant, revision)) => {
                    if claimant != id {
                        if !self.fence(claimant, name).await? {
                            return Ok(false);
                        }
                        if let Some(other) = locate::restored(self, name).await? {
                            require!(
                                other == id,
                                InvalidField,
                                "object {other} already has this Name"
                            );
                        }
                    }
                    self.point(name, id, revision).await?
                }
            };
            if !is_claimed {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Moves claims to an object that already stores the names. Returns `false` after a conflict.
    pub(super) async fn hand_over(&self, names: Vec<&str>, from: Id, to: Id) -> Result<bool> {
        for name in names {
            let is_moved = match self.claimant(name).await? {
                Some((claimant, revision)) if claimant == from => {
                    self.point(name, to, revision).await?
                }
                other => other.is_some_and(|(claimant, _)| claimant == to),
            };
            if !is_moved {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn point(&self, name: &str, id: Id, revision: u64) -> Result<bool> {
        self.folder.replace(&claim_path(name), id.to_string().into(), revision, String::new()).await
    }

    /// Returns the id in a name's claim, and the claim's revision.
    async fn claimant(&self, name: &str) -> Result<Option<(Id, u64)>> {
        let path = claim_path(name);
        match self.folder.read(&path).await? {
            Entry::Value(bytes, stamp) => match str::from_utf8(&bytes).ok().and_then(Id::parse) {
                Some(id) => Ok(Some((id, stamp.revision))),
                None => Err(self.unusable(&path, "does not hold an object's id")),
            },
            Entry::Missing => Ok(None),
            Entry::PendingDeletion => Err(self.unusable(&path, "is pending deletion; restore it")),
        }
    }

    async fn read_named(&self, id: Id, name: &str) -> Result<Option<Object>> {
        Ok(self
            .read(id)
            .await?
            .map(|(object, _)| object)
            .filter(|object| object.names().contains(&name)))
    }

    /// Checks that a claimant does not have the name. Its writer may be slow rather than dead, so
    /// this makes that writer's commit fail. Returns `false` after a conflict.
    async fn fence(&self, claimant: Id, name: &str) -> Result<bool> {
        let mut found = self.read(claimant).await?;
        if found.is_none() && !self.folder.create(&path(claimant), Bytes::new(), Vec::new()).await?
        {
            self.folder.catch_up().await?;
            found = self.read(claimant).await?;
        }
        let Some((object, stamp)) = found else { return Ok(true) };
        require!(
            !object.names().contains(&name),
            InvalidField,
            "object {claimant} already has this Name"
        );
        self.write(claimant, &object, &stamp, false).await
    }
}

fn claim_path(name: &str) -> String {
    format!("names/{}", hex::encode(digest(&SHA256, name.as_bytes())))
}

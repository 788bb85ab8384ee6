//! Applies later revocations and key disables to the state at the point.

use super::diff::Change::{Added, Changed, Removed};
use super::diff::changes;
use super::review::{CHANGED, LOST};
use super::{CarriedOver, Item};
use crate::access_key::AccessKey;
use crate::access_point::ClientKey;
use crate::apply::{Apply, next_revision};
use crate::ca;
use crate::clock::UnixMs;
use crate::credential::{Credential, CredentialId, JwtIssuers};
use crate::key::KeyState::{Disabled, Enabled, PendingDeletion, PendingImport};
use crate::name::CallerName;
use crate::record::{Binding, ClusterRecord, ClusterVersion, KeyRecord, Pages, Record};
use crate::state::{Fault, Read};

const REVOKED: &str = "revoked";

struct Revoker<'a> {
    apply: Apply<'a>,
    newest: &'a dyn Read,
    now_ms: UnixMs,
    /// The point's cluster version.
    version: ClusterVersion,
    /// The CA generations that the point trusts.
    generations: Vec<u32>,
    carried: CarriedOver,
    /// The revocations that the point's cluster version cannot store.
    valid_again: Vec<Item>,
    /// Whether a revoked credential was an admin's, or may have been.
    has_revoked_admin: bool,
}

pub(super) fn apply_again<'a>(
    apply: Apply<'a>,
    cluster: &ClusterRecord,
    newest: &'a dyn Read,
) -> Result<CarriedOver, Fault> {
    let trusted = ca::trusted(&*apply.state, cluster)?;
    let mut revoker = Revoker {
        now_ms: apply.signed_ms,
        apply,
        newest,
        version: cluster.version,
        generations: trusted.iter().map(|set| set.generation).collect(),
        carried: CarriedOver::default(),
        valid_again: Vec::new(),
        has_revoked_admin: false,
    };
    revoker.credentials()?;
    revoker.access_keys()?;
    revoker.client_keys()?;
    revoker.jwt_issuers()?;
    revoker.keys()?;
    let needs_admin = revoker.has_revoked_admin && !revoker.has_working_admin()?;
    let Revoker { carried, valid_again: mut review, .. } = revoker;
    review.extend(carried.review);
    Ok(CarriedOver { applied: carried.applied, review, needs_admin })
}

impl Revoker<'_> {
    fn point(&self) -> &dyn Read {
        &*self.apply.state
    }

    fn credentials(&mut self) -> Result<(), Fault> {
        for change in changes::<Credential>(self.point(), self.newest, Credential::PREFIX)? {
            match change {
                Added(new) => self.later_credential(new)?,
                Changed(old, new) if old.revoked_ms.is_none() && new.revoked_ms.is_some() => {
                    self.revoke(&Credential { revoked_ms: new.revoked_ms, ..old })?;
                }
                // Only a token's record is ever removed.
                Removed(old) if old.revoked_ms.is_none() => {
                    self.revoke(&Credential { revoked_ms: Some(self.now_ms), ..old })?;
                }
                Changed(..) | Removed(_) => {}
            }
        }
        Ok(())
    }

    /// Handles a credential that has no record at the point. Such a token is invalid there, but such
    /// a certificate is valid.
    fn later_credential(&mut self, new: Credential) -> Result<(), Fault> {
        let generation = new.details.as_ref().and_then(|details| details.generation);
        let is_unknown = matches!(new.id, CredentialId::Token(_))
            || (generation.is_some() && self.version < ClusterVersion::ROOT_ROTATION);
        let has_records = self.version >= ClusterVersion::SECRETS;
        if new.revoked_ms.is_some() {
            match (is_unknown, has_records) {
                (true, _) => {}
                (false, true) => self.revoke(&new)?,
                (false, false) => {
                    let detail = "valid again: raise the cluster version, then revoke it";
                    self.valid_again.push(credential_item(&new, detail));
                }
            }
        } else if is_unknown || !self.generations.contains(&generation.unwrap_or(0)) {
            self.carried.review.push(credential_item(&new, LOST));
        } else {
            self.carried.review.push(credential_item(&new, "issued after the point, and valid"));
            if has_records {
                self.apply.save_credential(&new)?;
            }
        }
        Ok(())
    }

    fn revoke(&mut self, revoked: &Credential) -> Result<(), Fault> {
        self.apply.save_credential(revoked)?;
        let caller = revoked.details.as_ref().map(|details| &details.caller);
        self.note_revocation(credential_item(revoked, REVOKED), caller)
    }

    fn access_keys(&mut self) -> Result<(), Fault> {
        let item = |key: &AccessKey, detail: &str| {
            Item::new("AccessKey", &key.id, format!("{detail} (caller {})", key.caller))
        };
        for change in changes::<AccessKey>(self.point(), self.newest, AccessKey::PREFIX)? {
            match change {
                Added(new) if new.revoked_ms.is_none() => {
                    self.carried.review.push(item(&new, LOST));
                }
                // Revocation is the only change to an AccessKey.
                Changed(old, _) | Removed(old) if old.revoked_ms.is_none() => {
                    self.note_revocation(item(&old, REVOKED), Some(&old.caller))?;
                    self.apply.revoke_access_key(old, self.now_ms)?;
                }
                Added(_) | Changed(..) | Removed(_) => {}
            }
        }
        Ok(())
    }

    fn client_keys(&mut self) -> Result<(), Fault> {
        let item = |key: &ClientKey, detail: &str| {
            let detail = format!("{detail} (access point {})", key.access_point);
            Item::new("client key", &key.id, detail)
        };
        for change in changes::<ClientKey>(self.point(), self.newest, ClientKey::PREFIX)? {
            match change {
                Added(new) => self.carried.review.push(item(&new, LOST)),
                Changed(old, _) => self.carried.review.push(item(&old, CHANGED)),
                Removed(old) => {
                    old.revoke(self.apply.state)?;
                    self.note_revocation(item(&old, "removed"), Some(&old.access_point))?;
                }
            }
        }
        Ok(())
    }

    fn jwt_issuers(&mut self) -> Result<(), Fault> {
        let stored = JwtIssuers::load(self.point(), &())?;
        let later = JwtIssuers::load(self.newest, &())?.map(|all| all.issuers).unwrap_or_default();
        for (name, (issuer, _)) in &later {
            let detail = match stored.as_ref().and_then(|all| all.issuers.get(name)) {
                None => LOST,
                Some((old, _)) if old != issuer => CHANGED,
                Some(_) => continue,
            };
            self.carried.review.push(Item::new("JWT issuer", name, detail));
        }
        let Some(JwtIssuers { mut issuers, revision }) = stored else { return Ok(()) };
        let count = issuers.len();
        for name in issuers.keys().filter(|name| !later.contains_key(*name)) {
            self.note_revocation(Item::new("JWT issuer", name, "removed"), None)?;
        }
        issuers.retain(|name, _| later.contains_key(name));
        if issuers.len() < count {
            JwtIssuers { issuers, revision: next_revision(revision)? }.store(self.apply.state);
        }
        Ok(())
    }

    fn keys(&mut self) -> Result<(), Fault> {
        for change in changes::<KeyRecord>(self.point(), self.newest, &[])? {
            let Changed(mut key, new) = change else { continue };
            self.min_versions(&mut key, &new)?;
            if is_disabled(&key) || !is_disabled(&new) {
                continue;
            }
            match key.state {
                Enabled => key.state = Disabled,
                PendingDeletion | PendingImport if self.version >= ClusterVersion::LIFECYCLE => {
                    key.lifecycle.was_disabled = true;
                }
                _ => continue,
            }
            self.apply.touch(&mut key)?;
            self.apply.save_key(&key)?;
            self.carried.applied.push(Item::new("key", &key.id, "disabled").within(key.instance));
        }
        Ok(())
    }

    /// Raises a transit key's minimum versions again. The primary version stays usable.
    fn min_versions(&mut self, key: &mut KeyRecord, new: &KeyRecord) -> Result<(), Fault> {
        let Some((old, later)) = key.lifecycle.transit.zip(new.lifecycle.transit) else {
            return Ok(());
        };
        if later.oldest_encrypting() > key.primary {
            let detail = format!(
                "version {} is usable again: rotate the key, then raise its minimum versions",
                key.primary
            );
            self.carried.review.push(Item::new("key", &key.id, detail).within(key.instance));
        }
        let raised = old.at_least(later, key.primary);
        if raised != old {
            key.lifecycle.transit = Some(raised);
            self.apply.touch(key)?;
            self.apply.save_key(key)?;
            let item = Item::new("key", &key.id, "minimum versions raised");
            self.carried.applied.push(item.within(key.instance));
        }
        Ok(())
    }

    /// Lists a revocation. `caller` is `None` if it is unknown whom the credential authenticated.
    fn note_revocation(&mut self, item: Item, caller: Option<&CallerName>) -> Result<(), Fault> {
        self.carried.applied.push(item);
        self.has_revoked_admin |= match caller {
            Some(caller) => {
                Binding::load(self.point(), caller)?.is_some_and(|found| found.is_cluster_admin())
            }
            None => true,
        };
        Ok(())
    }

    /// Tells whether a caller who can manage access has a recorded certificate or token that is valid.
    fn has_working_admin(&self) -> Result<bool, Fault> {
        let mut pages = Pages::new(&[]);
        while let Some(page) = pages.read::<Binding>(self.point())? {
            for admin in page.iter().filter(|binding| binding.can_manage_access(None)) {
                let unexpired =
                    Credential::of_caller(self.point(), &admin.caller, self.now_ms, usize::MAX)?;
                if unexpired.iter().any(|credential| self.is_accepted(credential)) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn is_accepted(&self, credential: &Credential) -> bool {
        let generation = credential.details.as_ref().and_then(|details| details.generation);
        credential.revoked_ms.is_none()
            && (matches!(credential.id, CredentialId::Token(_))
                || self.generations.contains(&generation.unwrap_or(0)))
    }
}

fn credential_item(credential: &Credential, detail: &str) -> Item {
    let kind = match credential.id {
        CredentialId::Certificate(_) => "certificate",
        CredentialId::Token(_) => "token",
    };
    let caller = credential.details.as_ref().map(|details| format!(" (caller {})", details.caller));
    Item::new(kind, &credential.id, format!("{detail}{}", caller.unwrap_or_default()))
}

/// Tells whether a key is disabled, or was when it entered a state that refuses use anyway.
fn is_disabled(key: &KeyRecord) -> bool {
    key.state == Disabled || (key.state != Enabled && key.lifecycle.was_disabled)
}

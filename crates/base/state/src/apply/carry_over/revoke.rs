//! Applies the revocations of all incarnations to the state at the point.

use std::collections::{BTreeMap, HashSet};

use twinkeep_core::access_key::AccessKey;
use twinkeep_core::access_point::ClientKey;
use twinkeep_core::ca::{self, CaSet};
use twinkeep_core::clock::UnixMs;
use twinkeep_core::credential::{Credential, CredentialId, JwtIssuer, JwtIssuers, Offboarding};
use twinkeep_core::login::{LoginRole, SecretId};
use twinkeep_core::name::CallerName;
use twinkeep_core::record::stamp::Stamp;
use twinkeep_core::record::{Binding, ClusterRecord, Pages, Record};
use twinkeep_core::state::{Fault, Read};

use super::branch::{Branch, Setting};
use super::diff::Change::{Added, Changed, Removed};
use super::diff::changes;
use super::review::{ISSUER, LOST, credential_item, issuers, role_item, secret_id_item};
use super::{CarriedOver, Effect, Item, offboardings};
use crate::apply::{Apply, next_revision};

const WITH_CHAIN: &str = "revoked with its chain of renewals";

struct Revoker<'a, 'b> {
    apply: &'a mut Apply<'b>,
    now_ms: UnixMs,
    /// The CAs that the point trusts.
    cas: Vec<CaSet>,
    carried: CarriedOver,
    /// Whether a revoked credential was an admin's, or may have been.
    has_revoked_admin: bool,
}

pub(super) fn apply_again(
    apply: &mut Apply<'_>,
    cluster: &ClusterRecord,
    branches: &[Branch<'_>],
) -> Result<CarriedOver, Fault> {
    let mut revoker = Revoker {
        now_ms: apply.signed_ms,
        cas: ca::trusted(&*apply.state, cluster)?,
        apply,
        carried: CarriedOver::default(),
        has_revoked_admin: false,
    };
    // A chain that the point has revoked can have been renewed in a restored file.
    for branch in branches {
        revoker.renewed_elsewhere(branch)?;
    }
    let mut chains = Vec::new();
    for branch in branches {
        chains.push(revoker.credentials(branch)?);
        revoker.access_keys(branch)?;
        revoker.client_keys(branch)?;
        revoker.logins(branch)?;
    }
    // Only now, because one incarnation can have revoked a certificate that is valid in another.
    for branch in branches {
        revoker.later_certificates(branch)?;
    }
    for (branch, chains) in branches.iter().zip(chains) {
        revoker.renewals(branch, chains)?;
    }
    revoker.jwt_issuers(branches)?;
    let review = &mut revoker.carried.review;
    for (item, name) in offboardings::apply_again(revoker.apply.state, branches, review)? {
        revoker.note_revocation(item, Some(&name))?;
    }
    let needs_admin = revoker.has_revoked_admin && !revoker.has_working_admin()?;
    Ok(CarriedOver { needs_admin, ..revoker.carried })
}

/// Chains of renewals that have a revoked certificate, by caller.
type Chains = BTreeMap<CallerName, HashSet<CredentialId>>;

impl Revoker<'_, '_> {
    fn point(&self) -> &dyn Read {
        &*self.apply.state
    }

    fn credentials(&mut self, branch: &Branch<'_>) -> Result<Chains, Fault> {
        let mut chains = Chains::new();
        for change in changes::<Credential>(self.point(), branch.state, Credential::PREFIX)? {
            let revoked = match change {
                // Without a record, a token is invalid, but a certificate is valid.
                Added(new) if new.revoked_ms.is_some() && works_without_record(&new) => new,
                Changed(old, new) if old.revoked_ms.is_none() && new.revoked_ms.is_some() => {
                    Credential { revoked_ms: new.revoked_ms, ..old }
                }
                // An expired token's record is pruned, even if it was revoked and the clock is
                // wrong.
                Removed(old) if old.revoked_ms.is_none() && branch.is_own => {
                    Credential { revoked_ms: Some(self.now_ms), ..old }
                }
                Added(_) | Changed(..) | Removed(_) => continue,
            };
            self.revoke(&revoked, "revoked", branch)?;
            if let (CredentialId::Certificate(_), Some(details)) = (revoked.id, &revoked.details) {
                chains.entry(details.caller.clone()).or_default().insert(revoked.chain());
            }
        }
        Ok(chains)
    }

    /// Where a branch revoked a whole chain, also revokes the renewals that it never knew.
    fn renewals(&mut self, branch: &Branch<'_>, chains: Chains) -> Result<(), Fault> {
        for (caller, mut chains) in chains {
            let unexpired =
                |state: &dyn Read| Credential::of_caller(state, &caller, self.now_ms, usize::MAX);
            let ours = unexpired(self.point())?;
            for valid in unexpired(branch.state)?.iter().filter(|one| one.revoked_ms.is_none()) {
                chains.remove(&valid.chain());
            }
            for one in ours {
                if one.revoked_ms.is_none() && chains.contains(&one.chain()) {
                    let revoked = Credential { revoked_ms: Some(self.now_ms), ..one };
                    self.revoke(&revoked, WITH_CHAIN, branch)?;
                }
            }
        }
        Ok(())
    }

    /// Revokes a branch's renewals of the chains that are wholly revoked at the point.
    fn renewed_elsewhere(&mut self, branch: &Branch<'_>) -> Result<(), Fault> {
        let mut renewals = BTreeMap::<CallerName, Vec<Credential>>::new();
        for change in changes::<Credential>(self.point(), branch.state, Credential::PREFIX)? {
            if let Added(new @ Credential { revoked_ms: None, .. }) = change
                && let Some(details) = new.details.as_ref().filter(|one| one.renewal_of.is_some())
                && works_without_record(&new)
            {
                renewals.entry(details.caller.clone()).or_default().push(new);
            }
        }
        for (caller, renewals) in renewals {
            let ours = Credential::of_caller(self.point(), &caller, 0, usize::MAX)?;
            let [revoked, valid] = [true, false].map(|is_revoked| {
                let selected = ours.iter().filter(|one| one.revoked_ms.is_some() == is_revoked);
                selected.map(Credential::chain).collect::<HashSet<_>>()
            });
            for new in renewals {
                if revoked.contains(&new.chain()) && !valid.contains(&new.chain()) {
                    self.revoke(
                        &Credential { revoked_ms: Some(self.now_ms), ..new },
                        WITH_CHAIN,
                        branch,
                    )?;
                }
            }
        }
        Ok(())
    }

    /// Lists the valid certificates that the point has no record of, and records those it accepts.
    fn later_certificates(&mut self, branch: &Branch<'_>) -> Result<(), Fault> {
        let their_cas = ca::trusted(branch.state, &branch.cluster)?;
        for change in changes::<Credential>(self.point(), branch.state, Credential::PREFIX)? {
            let Added(new @ Credential { id: CredentialId::Certificate(_), revoked_ms: None, .. }) =
                change
            else {
                continue;
            };
            // Two incarnations can give the same number to different CAs.
            let is_accepted = match (issuer(&self.cas, &new), issuer(&their_cas, &new)) {
                (None, _) => Some(false),
                (Some(ours), Some(theirs)) => Some(ours == theirs),
                (Some(_), None) => (branch.descends() || generation(&new) == 0).then_some(true),
            };
            let (effect, detail) = match is_accepted {
                Some(true) => (Effect::Access, "issued after the point, and valid"),
                Some(false) => (Effect::Loss, LOST),
                None => (Effect::Access, "issued after the point, and may be valid: revoke it"),
            };
            self.carried.review.push(credential_item(&new, effect, detail, branch));
            if is_accepted == Some(true) {
                self.apply.save_credential(&new)?;
            }
        }
        Ok(())
    }

    fn revoke(
        &mut self,
        revoked: &Credential,
        detail: &str,
        branch: &Branch<'_>,
    ) -> Result<(), Fault> {
        self.apply.save_credential(revoked)?;
        let caller = revoked.details.as_ref().map(|details| &details.caller);
        self.note_revocation(credential_item(revoked, Effect::Access, detail, branch), caller)
    }

    fn access_keys(&mut self, branch: &Branch<'_>) -> Result<(), Fault> {
        for change in changes::<AccessKey>(self.point(), branch.state, AccessKey::PREFIX)? {
            let key = match change {
                Changed(old, new) if new.revoked_ms.is_some() => old,
                Removed(old) if branch.has_revoked(&old.id, old.created_ms)? => old,
                Added(_) | Changed(..) | Removed(_) => continue,
            };
            if key.revoked_ms.is_none() {
                let detail = format!("revoked (caller {})", key.caller);
                let item = Item::new("AccessKey", &key.id).with(Effect::Access, detail, branch);
                self.note_revocation(item, Some(&key.caller))?;
                self.apply.revoke_access_key(key, self.now_ms)?;
            }
        }
        Ok(())
    }

    fn client_keys(&mut self, branch: &Branch<'_>) -> Result<(), Fault> {
        for change in changes::<ClientKey>(self.point(), branch.state, ClientKey::PREFIX)? {
            if let Removed(key) = change
                && branch.has_revoked(&key.id, key.created_ms)?
            {
                key.revoke(self.apply.state)?;
                let detail = format!("removed (access point {})", key.access_point);
                let item = Item::new("client key", &key.id).with(Effect::Access, detail, branch);
                self.note_revocation(item, Some(&key.access_point))?;
            }
        }
        Ok(())
    }

    /// Deletes the login roles and secret ids that a branch deleted, and counts its uses of others.
    fn logins(&mut self, branch: &Branch<'_>) -> Result<(), Fault> {
        for change in changes::<LoginRole>(self.point(), branch.state, LoginRole::PREFIX)? {
            if let Removed(role) | Changed(role, _) = change
                && Stamp::Revoked.get(branch.state, &role.id)?.is_some()
            {
                self.apply.delete_role(&role)?;
                self.note_revocation(
                    role_item(&role).with(Effect::Access, "removed", branch),
                    Some(&role.settings.caller),
                )?;
            }
        }
        for change in changes::<SecretId>(self.point(), branch.state, SecretId::PREFIX)? {
            let (secret, theirs) = match change {
                Added(_) => continue,
                Removed(old) => (old, None),
                Changed(old, new) => (old, Some(new)),
            };
            match theirs.filter(|theirs| theirs.id == secret.id) {
                Some(SecretId { uses_left: Some(left), .. }) if Some(left) < secret.uses_left => {
                    self.apply.set_uses_left(&secret, left)?
                }
                // One that was used up and then removed has no stamp.
                None if secret.uses_left.is_some() && branch.once_had(secret.created_ms)
                    || Stamp::Revoked.get(branch.state, &secret.id)?.is_some() =>
                {
                    self.apply.revoke_secret_id(&secret)?;
                    self.carried.applied.push(secret_id_item(&secret).with(
                        Effect::Access,
                        "revoked",
                        branch,
                    ));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Removes each issuer that was last removed or given other keys. The new keys are not taken
    /// over, because they may be the reason for the restore.
    fn jwt_issuers(&mut self, branches: &[Branch<'_>]) -> Result<(), Fault> {
        let Some(mut stored) = JwtIssuers::load(self.point(), &())? else { return Ok(()) };
        for (name, issuer) in issuers(self.point())? {
            let setting = Setting(Stamp::JwtIssuer, &name);
            // Without stamps, the newest descendant decides.
            let last = setting.changed_last(self.point(), branches, |_, branch| {
                Ok(branch
                    .filter(|branch| branch.descends())
                    .map(|branch| branch.cluster.incarnation.get()))
            })?;
            let Some(branch) = last else { continue };
            setting.follow(self.apply.state, branch)?;
            let detail = match issuers(branch.state)?.get(&name).map(JwtIssuer::signer) {
                Some(signer) if signer == issuer.signer() => continue,
                Some(_) => "removed, because its keys were replaced: add it again",
                None => "removed",
            };
            self.note_revocation(
                Item::new(ISSUER, &name).with(Effect::Access, detail, branch),
                None,
            )?;
            stored.issuers.remove(&name);
            stored.revision = next_revision(stored.revision)?;
            stored.store(self.apply.state);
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

    /// Tells whether a caller who can manage access has a recorded certificate or token that is
    /// valid.
    fn has_working_admin(&self) -> Result<bool, Fault> {
        let mut pages = Pages::new(&[]);
        while let Some(page) = pages.read::<Binding>(self.point())? {
            for admin in page.iter().filter(|binding| binding.can_manage_access(None)) {
                let unexpired =
                    Credential::of_caller(self.point(), &admin.caller, self.now_ms, usize::MAX)?;
                if unexpired.iter().any(|credential| self.is_accepted(credential))
                    && !Offboarding::blocks(self.point(), &admin.caller)?
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn is_accepted(&self, credential: &Credential) -> bool {
        credential.revoked_ms.is_none()
            && (matches!(credential.id, CredentialId::Token(_))
                || issuer(&self.cas, credential).is_some())
    }
}

fn generation(certificate: &Credential) -> u32 {
    certificate.details.as_ref().and_then(|details| details.generation).unwrap_or(0)
}

fn issuer<'a>(cas: &'a [CaSet], certificate: &Credential) -> Option<&'a CaSet> {
    cas.iter().find(|set| set.generation == generation(certificate))
}

/// Tells whether a credential could work at the point without a record.
const fn works_without_record(credential: &Credential) -> bool {
    matches!(credential.id, CredentialId::Certificate(_))
}

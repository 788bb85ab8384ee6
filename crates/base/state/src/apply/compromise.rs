//! What a root key rotation does in addition after a compromise (ADR 64).
//!
//! All checks run when the ceremony is staged. The switch cannot be refused here, or whoever has
//! the old keys could block it by filling a quota.

use twinkeep_core::access::{Grant, Role, Scope};
use twinkeep_core::access_key::AccessKey;
use twinkeep_core::access_point::ClientKey;
use twinkeep_core::ca::{CaRecord, CaRefusal};
use twinkeep_core::clock::UnixMs;
use twinkeep_core::credential::{Credential, CredentialId, Details, JwtIssuers};
use twinkeep_core::id::{InstanceId, Revision};
use twinkeep_core::lifecycle::OpenImport;
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::Refusal;
use twinkeep_core::policy::{PolicyLocation, Target};
use twinkeep_core::record::index::Indexed as _;
use twinkeep_core::record::stamp::Stamp;
use twinkeep_core::record::{Binding, Pages, Record, RecordKind, SealedRecord};
use twinkeep_core::root::{Reset, RootRefusal, Staged};
use twinkeep_core::state::Fault;

use super::ca::are_ca_keys;
use super::policies::size;
use super::{Apply, Stop, next_revision, now_ms};

impl Apply<'_> {
    /// Checks a ceremony's CAs and certificate against its order, and reserves the CAs' generation.
    /// Writes only if it succeeds.
    pub(super) fn stage_reset(&mut self, staged: &Staged) -> Result<(), Stop> {
        let (admin, reset) = match (&staged.handout.order.compromised, &staged.reset) {
            (None, None) => return Ok(()),
            (Some(admin), Some(reset)) => (admin, reset),
            _ => return Err(Refusal::SealedElsewhere.into()),
        };
        // An attacker can create a token under any name, and could then cancel or restage.
        if staged.starter.key.is_none() {
            return Err(RootRefusal::NotYours.into());
        }
        let (generation, epoch) = (reset.cas.generation, staged.handout.keys.command_key.epoch);
        let is_as_ordered = reset.details.caller == admin.caller
            && reset.details.sha256.0 == admin.spki_sha256
            && are_ca_keys(&reset.keys, generation)
            && reset.keys.iter().all(|key| key.blob.epoch() == Some(epoch.get()));
        if !is_as_ordered {
            return Err(Refusal::SealedElsewhere.into());
        }
        let cas = self.next_ca_record(reset)?;
        if generation <= cas.last {
            return Err(Refusal::from(CaRefusal::GenerationUsed).into());
        }
        CaRecord { last: generation, ..cas }.store(self.state);
        Ok(())
    }

    /// Replaces the CAs' keys, and leaves one valid credential. The caller stores the new roots.
    pub(super) fn reset_trust(&mut self, reset: Reset) -> Result<(), Fault> {
        let cas = self.next_ca_record(&reset)?;
        CaRecord { issuing: reset.cas.generation, other: None, ..cas }.store(self.state);
        self.delete_sealed(RecordKind::AuthorityKey)?;
        reset.keys.iter().for_each(|key| key.store(self.state));

        let now = now_ms(self.state)?;
        self.revoke_all_credentials(now)?;
        self.revoke_all_access_keys(now)?;
        self.delete_all_logins()?;
        for key in ClientKey::stored(self.state, None)? {
            key.revoke(self.state)?;
        }
        if let Some(mut all) = JwtIssuers::load(self.state, &())? {
            for name in std::mem::take(&mut all.issuers).keys() {
                Stamp::JwtIssuer.set(self.state, name, self.signed_ms)?;
            }
            all.revision = next_revision(all.revision)?;
            all.store(self.state);
        }
        self.delete_rows(OpenImport::TABLE, OpenImport::PREFIX)?;

        self.restore_admin(&reset.details.caller)?;
        self.replace_credential(CredentialId::Certificate(reset.serial), reset.details)
    }

    /// Returns the record of the CAs at its next revision.
    fn next_ca_record(&self, reset: &Reset) -> Result<CaRecord, Fault> {
        Ok(match CaRecord::load(self.state, &())? {
            Some(record) => CaRecord { revision: next_revision(record.revision)?, ..record },
            None => CaRecord {
                issuing: 0,
                other: None,
                last: 0,
                first_created_ms: reset.first_created_ms,
                revision: Revision::FIRST,
            },
        })
    }

    fn revoke_all_credentials(&mut self, now: UnixMs) -> Result<(), Fault> {
        let mut pages = Pages::new(Credential::PREFIX);
        while let Some(page) = pages.read::<Credential>(self.state)? {
            for credential in page.into_iter().filter(|one| one.revoked_ms.is_none()) {
                credential.set_live(self.state, false)?;
                Credential { revoked_ms: Some(now), ..credential }.store(self.state);
            }
        }
        Ok(())
    }

    fn revoke_all_access_keys(&mut self, now: UnixMs) -> Result<(), Fault> {
        for key in AccessKey::stored(self.state)? {
            if key.revoked_ms.is_none() {
                self.revoke_access_key(key, now)?;
            }
        }
        Ok(())
    }

    pub(super) fn revoke_access_key(&mut self, key: AccessKey, now: UnixMs) -> Result<(), Fault> {
        let secret = SealedRecord::row(&AccessKey::secret_id(&key.id));
        self.state.delete(SealedRecord::TABLE, &secret);
        AccessKey { revoked_ms: Some(now), ..key }.save(self.state)
    }

    /// Overwrites any record of the id: the serial number is known from staging, so an attacker may
    /// have revoked it in advance.
    pub(super) fn replace_credential(
        &mut self,
        id: CredentialId,
        details: Details,
    ) -> Result<(), Fault> {
        if let Some(row) = Credential::load(self.state, &id)?.and_then(|old| old.index_row()) {
            self.state.delete(Credential::TABLE, &row);
        }
        self.save_credential(&Credential { id, details: Some(details), revoked_ms: None })
    }

    /// Grants the cluster-wide admin role, and deletes the cluster-wide policies that could deny
    /// it.
    pub(super) fn restore_admin(&mut self, caller: &CallerName) -> Result<(), Fault> {
        self.end_offboarding(caller)?;
        let scope = InstanceId::CLUSTER;
        let old = Binding::load(self.state, caller)?;
        let found = old.as_ref().map(|binding| binding.revision);
        let mut binding = old.unwrap_or_else(|| Binding::empty(caller.clone()));
        for attached in std::mem::take(&mut binding.attached.policies) {
            if attached.scope == scope {
                let target = Target::Caller(caller.clone(), attached.name);
                let place = PolicyLocation { scope, target };
                self.index_policy(&place, Some(size(&attached.policy)), None)?;
            } else {
                binding.attached.policies.push(attached);
            }
        }
        binding.grants.push(Grant { role: Role::Admin, scope: Scope::Cluster });
        binding.grants.sort_unstable();
        binding.grants.dedup();
        self.count_change(&mut binding, &[scope].into())?;
        self.save_binding(&mut binding, found, None)
    }
}

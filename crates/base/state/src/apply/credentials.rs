//! Records and revokes certificates and tokens, and sets JWT issuers.

use twinkeep_core::clock::UnixMs;
use twinkeep_core::credential::{
    Credential, CredentialChange, CredentialId, CredentialRefusal, CredentialSweep, Details,
    JwtIssuer, JwtIssuers, Serial,
};
use twinkeep_core::groups;
use twinkeep_core::id::Revision;
use twinkeep_core::name::{CallerName, IssuerName};
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::stamp::Stamp;
use twinkeep_core::record::{Record, rules};
use twinkeep_core::state::Fault;

use super::{Apply, Stop, next_revision, now_ms};

/// Most expired records that one new credential removes.
const PRUNED_MAX: usize = 16;
/// Most credentials that one clock tick examines.
const SWEPT_MAX: usize = 64;

impl Apply<'_> {
    pub(super) fn credential(
        &mut self,
        change: CredentialChange,
        actor: Option<CallerName>,
    ) -> Result<Applied, Stop> {
        let changed = match change {
            CredentialChange::Add(id, details) => {
                self.check_not_offboarded(&details.caller)?;
                if matches!(id, CredentialId::Token(_)) {
                    self.check_credential_room(&details.caller)?;
                }
                self.follow_credential(&details.caller)?;
                vec![self.add_credential(id, details)?]
            }
            CredentialChange::Renew { new, old } => vec![self.renew(new, old)?],
            CredentialChange::Revoke { id, details, whole_chain } => {
                self.revoke(id, details, whole_chain)?
            }
            CredentialChange::SetIssuer(name, issuer, expected) => {
                return self.set_issuer(name, issuer, expected);
            }
            CredentialChange::Offboard(name, subject, aliases) => {
                return self.offboard(name, subject, aliases, actor);
            }
            CredentialChange::Reinstate(name, at_ms) => return self.reinstate(&name, at_ms),
            CredentialChange::RevokeEach(all) => return self.revoke_each(&all),
        };
        Ok(Applied::Credentials(changed))
    }

    /// A record that exists stays as it is, so a replay undoes no revocation.
    fn add_credential(&mut self, id: CredentialId, details: Details) -> Result<Credential, Fault> {
        if let Some(known) = Credential::load(self.state, &id)? {
            return Ok(known);
        }
        let now = now_ms(self.state)?;
        for old in Credential::of_caller(self.state, &details.caller, 0, PRUNED_MAX)? {
            self.prune_credential(&old, now)?;
        }
        let new = Credential { id, details: Some(details), revoked_ms: None };
        self.save_credential(&new)?;
        Ok(new)
    }

    /// Removes a credential if it has been expired for long enough.
    fn prune_credential(&mut self, old: &Credential, now: UnixMs) -> Result<(), Fault> {
        let before_ms = now.saturating_sub(Credential::EXPIRED_KEPT_MS);
        let is_due = old.details.as_ref().is_some_and(|old| old.expires_ms < before_ms);
        if let Some(row) = old.index_row().filter(|_| is_due) {
            self.state.delete(Credential::TABLE, &row);
            old.set_live(self.state, false)?;
            // A certificate's record stays: it leads to its renewals, and keeps it revoked if the
            // clock is wrong.
            if matches!(old.id, CredentialId::Token(_)) {
                self.state.delete(Credential::TABLE, &old.own_row());
                old.unindex(self.state)?;
            }
        }
        Ok(())
    }

    /// Prunes the next page of all credentials on a clock tick, for callers that get no new one.
    pub(super) fn sweep_credentials(
        &mut self,
        now: UnixMs,
        has_stepped: bool,
    ) -> Result<(), Fault> {
        let before = CredentialSweep::load(self.state, &())?.unwrap_or_default();
        let mut sweep = before.clone();
        // A clock that jumped may be wrong, and valid tokens must survive until it is set back.
        if has_stepped {
            sweep.stepped_ms = now;
        } else if now.abs_diff(sweep.stepped_ms) >= Credential::EXPIRED_KEPT_MS {
            self.sweep_logins(now)?;
            let (table, prefix) = (Credential::TABLE, Credential::INDEX_PREFIX);
            let rows = self.state.scan(table, prefix, &sweep.next, SWEPT_MAX + 1)?;
            sweep.next = rows.get(SWEPT_MAX).map(|(key, _)| key.clone()).unwrap_or_default();
            for (_, row) in rows.iter().take(SWEPT_MAX) {
                for old in Credential::list(self.state, row, &[], 1)? {
                    self.prune_credential(&old, now)?;
                }
            }
        }
        if sweep != before {
            sweep.store(self.state);
        }
        Ok(())
    }

    /// Stores a credential and updates its indexes.
    pub(super) fn save_credential(&mut self, credential: &Credential) -> Result<(), Fault> {
        if let Some(old) = Credential::load(self.state, &credential.id)?
            && old.details != credential.details
        {
            old.unindex(self.state)?;
        }
        credential.store(self.state);
        if let Some(row) = credential.index_row() {
            self.state.put(Credential::TABLE, &row, credential.own_row());
        }
        if rules(self.state)?.has_bounded_state() {
            credential.index(self.state)?;
        }
        Ok(())
    }

    fn check_credential_room(&self, caller: &CallerName) -> Result<(), Stop> {
        if !Credential::has_room(&*self.state, caller, now_ms(self.state)?)? {
            let what = "valid certificates and tokens of one caller; revoke some, or wait until \
                        they expire";
            return Err(Refusal::limit(what, Credential::PER_CALLER_MAX as u64).into());
        }
        Ok(())
    }

    fn renew(
        &mut self,
        (serial, details): (Serial, Details),
        old: (Serial, Details),
    ) -> Result<Credential, Stop> {
        self.check_not_offboarded(&details.caller)?;
        let old_id = CredentialId::Certificate(old.0);
        if let Some(known) = Credential::load(self.state, &old_id)? {
            if known.revoked_ms.is_some() {
                return Err(Refusal::from(CredentialRefusal::Revoked(old.0)).into());
            }
            if known.details.is_some_and(|details| details.is_final) {
                return Err(Refusal::from(CredentialRefusal::NotRenewable(old.0)).into());
            }
        }
        self.check_credential_room(&details.caller)?;
        let since_ms = now_ms(self.state)?.saturating_sub(Credential::EXPIRED_KEPT_MS);
        if Credential::of_caller(self.state, &details.caller, since_ms, Credential::RECENT_MAX)?
            .len()
            == Credential::RECENT_MAX
        {
            return Err(Refusal::limit(
                "credentials of one caller that were valid in the last 7 days; renew less often",
                Credential::RECENT_MAX as u64,
            )
            .into());
        }
        let first = self
            .add_credential(old_id, old.1)?
            .details
            .and_then(|old| old.renewal_of)
            .unwrap_or(old.0);
        Ok(self.add_credential(
            CredentialId::Certificate(serial),
            Details { renewal_of: Some(first), ..details },
        )?)
    }

    /// Returns the named credential first.
    pub(super) fn revoke(
        &mut self,
        id: CredentialId,
        details: Option<Details>,
        whole_chain: bool,
    ) -> Result<Vec<Credential>, Stop> {
        let named = match (Credential::load(self.state, &id)?, id) {
            (Some(known), _) => Credential { details: known.details.or(details), ..known },
            (None, CredentialId::Certificate(_)) => Credential { id, details, revoked_ms: None },
            (None, CredentialId::Token(id)) => {
                return Err(Refusal::from(CredentialRefusal::NoToken(id)).into());
            }
        };
        let mut revoked = match named.details.as_ref().filter(|_| whole_chain) {
            Some(details) => Credential::of_caller(self.state, &details.caller, 0, usize::MAX)?,
            None => Vec::new(),
        };
        revoked.retain(|other| other.id != id && other.chain() == named.chain());
        revoked.insert(0, named);
        let now = now_ms(self.state)?;
        for credential in &mut revoked {
            credential.revoked_ms.get_or_insert(now);
            self.save_credential(credential)?;
        }
        Ok(revoked)
    }

    fn set_issuer(
        &mut self,
        name: IssuerName,
        issuer: Option<JwtIssuer>,
        expected: Option<Revision>,
    ) -> Result<Applied, Stop> {
        let before = JwtIssuers::load(self.state, &())?;
        let found = before.as_ref().map(|all| all.revision);
        if found != expected {
            return Err(Refusal::RevisionMismatch { expected, found }.into());
        }
        let revision = found.map_or(Ok(Revision::FIRST), next_revision)?;
        let mut issuers = before.map(|all| all.issuers).unwrap_or_default();
        let mut both = issuers.get(&name).map(|(old, _)| old).into_iter().chain(&issuer);
        let has_groups = both.any(|one| one.groups_claim.is_some());
        let signer = issuers.get(&name).map(|(old, _)| old.signer());
        let has_other_signer = signer != issuer.as_ref().map(JwtIssuer::signer);
        let has_other_trust =
            issuers.get(&name).map(|(old, _)| old.trust()) != issuer.as_ref().map(JwtIssuer::trust);
        match issuer {
            Some(issuer) => drop(issuers.insert(name.clone(), (issuer, revision))),
            None => drop(
                issuers
                    .remove(&name)
                    .ok_or(Refusal::from(CredentialRefusal::NoIssuer(name.clone())))?,
            ),
        }
        if issuers.len() > JwtIssuers::MAX {
            return Err(Refusal::limit("JWT issuers in a cluster", JwtIssuers::MAX as u64).into());
        }
        JwtIssuers { issuers, revision }.store(self.state);
        if has_groups {
            groups::note_change(self.state)?;
        }
        if has_other_trust {
            Stamp::JwtTrust.set(self.state, &name, self.signed_ms)?;
        }
        if has_other_signer {
            Stamp::JwtIssuer.set(self.state, &name, self.signed_ms)?;
        }
        Ok(Applied::Cluster)
    }
}

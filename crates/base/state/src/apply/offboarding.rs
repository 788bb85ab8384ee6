//! Offboards and reinstates callers, and revokes the credentials that they hold or have issued.

use twinkeep_core::access_key::AccessKey;
use twinkeep_core::access_point::ClientKey;
use twinkeep_core::clock::UnixMs;
use twinkeep_core::credential::{
    AnyCredential, Credential, CredentialRefusal, JwtIssuer, JwtIssuers, Link, Offboarding,
};
use twinkeep_core::login::SecretId;
use twinkeep_core::name::{CallerName, IssuerName};
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::record::stamp::Stamp;
use twinkeep_core::record::{Binding, Record as _};
use twinkeep_core::state::Fault;

use super::{Apply, Stop, now_ms};

impl Apply<'_> {
    pub(super) fn offboard(
        &mut self,
        name: CallerName,
        subject: Option<(IssuerName, String)>,
        aliases: Vec<CallerName>,
        actor: Option<CallerName>,
    ) -> Result<Applied, Stop> {
        let by = actor.ok_or(Refusal::NoActor)?;
        if self.are_last_admins(&Vec::from_iter(aliases.iter().chain([&name])))? {
            return Err(Refusal::LastAdmin.into());
        }
        let new =
            Offboarding { name, subject, by, at_ms: 0, reinstated_ms: None, link: Link::None };
        let old = Offboarding::load(self.state, &new.name)?;
        let record = match old.filter(|old| old.reinstated_ms.is_none()) {
            // Named by itself, a subject no longer follows its caller's reinstatement.
            Some(old) if new.subject.is_some() && old.subject.is_none() => {
                let record = Offboarding { subject: new.subject, link: Link::None, ..old };
                record.save(self.state)?;
                record
            }
            Some(old) => old,
            None => {
                self.end_anonymous_tokens(&new)?;
                self.begin_offboarding(new.clone())?;
                new
            }
        };
        // A repetition adds the names that have become known since.
        for name in aliases {
            if !Offboarding::blocks(self.state, &name)? {
                let link = Link::PartOf(record.origin().clone());
                let part = Offboarding { name, subject: None, link, ..record.clone() };
                self.end_anonymous_tokens(&part)?;
                self.begin_offboarding(part)?;
            }
        }
        Ok(Applied::Cluster)
    }

    /// Tells whether someone can manage access now, and nobody could without these callers.
    fn are_last_admins(&self, leavers: &[&CallerName]) -> Result<bool, Fault> {
        let mut has_admin = false;
        for binding in Binding::all(&*self.state)? {
            if binding.can_manage_access(None)
                && !Offboarding::blocks(&*self.state, &binding.caller)?
            {
                if !leavers.contains(&&binding.caller) {
                    return Ok(false);
                }
                has_admin = true;
            }
        }
        Ok(has_admin)
    }

    fn begin_offboarding(&mut self, record: Offboarding) -> Result<(), Fault> {
        let old = Offboarding::load(self.state, &record.name)?;
        let at_ms = self.signed_ms.max(old.map_or(0, |old| old.changed_ms().saturating_add(1)));
        Offboarding { at_ms, ..record }.save(self.state)
    }

    /// A login token of release 0.5.0, or from before a change of the rules, may lack this name.
    /// All of those end at the issuers that may have signed this person's JWTs.
    fn end_anonymous_tokens(&mut self, record: &Offboarding) -> Result<(), Fault> {
        let Some(JwtIssuers { issuers, .. }) = JwtIssuers::load(self.state, &())? else {
            return Ok(());
        };
        let knows = |name: &IssuerName, issuer: &JwtIssuer| match &record.subject {
            Some((named, _)) => named == name,
            None => issuer.can_name(&record.name),
        };
        let known = issuers.iter().filter(|(name, (issuer, _))| knows(name, issuer));
        let own: Vec<_> = known.map(|(_, (issuer, _))| issuer).collect();
        for (name, (issuer, _)) in &issuers {
            if own.iter().any(|one| one.has_provider_of(issuer)) {
                Stamp::Offboarded.set(self.state, name, self.signed_ms)?;
            }
        }
        Ok(())
    }

    pub(super) fn reinstate(&mut self, name: &CallerName, at_ms: UnixMs) -> Result<Applied, Stop> {
        if Offboarding::load(self.state, name)?.is_none_or(|record| record.at_ms != at_ms) {
            return Err(Refusal::RevisionMismatch { expected: None, found: None }.into());
        }
        for record in Offboarding::of_person(&*self.state, name)? {
            self.end_offboarding(&record.name)?;
        }
        Ok(Applied::Cluster)
    }

    /// Reinstates one name, without the person's other names.
    pub(super) fn end_offboarding(&mut self, name: &CallerName) -> Result<(), Fault> {
        let record = Offboarding::load(self.state, name)?;
        let Some(record) = record.filter(|it| it.reinstated_ms.is_none()) else { return Ok(()) };
        let reinstated_ms = Some(self.signed_ms.max(record.at_ms.saturating_add(1)));
        Offboarding { reinstated_ms, ..record }.save(self.state)
    }

    pub(super) fn check_not_offboarded(&self, caller: &CallerName) -> Result<(), Stop> {
        if Offboarding::blocks(self.state, caller)? {
            return Err(Refusal::from(CredentialRefusal::Offboarded(caller.clone())).into());
        }
        Ok(())
    }

    pub(super) fn revoke_each(&mut self, all: &[AnyCredential]) -> Result<Applied, Stop> {
        let now = now_ms(self.state)?;
        for credential in all {
            match credential {
                AnyCredential::Recorded(id) => {
                    if Credential::load(self.state, id)?.is_some() {
                        self.revoke(*id, None, true)?;
                    }
                }
                AnyCredential::AccessKey(id) => {
                    let key = AccessKey::load(self.state, id)?;
                    if let Some(key) = key.filter(|key| key.revoked_ms.is_none()) {
                        self.revoke_access_key(key, now)?;
                    }
                }
                AnyCredential::ClientKey(id) => {
                    if let Some(key) = ClientKey::load(self.state, id)? {
                        key.revoke(self.state)?;
                    }
                }
                AnyCredential::SecretId(key) => {
                    if let Some(secret) = SecretId::load(self.state, key)? {
                        self.revoke_secret_id(&secret)?;
                    }
                }
            }
        }
        Ok(Applied::Cluster)
    }
}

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
use twinkeep_core::people::Person;
use twinkeep_core::record::stamp::Stamp;
use twinkeep_core::record::{Binding, Record as _};
use twinkeep_core::state::Fault;

use super::{Apply, Stop, now_ms};

impl Apply<'_> {
    pub(super) fn offboard(
        &mut self,
        name: CallerName,
        subject: Option<(IssuerName, String)>,
        actor: Option<CallerName>,
    ) -> Result<Applied, Stop> {
        let by = actor.ok_or(Refusal::NoActor)?;
        if let Some(old) = Offboarding::load(self.state, &name)?
            && old.reinstated_ms.is_none()
        {
            // Named by itself, a subject no longer follows its caller's reinstatement.
            if subject.is_some() && old.subject.is_none() {
                Offboarding { subject, link: Link::None, ..old }.save(self.state)?;
            }
            return Ok(Applied::Cluster);
        }
        let binding = Binding::load(self.state, &name)?;
        if self.locks_out(binding.as_ref(), &Binding::empty(name.clone()))? {
            return Err(Refusal::LastAdmin.into());
        }
        let mut record =
            Offboarding { name, subject, by, at_ms: 0, reinstated_ms: None, link: Link::None };
        if let Some(other) = Person::load(self.state, &record.name)?.and_then(|it| it.subject_name)
            && !Offboarding::blocks(self.state, &other)?
        {
            let link = Link::Caller(record.name.clone());
            self.begin_offboarding(Offboarding { name: other.clone(), link, ..record.clone() })?;
            record.link = Link::Subject(other);
        }
        self.end_anonymous_tokens(&record)?;
        self.begin_offboarding(record)?;
        Ok(Applied::Cluster)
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
        let own = issuers.iter().filter(|(name, (issuer, _))| knows(name, issuer));
        let signers: Vec<_> = own.map(|(_, (issuer, _))| issuer.signer()).collect();
        for (name, (issuer, _)) in &issuers {
            if signers.contains(&issuer.signer()) {
                Stamp::Offboarded.set(self.state, name, self.signed_ms)?;
            }
        }
        Ok(())
    }

    pub(super) fn reinstate(&mut self, name: &CallerName, at_ms: UnixMs) -> Result<Applied, Stop> {
        if Offboarding::load(self.state, name)?.is_none_or(|record| record.at_ms != at_ms) {
            return Err(Refusal::RevisionMismatch { expected: None, found: None }.into());
        }
        self.end_offboarding(name)?;
        Ok(Applied::Cluster)
    }

    pub(super) fn end_offboarding(&mut self, name: &CallerName) -> Result<(), Fault> {
        match Offboarding::load(self.state, name)? {
            Some(record) if record.reinstated_ms.is_none() => {
                let reinstated_ms = Some(self.signed_ms.max(record.at_ms.saturating_add(1)));
                if let Link::Subject(other) = &record.link
                    && Offboarding::load(self.state, other)?
                        .is_some_and(|it| it.link == Link::Caller(name.clone()))
                {
                    self.end_offboarding(other)?;
                }
                Offboarding { reinstated_ms, ..record }.save(self.state)
            }
            _ => Ok(()),
        }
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

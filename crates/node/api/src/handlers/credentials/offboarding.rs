//! OffboardCaller, ReinstateCaller and ListOffboardings (ADR 129).

use twinkeep_core::credential::{
    AnyCredential, CredentialChange, CredentialId, CredentialRefusal, JwtIssuers, Offboarding,
};
use twinkeep_core::login::{Source, Via};
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::Refusal;
use twinkeep_core::people::Person;
use twinkeep_core::record::{Binding, Record as _};
use twinkeep_core::state::Read;
use twinkeep_pipeline::change::Effect;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::jwt::{Aliases, SUBJECT_CHARS_MAX, subject_name};
use twinkeep_pipeline::state::page::{self, Row};
use twinkeep_pipeline::{AdmittedCall, Handle, Proof, operation as op};
use twinkeep_proto::v1;

use super::Credentials;
use super::aliases::Subject;
use super::issued::{Found, credentials_of};
use crate::handlers::convert::durability;

/// Most issued credentials that a response lists.
const LISTED_MAX: usize = 1000;
/// Most credentials that one command revokes.
const REVOKED_MAX: usize = 64;

enum Leaver {
    Caller(CallerName),
    Subject(Subject),
}

fn leaver(who: Option<&v1::Leaver>) -> Result<Leaver, CallError> {
    let hint = "give a caller, or an issuer and a subject";
    let who = who.ok_or(Invalid::Missing { field: "who", hint })?;
    match [&who.caller, &who.issuer, &who.subject].map(String::is_empty) {
        [false, true, true] => Ok(Leaver::Caller(field::parse("caller", &who.caller)?)),
        [true, false, false] => {
            let characters = who.subject.chars().count();
            check("subject", characters, SUBJECT_CHARS_MAX, "give its first 1,024 characters")?;
            Ok(Leaver::Subject((field::parse("issuer", &who.issuer)?, who.subject.clone())))
        }
        _ => Err(Invalid::Text { field: "who", problem: hint.to_owned() }.into()),
    }
}

impl Leaver {
    const fn subject(&self) -> Option<&Subject> {
        if let Self::Subject(subject) = self { Some(subject) } else { None }
    }

    /// Returns the name under which it is offboarded now.
    fn name(&self, state: &dyn Read) -> Result<CallerName, CallError> {
        let (name, subject) = match self {
            Self::Caller(caller) => return Ok(caller.clone()),
            Self::Subject(subject) => subject,
        };
        let issuer = JwtIssuers::load(state, &())?.and_then(|mut all| all.issuers.remove(name));
        let missing = || Refusal::from(CredentialRefusal::NoIssuer(name.clone()));
        Ok(subject_name(name, &issuer.ok_or_else(missing)?.0, subject))
    }

    /// Returns its record. That of a subject may have outlived the issuer, or the issuer's `iss`.
    fn record(&self, state: &dyn Read) -> Result<Offboarding, CallError> {
        if let Self::Subject(subject) = self {
            let all = Offboarding::list(state, Offboarding::PREFIX, &[], usize::MAX)?;
            let own = all.into_iter().filter(|one| one.subject.as_ref() == Some(subject));
            if let Some(record) = own.min_by_key(|one| one.reinstated_ms) {
                return Ok(record);
            }
        }
        let name = self.name(state)?;
        let who = if self.subject().is_some() { "that subject".into() } else { name.to_string() };
        let missing = Refusal::from(CredentialRefusal::NotOffboarded(who));
        Ok(Offboarding::load(state, &name)?.ok_or(missing)?)
    }
}

fn shown(record: &Offboarding) -> v1::Offboarding {
    let who = match record.subject.clone() {
        Some((issuer, subject)) => {
            v1::Leaver { caller: String::new(), issuer: issuer.to_string(), subject }
        }
        None => v1::Leaver { caller: record.name.to_string(), ..Default::default() },
    };
    v1::Offboarding {
        who: Some(who),
        offboarded_by: record.by.to_string(),
        offboarded_unix_ms: record.at_ms,
    }
}

/// Returns the stored credential that a call depends on.
fn stored_credential(call: &AdmittedCall) -> Option<AnyCredential> {
    Some(match call.credential().0 {
        Proof::Certificate(serial, ..) => {
            AnyCredential::Recorded(CredentialId::Certificate(*serial))
        }
        Proof::Token(token) => AnyCredential::Recorded(token.id),
        Proof::AccessKey(id) => AnyCredential::AccessKey(id.clone()),
        Proof::ClientKey(key) => AnyCredential::ClientKey(key.record.id),
        Proof::ShortLived(token) => match &token.claims.source {
            Source::Token { id, .. } => AnyCredential::Recorded(CredentialId::Token(*id)),
            Source::Role { key, via: Via::Secret(accessor, _), .. } => {
                AnyCredential::SecretId((key.clone(), *accessor))
            }
            Source::Role { via: Via::AccessKey(id), .. } => AnyCredential::AccessKey(id.clone()),
            Source::Role { via: Via::Jwt(..), .. } | Source::Jwt { .. } => return None,
        },
        Proof::Jwt(..) => return None,
    })
}

impl Credentials {
    /// Refuses a name that may be mistyped or may not reach all of the person's JWTs, and a call
    /// that would block itself.
    async fn check_leaver(
        &self,
        call: &AdmittedCall,
        request: &v1::OffboardCallerRequest,
        (name, subject): (&CallerName, Option<&Subject>),
        aliases: &Aliases,
    ) -> Result<(), CallError> {
        if aliases.callers.is_empty() && request.revoke_issued {
            let hint = "no caller of this subject is known, and credentials name the caller that \
                        issued them, so offboard that caller";
            return Err(Invalid::Both { one: "subject", other: "revoke_issued", hint }.into());
        }
        let (control, now_ms) = (self.changes.control(), self.ports.clock.unix_ms());
        let (own, issued) = credentials_of(control, &aliases.callers, now_ms).await?;
        let (used, mut revoked) = (stored_credential(call), Vec::from_iter(&own));
        revoked.extend(issued.iter().filter(|_| request.revoke_issued));
        if aliases.callers.union(&aliases.subjects).any(|name| call.is_known_as(name))
            || revoked.iter().any(|one| Some(&one.id) == used.as_ref())
        {
            return Err(CallError::OwnLockout(
                "it would block or revoke the credential of this call; ask another admin, or \
                 issue yourself a new credential first",
            ));
        }
        let accepts_unknown = request.unknown || Offboarding::blocks(&*control.view(), name)?;
        self.check_reach((name, subject), aliases, accepts_unknown).await?;
        let view = control.view();
        let is_known = request.unknown
            || subject.is_some()
            || !(own.is_empty() && issued.is_empty())
            || Offboarding::load(&*view, name)?.is_some()
            || Binding::load(&*view, name)?.is_some()
            || Person::load(&*view, name)?.is_some();
        if !is_known {
            return Err(Refusal::from(CredentialRefusal::UnknownCaller(name.clone())).into());
        }
        Ok(())
    }
}

impl Handle<op::OffboardCaller> for Credentials {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::OffboardCallerRequest,
    ) -> Result<v1::OffboardCallerResponse, CallError> {
        call.on_cluster()?;
        let leaver = leaver(request.who.as_ref())?;
        self.changes.still_allowed(call).await?;
        let name = leaver.name(&*self.changes.control().view())?;
        let subject = leaver.subject();
        let aliases = Box::pin(self.aliases(&name, subject)).await?;
        Box::pin(self.check_leaver(call, request, (&name, subject), &aliases)).await?;
        let mut others = Vec::from_iter(aliases.callers.union(&aliases.subjects).cloned());
        others.retain(|other| *other != name);
        let command = CredentialChange::Offboard(name.clone(), subject.cloned(), others).into();
        let (_, mut reached) = self.changes.propose(call, None, command).await?.applied()?;
        // Only once no node lets the caller issue more.
        let mut effect = self.changes.everywhere_for_all_keys(call, reached).await?;
        let (control, now_ms) = (self.changes.control(), self.ports.clock.unix_ms());
        control.wait_applied(reached.index, call.deadline()).await?;
        let (own, issued) = Box::pin(credentials_of(control, &aliases.callers, now_ms)).await?;

        let revoked_issued = if request.revoke_issued { issued.len() } else { 0 };
        let ids = own.iter().chain(&issued[..revoked_issued]).map(|found| found.id.clone());
        for ids in Vec::from_iter(ids).chunks(REVOKED_MAX) {
            let command = CredentialChange::RevokeEach(ids.to_vec()).into();
            (_, reached) = self.changes.propose(call, None, command).await?.applied()?;
        }
        if own.len() + revoked_issued > 0 {
            effect = self.changes.everywhere_for_all_keys(call, reached).await?;
        }
        let Effect { effective_everywhere, pending_in } = effect;
        let listed = |found: &Found| v1::IssuedCredential {
            revoked: request.revoke_issued,
            ..found.shown.clone()
        };
        Ok(v1::OffboardCallerResponse {
            offboarding: Offboarding::load(&*control.view(), &name)?.as_ref().map(shown),
            revoked_own: own.len() as u64,
            issued: issued.iter().take(LISTED_MAX).map(listed).collect(),
            issued_total: issued.len() as u64,
            revoked_issued: revoked_issued as u64,
            effective_everywhere,
            pending_in,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::ReinstateCaller> for Credentials {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ReinstateCallerRequest,
    ) -> Result<v1::ReinstateCallerResponse, CallError> {
        call.on_cluster()?;
        let leaver = leaver(request.who.as_ref())?;
        let command = || {
            let record = leaver.record(&*self.changes.control().view())?;
            Ok(CredentialChange::Reinstate(record.name, record.at_ms).into())
        };
        let (_, reached) = self.changes.propose_on_latest(call, None, &command).await?;
        Ok(v1::ReinstateCallerResponse {
            pending_node_ids: self.changes.visible(call, reached).await?,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::ListOffboardings> for Credentials {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ListOffboardingsRequest,
    ) -> Result<v1::ListOffboardingsResponse, CallError> {
        let size = field::page_size(request.page_size)?;
        let after = field::optional("page_token", &request.page_token)?;
        call.on_cluster()?;
        let row = |record: &Offboarding| {
            let is_listed = record.reinstated_ms.is_none() && record.is_listed();
            let current = is_listed.then(|| shown(record));
            (record.name.clone(), current.map_or(Row::Excluded, Row::Shown))
        };
        let chunk = |after: Option<CallerName>, limit: usize| -> Result<Vec<_>, CallError> {
            let (view, prefix) = (self.changes.control().view(), Offboarding::PREFIX);
            let records = page::records_after(&*view, prefix, after.as_ref(), limit)?;
            Ok(records.iter().map(row).collect())
        };
        let page = page::scan(after, size, None, prost::Message::encoded_len, chunk).await?;
        Ok(v1::ListOffboardingsResponse {
            offboardings: page.shown,
            next_page_token: page.next_token,
            state_index: 0,
        })
    }
}

//! OffboardCaller, ReinstateCaller and ListOffboardings (ADR 129).

use twinkeep_core::credential::{
    AnyCredential, CredentialChange, CredentialId, CredentialRefusal, JwtIssuers, Link, Offboarding,
};
use twinkeep_core::login::{Source, Via};
use twinkeep_core::name::{CallerName, IssuerName};
use twinkeep_core::outcome::Refusal;
use twinkeep_core::people::Person;
use twinkeep_core::record::{Binding, Record as _};
use twinkeep_pipeline::change::Effect;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::jwt::{SUBJECT_CHARS_MAX, subject_name};
use twinkeep_pipeline::state::page::{self, Row};
use twinkeep_pipeline::{AdmittedCall, Handle, Proof, operation as op};
use twinkeep_proto::v1;

use super::Credentials;
use super::issued::{Found, credentials_of};
use crate::handlers::convert::durability;

/// Most issued credentials that a response lists.
const LISTED_MAX: usize = 1000;
/// Most credentials that one command revokes.
const REVOKED_MAX: usize = 64;

type Subject = (IssuerName, String);

fn leaver(who: Option<&v1::Leaver>) -> Result<(CallerName, Option<Subject>), CallError> {
    let hint = "give a caller, or an issuer and a subject";
    let who = who.ok_or(Invalid::Missing { field: "who", hint })?;
    match [&who.caller, &who.issuer, &who.subject].map(String::is_empty) {
        [false, true, true] => Ok((field::parse("caller", &who.caller)?, None)),
        [true, false, false] => {
            let characters = who.subject.chars().count();
            check("subject", characters, SUBJECT_CHARS_MAX, "give its first 1,024 characters")?;
            let issuer = field::parse("issuer", &who.issuer)?;
            Ok((subject_name(&issuer, &who.subject), Some((issuer, who.subject.clone()))))
        }
        _ => Err(Invalid::Text { field: "who", problem: hint.to_owned() }.into()),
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
    /// Refuses a name that may be mistyped, and a call that would block itself.
    async fn check_leaver(
        &self,
        call: &AdmittedCall,
        request: &v1::OffboardCallerRequest,
        (name, subject): (&CallerName, Option<&Subject>),
    ) -> Result<(), CallError> {
        self.changes.still_allowed(call).await?;
        let (control, now_ms) = (self.changes.control(), self.ports.clock.unix_ms());
        let (own, issued) = credentials_of(control, name, now_ms).await?;
        let (used, mut revoked) = (stored_credential(call), Vec::from_iter(&own));
        revoked.extend(issued.iter().filter(|_| request.revoke_issued));
        if call.is_known_as(name) || revoked.iter().any(|one| Some(&one.id) == used.as_ref()) {
            return Err(CallError::OwnLockout(
                "it would block or revoke the credential of this call; ask another admin, or \
                 issue yourself a new credential first",
            ));
        }
        let view = control.view();
        let refusal = match subject {
            _ if Offboarding::load(&*view, name)?.is_some() => return Ok(()),
            Some((issuer, _)) => {
                let all = JwtIssuers::load(&*view, &())?;
                let exists = all.is_some_and(|all| all.issuers.contains_key(issuer));
                (!exists).then(|| CredentialRefusal::NoIssuer(issuer.clone()))
            }
            None => {
                let is_known = request.unknown
                    || !(own.is_empty() && issued.is_empty())
                    || Binding::load(&*view, name)?.is_some()
                    || Person::load(&*view, name)?.is_some();
                (!is_known).then(|| CredentialRefusal::UnknownCaller(name.clone()))
            }
        };
        refusal.map_or(Ok(()), |refusal| Err(Refusal::from(refusal).into()))
    }
}

impl Handle<op::OffboardCaller> for Credentials {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::OffboardCallerRequest,
    ) -> Result<v1::OffboardCallerResponse, CallError> {
        call.on_cluster()?;
        let (name, subject) = leaver(request.who.as_ref())?;
        if subject.is_some() && request.revoke_issued {
            let hint = "credentials name the caller that issued them, so offboard that caller";
            return Err(Invalid::Both { one: "subject", other: "revoke_issued", hint }.into());
        }
        Box::pin(self.check_leaver(call, request, (&name, subject.as_ref()))).await?;
        let command = CredentialChange::Offboard(name.clone(), subject).into();
        let (_, mut reached) = self.changes.propose(call, None, command).await?.applied()?;
        // Only once no node lets the caller issue more.
        let mut effect = self.changes.everywhere_for_all_keys(call, reached).await?;
        let (control, now_ms) = (self.changes.control(), self.ports.clock.unix_ms());
        control.wait_applied(reached.index, call.deadline()).await?;
        let (own, issued) = Box::pin(credentials_of(control, &name, now_ms)).await?;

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
        let (name, subject) = leaver(request.who.as_ref())?;
        let command = || {
            let record = Offboarding::load(&*self.changes.control().view(), &name)?;
            let who = if subject.is_some() { "that subject".into() } else { name.to_string() };
            let record = record.ok_or(Refusal::from(CredentialRefusal::NotOffboarded(who)))?;
            Ok(CredentialChange::Reinstate(name.clone(), record.at_ms).into())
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
            let is_listed =
                record.reinstated_ms.is_none() && !matches!(record.link, Link::Caller(_));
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

//! Finds all names of a person who is offboarded, and refuses to guess at the others.

use std::sync::Arc;

use twinkeep_core::credential::{JwtIssuer, JwtIssuers};
use twinkeep_core::name::{CallerName, IssuerName};
use twinkeep_core::people::Person;
use twinkeep_core::record::Record as _;
use twinkeep_core::record::index::Indexed as _;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::parse::jwt::Aliases;
use twinkeep_pipeline::state::jwts::load;

use super::Credentials;
use super::issued::scan;

/// An issuer, and a `sub` claim.
pub(super) type Subject = (IssuerName, String);

impl Credentials {
    /// Returns the names that follow from the rules, and from the people that nodes have seen.
    pub(super) async fn aliases(
        &self,
        name: &CallerName,
        subject: Option<&Subject>,
    ) -> Result<Aliases, CallError> {
        let (control, mut aliases) = (self.changes.control(), Aliases::default());
        let all = JwtIssuers::load(&*control.view(), &())?;
        let Some(all) = all else {
            aliases.callers.insert(name.clone());
            return Ok(aliases);
        };
        match subject.and_then(|(issuer, sub)| Some((&all.issuers.get(issuer)?.0, sub))) {
            Some((issuer, sub)) => aliases.add_subject(&all, issuer, sub),
            None => aliases.add_caller(&all, name),
        }
        self.add_seen_subjects(&mut aliases)?;
        // The subject of a team's caller is only that of its last user.
        if subject.is_some() || Aliases::is_personal(&all, name) {
            let subjects = &aliases.subjects;
            let seen = scan(control, Person::ROWS, |_, person: Person| {
                let is_same = person.subject_name.as_ref().is_some_and(|it| subjects.contains(it));
                Ok(is_same.then_some(person.caller))
            })
            .await?;
            for caller in seen.iter().filter(|caller| Aliases::is_personal(&all, caller)) {
                aliases.add_caller(&all, caller);
            }
            self.add_seen_subjects(&mut aliases)?;
        }
        Ok(aliases)
    }

    fn add_seen_subjects(&self, aliases: &mut Aliases) -> Result<(), CallError> {
        let view = self.changes.control().view();
        for caller in &aliases.callers {
            aliases.subjects.extend(Person::load(&*view, caller)?.and_then(|it| it.subject_name));
        }
        Ok(())
    }

    /// Refuses an offboarding that would miss some of the person's JWTs. With `accepts_unknown`,
    /// that has to be certain.
    pub(super) async fn check_reach(
        &self,
        (name, subject): (&CallerName, Option<&Subject>),
        aliases: &Aliases,
        accepts_unknown: bool,
    ) -> Result<(), CallError> {
        let all = JwtIssuers::load(&*self.changes.control().view(), &())?;
        let Some(all) = all else { return Ok(()) };
        if !accepts_unknown && aliases.subjects.is_empty() && Aliases::needs_subject(&all, name) {
            return Err(refusal(format!(
                "the subject of {name} is unknown, so a JWT without the claims of that name would \
                 still work; offboard both with --unknown: this caller, and the subject with \
                 --issuer and --subject, which audit records show as `jwt-subject`"
            )));
        }
        for (own_name, (own, _)) in &all.issuers {
            if !subject.map_or_else(|| own.can_name(name), |(issuer, _)| issuer == own_name) {
                continue;
            }
            let is_person = subject.is_some() || Aliases::is_personal(&all, name);
            match aliases.has_caller_without_sub(&all, own) {
                _ if accepts_unknown => {}
                Some(false) if subject.is_some() => {
                    return Err(refusal(format!(
                        "no caller of this subject is known, and {own_name} does not name its \
                         callers by `sub`; offboard the person's caller, or pass --unknown to \
                         block only this subject"
                    )));
                }
                None | Some(false) if is_person && is_entra_id(own) => {
                    return Err(refusal(format!(
                        "Entra ID gives a person another `sub` for each application, and \
                         {own_name} does not name this person by `oid`; offboard each of their \
                         callers and subjects with --unknown"
                    )));
                }
                _ => {}
            }
            for (other_name, (other, _)) in &all.issuers {
                if other.issuer != own.issuer || other.has_provider_of(own) {
                    continue;
                }
                let problem = match self.share_key(own, other).await {
                    Ok(true) => String::from(
                        "share a signing key, but have different key sets or URLs, so only one \
                         would be blocked; give both the same --jwks-file or --jwks-url",
                    ),
                    Err(cause) if !accepts_unknown => format!(
                        "have the same `iss`, and their keys cannot be compared: {cause}; if they \
                         are separate providers, pass --unknown"
                    ),
                    Ok(false) | Err(_) => continue,
                };
                return Err(refusal(format!("issuers {own_name} and {other_name} {problem}")));
            }
        }
        Ok(())
    }

    async fn share_key(&self, one: &JwtIssuer, other: &JwtIssuer) -> Result<bool, String> {
        let one = Box::pin(load(Arc::clone(&self.ports.outbound), one)).await?;
        let other = Box::pin(load(Arc::clone(&self.ports.outbound), other)).await?;
        Ok(one.shares_key_with(&other))
    }
}

/// Recognizes the `iss` of its tokens of version 2 and 1.
fn is_entra_id(issuer: &JwtIssuer) -> bool {
    [".microsoftonline.", "//sts.windows.net/", "//sts.chinacloudapi.cn/"]
        .into_iter()
        .any(|host| issuer.issuer.contains(host))
}

fn refusal(problem: String) -> CallError {
    Invalid::Text { field: "who", problem }.into()
}

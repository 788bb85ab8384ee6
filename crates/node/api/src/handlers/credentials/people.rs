//! ListPeople and ListDisplayNames.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use twinkeep_core::access::Permission;
use twinkeep_core::clock::DAY_MS;
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::{CallerName, Grantee};
use twinkeep_core::people::Person;
use twinkeep_core::policy::Subject;
use twinkeep_core::record::index::Indexed as _;
use twinkeep_core::record::{Binding, Record as _};
use twinkeep_core::state::{Fault, Read};
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::state::page::{self, Row};
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::Credentials;
use super::usable::{instances_of, reached_instances};

const SEARCH_BYTES_MAX: usize = 256;
const CALLERS_MAX: usize = 200;

impl Handle<op::ListPeople> for Credentials {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ListPeopleRequest,
    ) -> Result<v1::ListPeopleResponse, CallError> {
        check("search", request.search.len(), SEARCH_BYTES_MAX, "search for a part of it")?;
        let (size, search) = (field::page_size(request.page_size)?, request.search.to_lowercase());
        let after: Option<CallerName> = field::optional("page_token", &request.page_token)?;
        call.on_cluster()?;
        let is_wanted = |one: &v1::Person| {
            let mut texts = [&one.caller, &one.display_name].into_iter().chain(&one.groups);
            texts.any(|text| text.to_lowercase().contains(&search))
        };
        let row = |person: Person| {
            let wanted = Some(shown(&person)).filter(is_wanted);
            (person.caller, wanted.map_or(Row::Excluded, Row::Shown))
        };
        let chunk = |after: Option<CallerName>, limit: usize| -> Result<Vec<_>, CallError> {
            let view = self.changes.control().view();
            let people = page::records_after(&*view, Person::ROWS, after.as_ref(), limit)?;
            Ok(people.into_iter().map(row).collect())
        };
        let page = page::scan(after, size, None, v1::Person::encoded_len, chunk).await?;
        Ok(v1::ListPeopleResponse {
            people: page.shown,
            next_page_token: page.next_token,
            state_index: 0,
        })
    }
}

fn shown(person: &Person) -> v1::Person {
    v1::Person {
        caller: person.caller.to_string(),
        display_name: person.display_name.clone(),
        issuer: person.issuer.to_string(),
        groups: person.group_names().map(|group| group.to_string()).collect(),
        has_unknown_groups: person.has_unknown_groups,
        last_seen_unix_ms: person.day.saturating_mul(DAY_MS),
    }
}

impl Handle<op::ListDisplayNames> for Credentials {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ListDisplayNamesRequest,
    ) -> Result<v1::ListDisplayNamesResponse, CallError> {
        let callers: Vec<Grantee> = field::list("callers", &request.callers, CALLERS_MAX)?;
        let sees_all = call.endpoint_instance().is_none()
            && call.has(Permission::ListCredentials, Subject::Cluster);
        let mut colleagues =
            Colleagues { instances: reached_instances(call)?, known: BTreeMap::new() };
        let mut name_of = |caller: &CallerName| -> Result<String, Fault> {
            let view = self.changes.control().view();
            let Some(person) = Person::load(&*view, caller)? else { return Ok(String::new()) };
            // Any instance's admin can give a login role any caller.
            let is_self = caller == call.caller() && call.endpoint_instance().is_none();
            let is_visible = sees_all || is_self || colleagues.include(&*view, &person)?;
            Ok(if is_visible { person.display_name } else { String::new() })
        };
        let mut display_names = Vec::new();
        for Grantee(caller) in &callers {
            display_names.push(name_of(caller)?);
            tokio::task::yield_now().await;
        }
        Ok(v1::ListDisplayNamesResponse { display_names, state_index: 0 })
    }
}

/// The people who have access in one of some instances.
struct Colleagues {
    instances: BTreeSet<InstanceId>,
    /// Whether each caller or group that was looked at has such access.
    known: BTreeMap<CallerName, bool>,
}

impl Colleagues {
    fn include(&mut self, state: &dyn Read, person: &Person) -> Result<bool, Fault> {
        for name in std::iter::once(person.caller.clone()).chain(person.group_names()) {
            let has_access = match self.known.get(&name) {
                Some(known) => *known,
                None => self.has_access(state, &name)?,
            };
            self.known.insert(name, has_access);
            if has_access {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Does not use the cache of callers, where a list would evict those that are active.
    fn has_access(&self, state: &dyn Read, name: &CallerName) -> Result<bool, Fault> {
        let Some(binding) = Binding::load(state, name)? else { return Ok(false) };
        Ok(match instances_of(&binding, state)? {
            Some(theirs) => !theirs.is_disjoint(&self.instances),
            None => !self.instances.is_empty(),
        })
    }
}

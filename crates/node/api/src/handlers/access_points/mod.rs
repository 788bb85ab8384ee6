//! Application access points: `twinkeep.v1.AccessPointService`.

mod client_keys;
mod entries;
mod pkcs12;

use twinkeep_core::access_point::{
    AccessPoint, AccessPointChange, AccessPointEdit, AccessPointRefusal, Catalog, Definition,
    DefinitionPage, NamedPolicy, NetworkRule,
};
use twinkeep_core::record::{Binding, Token};
use twinkeep_core::state::{Fault, Read};
use twinkeep_pipeline::change::Changes;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::operation::Operation;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::ports::{Ports, Reached};
use twinkeep_pipeline::propagation::{Addition, Extent, Propagation};
use twinkeep_pipeline::{AdmittedCall, Handle, field_lines, operation as op};
use twinkeep_proto::v1;

pub use self::client_keys::ClientKeyError;
use self::entries::{Entry, Name};
use super::convert::durability;
use super::removal;

/// Most `update_fields` of a request.
const UPDATE_FIELDS_MAX: usize = 8;

/// `twinkeep.v1.AccessPointService`. Every call is authorized on the cluster: a client key
/// authenticates a caller in all instances.
pub(crate) struct AccessPoints {
    changes: Changes,
    ports: Ports,
}

impl AccessPoints {
    pub(crate) fn new(ports: &Ports) -> Self {
        Self { changes: Changes::new(ports), ports: ports.clone() }
    }

    /// Proposes an edit of the latest state, and waits for the other nodes. Only a new entry or
    /// client key needs no revocation barrier.
    async fn change(
        &self,
        call: &AdmittedCall,
        token: Option<Token>,
        edit: impl Fn(&dyn Read) -> Result<AccessPointEdit, CallError> + Send + Sync,
    ) -> Result<(Propagation, Reached), CallError> {
        call.on_cluster()?;
        let addition = Addition::default();
        let command = || {
            // Both before the definition is read, so that a later change conflicts.
            let (index, view) =
                (self.changes.control().applied_index(), self.changes.control().view());
            let expected = Catalog::stored(&*view)?.revision;
            let edit = edit(&*view)?;
            call.audit_record().describe_change(|fields| fields.access_point_edit(&edit));
            let is_new = is_addition(&*view, &edit)?;
            if is_new && let AccessPointEdit::AccessPoint(name, Some(_)) = &edit {
                check_unused(&call.records().caller(name)?.binding)?;
            }
            addition.set(is_new);
            Ok(AccessPointChange { edit, expected, as_of: Some(index) }.into())
        };
        let (_, reached) = self.changes.propose_on_latest(call, token, &command).await?;
        Ok((
            self.changes.propagate(call, reached, addition.wait(), Extent::Cluster).await?,
            reached,
        ))
    }

    /// Returns the named entry, or else a page of all with the token of the next page.
    fn list<E: Entry>(
        &self,
        name: Option<Name<E>>,
        after: Option<Name<E>>,
    ) -> Result<(Vec<E>, String), CallError> {
        let view = self.changes.control().view();
        if let Some(name) = name {
            return Ok((vec![find::<E>(&*view, &name)?], String::new()));
        }
        let page = <E::Stored as Definition>::page(&*view, after.as_ref())?;
        let shown = page.entries.iter().map(|(name, stored)| E::shown(name, stored)).collect();
        Ok((shown, next_page_token(&page)))
    }
}

/// Tells whether an edit concerns an entry that does not exist yet.
fn is_addition(state: &dyn Read, edit: &AccessPointEdit) -> Result<bool, Fault> {
    Ok(match edit {
        AccessPointEdit::AccessPoint(name, _) => AccessPoint::named(state, name)?.is_none(),
        AccessPointEdit::Policy(name, _) => NamedPolicy::named(state, name)?.is_none(),
        AccessPointEdit::NetworkRule(name, _) => NetworkRule::named(state, name)?.is_none(),
        AccessPointEdit::AddClientKey(_) => true,
        AccessPointEdit::DeleteClientKey(_) => false,
    })
}

fn next_page_token<T: Definition>(page: &DefinitionPage<T>) -> String {
    let last = page.entries.keys().next_back().filter(|_| page.has_more);
    last.map(ToString::to_string).unwrap_or_default()
}

/// Refuses a new access point whose client keys would inherit the access of an existing caller.
fn check_unused(binding: &Binding) -> Result<(), Invalid> {
    if binding.grants.is_empty() && binding.attached.allowing_scopes().next().is_none() {
        return Ok(());
    }
    let problem = format!(
        "caller {} already has roles or policies, which the access point would inherit; choose \
         another name",
        binding.caller
    );
    Err(Invalid::Text { field: "name", problem })
}

fn load<E: Entry>(state: &dyn Read, name: &Name<E>) -> Result<Option<E::Stored>, Fault> {
    <E::Stored as Definition>::named(state, name)
}

fn find<E: Entry>(state: &dyn Read, name: &Name<E>) -> Result<E, CallError> {
    let stored = load::<E>(state, name)?;
    Ok(E::shown(name, &stored.ok_or_else(|| E::KIND.missing(name))?))
}

/// Describes the entry that an edit replaces, for approvers.
pub(super) fn edited_lines(state: &dyn Read, edit: &AccessPointEdit) -> Result<Vec<String>, Fault> {
    fn shown<E: Entry>(state: &dyn Read, name: &Name<E>) -> Result<Option<E>, Fault> {
        Ok(<E::Stored as Definition>::named(state, name)?.map(|stored| E::shown(name, &stored)))
    }
    Ok(match edit {
        AccessPointEdit::AccessPoint(name, _) => {
            field_lines("AccessPoint", shown::<v1::AccessPoint>(state, name)?)
        }
        AccessPointEdit::Policy(name, _) => {
            field_lines("AccessPointPolicy", shown::<v1::AccessPointPolicy>(state, name)?)
        }
        AccessPointEdit::NetworkRule(name, _) => {
            field_lines("NetworkRule", shown::<v1::NetworkRule>(state, name)?)
        }
        AccessPointEdit::AddClientKey(_) | AccessPointEdit::DeleteClientKey(_) => Vec::new(),
    })
}

/// Returns the entry that a Put call asks for.
fn merged<E: Entry>(
    state: &dyn Read,
    (name, given): (&Name<E>, &E),
    create_only: bool,
    update_fields: &[String],
) -> Result<E, CallError> {
    check("update_fields", update_fields.len(), UPDATE_FIELDS_MAX, "name each field once")?;
    match (create_only, update_fields) {
        (true, []) if <E::Stored as Definition>::named(state, name)?.is_some() => {
            Err(CallError::Refused(AccessPointRefusal::Exists(E::KIND, name.to_string()).into()))
        }
        (_, []) => Ok(given.clone()),
        (true, _) => Err(Invalid::Both {
            one: "create_only",
            other: "update_fields",
            hint: "give one of them",
        }
        .into()),
        (false, _) => {
            let mut entry = find::<E>(state, name)?;
            for name in update_fields {
                field::parse_with("update_fields", name, |name| entry.copy_field(name, given))?;
            }
            Ok(entry)
        }
    }
}

type Request<O> = <O as Operation>::Request;
type Response<O> = <O as Operation>::Response;

/// Implements the three RPCs of one kind of entry.
macro_rules! handlers {
    ($entry:ident, $edit:path, $put:ident($one:ident), $delete:ident, $list:ident($many:ident)) => {
        impl Handle<op::$put> for AccessPoints {
            async fn handle(
                &self,
                call: &AdmittedCall,
                request: &Request<op::$put>,
            ) -> Result<Response<op::$put>, CallError> {
                let given = request.$one.clone().unwrap_or_default();
                let name: Name<v1::$entry> = field::parse("name", &given.name)?;
                let (create_only, fields) = (request.create_only, &request.update_fields);
                let edit = |state: &dyn Read| {
                    let entry = merged::<v1::$entry>(state, (&name, &given), create_only, fields)?;
                    let (new, old) = (entry.parse(call)?, load::<v1::$entry>(state, &name)?);
                    // `update_fields` names what it replaces.
                    removal::check(old.as_ref(), &new, request.replace || !fields.is_empty())?;
                    Ok($edit(name.clone(), Some(new)))
                };
                let token = self.changes.token(call, request)?;
                let (effect, reached) = self.change(call, token, edit).await?;
                let stored = find::<v1::$entry>(&*self.changes.control().view(), &name);
                Ok(Response::<op::$put> {
                    // Another call may have deleted it since.
                    $one: Some(stored.unwrap_or(given)),
                    pending_node_ids: effect.pending_node_ids,
                    effective_everywhere: effect.effective_everywhere,
                    pending_in: effect.pending_in,
                    durability: durability(reached),
                    state_index: reached.index,
                })
            }
        }

        impl Handle<op::$delete> for AccessPoints {
            async fn handle(
                &self,
                call: &AdmittedCall,
                request: &Request<op::$delete>,
            ) -> Result<Response<op::$delete>, CallError> {
                let edit = $edit(field::parse("name", &request.name)?, None);
                let token = self.changes.token(call, request)?;
                let (effect, reached) = self.change(call, token, |_| Ok(edit.clone())).await?;
                Ok(Response::<op::$delete> {
                    effective_everywhere: effect.effective_everywhere,
                    pending_in: effect.pending_in,
                    durability: durability(reached),
                    state_index: reached.index,
                })
            }
        }

        impl Handle<op::$list> for AccessPoints {
            async fn handle(
                &self,
                call: &AdmittedCall,
                request: &Request<op::$list>,
            ) -> Result<Response<op::$list>, CallError> {
                call.on_cluster()?;
                let name = field::optional("name", &request.name)?;
                let after = field::optional("page_token", &request.page_token)?;
                let ($many, next_page_token) = self.list::<v1::$entry>(name, after)?;
                Ok(Response::<op::$list> { $many, next_page_token, state_index: 0 })
            }
        }
    };
}

handlers!(
    AccessPoint,
    AccessPointEdit::AccessPoint,
    PutAccessPoint(access_point),
    DeleteAccessPoint,
    ListAccessPoints(access_points)
);
handlers!(
    AccessPointPolicy,
    AccessPointEdit::Policy,
    PutAccessPointPolicy(policy),
    DeleteAccessPointPolicy,
    ListAccessPointPolicies(policies)
);
handlers!(
    NetworkRule,
    AccessPointEdit::NetworkRule,
    PutNetworkRule(network_rule),
    DeleteNetworkRule,
    ListNetworkRules(network_rules)
);

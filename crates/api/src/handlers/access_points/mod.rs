//! Application access points: `twinkeep.v1.AccessPointService`.

mod client_keys;
mod entries;

use twinkeep_core::access_point::{
    AccessPointChange, AccessPointEdit, AccessPointRefusal, Catalog,
};
use twinkeep_core::record::{Binding, ClusterVersion, Token};
use twinkeep_proto::v1;

pub use self::client_keys::ClientKeyError;
use self::entries::Entry;
use super::convert::durability;
use crate::error::{CallError, Invalid};
use crate::limits::check;
use crate::parse::field;
use crate::pipeline::change::Changes;
use crate::pipeline::operation::{self as op, Operation};
use crate::pipeline::propagation::{Addition, GRACE_MAX, Propagation};
use crate::pipeline::{AdmittedCall, Handle};
use crate::ports::{Ports, Reached};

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

    fn catalog(&self) -> Result<Catalog, CallError> {
        Ok(Catalog::stored(&*self.changes.control().view())?)
    }

    /// Proposes an edit of the latest catalog, and waits for the other nodes. Only a new entry or
    /// client key needs no revocation barrier.
    async fn change(
        &self,
        call: &AdmittedCall,
        token: Option<Token>,
        edit: impl Fn(&Catalog) -> Result<AccessPointEdit, CallError> + Send + Sync,
    ) -> Result<(Propagation, Reached), CallError> {
        call.on_cluster()?;
        self.changes.cluster_from(ClusterVersion::ACCESS_POINTS)?;
        let addition = Addition::default();
        let command = || {
            let catalog = self.catalog()?;
            let edit = edit(&catalog)?;
            call.audit_record().describe_change(|fields| fields.access_point_edit(&edit));
            if let AccessPointEdit::AccessPoint(name, Some(_)) = &edit
                && !catalog.access_points.contains_key(name)
            {
                check_unused(&call.records().caller(name)?.binding)?;
            }
            addition.set(match &edit {
                AccessPointEdit::AccessPoint(name, _) => !catalog.access_points.contains_key(name),
                AccessPointEdit::Policy(name, _) => !catalog.policies.contains_key(name),
                AccessPointEdit::NetworkRule(name, _) => !catalog.network_rules.contains_key(name),
                AccessPointEdit::AddClientKey(_) => true,
                AccessPointEdit::DeleteClientKey(_) => false,
            });
            Ok(AccessPointChange { edit, expected: catalog.revision }.into())
        };
        let (_, reached) = self.changes.propose_on_latest(call, token, &command).await?;
        Ok((self.changes.propagate(call, reached, addition.wait(), GRACE_MAX).await?, reached))
    }

    fn list<E: Entry>(&self, name: &str) -> Result<Vec<E>, CallError> {
        let catalog = self.catalog()?;
        match field::optional("name", name)? {
            Some(name) => Ok(vec![find(&catalog, &name)?]),
            None => {
                Ok(E::all(&catalog).iter().map(|(name, stored)| E::shown(name, stored)).collect())
            }
        }
    }
}

/// Refuses a new access point whose client keys would inherit the access of an existing caller.
fn check_unused(binding: &Binding) -> Result<(), Invalid> {
    if binding.grants.is_empty() && binding.attached.allowing_scopes().next().is_none() {
        return Ok(());
    }
    let problem = format!(
        "caller {} already has roles or policies, which the access point would inherit; choose another name",
        binding.caller
    );
    Err(Invalid::Text { field: "name", problem })
}

fn find<E: Entry>(catalog: &Catalog, name: &E::Name) -> Result<E, CallError> {
    Ok(E::shown(name, E::all(catalog).get(name).ok_or_else(|| E::KIND.missing(name))?))
}

/// Returns the entry that a Put call asks for.
fn merged<E: Entry>(
    catalog: &Catalog,
    (name, given): (&E::Name, &E),
    create_only: bool,
    update_fields: &[String],
) -> Result<E, CallError> {
    check("update_fields", update_fields.len(), UPDATE_FIELDS_MAX, "name each field once")?;
    match (create_only, update_fields) {
        (true, []) if E::all(catalog).contains_key(name) => {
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
            let mut entry: E = find(catalog, name)?;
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
                let name = field::parse("name", &given.name)?;
                let (create_only, fields) = (request.create_only, &request.update_fields);
                let edit = |catalog: &Catalog| {
                    let entry = merged(catalog, (&name, &given), create_only, fields)?;
                    Ok($edit(name.clone(), Some(entry.parse(call)?)))
                };
                let token = self.changes.token(call, request)?;
                let (effect, reached) = self.change(call, token, edit).await?;
                Ok(Response::<op::$put> {
                    // Another call may have deleted it since.
                    $one: Some(find(&self.catalog()?, &name).unwrap_or(given)),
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
                let $many = self.list::<v1::$entry>(&request.name)?;
                Ok(Response::<op::$list> { $many, state_index: 0 })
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

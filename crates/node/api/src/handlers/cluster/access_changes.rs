//! ListAccessChanges: the callers that lose access at a newer cluster version. It reads all
//! policies and then all callers. This file also has the changes of version 22.
//!
//! The list errs on the side of naming a caller, because it cannot know which calls the caller
//! makes.

use std::collections::BTreeSet;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use prost::Message as _;
use twinkeep_core::access::{Permission as P, PermissionSet, Resource};
use twinkeep_core::id::InstanceId;
use twinkeep_core::policy::{
    Effect, Glob, Policy, PolicyLocation, ResourceKind, ResourcePattern, Statement, Target,
};
use twinkeep_core::record::{Binding, ClusterVersion, Record as _};
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::limits::{PAGE_BYTES_MAX, check};
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::state::caller::Caller;
use twinkeep_pipeline::state::records::Records;
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::caller_changes::CallerChanges;
use super::{Cluster, key_policy_changes, vault_changes};
use crate::handlers::policies;

/// Most policies and callers of a page.
const PAGE_ROWS: usize = 256;
/// A page ends once this many path rules, and instances of callers, have been reviewed.
const PAGE_WORK_MAX: usize = 2000;
/// Starts the token of a page of callers, and sorts after the rows of all policies.
const CALLERS: &[u8] = b"roles/";

/// What changes, and how to keep the access.
pub(super) type Change = (&'static str, &'static str);

const OTHER_INSTANCE: Change = (
    "can no longer re-encrypt into another instance",
    "allow it kms:Decrypt on the source keys, or after the raise add the condition \
     kms:DestinationInstance to an Allow of kms:ReEncrypt",
);
const KNOWN_MATERIAL: Change = (
    "can no longer choose an imported or external key for a secret that it cannot read",
    "allow it kms:GetSecretValue, or have a reader create those secrets",
);
const DENIED_NAME: Change = (
    "is also denied new and former aliases that match its Deny",
    "narrow the Deny, or have another caller create those aliases; `twinkeep alias forget` \
     removes a former alias",
);
const NAMED_MATERIAL: Change = (
    "can no longer give an alias to imported or external key material, because it is denied the \
     use of all keys",
    "have another caller create those aliases",
);
const RETENTION: Change = (
    "can no longer make a secret keep fewer versions or delete them sooner",
    "have another caller change these settings, or remove the Deny on deleting",
);
const NAME_SCOPE: Change = (
    "no longer resolves unqualified names in instances that are neither its defaults nor named by \
     its cluster-wide policy",
    "run `twinkeep access set-default-instances` with all of its instances",
);
const PATTERN: Change = (
    "has an action pattern that starts to match rewrapping, patching, or deleting, undeleting or \
     destroying versions",
    "replace the pattern with the actions that you mean; `twinkeep access put-policy --dry-run` \
     lists its matches",
);

impl Handle<op::ListAccessChanges> for Cluster {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ListAccessChangesRequest,
    ) -> Result<v1::ListAccessChangesResponse, CallError> {
        call.on_cluster()?;
        check("page_token", request.page_token.len(), 512, "send the token of the previous page")?;
        let from = field::parse_with("page_token", &request.page_token, |text| {
            BASE64_URL_SAFE_NO_PAD.decode(text)
        })?;
        let mut page = Page::default();
        if request.key_policy_warnings {
            page.add_policies(call, &from, true).await?;
        } else if call.records().cluster_version()? < ClusterVersion::NEWEST {
            let first_caller = from.strip_prefix(CALLERS);
            if first_caller.is_none() {
                page.add_policies(call, &from, false).await?;
            }
            if page.response.next_page_token.is_empty() {
                page.add_callers(call.records(), first_caller.unwrap_or_default()).await?;
            }
        }
        Ok(page.response)
    }
}

/// A response, and the work that it has taken.
#[derive(Default)]
struct Page {
    response: v1::ListAccessChangesResponse,
    rows: usize,
    work: usize,
}

impl Page {
    /// Counts a row. If the page is full, it ends before that row instead.
    fn admits(&mut self, row: &[u8]) -> bool {
        let is_full = self.rows == PAGE_ROWS
            || self.work >= PAGE_WORK_MAX
            || self.response.encoded_len() > PAGE_BYTES_MAX;
        match is_full {
            true => self.response.next_page_token = BASE64_URL_SAFE_NO_PAD.encode(row),
            false => self.rows += 1,
        }
        !is_full
    }

    async fn add_policies(
        &mut self,
        call: &AdmittedCall,
        from: &[u8],
        wants_warnings: bool,
    ) -> Result<(), CallError> {
        let (records, mut roles) = (call.records(), key_policy_changes::Roles::default());
        let prefix = PolicyLocation::prefix(None);
        let places =
            PolicyLocation::list(&*records.control().view(), &prefix, from, PAGE_ROWS + 1)?;
        for place in &places {
            if !self.admits(&place.own_row()) {
                break;
            }
            let Some(policy) = place.stored(&*records.control().view())?.0 else { continue };
            let acls = policy.statements().iter().flat_map(Statement::vault_acls);
            self.work += acls.map(|acl| acl.rules.len()).sum::<usize>();
            if wants_warnings {
                self.response.key_policy_warnings.extend(first_warning(call, place, &policy)?);
            } else {
                let changes = &mut self.response.changes;
                if !call.has_access_rules() {
                    changes.extend(of_policy(records, place, &policy)?);
                }
                changes.extend(key_policy_changes::of_policy(records, &mut roles, place, &policy)?);
                changes.extend(vault_changes::of_policy(records, place, &policy)?);
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn add_callers(&mut self, records: &Records, from: &[u8]) -> Result<(), CallError> {
        let changes = CallerChanges::read(records)?;
        let limit = PAGE_ROWS + 1 - self.rows;
        // Not through the cache, where a list would evict the callers that are active.
        let bindings = Binding::list(&*records.control().view(), &[], from, limit)?;
        for binding in bindings {
            if !self.admits(&[CALLERS, &binding.own_row()].concat()) {
                break;
            }
            self.response.changes.extend(changes.of(&Caller::of(binding), &mut self.work)?);
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

/// Returns the `instance_id` of a scope.
pub(super) fn shown_scope(scope: InstanceId) -> String {
    if scope == InstanceId::CLUSTER { String::new() } else { scope.to_string() }
}

fn first_warning(
    call: &AdmittedCall,
    place: &PolicyLocation,
    policy: &Policy,
) -> Result<Option<v1::KeyPolicyWarning>, CallError> {
    let first = policies::warnings(call, place, policy)?.into_iter().next();
    Ok(first.map(|warning| {
        let instance_id = shown_scope(place.scope);
        let mut shown = v1::KeyPolicyWarning { warning, instance_id, ..Default::default() };
        match &place.target {
            Target::Key(id) => shown.key_id = id.to_string(),
            Target::Caller(caller, name) => {
                (shown.caller, shown.policy_name) = (caller.to_string(), name.to_string());
            }
            Target::Secret(_) => {}
        }
        shown
    }))
}

fn of_policy(
    records: &Records,
    place: &PolicyLocation,
    policy: &Policy,
) -> Result<Vec<v1::AccessChange>, CallError> {
    let mut found = BTreeSet::new();
    for (statement, actions) in policy.compiled() {
        let names = match &place.target {
            Target::Caller(caller, _) => vec![caller.as_str()],
            _ => statement.principals.iter().map(Glob::as_str).collect(),
        };
        for name in names {
            let changes = of_statement(records, place, name, statement, *actions)?;
            found.extend(changes.into_iter().map(|change| (name, change)));
        }
    }
    let shown = |(caller, (change, fix)): (&str, Change)| v1::AccessChange {
        caller: caller.to_owned(),
        policy: place.target.to_string(),
        instance_id: shown_scope(place.scope),
        change: change.to_owned(),
        fix: fix.to_owned(),
        cluster_version: ClusterVersion::ACCESS_RULES.0,
    };
    Ok(found.into_iter().map(shown).collect())
}

fn of_statement(
    records: &Records,
    place: &PolicyLocation,
    name: &str,
    statement: &Statement,
    actions: PermissionSet,
) -> Result<Vec<Change>, CallError> {
    // `None` for a pattern of callers.
    let caller = name.parse().ok().map(|name| records.caller(&name)).transpose()?;
    let holds = |action| caller.as_ref().is_none_or(|caller| caller.holds(action));
    let has = |action| actions.contains(action);
    let lacks = |action| {
        !has(action)
            && !caller.as_ref().is_some_and(|one| is_covered(one, action, place.scope, statement))
    };
    let has_several_instances = match &caller {
        Some(caller) if !caller.cluster_wide.contains(P::ReEncrypt) => {
            place.scope == InstanceId::CLUSTER || records.instances_of(caller)?.len() > 1
        }
        _ => true,
    };
    let loses_names = match &caller {
        Some(caller) if place.scope == InstanceId::CLUSTER => {
            loses_names(records, caller, statement)?
        }
        _ => false,
    };
    let is_alias = |one: &ResourcePattern| matches!(one.kind, ResourceKind::Alias(_));
    let mut changes = match statement.effect {
        Effect::Allow => vec![
            (NAME_SCOPE, loses_names),
            (OTHER_INSTANCE, has(P::ReEncrypt) && lacks(P::Decrypt) && has_several_instances),
            (
                KNOWN_MATERIAL,
                (has(P::CreateSecret) || has(P::UpdateSecret))
                    && lacks(P::GetSecretValue)
                    && holds(P::Encrypt),
            ),
        ],
        Effect::Deny => {
            let keeps = |action| holds(action) && !has(action);
            let denies_all_use = matches!(place.target, Target::Caller(..))
                && statement.conditions.is_empty()
                && P::PRIVATE_USES.into_iter().any(has)
                && statement
                    .resources
                    .iter()
                    .any(|one| matches!(one.kind, ResourceKind::All | ResourceKind::Keys));
            vec![
                (
                    NAMED_MATERIAL,
                    denies_all_use
                        && [P::CreateAlias, P::UpdateAlias, P::ImportKey].into_iter().any(keeps),
                ),
                (DENIED_NAME, statement.resources.iter().any(is_alias)),
                (
                    KNOWN_MATERIAL,
                    has(P::GetSecretValue)
                        && (keeps(P::CreateSecret) || keeps(P::UpdateSecret))
                        && holds(P::Encrypt),
                ),
                (
                    RETENTION,
                    (has(P::DestroySecretVersions) || has(P::DeleteSecretVersions))
                        && keeps(P::UpdateSecret),
                ),
            ]
        }
    };
    let was_covered = |action: P| match (action, statement.effect) {
        (P::PatchSecretValue, Effect::Allow) => {
            !lacks(P::GetSecretValue) && !lacks(P::PutSecretValue)
        }
        (P::PatchSecretValue, Effect::Deny) => has(P::GetSecretValue) || has(P::PutSecretValue),
        _ => action.broader().is_none_or(has),
    };
    changes.push((PATTERN, P::ALL.iter().any(|action| has(*action) && !was_covered(*action))));
    Ok(changes.into_iter().filter_map(|(change, applies)| applies.then_some(change)).collect())
}

/// Tells whether the caller's roles or own policies allow an action wherever a statement matches.
fn is_covered(caller: &Caller, action: P, scope: InstanceId, statement: &Statement) -> bool {
    let policies = caller.binding.attached.policies.iter();
    let in_scope = policies.filter(|one| [scope, InstanceId::CLUSTER].contains(&one.scope));
    let covers = |(other, actions): (&Statement, &PermissionSet)| {
        other.effect == Effect::Allow
            && actions.contains(action)
            && other.conditions.iter().all(|one| statement.conditions.contains(one))
            && (other.resources.contains(&ResourcePattern::ALL)
                || statement.resources.iter().all(|one| other.resources.contains(one)))
    };
    caller.rights.allow(action, Resource::Instance(scope))
        || in_scope.flat_map(|one| one.policy.compiled()).any(covers)
}

/// Tells whether a cluster-wide statement is limited to some instances, and the caller has another
/// one in which only that statement made its names resolve.
fn loses_names(
    records: &Records,
    caller: &Caller,
    statement: &Statement,
) -> Result<bool, CallError> {
    let (defaults, resources) = (&caller.binding.attached.defaults, &statement.resources);
    let is_limited =
        |one: &ResourcePattern| one.instance.is_some() || matches!(one.kind, ResourceKind::Key(_));
    let stays = |id: &InstanceId| {
        defaults.instances.contains(id) || resources.iter().any(|one| one.instance == Some(*id))
    };
    Ok(!defaults.pinned
        && resources.iter().all(is_limited)
        && !records.instances_of(caller)?.iter().all(stays))
}

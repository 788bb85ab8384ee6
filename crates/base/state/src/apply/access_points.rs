//! Changes access points, and keeps their callers' policies in step with the catalog.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use twinkeep_core::access_point::{
    AccessPoint, AccessPointChange, AccessPointEdit, AccessPointRefusal, Catalog, ClientKey,
    Definition as _, Kind, NamedPolicy,
};
use twinkeep_core::id::{InstanceId, Revision};
use twinkeep_core::instance::Release;
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::policy::{CallerPolicy, PolicyLocation, Target, Usage};
use twinkeep_core::record::index::Indexed as _;
use twinkeep_core::record::{Binding, ClusterRecord, InstanceRecord, Record};
use twinkeep_core::state::Fault;

use super::policies::size;
use super::{Apply, Stop};

/// The writes that follow from a change to the catalog. They are checked together, because a
/// refusal must change nothing.
#[derive(Default)]
struct Plan {
    /// The new bindings, each with its stored revision.
    bindings: BTreeMap<CallerName, (Option<Revision>, Binding)>,
    /// The changed policies, each with its size before and after.
    sizes: Vec<(PolicyLocation, Option<u64>, Option<u64>)>,
}

impl Apply<'_> {
    pub(super) fn access_point(
        &mut self,
        AccessPointChange { edit, expected, as_of }: AccessPointChange,
        cluster: &ClusterRecord,
    ) -> Result<Applied, Stop> {
        match cluster.rules().has_indexes() {
            true => self.edit_definition(&edit, as_of),
            false => self.edit_catalog(&edit, expected),
        }
    }

    /// Updates callers' policies and client keys for an edit. Writes only if it succeeds.
    pub(super) fn update_dependents(
        &mut self,
        edit: &AccessPointEdit,
        old: &Catalog,
        new: &Catalog,
    ) -> Result<(), Stop> {
        match edit {
            AccessPointEdit::AddClientKey(key) => self.add_client_key(key, new)?,
            AccessPointEdit::DeleteClientKey(id) => {
                ClientKey::load(self.state, id)?
                    .ok_or_else(|| Kind::ClientKey.missing(id))?
                    .revoke(self.state)?;
            }
            AccessPointEdit::AccessPoint(name, None) => {
                self.recompile(old, new)?;
                for key in ClientKey::stored(self.state, Some(name))? {
                    key.revoke(self.state)?;
                }
            }
            AccessPointEdit::Policy(name, Some(policy))
                if old.policies.get(name).is_none_or(|old| old.instance != policy.instance) =>
            {
                InstanceRecord::load(self.state, &policy.instance)?
                    .ok_or(Refusal::NoInstance(policy.instance))?
                    .check_not_released()?;
                self.recompile(old, new)?;
            }
            AccessPointEdit::AccessPoint(..)
            | AccessPointEdit::Policy(..)
            | AccessPointEdit::NetworkRule(..) => self.recompile(old, new)?,
        }
        Ok(())
    }

    /// Refuses a direct change to a policy that was compiled from the catalog.
    pub(super) fn check_unmanaged(&self, place: &PolicyLocation) -> Result<(), Stop> {
        if let Target::Caller(caller, name) = &place.target
            && AccessPoint::named(self.state, caller)?
                .is_some_and(|point| point.policies.contains(name))
            && NamedPolicy::named(self.state, name)?
                .is_some_and(|policy| policy.instance == place.scope)
        {
            return Err(
                Refusal::from(AccessPointRefusal::Managed(caller.clone(), name.clone())).into()
            );
        }
        Ok(())
    }

    fn add_client_key(&mut self, key: &ClientKey, catalog: &Catalog) -> Result<(), Stop> {
        if !catalog.access_points.contains_key(&key.access_point) {
            return Err(Kind::AccessPoint.missing(&key.access_point).into());
        }
        let mut others = ClientKey::stored(self.state, Some(&key.access_point))?;
        others.retain(|other| other.id != key.id);
        if others.len() >= ClientKey::PER_ACCESS_POINT_MAX {
            let what = "client keys of one access point; delete one first";
            return Err(Refusal::limit(what, ClientKey::PER_ACCESS_POINT_MAX as u64).into());
        }
        key.save(self.state)?;
        Ok(self.follow_credential(&key.access_point)?)
    }

    fn recompile(&mut self, old: &Catalog, new: &Catalog) -> Result<(), Stop> {
        let plan = self.plan(old, new)?;
        self.check_quotas(&plan)?;
        let added = plan.bindings.values().filter(|(found, _)| found.is_none()).count();
        self.make_room(added as u64, None, &BTreeSet::new())?;
        for (found, mut binding) in plan.bindings.into_values() {
            self.save_binding(&mut binding, found, None)?;
        }
        for (place, before, after) in plan.sizes {
            self.index_policy(&place, before, after)?;
            if let Target::Caller(caller, _) = &place.target {
                self.follow_access(caller, &after.map(|_| place.scope).into_iter().collect())?;
            }
        }
        Ok(())
    }

    fn plan(&self, old: &Catalog, new: &Catalog) -> Result<Plan, Stop> {
        let [before, after] =
            [old, new].map(|catalog| catalog.attachments().collect::<BTreeSet<_>>());
        let mut plan = Plan::default();
        for attachment @ &(caller, scope, name) in before.union(&after) {
            let was = old.compile(name).filter(|_| before.contains(attachment));
            let mut policy = new.compile(name).filter(|_| after.contains(attachment));
            if was == policy {
                continue;
            }
            if self.is_released(scope)? {
                policy = None;
            }
            let place =
                PolicyLocation { scope, target: Target::Caller(caller.clone(), name.clone()) };
            let (stored, found) = place.stored(self.state)?;
            if stored.is_some() && was.is_none() {
                return Err(Refusal::from(AccessPointRefusal::OwnPolicy(
                    caller.clone(),
                    name.clone(),
                ))
                .into());
            }
            plan.sizes.push((place, stored.as_ref().map(size), policy.as_ref().map(size)));
            let (_, binding) = match plan.bindings.entry(caller.clone()) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => {
                    let binding = Binding::load(self.state, caller)?;
                    entry.insert((found, binding.unwrap_or_else(|| Binding::empty(caller.clone()))))
                }
            };
            binding.set_policy(scope, name, policy);
        }
        Ok(plan)
    }

    /// A release deletes the instance's caller policies, and they must not come back.
    fn is_released(&self, instance: InstanceId) -> Result<bool, Fault> {
        let record = InstanceRecord::load(self.state, &instance)?;
        Ok(record.is_none_or(|record| {
            !matches!(record.settings.release, None | Some(Release::Pending(_)))
        }))
    }

    fn check_quotas(&self, plan: &Plan) -> Result<(), Stop> {
        for (_, binding) in plan.bindings.values() {
            let mut scopes =
                binding.attached.policies.chunk_by(|one, other| one.scope == other.scope);
            if scopes.any(|policies| policies.len() > CallerPolicy::MAX) {
                let what = "policies of one caller in one scope; combine some";
                return Err(Refusal::limit(what, CallerPolicy::MAX as u64).into());
            }
        }
        let mut usages = BTreeMap::new();
        for (place, before, after) in &plan.sizes {
            usages
                .entry(place.scope)
                .or_insert(Usage::of(self.state, place.scope)?)
                .replace_policy(*before, *after);
        }
        for usage in usages.values() {
            for (used, max, what) in [
                (usage.policies, Usage::POLICIES_MAX, "policies in one instance"),
                (usage.policy_bytes, Usage::POLICY_BYTES_MAX, "bytes of policies in one instance"),
            ] {
                if used > max {
                    return Err(Refusal::limit(what, max).into());
                }
            }
        }
        Ok(())
    }
}

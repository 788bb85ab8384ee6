//! Role bindings, and the quota of bindings that an instance's admins can create.

use std::collections::{BTreeMap, BTreeSet};

use twinkeep_core::access::{Grant, Role, Scope};
use twinkeep_core::credential::Offboarding;
use twinkeep_core::groups;
use twinkeep_core::id::{InstanceId, Revision};
use twinkeep_core::lifecycle::DAY_MS;
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::{Applied, Refusal};
use twinkeep_core::policy::{Attachments, Usage};
use twinkeep_core::record::{Binding, ClusterRecord, InstanceRecord, KeyRecord, Record, rules};
use twinkeep_core::state::{Fault, Table};
use twinkeep_core::tenancy::{BindingChange, BindingEdit, Defaults, scope_of, scopes_of};

use super::{Apply, Stop, next_revision, now_ms};

/// Returns what the rows start with that list the bindings which an instance sponsors and which
/// give no access.
fn unused_prefix(instance: InstanceId) -> Vec<u8> {
    [b"unused-binding/".as_slice(), instance.as_bytes()].concat()
}

/// Returns a binding's row in that list: prefix, time of the last change, caller.
fn unused_row(binding: &Binding) -> Option<Vec<u8>> {
    let (instance, changed_ms) = binding.attached.sponsor?;
    Some(
        [
            unused_prefix(instance).as_slice(),
            &changed_ms.to_be_bytes(),
            binding.caller.as_str().as_bytes(),
        ]
        .concat(),
    )
}

fn check_found(found: Option<Revision>, expected: Option<Revision>) -> Result<(), Refusal> {
    if found == expected { Ok(()) } else { Err(Refusal::RevisionMismatch { expected, found }) }
}

impl Apply<'_> {
    pub(super) fn set_binding(
        &mut self,
        (caller, grants): (CallerName, Vec<Grant>),
        expected: Option<Revision>,
        actor: Option<&CallerName>,
        cluster: &ClusterRecord,
    ) -> Result<Applied, Stop> {
        let old = Binding::load(self.state, &caller)?;
        check_found(old.as_ref().map(|binding| binding.revision), expected)?;
        let binding = old.clone().unwrap_or_else(|| Binding::empty(caller));
        let added = grants.iter().filter(|grant| !binding.grants.contains(grant));
        let removed = binding.grants.iter().filter(|grant| !grants.contains(grant));
        let granted = scopes_of(self.state, added)?;
        let scopes = &granted | &scopes_of(self.state, removed)?;
        self.replace_binding(old, Binding { grants, ..binding }, (scopes, granted), actor, cluster)
    }

    pub(super) fn change_binding(
        &mut self,
        BindingChange { caller, edit, expected, scoped }: BindingChange,
        actor: Option<&CallerName>,
        cluster: &ClusterRecord,
    ) -> Result<Applied, Stop> {
        let (old, scopes) = (Binding::load(self.state, &caller)?, edit.scopes(self.state)?);
        let revision =
            |old: &Binding| if scoped { old.revision_in(&scopes) } else { Some(old.revision) };
        check_found(old.as_ref().and_then(revision), expected)?;
        let mut binding = old.clone().unwrap_or_else(|| Binding::empty(caller));
        binding.grants = edit.grants_after(binding.grants);
        let mut granted = BTreeSet::new();
        let reset = matches!(edit, BindingEdit::SetDefaults(_)).then(|| binding.caller.clone());
        match edit {
            BindingEdit::Grant(_) => granted.clone_from(&scopes),
            BindingEdit::Revoke(_) => {}
            BindingEdit::SetDefaults(instances) => {
                binding.attached.defaults = self.pinned_defaults(instances)?;
            }
        }
        let applied = self.replace_binding(old, binding, (scopes, granted), actor, cluster)?;
        reset.iter().try_for_each(|caller| self.reset_homes(caller))?;
        Ok(applied)
    }

    fn pinned_defaults(&self, mut instances: Vec<InstanceId>) -> Result<Defaults, Stop> {
        instances.sort_unstable();
        instances.dedup();
        if instances.len() > Defaults::PINNED_MAX {
            let max = Defaults::PINNED_MAX as u64;
            return Err(Refusal::limit("default instances of one caller", max).into());
        }
        for id in &instances {
            InstanceRecord::load(self.state, id)?.ok_or(Refusal::NoInstance(*id))?;
        }
        Ok(Defaults { pinned: !instances.is_empty(), instances })
    }

    /// Checks and stores a binding that changed in `scopes`, and got roles in `granted`.
    fn replace_binding(
        &mut self,
        old: Option<Binding>,
        mut binding: Binding,
        (scopes, granted): (BTreeSet<InstanceId>, BTreeSet<InstanceId>),
        actor: Option<&CallerName>,
        cluster: &ClusterRecord,
    ) -> Result<Applied, Stop> {
        let found = old.as_ref().map(|binding| binding.revision);
        binding.grants.sort_unstable();
        binding.grants.dedup();
        self.check_grant_count(&binding.grants, cluster)?;
        if self.locks_out(old.as_ref(), &binding)? {
            return Err(Refusal::LastAdmin.into());
        }
        // Before the write, which may change the actor's own roles.
        let is_sponsored = self.is_sponsored(actor)?;
        if is_sponsored {
            self.check_home(&binding.caller, &granted)?;
            let mut before = old.clone().unwrap_or_else(|| Binding::empty(binding.caller.clone()));
            granted.iter().try_for_each(|instance| self.mark_granted(&mut before, *instance))?;
            binding.attached.local = before.attached.local;
        }
        if !cluster.rules().counts_bindings() {
            self.save_uncounted_binding(&mut binding, found)?;
        } else {
            let sponsor = self.sponsor_of(&binding.grants, actor)?;
            self.make_room(old.is_none().into(), sponsor, &BTreeSet::new())?;
            self.count_change(&mut binding, &scopes)?;
            self.save_binding(&mut binding, found, sponsor)?;
        }
        if !is_sponsored {
            self.follow_access(&binding.caller, &granted)?;
        }
        self.note_former_admin(old.as_ref(), &binding, cluster)?;
        // The outcome is kept for a day with its idempotency token, so it has no policies.
        let binding = Binding::load(self.state, &binding.caller)?.unwrap_or(binding);
        let Attachments { defaults, mut revisions, local, .. } = binding.attached;
        revisions.retain(|scope, _| scopes.contains(scope));
        let attached = Attachments { defaults, revisions, local, ..Attachments::default() };
        Ok(Applied::Binding(Box::new(Binding { attached, ..binding })))
    }

    fn check_grant_count(&self, grants: &[Grant], cluster: &ClusterRecord) -> Result<(), Stop> {
        let refusal = |what: &str| Err(Refusal::limit(what, Binding::GRANTS_MAX as u64).into());
        if grants.len() <= Binding::GRANTS_MAX {
            return Ok(());
        }
        if !cluster.rules().has_tenants() {
            return refusal("grants of one caller");
        }
        let mut counts = BTreeMap::<_, usize>::new();
        for grant in grants {
            *counts.entry(scope_of(self.state, *grant)?).or_default() += 1;
        }
        match counts.values().any(|count| *count > Binding::GRANTS_MAX) {
            true => refusal("grants of one caller in one instance"),
            false => Ok(()),
        }
    }

    /// Raises a binding's revision in each of the scopes.
    pub(super) fn count_change(
        &self,
        binding: &mut Binding,
        scopes: &BTreeSet<InstanceId>,
    ) -> Result<(), Fault> {
        if rules(self.state)?.has_tenants() {
            let revisions = &mut binding.attached.revisions;
            for scope in scopes {
                let found = revisions.get(scope).copied();
                revisions.insert(*scope, found.map_or(Ok(Revision::FIRST), next_revision)?);
            }
        }
        Ok(())
    }

    /// Tells whether a change leaves no admin who can manage access.
    pub(super) fn locks_out(&self, old: Option<&Binding>, new: &Binding) -> Result<bool, Fault> {
        if old.is_none_or(|old| !old.can_manage_access(None)) || new.can_manage_access(None) {
            return Ok(false);
        }
        for other in Binding::all(self.state)? {
            if other.caller != new.caller
                && other.can_manage_access(None)
                && !Offboarding::blocks(self.state, &other.caller)?
            {
                return Ok(false);
            }
        }
        Ok(!Offboarding::blocks(self.state, &new.caller)?)
    }

    /// Returns an actor's binding with the roles and policies of its groups.
    pub(super) fn binding_of(&self, actor: Option<&CallerName>) -> Result<Option<Binding>, Fault> {
        let Some(actor) = actor else { return Ok(None) };
        let mut binding = Binding::load(self.state, actor)?;
        for group in &self.groups.groups {
            let own = binding.get_or_insert_with(|| Binding::empty(actor.clone()));
            Binding::load(self.state, group)?.iter().for_each(|group| own.add_group(group));
        }
        Ok(binding)
    }

    /// Tells whether the bindings that an actor creates count against an instance.
    pub(super) fn is_sponsored(&self, actor: Option<&CallerName>) -> Result<bool, Fault> {
        Ok(self.binding_of(actor)?.is_some_and(|binding| !binding.is_cluster_admin()))
    }

    /// Returns the instance of the first grant, or for a binding without any, one that the actor
    /// administers.
    fn sponsor_of(
        &self,
        grants: &[Grant],
        actor: Option<&CallerName>,
    ) -> Result<Option<InstanceId>, Fault> {
        let own = self.binding_of(actor)?;
        let Some(own) = own.filter(|own| !own.is_cluster_admin()) else { return Ok(None) };
        let first =
            grants.iter().chain(own.grants.iter().filter(|grant| grant.role == Role::Admin)).next();
        Ok(match first.map(|grant| grant.scope) {
            Some(Scope::Instance(instance)) => Some(instance),
            Some(Scope::Key(key)) => KeyRecord::load(self.state, &key)?.map(|key| key.instance),
            Some(Scope::Cluster) | None => None,
        })
    }

    /// Checks that there is room for new bindings. If need be, it deletes the sponsor's bindings
    /// that have given no access for a day, except `kept`. It writes only if it succeeds.
    pub(super) fn make_room(
        &mut self,
        new: u64,
        sponsor: Option<InstanceId>,
        kept: &BTreeSet<CallerName>,
    ) -> Result<(), Stop> {
        if new == 0 {
            return Ok(());
        }
        let all = Usage::of(self.state, InstanceId::CLUSTER)?.bindings + new;
        let Some(instance) = sponsor else {
            return if all > Usage::BINDINGS_MAX {
                Err(Refusal::limit("callers with roles", Usage::BINDINGS_MAX).into())
            } else {
                Ok(())
            };
        };
        let own = Usage::of(self.state, instance)?.bindings + new;
        let excess = own
            .saturating_sub(Usage::SPONSORED_MAX)
            .max(all.saturating_sub(Usage::BINDINGS_MAX - Usage::SPONSORED_MAX))
            .min(new);
        let (now, mut unused) = (now_ms(self.state)?, Vec::new());
        for (_, caller) in self.state.scan(
            Table::Cluster,
            &unused_prefix(instance),
            &[],
            excess as usize + kept.len(),
        )? {
            let binding = CallerName::parse_grantee(&String::from_utf8_lossy(&caller))
                .ok()
                .map(|caller| Binding::load(self.state, &caller))
                .transpose()?
                .flatten();
            let is_old = |binding: &Binding| {
                binding
                    .attached
                    .sponsor
                    .is_some_and(|(_, changed_ms)| changed_ms.saturating_add(DAY_MS) <= now)
            };
            unused.extend(
                binding.filter(|binding| is_old(binding) && !kept.contains(&binding.caller)),
            );
        }
        if (unused.len() as u64) < excess {
            let what = "callers can be added by the admins of one instance, and fewer in a nearly \
                        full cluster; revoke unused callers and wait a day, or ask a cluster-wide \
                        admin";
            return Err(Refusal::limit(what, Usage::SPONSORED_MAX).into());
        }
        for binding in unused.iter().take(excess as usize) {
            self.count_binding(sponsor, -1)?;
            self.keep_homes(binding)?;
            self.state.delete(Binding::TABLE, &binding.own_row());
            unused_row(binding).iter().for_each(|row| self.state.delete(Table::Cluster, row));
        }
        Ok(())
    }

    /// Stores the revision after `found`. A new binding counts against `sponsor`.
    pub(super) fn save_binding(
        &mut self,
        binding: &mut Binding,
        found: Option<Revision>,
        sponsor: Option<InstanceId>,
    ) -> Result<(), Fault> {
        binding.revision = found.map_or(Ok(Revision::FIRST), next_revision)?;
        unused_row(binding).iter().for_each(|row| self.state.delete(Table::Cluster, row));
        let sponsor = match found {
            Some(_) => binding.attached.sponsor.map(|(instance, _)| instance),
            None => self.count_binding(sponsor, 1).map(|()| sponsor)?,
        };
        binding.attached.sponsor = sponsor.zip(Some(now_ms(self.state)?));
        let is_unused = binding.grants.is_empty()
            && binding.attached.policies.is_empty()
            && binding.attached.shared.is_empty()
            && !binding.attached.defaults.pinned;
        if let Some(row) = unused_row(binding).filter(|_| is_unused) {
            self.state.put(Table::Cluster, &row, binding.own_row());
        }
        if binding.caller.is_group() {
            // A group has no homes and no default instances.
            groups::index(self.state, binding)?;
            binding.store(self.state);
        } else if rules(self.state)?.has_tenants() {
            self.end_marks(binding)?;
            self.update_homes(binding, found.is_none())?;
            self.store_binding(binding);
        } else {
            binding.store(self.state);
        }
        Ok(())
    }

    fn count_binding(&mut self, sponsor: Option<InstanceId>, change: i64) -> Result<(), Fault> {
        for scope in sponsor.into_iter().chain([InstanceId::CLUSTER]) {
            let usage = Usage::of(self.state, scope)?;
            Usage { bindings: usage.bindings.saturating_add_signed(change), ..usage }
                .store(self.state);
        }
        Ok(())
    }
}

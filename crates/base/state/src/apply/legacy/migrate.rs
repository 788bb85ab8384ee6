//! The steps that bring the records of an old cluster version up to date.
//!
//! All steps but the last run while the old version is still stored, so the functions that they
//! call follow the old rules. A change to that order changes the state that a log replays to.

use twinkeep_core::access_key::AccessKey;
use twinkeep_core::access_point::{
    AccessPoint, Catalog, ClientKey, Definition, NamedPolicy, NetworkRule, Quota, Row,
};
use twinkeep_core::audit::Destination;
use twinkeep_core::credential::Credential;
use twinkeep_core::id::{InstanceId, Revision};
use twinkeep_core::legacy::Rules;
use twinkeep_core::lifecycle::Erasure;
use twinkeep_core::lifecycle::index::separate_all_destroyed;
use twinkeep_core::login::LoginRole;
use twinkeep_core::membership::MembershipRecord;
use twinkeep_core::namesakes::has_cluster_credentials;
use twinkeep_core::policy::{PolicyLocation, Target, index_all_labels};
use twinkeep_core::record::index::{Indexed as _, store_number};
use twinkeep_core::record::{
    Binding, ClusterRecord, ClusterVersion, InstanceRecord, KeyRecord, Pages, Record as _,
    Reservation,
};
use twinkeep_core::secret::Secret;
use twinkeep_core::state::{Fault, Table};

use crate::apply::Apply;
use crate::apply::policies::size;
use crate::arn_conditions;

/// Records that are read at a time.
const PAGE: usize = 256;

impl Apply<'_> {
    /// Runs the steps between the cluster's version and `to`.
    pub(in crate::apply) fn migrate(
        &mut self,
        cluster: &ClusterRecord,
        to: ClusterVersion,
    ) -> Result<(), Fault> {
        let crosses = |rule: fn(Rules) -> bool| !rule(cluster.rules()) && rule(Rules::of(to));
        if crosses(Rules::has_tenants) {
            self.upgrade_bindings()?;
            self.count_existing_secrets()?;
        }
        if crosses(Rules::has_indexes) {
            index_all_labels(self.state)?;
            self.build_indexes()?;
            self.split_catalog()?;
        }
        if crosses(Rules::has_access_rules) {
            self.upgrade_homes()?;
        }
        if crosses(Rules::has_bounded_state) {
            self.index_credentials_and_destroyed_keys()?;
        }
        if crosses(Rules::signs_membership) {
            self.await_first_approval();
        }
        if crosses(Rules::has_account_names) {
            // This step reads and writes records by the rules of the new version.
            ClusterRecord { version: to, ..cluster.clone() }.store(self.state);
            self.upgrade_account_names()?;
        }
        Ok(())
    }

    /// Makes each caller's instances its defaults, so that its names resolve as before.
    fn upgrade_bindings(&mut self) -> Result<(), Fault> {
        self.for_each_binding(|this, mut binding| {
            let instances = this.accessible(&binding)?;
            binding.attached.revisions =
                instances.iter().map(|id| (*id, binding.revision)).collect();
            binding.attached.defaults.instances = instances;
            this.store_binding(&binding);
            Ok(())
        })
    }

    /// Counts the secrets of each key.
    fn count_existing_secrets(&mut self) -> Result<(), Fault> {
        for instance in InstanceRecord::all(self.state)? {
            let mut after = None;
            loop {
                let mut page = Secret::page(self.state, instance.id, "", after.as_ref(), PAGE)?;
                for key in page.iter().flat_map(Secret::keys) {
                    self.add_secret_use(key)?;
                }
                let Some(last) = page.pop() else { break };
                after = Some(last.name);
            }
        }
        Ok(())
    }

    fn build_indexes(&mut self) -> Result<(), Fault> {
        InstanceRecord::build_index(self.state)?;
        Reservation::build_index(self.state)?;
        Destination::build_index(self.state)?;
        AccessKey::build_index(self.state)?;
        ClientKey::build_index(self.state)
    }

    /// Moves each entry of the catalog to its own row.
    fn split_catalog(&mut self) -> Result<(), Fault> {
        let Some(catalog) = Catalog::load(self.state, &())? else { return Ok(()) };
        self.split::<AccessPoint>(&catalog)?;
        self.split::<NamedPolicy>(&catalog)?;
        self.split::<NetworkRule>(&catalog)?;
        for (quota, count) in Quota::changes(&Catalog::default(), &catalog) {
            store_number(self.state, &quota.row(), count.unsigned_abs());
        }
        self.state.delete(Catalog::TABLE, &catalog.own_row());
        Ok(())
    }

    fn split<T: Definition>(&mut self, catalog: &Catalog) -> Result<(), Fault> {
        for (name, definition) in T::within(catalog) {
            let row = self.changed_now::<T>(name, definition);
            row.store(self.state);
        }
        Row::<T>::build_index(self.state)
    }

    /// Gives homes to the existing callers without a default. If a caller's access has ended, they
    /// are the instances that created or changed its binding.
    fn upgrade_homes(&mut self) -> Result<(), Fault> {
        self.for_each_binding(|this, mut binding| {
            this.add_homes(&mut binding)?;
            let attached = &mut binding.attached;
            if attached.defaults.instances.is_empty() && attached.homes.is_empty() {
                attached.homes.extend(attached.revisions.keys());
                attached.homes.extend(attached.sponsor.map(|(instance, _)| instance));
                attached.homes.remove(&InstanceId::CLUSTER);
            }
            if !attached.homes.is_empty() {
                binding.store(this.state);
            }
            Ok(())
        })
    }

    fn index_credentials_and_destroyed_keys(&mut self) -> Result<(), Fault> {
        if separate_all_destroyed(self.state)? {
            // An erasure compacts the deleted rows, which lists would otherwise step over.
            Erasure { index: self.index }.store(self.state);
        }
        Credential::build_index(self.state)
    }

    /// Lets a change that began before the cluster version was raised finish without an approval.
    fn await_first_approval(&mut self) {
        MembershipRecord { approval: None, revision: Revision::FIRST }.store(self.state);
    }

    /// Indexes the roles, marks the callers that have only their tokens, and adds the ARN
    /// conditions to key policies.
    fn upgrade_account_names(&mut self) -> Result<(), Fault> {
        let mut pages = Pages::new(LoginRole::PREFIX);
        while let Some(page) = pages.read::<LoginRole>(self.state)? {
            for role in page {
                self.state.put(Table::Cluster, &role.caller_row(), role.own_row());
            }
        }
        let mut pages = Pages::new(LoginRole::PREFIX);
        while let Some(page) = pages.read::<LoginRole>(self.state)? {
            for role in page {
                // A caller with a default may have a certificate from before they were recorded.
                if let Some(binding) = Binding::load(self.state, &role.settings.caller)?
                    && binding.lacks_defaults()
                    && !has_cluster_credentials(&*self.state, &binding.caller)?
                {
                    self.yield_to_role(binding, role.key.instance)?;
                }
            }
        }
        let mut pages = Pages::new(PolicyLocation::PREFIX);
        while let Some(page) = pages.read::<PolicyLocation>(self.state)? {
            page.iter().try_for_each(|place| self.upgrade_key_policy(place))?;
        }
        Ok(())
    }

    fn upgrade_key_policy(&mut self, place: &PolicyLocation) -> Result<(), Fault> {
        if let Target::Key(id) = &place.target
            && let Some(mut key) = KeyRecord::load(self.state, id)?
            && let Some(old) = key.lifecycle.policy.take().filter(|old| old.source().is_some())
        {
            let new = arn_conditions::add(&*self.state, place.scope, &old)?;
            let sizes = [&*old, &new].map(|policy| Some(size(policy)));
            key.lifecycle.policy = Some(Box::new(new));
            self.save_key(&key)?;
            self.index_policy(place, sizes[0], sizes[1])?;
        }
        Ok(())
    }

    fn for_each_binding(
        &mut self,
        visit: impl Fn(&mut Self, Binding) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let mut from = Vec::new();
        loop {
            let page = Binding::list(self.state, &[], &from, PAGE)?;
            let Some(last) = page.last() else { return Ok(()) };
            from = [last.own_row(), vec![0]].concat();
            page.into_iter().try_for_each(|binding| visit(self, binding))?;
        }
    }
}

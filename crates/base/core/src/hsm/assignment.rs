//! Which HSM endpoints and user belong to an instance.
//!
//! An HSM locks a user after failed logins, so an instance's administrators may try a password only
//! where a cluster administrator has allowed it.

use super::{Access, Assignment, Site};
use crate::name::EndpointName;
use crate::record::InstanceRecord;

impl Assignment {
    /// Returns the endpoints and user of a connection.
    #[must_use]
    pub fn of(access: &Access) -> Self {
        let without_addresses = |site: &Site| Site { addresses: Vec::new(), ..site.clone() };
        let sites = access.sites.iter().map(without_addresses).collect();
        Self { sites, user: access.user.clone() }
    }

    /// Returns an endpoint on which both have the same user. Some HSMs ignore the case of user
    /// names.
    #[must_use]
    pub fn shared_endpoint(&self, other: &Self) -> Option<&EndpointName> {
        if !self.user.eq_ignore_ascii_case(&other.user) {
            return None;
        }
        self.sites.iter().find_map(|site| {
            let theirs = other.sites.iter().find(|theirs| theirs.zone == site.zone)?;
            site.endpoints.iter().find(|name| theirs.endpoints.contains(name))
        })
    }
}

impl InstanceRecord {
    /// Returns the explicit assignment, or else that of the last connection.
    #[must_use]
    pub fn assigned_hsm(&self) -> Option<Assignment> {
        let of_connection = || self.hsm.as_ref().map(|hsm| Assignment::of(&hsm.access));
        self.settings.hsm_assignment.as_deref().cloned().or_else(of_connection)
    }

    /// Tells whether a connection uses only what is assigned to the instance.
    #[must_use]
    pub fn is_hsm_assigned(&self, access: &Access) -> bool {
        let Some(assigned) = self.assigned_hsm() else { return false };
        // A placement overrides the vSwitches of the sites.
        let is_placed = self.settings.placement.is_some();
        let is_assigned = |site: &Site| {
            assigned.sites.iter().any(|own| {
                own.zone == site.zone
                    && (is_placed || own.vswitch == site.vswitch)
                    && site.endpoints.iter().all(|name| own.endpoints.contains(name))
            })
        };
        assigned.user == access.user && access.sites.iter().all(is_assigned)
    }
}

//! Messages of `AccessPointService`. The record of a Put call has the name from the request and the
//! definition that the call proposed.

use twinkeep_core::access_point::AccessPointEdit;
use twinkeep_core::name::{NetworkRuleName, PolicyName};

use super::{AuditFields, in_code};
use crate::steps::bearer::sha256;

impl AuditFields {
    /// Adds the whole definition that an edit stores, including fields that the request left out.
    pub fn access_point_edit(&mut self, edit: &AccessPointEdit) {
        let description = match edit {
            AccessPointEdit::AccessPoint(_, Some(point)) => {
                point.policies.iter().for_each(|name| self.detail("policy", name));
                &point.description
            }
            AccessPointEdit::Policy(_, Some(policy)) => {
                self.detail("scope", policy.instance);
                policy.permissions.iter().for_each(|name| self.detail("permission", name));
                policy.network_rules.iter().for_each(|name| self.detail("network-rule", name));
                policy.resources.iter().for_each(|pattern| self.detail("resource", pattern));
                &policy.description
            }
            AccessPointEdit::NetworkRule(_, Some(rule)) => {
                rule.sources.iter().for_each(|cidr| self.detail("cidr", cidr));
                &rule.description
            }
            _ => return,
        };
        if !description.as_str().is_empty() {
            self.detail("description", description.as_str());
        }
    }
}

in_code!(PutAccessPointRequest, |m, a| {
    m.access_point.iter().for_each(|point| a.caller(&point.name));
});

in_code!(PutAccessPointPolicyRequest, |m, a| {
    m.policy.iter().for_each(|policy| a.parsed::<PolicyName>("policy", &policy.name));
});

in_code!(PutNetworkRuleRequest, |m, a| {
    m.network_rule.iter().for_each(|rule| a.parsed::<NetworkRuleName>("network-rule", &rule.name));
});

in_code!(CreateClientKeyResponse, |m, a| {
    if let Some(key) = &m.client_key {
        a.detail("client-key", &key.client_key_id);
        a.detail(
            "credential",
            sha256(&key.public_key_der).map(|byte| format!("{byte:02x}")).concat(),
        );
        a.detail("not-after-unix-ms", key.not_after_unix_ms);
    }
});

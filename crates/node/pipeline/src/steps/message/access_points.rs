//! Messages of `AccessPointService`. The record of a Put call has the name from the request and the
//! definition that the call proposed.

use twinkeep_core::access_point::{AccessPointEdit, ClientKeyId};
use twinkeep_core::name::{NetworkRuleName, PolicyName};

use super::{AuditFields, request, response};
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

request!(PutAccessPointRequest, |m, a| m
    .access_point
    .iter()
    .for_each(|point| a.caller(&point.name)));
response!(PutAccessPointResponse);
request!(DeleteAccessPointRequest, |m, a| a.caller(&m.name));
response!(DeleteAccessPointResponse);
request!(ListAccessPointsRequest, |m, a| a.caller(&m.name));
response!(ListAccessPointsResponse);

request!(PutAccessPointPolicyRequest, |m, a| {
    m.policy.iter().for_each(|policy| a.parsed::<PolicyName>("policy", &policy.name));
});
response!(PutAccessPointPolicyResponse);
request!(DeleteAccessPointPolicyRequest, |m, a| a.parsed::<PolicyName>("policy", &m.name));
response!(DeleteAccessPointPolicyResponse);
request!(ListAccessPointPoliciesRequest, |m, a| a.parsed::<PolicyName>("policy", &m.name));
response!(ListAccessPointPoliciesResponse);

request!(PutNetworkRuleRequest, |m, a| {
    m.network_rule.iter().for_each(|rule| a.parsed::<NetworkRuleName>("network-rule", &rule.name));
});
response!(PutNetworkRuleResponse);
request!(DeleteNetworkRuleRequest, |m, a| a.parsed::<NetworkRuleName>("network-rule", &m.name));
response!(DeleteNetworkRuleResponse);
request!(ListNetworkRulesRequest, |m, a| a.parsed::<NetworkRuleName>("network-rule", &m.name));
response!(ListNetworkRulesResponse);

request!(CreateClientKeyRequest, |m, a| a.caller(&m.access_point), wiping password);
response!(CreateClientKeyResponse, |m, a| {
    if let Some(key) = &m.client_key {
        a.detail("client-key", &key.client_key_id);
        a.detail(
            "credential",
            sha256(&key.public_key_der).map(|byte| format!("{byte:02x}")).concat(),
        );
        a.detail("not-after-unix-ms", key.not_after_unix_ms);
    }
});
request!(DeleteClientKeyRequest, |m, a| a.parsed::<ClientKeyId>("client-key", &m.client_key_id));
response!(DeleteClientKeyResponse);
request!(ListClientKeysRequest, |m, a| {
    a.caller(&m.access_point);
    a.parsed::<ClientKeyId>("client-key", &m.client_key_id);
});
response!(ListClientKeysResponse);

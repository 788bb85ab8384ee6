//! Tells an admin's changes to a copied role from Vault's changes to its original.
//!
//! The copy's description ends with digests of the settings and of the policy that a run wrote.

use serde_json::{Value, json};
use twinkeep_client::v1;

use crate::digest;

const SEPARATOR: &str = "; written as ";

/// The digests of a role's settings and of its policy.
#[derive(Default)]
pub(super) struct Written {
    pub(super) settings: String,
    pub(super) policy: String,
}

impl Written {
    pub(super) fn of(role: &v1::LoginRole, policy: Option<&Value>) -> Self {
        let app_role = role.app_role.as_ref().map(|login| {
            json!([
                login.role_id,
                login.secret_id_ttl_s,
                login.secret_id_uses,
                login.secret_id_cidrs
            ])
        });
        // A run keeps the other two settings of a JWT login.
        let jwt = role.jwt.as_ref().map(|login| {
            let claims = login.claims.iter().map(|claim| json!([claim.name, claim.patterns]));
            json!([login.issuer, login.audiences, Value::from_iter(claims)])
        });
        let tokens = json!([role.ttl_s, role.max_ttl_s, role.periodic, role.no_child_tokens]);
        let lists = json!([role.token_cidrs, role.policy_names, role.source_callers]);
        let mut policy = policy.cloned().unwrap_or_default();
        policy.sort_all_objects();
        Self {
            settings: digest(&json!([role.caller, app_role, jwt, tokens, lists]).to_string()),
            policy: digest(&policy.to_string()),
        }
    }

    /// Returns what a run has recorded. A copy without a record matches nothing.
    pub(super) fn recorded(role: &v1::LoginRole) -> Self {
        let record = role.description.split_once(SEPARATOR).map(|(_, record)| record);
        let (settings, policy) = record.and_then(|one| one.split_once('-')).unwrap_or_default();
        Self { settings: settings.to_owned(), policy: policy.to_owned() }
    }

    pub(super) fn record_in(&self, role: &mut v1::LoginRole) {
        role.description += &format!("{SEPARATOR}{}-{}", self.settings, self.policy);
    }
}

/// Returns a copy's description without the record.
pub(super) fn origin(role: &v1::LoginRole) -> &str {
    role.description.split(SEPARATOR).next().unwrap_or_default()
}

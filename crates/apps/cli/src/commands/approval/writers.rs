//! Finds the policies that let callers write secrets or create secret ids.

use serde::Serialize;
use serde_json::Value;
use twinkeep_client::{Client, v1};
use twinkeep_core::access::Permission;
use twinkeep_core::policy::{Effect, Glob, Statement};

use super::view;

/// A write needs no approval, and lets its caller choose a value that applications then trust.
const WRITES: [Permission; 3] =
    [Permission::CreateSecret, Permission::PutSecretValue, Permission::PatchSecretValue];

/// An Allow statement for one caller. Its conditions, and Denies, are not considered.
#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Allowed {
    pub(super) caller: String,
    pub(super) resources: String,
    pub(super) policy: String,
}

#[derive(Default)]
pub(super) struct Found {
    pub(super) writers: Vec<Allowed>,
    pub(super) secret_id_creators: Vec<Allowed>,
}

impl Found {
    /// With an instance, reads only its policies and the cluster-wide ones.
    pub(super) async fn load(client: &Client, instance_id: &str) -> anyhow::Result<Self> {
        let mut found = Self::default();
        let mut request = v1::ListPoliciesRequest { page_size: 1000, ..Default::default() };
        loop {
            let page = client.list_policies(request.clone()).await?;
            for v1::Policy { target, document } in page.policies {
                let target = target.unwrap_or_default();
                let scope = target.instance_id.as_str();
                if target.key_id.is_empty()
                    && (instance_id.is_empty() || ["", instance_id].contains(&scope))
                {
                    found.add(&target, &serde_json::from_str(&document)?);
                }
            }
            if page.next_page_token.is_empty() {
                found.writers.sort();
                found.writers.dedup();
                return Ok(found);
            }
            request.page_token = page.next_page_token;
        }
    }

    /// Reads a document in the canonical form, in which nodes return it.
    fn add(&mut self, target: &v1::PolicyTarget, document: &Value) {
        let statements = document["Statement"].as_array().into_iter().flatten();
        for one in statements.filter(|one| one["Effect"] == "Allow") {
            let texts = |name: &str| -> Vec<&str> {
                one[name].as_array().into_iter().flatten().filter_map(Value::as_str).collect()
            };
            let action = |text: &&str| Glob::new(text.trim_start_matches("kms:"));
            let permissions = Statement {
                sid: String::new(),
                effect: Effect::Allow,
                principals: Vec::new(),
                actions: texts("Action").iter().map(action).collect(),
                resources: texts("Resource").iter().filter_map(|text| text.parse().ok()).collect(),
                conditions: Vec::new(),
            }
            .permissions();
            let (callers, resources, name) = match target.caller.as_str() {
                "" => {
                    (texts("Principal"), format!("secret/{}", target.secret_name), "the secret's")
                }
                caller => (vec![caller], texts("Resource").join(", "), target.name.as_str()),
            };
            let rows = callers.iter().map(|caller| Allowed {
                caller: (*caller).to_owned(),
                resources: resources.clone(),
                policy: format!("{name} ({})", view::scope(&target.instance_id)),
            });
            if WRITES.into_iter().any(|one| permissions.contains(one)) {
                self.writers.extend(rows.clone());
            }
            if permissions.contains(Permission::CreateSecretId) {
                self.secret_id_creators.extend(rows);
            }
        }
    }
}

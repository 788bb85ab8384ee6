//! Warns when a caller's access in an instance is only for the tokens of login roles (ADR 111).

use twinkeep_client::{Client, v1};

use crate::service::instance_names;

/// An action that comes with any access to an instance.
const BASIC_ACTION: &str = "GetRandomPassword";

/// A caller that is about to get a login role.
pub(super) struct Before {
    /// The instances in which its access is local; `None` if the requester cannot list bindings.
    local: Option<Vec<String>>,
}

impl Before {
    pub(super) async fn read(client: &Client, caller: &str) -> Self {
        let own = client.get_caller_identity(v1::GetCallerIdentityRequest::default()).await;
        // Trying without such a role would put a denial in the audit log.
        let may_list = own.unwrap_or_default().grants.iter().any(|grant| {
            grant.role() == v1::Role::Admin
                && grant.instance_id.is_empty()
                && grant.key_id.is_empty()
        });
        Self { local: if may_list { local_instances(client, caller).await } else { None } }
    }

    /// Warns if the stored role has taken access from the caller's other credentials. A failed
    /// lookup gives no warning, because the role exists anyway.
    pub(super) async fn warn(self, client: &Client, role: &v1::LoginRole) {
        let instance = role.name.as_ref().map(|name| &name.instance_id);
        let Some(instance) = instance.filter(|id| !id.is_empty()) else { return };
        let caller = &role.caller;
        if let Some(before) = self.local {
            let after = local_instances(client, caller).await.unwrap_or_default();
            if after.contains(instance) && !before.contains(instance) {
                warn(caller, instance, "is now");
            }
            return;
        }
        // An instance's admin learns only whether the caller has access in that instance.
        let request = v1::ExplainAccessRequest {
            caller: caller.clone(),
            action: BASIC_ACTION.to_owned(),
            instance_id: instance.clone(),
            ..Default::default()
        };
        if client.explain_access(request).await.is_ok_and(|answer| answer.allowed) {
            warn(caller, instance, "may now be");
        }
    }
}

async fn local_instances(client: &Client, caller: &str) -> Option<Vec<String>> {
    let request = v1::ListRoleBindingsRequest { caller: caller.to_owned(), ..Default::default() };
    let bindings = client.list_role_bindings(request).await.ok()?.bindings;
    let own = bindings.into_iter().find(|binding| binding.caller == caller);
    Some(own.unwrap_or_default().local_instance_ids)
}

/// Warns if a grant in this scope is only for login roles.
pub(super) async fn warn_of_grant(client: &Client, binding: &v1::RoleBinding, grant: &v1::Grant) {
    let local = &binding.local_instance_ids;
    let mut instance = grant.instance_id.clone();
    if !grant.key_id.is_empty() && !local.is_empty() {
        let request = v1::DescribeKeyRequest { key_id: grant.key_id.clone(), ..Default::default() };
        let key = client.describe_key(request).await.ok().and_then(|response| response.key);
        instance = key.unwrap_or_default().instance_id;
    }
    if local.contains(&instance) {
        warn(&binding.caller, &instance, "is");
    }
}

fn warn(caller: &str, instance: &str, verb: &str) {
    eprintln!(
        "twinkeep: warning: the access of {caller} in {} {verb} only for that instance's login \
         roles, not for certificates, AccessKeys or other tokens of that name. If those need it, \
         give the roles another caller, revoke all access of {caller} there, and grant it again",
        instance_names::label(instance)
    );
}

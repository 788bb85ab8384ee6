//! The capabilities of a caller on a path of the Vault API, by its roles and policies.

use twinkeep_core::access::Permission;
use twinkeep_core::mount::{MountEngine, MountPath};
use twinkeep_core::policy::{Capability, Request, Subject, VaultRequest, VaultRoute};
use twinkeep_core::state::Fault;
use twinkeep_core::tag::Tags;

use super::{Directory, Namespace};

impl Directory<'_> {
    /// Returns the caller's capabilities on a path, or `None` if the path is not a request on keys
    /// or secrets. A key or secret that does not exist is decided by its name.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn capabilities(
        &self,
        namespace: &Namespace,
        path: &str,
    ) -> Result<Option<Vec<Capability>>, Fault> {
        let Some((mount, engine, rest)) = namespace.mounts().find(path) else { return Ok(None) };
        let (is_outdated, mut found) = (namespace.has_outdated_rules(mount), None);
        for route in VaultRoute::of(engine) {
            let Some(name) = route.name_in(engine, rest) else { continue };
            let is_list = route.capability == Capability::List;
            let path = if is_list { path.trim_end_matches('/') } else { path };
            let request = VaultRequest::needing(route.capability, path.to_owned());
            let is_allowed = match (engine, route.actions().next()) {
                (MountEngine::Transit, Some(action)) => {
                    self.allows_on_key(namespace, &request, action, (mount, name))?
                }
                (_, Some(action)) => {
                    self.allows_on_secret(namespace, &request, action, (mount, name))?
                }
                (_, None) => None,
            };
            if let Some(is_allowed) = is_allowed {
                let granted: &mut Vec<_> = found.get_or_insert_default();
                granted.extend((is_allowed && !is_outdated).then_some(route.capability));
            }
        }
        Ok(found)
    }

    /// Returns `None` for a name that no key can have.
    fn allows_on_key(
        &self,
        namespace: &Namespace,
        request: &VaultRequest,
        action: Permission,
        (mount, name): (&MountPath, &str),
    ) -> Result<Option<bool>, Fault> {
        let (instance, caller) = (namespace.id(), &namespace.caller);
        let allows = |subject: Subject<'_>| namespace.allows_in(Some(request), action, subject);
        Ok(match (action, mount.alias(name)) {
            (Permission::GenerateRandom, _) => Some(
                caller.holds(action)
                    && !caller.binding.refuses_vault_request(action, request)
                    && caller
                        .decide(&Request::new(action, Subject::Cluster, namespace.source))
                        .denied_by
                        .is_none(),
            ),
            (Permission::ListAliases, _) => Some(allows(Subject::Instance(instance))),
            (_, Ok(alias)) => Some(match self.key_of(namespace, &alias)? {
                Some(key) if action != Permission::CreateKey => allows(Subject::Key(&key)),
                _ => allows(Subject::KeyName { instance, alias: &alias, is_transit: true }),
            }),
            (_, Err(_)) => None,
        })
    }

    /// Returns `None` for a name that no secret can have. A list is decided for a new secret in its
    /// folder.
    fn allows_on_secret(
        &self,
        namespace: &Namespace,
        request: &VaultRequest,
        action: Permission,
        (mount, name): (&MountPath, &str),
    ) -> Result<Option<bool>, Fault> {
        let (is_list, is_folder) = (action == Permission::ListSecrets, name.ends_with('/'));
        let name = match name {
            "" => mount.secret_name("*"),
            _ if is_list => mount.secret_name(&format!("{name}/*")),
            _ => mount.secret_name(name),
        };
        let Some(name) = name.ok().filter(|_| !is_folder) else { return Ok(None) };
        let (stored, no_tags) = (self.caches.records.secret(namespace.id(), &name)?, Tags::new());
        let subject = match &stored {
            Some(secret) if !is_list && action != Permission::CreateSecret => {
                Subject::Secret(secret)
            }
            _ => Subject::NewSecret(namespace.id(), &name, &no_tags),
        };
        Ok(Some(namespace.allows_in(Some(request), action, subject)))
    }
}

//! Logins: `twinkeep.v1.LoginService`.

mod roles;
mod secret_ids;
mod tokens;

use twinkeep_core::access::Permission;
use twinkeep_core::credential::CredentialRefusal;
use twinkeep_core::id::{InstanceId, KeyVersionId, Revision};
use twinkeep_core::login::{LoginChange, LoginRole, LoginUsage, RoleKey, mac_key_id};
use twinkeep_core::name::Description;
use twinkeep_core::outcome::Refusal;
use twinkeep_core::policy::{Effect, Subject};
use twinkeep_core::record::Record as _;
use twinkeep_crypto::random;
use twinkeep_pipeline::AdmittedCall;
use twinkeep_pipeline::change::Changes;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::parse::login_token::MacKey;
use twinkeep_pipeline::parse::reference::InstanceRef;
use twinkeep_pipeline::ports::Ports;
use twinkeep_pipeline::state::logins::mac_key;
use twinkeep_proto::v1;

pub(super) use self::roles::shown as shown_role;
pub(super) use self::tokens::shown as shown_token;
use crate::maintenance::material::random_id;

/// Most entries of a list of CIDRs, patterns or policy names.
const LIST_MAX: usize = 64;

/// `twinkeep.v1.LoginService`.
pub(crate) struct Logins {
    changes: Changes,
    ports: Ports,
}

impl Logins {
    pub(crate) fn new(ports: &Ports) -> Self {
        Self { changes: Changes::new(ports), ports: ports.clone() }
    }

    /// Opens the MAC key. Only a rotation after a compromise deletes it.
    fn key(&self, call: &AdmittedCall) -> Result<MacKey, CallError> {
        mac_key(self.changes.custody(), call.records())?.ok_or(CallError::ConcurrentChange)
    }

    /// Creates the MAC key, if the cluster has none yet.
    async fn ensure_key(&self, call: &AdmittedCall) -> Result<(), CallError> {
        if mac_key(self.changes.custody(), call.records())?.is_none() {
            let sealed =
                self.changes.custody().seal_access_key(&mac_key_id(), &random::secret(32)?)?;
            let (_, reached) = self
                .changes
                .propose(call, None, LoginChange::CreateKey(sealed).into())
                .await?
                .applied()?;
            self.changes.visible(call, reached).await?;
        }
        Ok(())
    }

    /// Authorizes the operation on the instance of a role, or on the cluster.
    fn scope(
        &self,
        call: &AdmittedCall,
        name: &v1::LoginRoleName,
    ) -> Result<InstanceId, CallError> {
        match instance_of(call, name)? {
            Some(instance) => Ok(call.on_instance(instance)?.resource().id),
            None => call.on_cluster().map(|_| InstanceId::CLUSTER),
        }
    }

    /// Reads and authorizes a role's name.
    fn role_key(
        &self,
        call: &AdmittedCall,
        name: Option<&v1::LoginRoleName>,
    ) -> Result<RoleKey, CallError> {
        let name = name.ok_or(Invalid::Missing {
            field: "role",
            hint: "give the login role's mount and name",
        })?;
        let (mount, role) =
            (field::parse("mount", &name.mount)?, field::parse("name", &name.name)?);
        call.on_login_role(instance_of(call, name)?, mount, role)
    }

    fn role(&self, key: &RoleKey) -> Result<LoginRole, CallError> {
        let role = LoginRole::load(&*self.ports.control.view(), key)?;
        role.ok_or_else(|| Refusal::from(CredentialRefusal::NoLoginRole(key.to_string())).into())
    }

    /// Returns the revision for a command. Call it before reading what the command depends on.
    fn revision(&self, key: &RoleKey) -> Result<Revision, CallError> {
        Ok(LoginUsage::of(&*self.ports.control.view(), key.instance)?.revision)
    }
}

/// Returns the instance of a role's name; `None` for the cluster.
fn instance_of(
    call: &AdmittedCall,
    name: &v1::LoginRoleName,
) -> Result<Option<InstanceRef>, CallError> {
    match (field::optional("instance_id", &name.instance_id)?, name.cluster_wide) {
        (None, false) => Ok(Some(call.default_instance()?.into())),
        (Some(_), true) => {
            let hint = "give one of them";
            Err(Invalid::Both { one: "instance_id", other: "cluster_wide", hint }.into())
        }
        (named, _) => Ok(named),
    }
}

/// Keeps an admin from escaping a cluster-wide Deny by signing in under another name.
fn check_may_name_callers(call: &AdmittedCall) -> Result<(), CallError> {
    let cluster_wide =
        call.binding().attached.policies.iter().filter(|one| one.scope == InstanceId::CLUSTER);
    let has_deny =
        cluster_wide.flat_map(|one| one.policy.statements()).any(|one| one.effect == Effect::Deny);
    if has_deny && !call.has(Permission::CreateToken, Subject::Cluster) {
        return Err(CallError::NeedsMoreAccess(
            "a cluster-wide policy denies you something, which a login as another caller would \
             escape; ask a cluster admin to do this",
        ));
    }
    Ok(())
}

fn shown_name(key: &RoleKey) -> v1::LoginRoleName {
    let cluster_wide = key.instance == InstanceId::CLUSTER;
    v1::LoginRoleName {
        instance_id: if cluster_wide { String::new() } else { key.instance.to_string() },
        cluster_wide,
        mount: key.mount.to_string(),
        name: key.name.to_string(),
    }
}

fn strings<T: ToString>(values: &[T]) -> Vec<String> {
    values.iter().map(ToString::to_string).collect()
}

fn description(text: &str) -> Result<Description, CallError> {
    check("description", text.len(), 256, "shorten it")?;
    Ok(field::parse_with("description", text, Description::parse)?)
}

/// Some of Vault's clients check that role ids and secret ids are UUIDs.
fn random_uuid() -> Result<String, CallError> {
    Ok(KeyVersionId::from_random(random_id()?).to_string())
}

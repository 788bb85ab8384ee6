//! Writes one role and its caller's policy, where they differ from what the instance has.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use serde::Deserialize;
use serde_json::Value;
use twinkeep_client::v1;

use super::identity::Identity;
use super::method::Method;
use super::policies::Policies;
use super::role::Role;
use super::written::{Written, origin};
use super::{MARK, role_path};
use crate::deleted::DELETED;
use crate::record::Kind;
use crate::report::{Findings, Outcome, Report, Status};
use crate::{Migration, digest};

const POLICY_NAME: &str = "vault";
const PENDING: &str = "an unreachable node may still apply the earlier settings";
const NEEDS_INSTANCE: &str = "its logins must set VAULT_NAMESPACE or use the instance's DNS name. \
                              A run by a cluster admin removes that need, unless another instance \
                              has the same role";

pub(super) struct Copier<'a> {
    pub(super) migration: &'a Migration,
    pub(super) policies: &'a Policies,
    pub(super) identities: &'a [Identity],
    pub(super) existing: &'a BTreeMap<String, v1::LoginRole>,
}

impl Copier<'_> {
    pub(super) async fn copy(
        &self,
        method: &Method,
        name: &str,
        report: &mut Report,
    ) -> anyhow::Result<Outcome> {
        let (path, options) = (role_path(&method.mount, name), &self.migration.options);
        let (stored, mut findings) = (self.existing.get(&path), Findings::default());
        let source: Role = self.migration.vault.read(&path).await?;
        if source.role_type == "oidc" {
            let status = if stored.is_some() { Status::Unsupported } else { Status::OtherEngine };
            return Ok(status.because("Twinkeep has no browser login for Vault's clients"));
        }
        ensure!(
            stored.is_none_or(|role| role.description.starts_with(MARK)),
            "the instance has its own role of this name; delete that, or --exclude this path"
        );
        let mut role = match source.translate(method, &mut findings) {
            Ok(role) => role,
            Err(change) => return Ok(Status::NeedsChange.because(change)),
        };
        self.complete(&mut role, method, name, &mut findings).await?;
        // Vault has no such settings, so an admin has added them here.
        if let Some((new, old)) = role.jwt.as_mut().zip(stored.and_then(|old| old.jwt.as_ref())) {
            new.tokens_expire_with_jwt = old.tokens_expire_with_jwt;
            new.max_age_s = old.max_age_s;
        }
        // A deleted role leaves its caller's policy.
        if stored.is_none() && !options.copy_missing {
            let is_recorded = self.migration.record.has(Kind::Role, &path);
            ensure!(!is_recorded && self.stored_policy(&role.caller).await?.is_none(), DELETED);
        }
        let role_id = role.app_role.as_ref().map(|login| login.role_id.as_str());
        let earlier_login = stored.and_then(|role| role.app_role.as_ref());
        ensure!(
            earlier_login.zip(role_id).is_none_or(|(earlier, id)| earlier.role_id == id),
            "its role id has changed, so this may be a new role that must not accept the old \
             secret ids; delete the copy, migrate with --copy-missing, and create new secret ids"
        );
        if let Some(Identity { name, .. }) =
            self.identities.iter().find(|one| one.applies_to(method, role_id))
        {
            return Ok(Status::NeedsChange.because(format!(
                "its logins can belong to the entity or group {name}, which has policies or is \
                 disabled; move the policies to a role, or pass --ignore-identity"
            )));
        }
        let access = self.policies.translate(&role.policy_names, &mut findings)?;
        role.no_child_tokens |= !access.creates_tokens;
        if !access.renews_tokens && (role.periodic || role.max_ttl_s != role.ttl_s) {
            (role.periodic, role.max_ttl_s) = (false, role.ttl_s);
            let note =
                "its tokens cannot be extended, because its policies do not allow renew-self";
            findings.notes.push(note.to_owned());
        }
        findings.notes.push(format!("caller {}", role.caller));

        let new_policy = self.is_new_policy(&role.caller, access.document.as_ref()).await?;
        if new_policy && stored.is_some() {
            self.policies.check_engines(&role.policy_names, &self.migration.instance.name)?;
            let has_policy = self.is_new_policy(&role.caller, None).await?;
            ensure!(
                has_policy || options.copy_missing,
                "its policy is not copied yet, or was deleted in Twinkeep; pass --copy-missing, \
                 or --exclude to keep it deleted"
            );
        }
        if new_policy {
            self.policies.check_reach(&access, self.migration)?;
        }
        let wanted = Written::of(&role, access.document.as_ref());
        let new_settings =
            stored.is_none_or(|old| Written::of(old, None).settings != wanted.settings);
        if let Some(stored) = stored.filter(|_| !options.logins.replace_changed) {
            self.check_unchanged(stored, &wanted).await?;
        }
        wanted.record_in(&mut role);
        let writes_policy = new_policy && !options.dry_run;
        let proofs = |role: &v1::LoginRole| {
            (role.jwt.clone(), role.app_role.clone(), role.token_cidrs.clone())
        };
        // An interruption must not leave the new logins with the old policy, or the reverse.
        if writes_policy && stored.is_none_or(|old| proofs(old) != proofs(&role)) {
            self.put_policy(&role.caller, None, &mut findings).await?;
        }
        let new_role = self.put_role(&role, stored, &mut findings).await?;
        self.migration.record.add(Kind::Role, &path)?;
        if writes_policy {
            self.put_policy(&role.caller, access.document, &mut findings).await?;
        }
        for (is_new, part) in [(new_policy, "policy"), (new_settings, "settings")] {
            findings.notes.extend(
                stored.filter(|_| is_new).map(|_| format!("replaces the earlier copy's {part}")),
            );
        }
        if new_policy && stored.is_some() {
            findings.notes.push("the new policy also applies to existing tokens".to_owned());
        }
        let status = |is_new| match (is_new, options.dry_run) {
            (false, _) => Status::UpToDate,
            (true, true) => Status::WillCopy,
            (true, false) => Status::Copied,
        };
        // Policies that translate to nothing are still new to the role.
        let new_names = stored.is_none_or(|old| old.policy_names != role.policy_names);
        let policy_status = status(new_policy || new_names);
        self.policies.report_used(&role.policy_names, policy_status, &path, report);
        Ok(findings.outcome(status(new_policy || new_role), options.accept_losses))
    }

    /// Fails if writing `wanted` would undo a change that was made in Twinkeep.
    async fn check_unchanged(
        &self,
        stored: &v1::LoginRole,
        wanted: &Written,
    ) -> anyhow::Result<()> {
        let policy = self.stored_policy(&stored.caller).await?;
        let (now, recorded) = (Written::of(stored, policy.as_ref()), Written::recorded(stored));
        let is_undone = |part: fn(&Written) -> &String| {
            part(&now) != part(&recorded) && part(&now) != part(wanted)
        };
        // A deleted policy needs --copy-missing.
        let (settings, policy) =
            (is_undone(|one| &one.settings), policy.is_some() && is_undone(|one| &one.policy));
        ensure!(
            !settings && !policy,
            "its {} may have been changed in Twinkeep since it was copied, so the role is left as \
             it is; make the same change in Vault, pass --exclude to keep it, or pass \
             --replace-changed to undo it",
            if settings { "configuration" } else { "policy" }
        );
        Ok(())
    }

    /// Adds the names, the description, and the role id or issuer.
    async fn complete(
        &self,
        role: &mut v1::LoginRole,
        method: &Method,
        name: &str,
        findings: &mut Findings,
    ) -> anyhow::Result<()> {
        #[derive(Deserialize)]
        struct RoleId {
            role_id: String,
        }
        let (path, instance_id) = (role_path(&method.mount, name), self.migration.instance_id());
        role.caller = caller_name(&instance_id, &method.mount, name);
        role.name = Some(v1::LoginRoleName {
            instance_id,
            mount: method.mount.clone(),
            name: name.to_owned(),
            cluster_wide: false,
        });
        role.description = MARK.to_owned();
        if let Some(login) = &mut role.app_role {
            login.role_id =
                self.migration.vault.read::<RoleId>(&format!("{path}/role-id")).await?.role_id;
            findings
                .notes
                .push("Vault does not reveal secret ids, so applications need new ones".to_owned());
        }
        let Some(login) = &mut role.jwt else { return Ok(()) };
        login.issuer =
            self.issuer(method).with_context(|| method.issuer_remedy(&login.audiences))?;
        self.check_issuer(method, login).await?;
        role.description = format!("{MARK}; auth config {}", digest(&method.trust()));
        if let Some(stored) = self.existing.get(&path)
            && origin(stored) != role.description
            && !self.migration.options.logins.issuers_updated
        {
            findings.differences.push(format!(
                "the method's config has changed in Vault; make the issuer {} trust the same \
                 JWTs, and pass --issuers-updated once",
                login.issuer
            ));
            origin(stored).clone_into(&mut role.description);
        }
        if method.setting("default_role") == Some(name) {
            findings
                .losses
                .push("Twinkeep has no default_role, so logins must name this role".to_owned());
        }
        Ok(())
    }

    fn issuer(&self, method: &Method) -> Option<String> {
        let mut given = self.migration.options.logins.jwt_issuer.iter();
        let given = given.rfind(|(mount, _)| *mount == method.mount).map(|(_, issuer)| issuer);
        let earlier = self.existing.values().find_map(|role| {
            let is_copy =
                role.name.as_ref()?.mount == method.mount && role.description.starts_with(MARK);
            Some(&role.jwt.as_ref().filter(|_| is_copy)?.issuer)
        });
        given.or(earlier).cloned()
    }

    async fn check_issuer(&self, method: &Method, login: &v1::JwtLogin) -> anyhow::Result<()> {
        let all = match self
            .migration
            .client
            .list_jwt_issuers(v1::ListJwtIssuersRequest::default())
            .await
        {
            // Only cluster admins can list issuers. PutLoginRole still refuses a missing one.
            Err(error) if error.reason() == Some(v1::ErrorReason::PermissionDenied) => {
                return Ok(());
            }
            listed => listed?.issuers,
        };
        let found = all.into_iter().find(|issuer| issuer.name == login.issuer);
        let v1::JwtIssuer { name, issuer, .. } =
            found.with_context(|| method.issuer_remedy(&login.audiences))?;
        let wanted = method.required_issuer().unwrap_or(&issuer);
        ensure!(
            wanted == issuer,
            "Vault accepts the JWTs of {wanted}, but the issuer {name} is {issuer}; pass another \
             --jwt-issuer"
        );
        Ok(())
    }

    fn target(&self, caller: &str) -> v1::PolicyTarget {
        v1::PolicyTarget {
            caller: caller.to_owned(),
            name: POLICY_NAME.to_owned(),
            instance_id: self.migration.instance_id(),
            ..Default::default()
        }
    }

    async fn stored_policy(&self, caller: &str) -> anyhow::Result<Option<Value>> {
        let filter = Some(self.target(caller));
        let request = v1::ListPoliciesRequest { filter, ..Default::default() };
        let stored = self.migration.client.list_policies(request).await?.policies.pop();
        Ok(stored.map(|policy| serde_json::from_str(&policy.document)).transpose()?)
    }

    /// Tells whether the caller has another policy. Fails if the wanted one would be refused.
    async fn is_new_policy(&self, caller: &str, wanted: Option<&Value>) -> anyhow::Result<bool> {
        let (client, target) = (&self.migration.client, Some(self.target(caller)));
        let is_new = self.stored_policy(caller).await?.as_ref() != wanted;
        if let Some(document) = wanted.filter(|_| is_new).map(Value::to_string) {
            let request = v1::ValidatePolicyRequest { target, document, ..Default::default() };
            let problem = client.validate_policy(request).await?.problem;
            ensure!(problem.is_empty(), "its merged policy is refused: {problem}");
        }
        Ok(is_new)
    }

    /// Sets or deletes the caller's policy.
    async fn put_policy(
        &self,
        caller: &str,
        wanted: Option<Value>,
        findings: &mut Findings,
    ) -> anyhow::Result<()> {
        let (client, target) = (&self.migration.client, Some(self.target(caller)));
        let is_effective = match wanted.map(|json| json.to_string()) {
            Some(document) => {
                let request =
                    v1::PutPolicyRequest { target, document, replace: true, ..Default::default() };
                client.put_policy(request).await?.effective_everywhere
            }
            None if self.is_new_policy(caller, None).await? => {
                let request = v1::DeletePolicyRequest { target, ..Default::default() };
                client.delete_policy(request).await?.effective_everywhere
            }
            None => true,
        };
        findings.differences.extend((!is_effective).then(|| PENDING.to_owned()));
        Ok(())
    }

    /// Tells whether the role was missing or had other settings.
    async fn put_role(
        &self,
        role: &v1::LoginRole,
        stored: Option<&v1::LoginRole>,
        findings: &mut Findings,
    ) -> anyhow::Result<bool> {
        let is_same = |other: &v1::LoginRole| {
            *role == v1::LoginRole { needs_instance: false, etag: String::new(), ..other.clone() }
        };
        let differs = !stored.is_some_and(is_same);
        let mut needs_instance = stored.is_some_and(|role| role.needs_instance);
        if stored.is_none() && self.migration.options.dry_run {
            // Only a cluster-wide role allows this call.
            let listed =
                self.migration.client.list_jwt_issuers(v1::ListJwtIssuersRequest::default()).await;
            needs_instance = listed
                .is_err_and(|error| error.reason() == Some(v1::ErrorReason::PermissionDenied));
        }
        if (differs || needs_instance) && !self.migration.options.dry_run {
            let request = v1::PutLoginRoleRequest {
                role: Some(role.clone()),
                create_only: stored.is_none(),
                replace: true,
                ..Default::default()
            };
            let response = self.migration.client.put_login_role(request).await?;
            needs_instance = response
                .role
                .filter(is_same)
                .context("the role was stored with other settings")?
                .needs_instance;
            findings
                .differences
                .extend((!response.effective_everywhere).then(|| PENDING.to_owned()));
        }
        findings.losses.extend(needs_instance.then(|| NEEDS_INSTANCE.to_owned()));
        Ok(differs)
    }
}

/// Callers' names are cluster-wide and short, so a hash keeps instances and similar names apart.
fn caller_name(instance_id: &str, mount: &str, role: &str) -> String {
    let is_foreign = |c: char| !c.is_ascii_alphanumeric() && !"._".contains(c);
    let readable = format!("vault.{mount}.{role}").to_ascii_lowercase().replace(is_foreign, "-");
    format!("{readable:.47}.{}", digest(&format!("{instance_id}\n{mount}\n{role}")))
}

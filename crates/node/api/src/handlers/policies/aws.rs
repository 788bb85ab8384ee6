//! The roles and warnings of AWS key policies. Warnings are not stored, so they also cover the
//! policies of earlier releases, and roles that have changed since.

use std::collections::BTreeMap;

use twinkeep_core::arn::{Account, role_name};
use twinkeep_core::id::{InstanceId, KeyId};
use twinkeep_core::login::{LoginRole, RoleIdentity};
use twinkeep_core::policy::{Arn, Condition, Effect, Policy, PolicyLocation, Sender, Target, Test};
use twinkeep_core::record::Binding;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::parse::aws_policy::{self, limit_warnings};
use twinkeep_pipeline::parse::policy_document::printable;
use twinkeep_pipeline::state::records::Records;
use twinkeep_state::arn_conditions;

/// Most login roles of one caller that are compared with an ARN.
const ROLES_MAX: usize = 32;

/// The key of a policy.
pub(in crate::handlers) struct PolicyKey<'a> {
    records: &'a Records,
    instance: InstanceId,
    key: KeyId,
    arn: String,
}

impl<'a> PolicyKey<'a> {
    /// Returns `None` for the policy of a caller or secret.
    pub(in crate::handlers) fn of(
        records: &'a Records,
        place: &PolicyLocation,
    ) -> Result<Option<Self>, CallError> {
        let Target::Key(key) = place.target else { return Ok(None) };
        let arn = records.instance(place.scope)?.map(|instance| instance.key_arn(key));
        Ok(arn.map(|arn| Self { records, instance: place.scope, key, arn }))
    }

    /// Translates a new document in either format. The inner error is a mistake in the document.
    pub(in crate::handlers) fn parse(
        &self,
        text: &str,
    ) -> Result<Result<(Policy, Vec<String>), String>, CallError> {
        let parsed = self.translate(text)?;
        let unknown = parsed.as_ref().map_or(Ok(None), |(policy, _)| self.unknown_role(policy))?;
        Ok(unknown.map_or(parsed, Err))
    }

    /// Describes the first role that gains from a policy and does not exist. Its ARN would match
    /// nobody, or the cluster-wide credentials of a caller with the same name. A user with a path
    /// counts as a role, because only a login role's AWS name gives it one.
    fn unknown_role(&self, policy: &Policy) -> Result<Option<String>, CallError> {
        let view = self.records.control().view();
        for (index, statement) in policy.statements().iter().enumerate() {
            let is_deny = statement.effect == Effect::Deny;
            for condition in statement.conditions.iter().filter(|one| one.negated == is_deny) {
                let is_principal = matches!(condition.test, Test::Principal(_));
                for arn in condition.test.arns().into_iter().flatten() {
                    let resource = arn.resource.as_str();
                    let user = resource.strip_prefix("user/").filter(|name| name.contains('/'));
                    let name =
                        resource.strip_prefix("role/").or(user).filter(|_| !arn.is_pattern());
                    let Some(caller) = name.and_then(role_name) else { continue };
                    let roles = LoginRole::of_caller(&*view, self.instance, &caller, ROLES_MAX)?;
                    let bound = roles.iter().find(|role| Some(role.id) == arn.role);
                    let identity = bound.and_then(LoginRole::identity);
                    let has_arn = |role: RoleIdentity| role.resource() == Some(resource);
                    let remedy = match identity.as_ref().and_then(|role| role.resource()) {
                        _ if user.is_some() => {
                            if roles.iter().filter_map(LoginRole::identity).any(has_arn) {
                                continue;
                            }
                            format!(
                                "write user/{caller} for the caller of that name, or first give \
                                 its login role that path with --aws-name"
                            )
                        }
                        Some(own) if is_principal && own != resource => format!("write {own}"),
                        _ if arn.role.is_some() => continue,
                        _ => format!(
                            "create it first with `twinkeep access login-role put sts/{caller}`, \
                             or write user/{caller} for the caller of that name"
                        ),
                    };
                    let element = if is_principal { "Principal" } else { "Condition" };
                    // The Terraform provider looks for "is not a role".
                    return Ok(Some(printable(format!(
                        "Statement[{index}].{element}: {resource} is not a role of this account; \
                         {remedy}"
                    ))));
                }
            }
        }
        Ok(None)
    }

    fn translate(&self, text: &str) -> Result<Result<(Policy, Vec<String>), String>, CallError> {
        let account = Account::of(self.instance);
        let (policy, warnings) = match aws_policy::parse(text, account, &self.arn) {
            Ok(parsed) => parsed,
            Err(mistake) => return Ok(Err(mistake)),
        };
        let view = self.records.control().view();
        let mut policy = arn_conditions::add(&*view, self.instance, &policy)?;
        let place = PolicyLocation { scope: self.instance, target: Target::Key(self.key) };
        if let Some(stored) = place.stored(&*view)?.0 {
            policy = arn_conditions::keep_deleted_roles(policy, &stored);
        }
        Ok(Ok((policy, warnings)))
    }

    /// Returns the ways in which a policy does not mean here what it means at AWS.
    pub(in crate::handlers) fn warnings(&self, policy: &Policy) -> Result<Vec<String>, CallError> {
        let Some(text) = policy.source() else { return Ok(Vec::new()) };
        let mut warnings = self.role_warnings(policy)?;
        match self.translate(text)? {
            Ok((now, of_text)) => {
                let pairs = policy.statements().iter().zip(now.statements()).enumerate();
                for (index, (stored, now)) in pairs {
                    if stored.actions.is_empty() && !now.actions.is_empty() {
                        warnings.push(format!(
                            "Statement[{index}]: it has no effect, because the release that stored \
                             it did not support it; set the policy again"
                        ));
                    }
                }
                warnings.extend(of_text);
            }
            Err(problem) => {
                // First, because the other warnings advise to set it again.
                let text = "an earlier release accepted this policy, but it cannot be set again";
                warnings.insert(0, format!("{text}: {problem}"));
            }
        }
        Ok(limit_warnings(warnings))
    }

    /// Compares the policy's ARNs with the instance's login roles.
    fn role_warnings(&self, policy: &Policy) -> Result<Vec<String>, CallError> {
        let (mut warnings, mut known) = (Vec::new(), BTreeMap::new());
        let view = self.records.control().view();
        for (index, statement) in policy.statements().iter().enumerate() {
            for condition in &statement.conditions {
                let is_favored = condition.negated == (statement.effect == Effect::Deny);
                for arn in condition.test.arns().into_iter().flatten() {
                    let Some(caller) = role_name(arn.resource.as_str()) else { continue };
                    if !known.contains_key(&caller) {
                        let roles = LoginRole::of_caller(&*view, self.instance, &caller, ROLES_MAX);
                        known.insert(caller.clone(), roles?);
                    }
                    let (roles, binding) = (&known[&caller], Binding::empty(caller));
                    let matches = |role: &LoginRole| {
                        let role = role.identity();
                        let sender =
                            Sender { binding: &binding, role: role.as_ref(), rule_default: None };
                        // The policy may name both the role and the user of this name.
                        let mut favored = policy.favored_arns().filter(|one| !one.is_pattern());
                        sender.matches(arn, policy)
                            || is_favored && favored.any(|one| sender.matches(one, policy))
                    };
                    let problem = self
                        .stale_binding(arn, condition)?
                        .or_else(|| problem(arn, is_favored, roles, matches));
                    warnings.extend(problem.map(|problem| {
                        printable(format!(
                            "Statement[{index}]: {} {problem}",
                            arn.resource.as_str()
                        ))
                    }));
                }
            }
        }
        Ok(warnings)
    }

    /// Says so if a principal is bound to a role that no longer exists.
    fn stale_binding(&self, arn: &Arn, condition: &Condition) -> Result<Option<String>, CallError> {
        if arn.role.is_none() || !matches!(condition.test, Test::Principal(_)) {
            return Ok(None);
        }
        let view = self.records.control().view();
        let present = arn_conditions::present_role(&*view, self.instance, arn)?;
        let problem = match present {
            // The Terraform provider looks for the start of this text.
            Some(_) => {
                "was replaced after the policy was set, and the new role does not match; set the \
                 policy again"
            }
            None => {
                "was deleted, and matches nobody; remove the principal, or recreate the role and \
                 then set the policy again"
            }
        };
        Ok((present != arn.role).then(|| problem.to_owned()))
    }
}

/// Says how a full ARN and the login roles of its caller disagree.
fn problem(
    arn: &Arn,
    is_favored: bool,
    roles: &[LoginRole],
    matches: impl Fn(&LoginRole) -> bool,
) -> Option<String> {
    let other = roles.iter().find(|role| !matches(role)).and_then(|role| {
        let identity = role.identity()?;
        let plain = || format!("{}{}", identity.kind, role.settings.caller);
        let resource = identity.resource().map_or_else(plain, str::to_owned);
        Some(format!("the login role {}, which is {resource}", role.key))
    });
    if !is_favored {
        return other.map(|other| format!("also restricts {other}"));
    }
    let caller = arn.name().to_ascii_lowercase();
    match arn.role {
        _ if other.is_some() && !roles.iter().any(matches) => {
            other.map(|other| format!("does not match {other}; correct the ARN or the AWS name"))
        }
        None if arn.resource.as_str().starts_with("role/") => Some(format!(
            "was no role when the policy was set, so it also means the caller {caller} with \
             cluster-wide credentials; create the login role sts/{caller}, and set the policy again"
        )),
        _ => None,
    }
}

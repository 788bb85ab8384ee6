//! Turns a list of calls into one request (ADR 98). No handler runs, because a call can depend on
//! what an earlier one creates. Each call is authorized and validated when it is made.

use std::collections::BTreeSet;

use twinkeep_core::approvals::{
    ApprovalChange, ApprovalRefusal, GatedCall, Guard, Plan, Request, RuleIndex, Setting, Step,
};
use twinkeep_core::id::{InstanceId, KeyId};
use twinkeep_core::login::{LoginRole, RoleKey};
use twinkeep_core::name::CallerName;
use twinkeep_core::outcome::Refusal;
use twinkeep_core::policy::{PolicyLocation, Target};
use twinkeep_core::record::{Digest, InstanceRecord, KeyRecord, Record as _};
use twinkeep_core::state::{Fault, Read};
use twinkeep_proto::v1::PlannedCall;
use twinkeep_proto::v1::method::{self, ApprovalMode, Method};

use super::describe::SIGNED_IN_TO;
use super::{Proposed, commands, fields, preview, words};
use crate::error::{CallError, Invalid};
use crate::limits::check;
use crate::ports::Reached;
use crate::steps::AdmittedCall;
use crate::steps::change::Changes;

const LABEL: &[u8] = b"\0twinkeep-approval-plan-v1\0";
const SPLIT: &str = "split the plan";

type Pairs = Vec<(String, String)>;

/// Lists the access of callers and the statements of policies, as far as approvers may see them.
pub type AccessOf =
    fn(&Proposed<'_>, &BTreeSet<CallerName>, &[PolicyLocation]) -> Result<Vec<String>, Fault>;

/// A planned call, as its approvers see it.
struct Decoded {
    method: Method,
    fields: Pairs,
    step: Step,
}

impl Decoded {
    fn field(&self, path: &str) -> Option<&str> {
        self.fields.iter().find(|(own, _)| own == path).map(|(_, value)| value.as_str())
    }

    /// Returns the login role whose secret id it creates.
    fn role(&self) -> Option<RoleKey> {
        let instance = self.field("role.instance_id").and_then(|id| id.parse().ok());
        (self.method == method::CREATE_SECRET_ID).then_some(RoleKey {
            instance: instance.unwrap_or(InstanceId::CLUSTER),
            mount: self.field("role.mount")?.parse().ok()?,
            name: self.field("role.name")?.parse().ok()?,
        })
    }

    /// Returns the policy of an existing key, or of a secret, that it replaces or deletes.
    fn policy(&self, state: &dyn Read) -> Result<Option<PolicyLocation>, Fault> {
        if let Some(id) = self.field("target.key_id").and_then(|id| id.parse::<KeyId>().ok()) {
            let key = KeyRecord::load(state, &id)?;
            return Ok(
                key.map(|key| PolicyLocation { scope: key.instance, target: Target::Key(id) })
            );
        }
        let scope = self.field("target.instance_id").and_then(|id| id.parse().ok());
        let name = self.field("target.secret_name").and_then(|name| name.parse().ok());
        Ok(scope
            .zip(name)
            .map(|(scope, name)| PolicyLocation { scope, target: Target::Secret(name) }))
    }

    /// Returns the setting of the cluster that it changes.
    fn setting(&self) -> Option<Setting> {
        let all = [
            (method::SET_AUDIT_RETENTION, Setting::Audit),
            (method::SET_SNAPSHOT_SCHEDULE, Setting::Backup),
            (method::DISABLE_SNAPSHOT_SCHEDULE, Setting::Backup),
            (method::ROTATE_CA, Setting::Cas),
            (method::SET_HSM_SEAL, Setting::HsmSeal),
            (method::SET_RATE_LIMITS, Setting::RateLimits),
            (method::SET_REGION, Setting::Region),
            (method::SET_TIMING_PROFILE, Setting::TimingProfile),
        ];
        let own = all.into_iter().find_map(|(rpc, one)| (rpc == self.method).then_some(one));
        // Only the calls on audit delivery have this field.
        own.or(self.field("whole_cluster").map(|_| Setting::Audit))
    }

    fn callers(&self) -> impl Iterator<Item = CallerName> {
        let named = self.fields.iter().filter(|(path, _)| path.ends_with("caller"));
        named.filter_map(|(_, name)| name.parse().ok())
    }
}

/// What the names of a plan stand for.
#[derive(Default)]
struct Resolved {
    targets: Pairs,
    instances: BTreeSet<InstanceId>,
    /// The callers that get access or a credential.
    callers: BTreeSet<CallerName>,
}

impl Changes {
    /// Stores the request for a plan in a scope on which the call is authorized.
    ///
    /// # Errors
    /// [`Invalid`] for a call that cannot be planned, and as [`Self::propose`].
    pub async fn propose_plan(
        &self,
        call: &AdmittedCall,
        scope: InstanceId,
        calls: &[PlannedCall],
        access_of: AccessOf,
    ) -> Result<(Request, Reached), CallError> {
        if calls.is_empty() {
            return Err(Invalid::Missing { field: "calls", hint: "give at least one call" }.into());
        }
        check("calls", calls.len(), Plan::STEPS_MAX, SPLIT)?;
        let bytes = calls.iter().map(|one| one.request.len()).sum();
        check("bytes of a plan", bytes, GatedCall::BYTES_MAX, SPLIT)?;
        fields::prepare().await;
        self.control().catch_up(call.deadline()).await?;
        self.still_allowed(call).await?;
        let index = RuleIndex::current(&*self.control().view())?;
        let change = self.describe_plan(call, scope, &index, calls, access_of)?;
        let guard = Guard { rules: index.revision, spends: None, step: None };
        let (request, reached) = self.store_request(call, guard, change).await?;
        call.audit_record().annotate(|fields| fields.approval_request(&request));
        Ok((request, reached))
    }

    fn describe_plan(
        &self,
        call: &AdmittedCall,
        scope: InstanceId,
        index: &RuleIndex,
        calls: &[PlannedCall],
        access_of: AccessOf,
    ) -> Result<ApprovalChange, CallError> {
        let decoded = (1..).zip(calls).map(|(number, one)| self.decode(call, number, one));
        let calls = decoded.collect::<Result<Vec<_>, _>>()?;
        check_creations(&calls)?;
        let applies =
            |own: &InstanceId| [*own, scope].contains(&InstanceId::CLUSTER) || *own == scope;
        let rules: Vec<_> = index.scopes.iter().copied().filter(applies).collect();
        if rules.is_empty() {
            return Err(Refusal::Approval(ApprovalRefusal::NoRule).into());
        }
        let view = self.control().view();
        let mut names = words::of(calls.iter().flat_map(|one| &one.fields).map(|(_, text)| text));
        let Resolved { mut targets, instances, callers } = resolve(&*view, scope, &calls, &names)?;
        targets
            .extend(call.authenticated.instance().map(|id| (SIGNED_IN_TO.into(), id.to_string())));
        let mut described = GatedCall {
            requester: call.caller().clone(),
            operation: Plan::OPERATION.to_owned(),
            scope,
            rules,
            fields: numbered_fields(&calls),
            targets: Vec::new(),
            digest: Digest([0; 32]),
        };
        let steps: Vec<_> = calls.iter().map(|one| one.step.clone()).collect();
        let digests: Vec<_> = steps.iter().flat_map(|step| step.digest.0).collect();
        let digest = |described: &GatedCall| {
            let input = [LABEL, &described.to_bytes(), &digests].concat();
            self.custody().request_digest(&*view, &input)
        };
        let Digest(series) = digest(&described)?;
        described.targets = targets;
        described.digest = digest(&described)?;
        check("bytes of a plan", described.to_bytes().len(), GatedCall::BYTES_MAX, SPLIT)?;

        let proposed = Proposed {
            state: &*view,
            command: &ApprovalChange::Spend.into(),
            requester: (call.caller(), call.access().groups_with_access()),
            wall_ms: self.clock.unix_ms(),
            visible: visible(scope, &described.rules),
            is_shared: false,
        };
        let mut policies = Vec::new();
        for one in &calls {
            policies.extend(one.policy(&*view)?.filter(|place| instances.contains(&place.scope)));
        }
        let now = access_of(&proposed, &callers, &policies)?;
        preview::add(&mut described, [(!now.is_empty()).then_some(now), None, None]);

        let role_callers = role_callers(&*view, &calls, &names, &instances)?;
        names.extend(instances.iter().map(ToString::to_string));
        names.extend(callers.iter().map(|caller| caller.as_str().to_ascii_lowercase()));
        names.extend(calls.iter().filter_map(Decoded::setting).map(|one| one.name().to_owned()));
        let series = std::array::from_fn(|at| series[at]);
        Ok(ApprovalChange::RequestPlan { series, call: described, steps, names, role_callers })
    }

    fn decode(
        &self,
        call: &AdmittedCall,
        number: usize,
        planned: &PlannedCall,
    ) -> Result<Decoded, CallError> {
        let method = method::ALL.iter().copied().find(|one| one.name == planned.operation);
        let method = method.ok_or_else(|| invalid(number, "its operation is not an RPC"))?;
        if method.approval == ApprovalMode::Exempt {
            return Err(invalid(number, "it never needs approval; leave it out"));
        }
        if [method::PUT_APPROVAL_RULE, method::DELETE_APPROVAL_RULE].contains(&method) {
            return Err(invalid(number, "the change of a rule voids all plans; make it first"));
        }
        let (mut fields, bare) = fields::read(method, planned.request.clone())
            .ok_or_else(|| invalid(number, "its request is not one of that RPC"))?;
        fields.iter_mut().for_each(fields::redact);
        if !names_by_id(method, &fields) {
            return Err(invalid(number, "name its instance and its key by id"));
        }
        let step = Step {
            digest: self.step_digest(call, method, &bare)?,
            creates: [method::CREATE_KEY, method::CREATE_INSTANCE].contains(&method),
            is_used: false,
            created: None,
        };
        Ok(Decoded { method, fields, step })
    }
}

fn invalid(number: usize, problem: &str) -> CallError {
    Invalid::Text { field: "calls", problem: format!("call {number}: {problem}") }.into()
}

/// An alias or an instance's name can mean something else by the time of the call.
fn names_by_id(method: Method, fields: &Pairs) -> bool {
    let is_id = |text: &str| text.parse::<KeyId>().is_ok() || text.parse::<InstanceId>().is_ok();
    let mut references = fields
        .iter()
        .filter(|(path, _)| matches!(path.rsplit('.').next(), Some("key_id" | "instance_id")));
    let needs_id = method == method::CREATE_KEY || fields.iter().any(|(path, _)| path == "alias");
    references.all(|(_, text)| is_id(text))
        && (!needs_id
            || words::of(fields.iter().map(|(_, text)| text)).iter().any(|one| is_id(one)))
}

/// Returns each placeholder that a plan defines, and what it stands for.
fn placeholders(calls: &[Decoded]) -> Pairs {
    let creations = (1..).zip(calls).filter(|(_, one)| one.step.creates);
    let describe = |(number, one): (usize, &Decoded)| {
        let (prefix, kind) = match one.method == method::CREATE_KEY {
            true => (KeyId::PREFIX, "key"),
            false => (InstanceId::PREFIX, "instance"),
        };
        (Plan::placeholder(prefix, number), format!("the {kind} that call {number} creates"))
    };
    creations.map(describe).collect()
}

/// Checks that each placeholder stands for exactly one new key or instance.
fn check_creations(calls: &[Decoded]) -> Result<(), CallError> {
    let (defined, mut created) = (placeholders(calls), BTreeSet::new());
    for (number, one) in (1..).zip(calls) {
        if one.step.creates && !created.insert(one.step.digest.0) {
            let problem = "an earlier call creates the same; give each new key its own description";
            return Err(invalid(number, problem));
        }
        for (_, text) in one.fields.iter().filter(|one| one.1.contains(Plan::PLACEHOLDER_START)) {
            let rest = defined.iter().fold(text.clone(), |rest, (id, _)| rest.replace(id, " "));
            if rest.contains(Plan::PLACEHOLDER_START) {
                return Err(invalid(number, "it has a placeholder that no call creates"));
            }
        }
    }
    Ok(())
}

/// Lists each call under its number, followed by its fields.
fn numbered_fields(calls: &[Decoded]) -> Pairs {
    let mut all = Vec::new();
    for (number, one) in (1_usize..).zip(calls) {
        all.push((number.to_string(), one.method.name.to_owned()));
        all.extend(
            one.fields.iter().map(|(path, text)| (format!("{number}.{path}"), text.clone())),
        );
    }
    all
}

/// Looks only inside the scope, so that a tenant learns nothing about another.
fn resolve(
    state: &dyn Read,
    scope: InstanceId,
    calls: &[Decoded],
    names: &BTreeSet<String>,
) -> Result<Resolved, Fault> {
    let is_inside = |instance: &InstanceId| scope == InstanceId::CLUSTER || scope == *instance;
    let mut found = Resolved { targets: placeholders(calls), ..Resolved::default() };
    found.instances.extend(names.iter().filter_map(|name| name.parse().ok()).filter(is_inside));
    found.callers.extend(calls.iter().flat_map(Decoded::callers));
    for id in names.iter().filter_map(|name| name.parse::<KeyId>().ok()) {
        let key = KeyRecord::load(state, &id)?.filter(|key| is_inside(&key.instance));
        let Some(key) = key else { continue };
        found.instances.insert(key.instance);
        found.targets.push((id.to_string(), format!("a key of {}", key.instance)));
        let aliases = key.lifecycle.aliases.keys();
        found.targets.extend(aliases.map(|alias| (id.to_string(), alias.to_string())));
    }
    for key in calls.iter().filter_map(Decoded::role).filter(|key| is_inside(&key.instance)) {
        let Some(LoginRole { settings, .. }) = LoginRole::load(state, &key)? else { continue };
        found.targets.push((format!("login role {key}"), format!("caller {}", settings.caller)));
        found.callers.insert(settings.caller);
    }
    for id in &found.instances {
        let named = InstanceRecord::load(state, id)?.map(|one| format!("{} ({id})", one.name));
        found.targets.extend(named.map(|text| (GatedCall::INSTANCE.to_owned(), text)));
    }
    Ok(found)
}

/// Returns the scopes whose access all approvers may see; `None` for all.
fn visible(scope: InstanceId, rules: &[InstanceId]) -> Option<Vec<InstanceId>> {
    let tenants: Vec<_> = rules.iter().copied().filter(|id| *id != InstanceId::CLUSTER).collect();
    match tenants[..] {
        [] if scope == InstanceId::CLUSTER => None,
        [only] => Some(vec![scope, only]),
        _ => Some(vec![scope]),
    }
}

fn role_callers(
    state: &dyn Read,
    calls: &[Decoded],
    names: &BTreeSet<String>,
    instances: &BTreeSet<InstanceId>,
) -> Result<BTreeSet<CallerName>, Fault> {
    let puts = calls.iter().filter(|one| one.method == method::PUT_LOGIN_ROLE);
    let mut callers: BTreeSet<_> = puts.flat_map(Decoded::callers).collect();
    for instance in instances {
        let all =
            commands::login_roles(state, *instance)?.into_iter().map(|role| role.settings.caller);
        callers.extend(all.filter(|caller| names.contains(&caller.as_str().to_ascii_lowercase())));
    }
    Ok(callers)
}

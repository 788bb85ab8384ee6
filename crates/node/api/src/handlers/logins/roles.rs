//! Sets, deletes and lists login roles.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use prost::Message as _;
use twinkeep_core::access::Resource;
use twinkeep_core::arn::{Account, role_name};
use twinkeep_core::credential::CredentialRefusal;
use twinkeep_core::id::TokenId;
use twinkeep_core::login::{
    AppRole, AuthMount, AwsName, JwtRole, LoginChange, LoginRole, Method, RoleId, RoleKey,
    RoleSettings, TTL_S_MAX,
};
use twinkeep_core::name::CallerName;
use twinkeep_core::namesakes::has_cluster_credentials;
use twinkeep_core::outcome::Refusal;
use twinkeep_core::policy::Glob;
use twinkeep_core::record::{Binding, Record as _};
use twinkeep_pipeline::bearer::sha256;
use twinkeep_pipeline::change::Effect;
use twinkeep_pipeline::error::{CallError, Invalid};
use twinkeep_pipeline::limits::check;
use twinkeep_pipeline::parse::field;
use twinkeep_pipeline::propagation::{Addition, Extent, Propagation};
use twinkeep_pipeline::state::page::{self, Row};
use twinkeep_pipeline::{AdmittedCall, Handle, operation as op};
use twinkeep_proto::v1;

use super::{
    LIST_MAX, Logins, check_may_name_callers, description, random_uuid, shown_name, strings,
};
use crate::handlers::convert::durability;
use crate::handlers::credentials::claim_text as text;
use crate::handlers::removal;
use crate::maintenance::material::random_id;

const ROLE_BYTES_MAX: usize = 16 << 10;
const TTL_S_DEFAULT: u32 = 3600;

fn texts(field: &'static str, given: &[String], max: usize) -> Result<Vec<String>, CallError> {
    check(field, given.len(), max, "give fewer")?;
    given.iter().map(|one| Ok(text(field, one)?)).collect()
}

fn jwt_role(wire: &v1::JwtLogin) -> Result<JwtRole, CallError> {
    check("jwt.claims", wire.claims.len(), 16, "give fewer")?;
    if wire.claims.is_empty() || wire.claims.iter().any(|claim| claim.patterns.is_empty()) {
        let hint = "require a claim such as `sub`, and give each claim a pattern; otherwise \
                    everybody with a JWT of this issuer could sign in";
        return Err(Invalid::Missing { field: "jwt.claims", hint }.into());
    }
    let claim = |claim: &v1::BoundClaim| {
        let patterns = texts("jwt.claims.patterns", &claim.patterns, LIST_MAX)?;
        Ok((text("jwt.claims.name", &claim.name)?, patterns.into_iter().map(Glob::new).collect()))
    };
    Ok(JwtRole {
        issuer: field::parse("jwt.issuer", &wire.issuer)?,
        audiences: texts("jwt.audiences", &wire.audiences, 16)?,
        claims: wire.claims.iter().map(claim).collect::<Result<_, CallError>>()?,
        expires_with_jwt: wire.tokens_expire_with_jwt,
        max_age_s: wire.max_age_s,
    })
}

fn aws_name(wire: &v1::LoginRole, caller: &CallerName) -> Result<Option<AwsName>, Invalid> {
    let name: Option<AwsName> = field::optional("aws_name", &wire.aws_name)?;
    let problem = match &name {
        Some(_) if wire.name.as_ref().is_some_and(|name| name.cluster_wide) => {
            "only the role of an instance has an ARN".to_owned()
        }
        Some(name) if role_name(name.as_str()).as_ref() != Some(caller) => {
            format!("its last part must be the caller's name, {caller}, in any case")
        }
        _ => return Ok(name),
    };
    Err(Invalid::Text { field: "aws_name", problem })
}

/// Validates a role. `role_id` is used if it is an AppRole without one.
fn settings(wire: &v1::LoginRole, role_id: &RoleId) -> Result<RoleSettings, CallError> {
    check("role", wire.encoded_len(), ROLE_BYTES_MAX, "give fewer patterns, CIDRs or names")?;
    let method = match (&wire.app_role, &wire.jwt, &wire.source_callers[..]) {
        (Some(app), None, []) => Method::AppRole(AppRole {
            role_id: field::optional("app_role.role_id", &app.role_id)?
                .unwrap_or_else(|| role_id.clone()),
            secret_ttl_s: app.secret_id_ttl_s,
            secret_uses: app.secret_id_uses,
            secret_cidrs: field::list("app_role.secret_id_cidrs", &app.secret_id_cidrs, LIST_MAX)?,
        }),
        (None, None, [_, ..]) => {
            Method::Callers(field::list("source_callers", &wire.source_callers, LIST_MAX)?)
        }
        (None, Some(jwt), []) => Method::Jwt(jwt_role(jwt)?),
        _ => {
            return Err(Invalid::Text {
                field: "role",
                problem: "give either app_role or jwt, or source_callers".to_owned(),
            }
            .into());
        }
    };
    let max_ttl_s = if wire.max_ttl_s == 0 && !wire.periodic { TTL_S_MAX } else { wire.max_ttl_s };
    let longest_s = if max_ttl_s == 0 { TTL_S_MAX } else { max_ttl_s.min(TTL_S_MAX) };
    if wire.ttl_s > longest_s {
        let range = "it can be at most max_ttl_s, and at most 32 days (2764800 s)";
        return Err(Invalid::OutOfRange { field: "ttl_s", number: wire.ttl_s.into(), range }.into());
    }
    let caller = field::parse("caller", &wire.caller)?;
    Ok(RoleSettings {
        aws_name: aws_name(wire, &caller)?,
        caller,
        method,
        ttl_s: if wire.ttl_s == 0 { TTL_S_DEFAULT.min(longest_s) } else { wire.ttl_s },
        max_ttl_s,
        is_periodic: wire.periodic,
        token_cidrs: field::list("token_cidrs", &wire.token_cidrs, LIST_MAX)?,
        allows_children: !wire.no_child_tokens,
        policy_names: texts("policy_names", &wire.policy_names, LIST_MAX)?,
        description: description(&wire.description)?,
    })
}

/// Digests a role's settings. Its random id keeps the digest from revealing the role id.
fn etag(role: &LoginRole) -> String {
    let bytes = minicbor::to_vec((role.id, &role.settings)).expect("a Vec takes every byte");
    BASE64_URL_SAFE_NO_PAD.encode(&sha256(bytes)[..15])
}

pub(in crate::handlers) fn shown(stored: LoginRole) -> v1::LoginRole {
    let (etag, LoginRole { key, settings, is_default, .. }) = (etag(&stored), stored);
    let aws_arn = key.aws_arn().filter(|_| key.check_sts(&settings).is_ok()).map(|plain| {
        let spelled = |name| format!("arn:aws:iam::{}:role/{name}", Account::of(key.instance));
        settings.aws_name.as_ref().map_or(plain, spelled)
    });
    let mut role = v1::LoginRole {
        name: Some(shown_name(&key)),
        caller: settings.caller.to_string(),
        app_role: None,
        jwt: None,
        ttl_s: settings.ttl_s,
        max_ttl_s: settings.max_ttl_s,
        periodic: settings.is_periodic,
        token_cidrs: strings(&settings.token_cidrs),
        no_child_tokens: !settings.allows_children,
        policy_names: settings.policy_names,
        description: settings.description.as_str().to_owned(),
        needs_instance: !is_default,
        etag,
        source_callers: Vec::new(),
        aws_arn: aws_arn.unwrap_or_default(),
        aws_name: settings.aws_name.map(|name| name.to_string()).unwrap_or_default(),
    };
    match settings.method {
        Method::Callers(all) => role.source_callers = strings(&all),
        Method::AppRole(app) => {
            role.app_role = Some(v1::AppRoleLogin {
                role_id: app.role_id.to_string(),
                secret_id_ttl_s: app.secret_ttl_s,
                secret_id_uses: app.secret_uses,
                secret_id_cidrs: strings(&app.secret_cidrs),
            });
        }
        Method::Jwt(JwtRole { issuer, audiences, claims, expires_with_jwt, max_age_s }) => {
            let claim = |(name, patterns): (String, Vec<Glob>)| v1::BoundClaim {
                name,
                patterns: patterns.iter().map(|one| one.as_str().to_owned()).collect(),
            };
            let claims = claims.into_iter().map(claim).collect();
            role.jwt = Some(v1::JwtLogin {
                issuer: issuer.to_string(),
                audiences,
                claims,
                tokens_expire_with_jwt: expires_with_jwt,
                max_age_s,
            });
        }
    }
    role
}

/// Keeps a tenant from attracting the applications of others that name no instance.
fn check_not_widened(call: &AdmittedCall, old: &LoginRole, new: &Method) -> Result<(), CallError> {
    let before = &old.settings.method;
    let is_wider =
        matches!((before, new), (Method::Jwt(_), Method::Jwt(_))) && !before.accepts_all_of(new);
    if is_wider && old.is_default && !call.sees(Resource::Cluster) {
        return Err(CallError::NeedsMoreAccess(
            "this role takes logins that name no instance, so only a cluster admin can make it \
             accept more JWTs; ask one, or create another role",
        ));
    }
    Ok(())
}

impl Logins {
    /// Tells whether a role dates from when `sts` was an ordinary mount. Such a role stays
    /// editable.
    fn predates_sts(&self, key: &RoleKey) -> Result<bool, CallError> {
        let role = LoginRole::load(&*self.ports.control.view(), key)?;
        Ok(role.is_some_and(|role| key.check_sts(&role.settings).is_err()))
    }
}

impl Handle<op::PutLoginRole> for Logins {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::PutLoginRoleRequest,
    ) -> Result<v1::PutLoginRoleResponse, CallError> {
        let wire = request.role.as_ref().ok_or(Invalid::Missing {
            field: "role",
            hint: "give its name, its caller, and app_role or jwt",
        })?;
        let generated: RoleId = field::parse("role_id", &random_uuid()?)?;
        let (valid, key) = (settings(wire, &generated)?, self.role_key(call, wire.name.as_ref())?);
        call.audit_record().describe_change(|fields| fields.role_settings(&valid));
        check_may_name_callers(call)?;
        let is_sts = matches!(valid.method, Method::Callers(_))
            || (key.aws_arn().is_some() && !self.predates_sts(&key)?);
        if is_sts {
            key.check_sts(&valid)
                .map_err(|problem| Invalid::Text { field: "role", problem: problem.to_owned() })?;
        }
        self.ensure_key(call).await?;
        let addition = Addition::default();
        let command = || {
            let expected = self.revision(&key)?;
            let old = LoginRole::load(&*self.ports.control.view(), &key)?;
            if request.create_only && old.is_some() {
                return Err(Refusal::from(CredentialRefusal::LoginNameTaken).into());
            }
            let found = old.as_ref().map(etag).unwrap_or_default();
            if request.expected_etag.as_ref().is_some_and(|expected| *expected != found) {
                return Err(CallError::OutdatedEtag);
            }
            let stays_local =
                request.keep_needs_instance && old.as_ref().is_some_and(|old| !old.is_default);
            let view = self.ports.control.view();
            let is_new_caller = old.as_ref().is_none_or(|old| old.settings.caller != valid.caller);
            let takes_access = match Binding::load(&*view, &valid.caller)? {
                Some(held) if is_new_caller => held.yields_to_role(&*view, key.instance)?,
                _ => false,
            };
            if takes_access && has_cluster_credentials(&*view, &valid.caller)? {
                return Err(CallError::TakesAccess(valid.caller.clone()));
            }
            // An unrecorded certificate may still lose that access.
            addition.set(old.is_none() && !takes_access);
            old.iter().try_for_each(|old| check_not_widened(call, old, &valid.method))?;
            let old = old.map(|old| old.settings);
            let settings = match old.as_ref().map(|old| &old.method) {
                Some(Method::AppRole(old)) => settings(wire, &old.role_id)?,
                _ => valid.clone(),
            };
            removal::check(old.as_ref(), &settings, request.replace)?;
            if let Method::Jwt(JwtRole { issuer, .. }) = &settings.method
                && !call
                    .records()
                    .jwt_issuers()?
                    .is_some_and(|all| all.issuers.contains_key(issuer))
            {
                return Err(Refusal::from(CredentialRefusal::NoIssuer(issuer.clone())).into());
            }
            // An ARN always names the instance.
            let may_be_default = !is_sts && call.sees(Resource::Cluster)
                || matches!(&settings.method, Method::AppRole(app) if app.role_id == generated);
            let may_be_default = may_be_default && !stays_local;
            let id = TokenId::from_bytes(random_id()?);
            Ok(LoginChange::PutRole { key: key.clone(), id, settings, may_be_default, expected }
                .into())
        };
        let token = self.changes.token(call, request)?;
        let (_, reached) = self.changes.propose_on_latest(call, token, &command).await?;
        let role = self.role(&key)?;
        let Propagation { effective_everywhere, pending_in, pending_node_ids } =
            self.changes.propagate(call, reached, addition.wait(), Extent::Cluster).await?;
        Ok(v1::PutLoginRoleResponse {
            role: Some(shown(role)),
            pending_node_ids,
            effective_everywhere,
            pending_in,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::DeleteLoginRole> for Logins {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::DeleteLoginRoleRequest,
    ) -> Result<v1::DeleteLoginRoleResponse, CallError> {
        let (key, token) =
            (self.role_key(call, request.role.as_ref())?, self.changes.token(call, request)?);
        let command = || Ok(LoginChange::DeleteRole(key.clone(), self.revision(&key)?).into());
        let (_, reached) = self.changes.propose_on_latest(call, token, &command).await?;
        let Effect { effective_everywhere, pending_in } =
            self.changes.everywhere_for_all_keys(call, reached).await?;
        Ok(v1::DeleteLoginRoleResponse {
            effective_everywhere,
            pending_in,
            durability: durability(reached),
            state_index: reached.index,
        })
    }
}

impl Handle<op::ListLoginRoles> for Logins {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &v1::ListLoginRolesRequest,
    ) -> Result<v1::ListLoginRolesResponse, CallError> {
        let (filter, size) =
            (request.filter.clone().unwrap_or_default(), field::page_size(request.page_size)?);
        if !filter.name.is_empty() {
            let roles = vec![shown(self.role(&self.role_key(call, Some(&filter))?)?)];
            return Ok(v1::ListLoginRolesResponse { roles, ..Default::default() });
        }
        let mount: Option<AuthMount> = field::optional("mount", &filter.mount)?;
        let instance = self.scope(call, &filter)?;
        let after = match request.page_token.as_str() {
            "" => None,
            token => {
                let (mount, name) = token.rsplit_once('/').unwrap_or_default();
                Some(RoleKey {
                    instance,
                    mount: field::parse("page_token", mount)?,
                    name: field::parse("page_token", name)?,
                })
            }
        };
        let chunk = |after: Option<RoleKey>, limit: usize| -> Result<Vec<_>, CallError> {
            let roles = LoginRole::page(
                &*self.ports.control.view(),
                instance,
                mount.as_ref(),
                after.as_ref(),
                limit,
            )?;
            Ok(roles.into_iter().map(|role| (role.key.clone(), Row::Shown(shown(role)))).collect())
        };
        let page = page::scan(after, size, None, v1::LoginRole::encoded_len, chunk).await?;
        Ok(v1::ListLoginRolesResponse {
            roles: page.shown,
            next_page_token: page.next_token,
            state_index: 0,
        })
    }
}

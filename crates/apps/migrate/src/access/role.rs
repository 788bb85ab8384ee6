//! Translates the settings of one of Vault's roles.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use serde::Deserialize;
use serde_json::Value;
use twinkeep_client::v1;

use super::method::{Kind, Method};
use crate::report::Findings;

const TTL_S_MAX: u64 = 32 * 86_400;

/// Vault writes some empty lists as `null`.
type Names = Option<BTreeSet<String>>;

/// The fields of all three kinds of role. Times are in seconds, and 0 sets no limit.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Role {
    token_policies: Names,
    token_no_default_policy: bool,
    token_ttl: u64,
    token_max_ttl: u64,
    token_explicit_max_ttl: u64,
    token_period: u64,
    token_num_uses: u64,
    token_type: String,
    token_bound_cidrs: Names,
    /// Only OpenBao has this field and the next.
    token_strictly_bind_ip: bool,
    token_policies_template_claims: bool,

    bind_secret_id: bool,
    secret_id_ttl: u64,
    secret_id_num_uses: u32,
    secret_id_bound_cidrs: Names,

    pub(super) role_type: String,
    bound_audiences: Names,
    bound_subject: String,
    bound_claims: Option<BTreeMap<String, Value>>,
    bound_claims_type: String,
    user_claim: String,
    groups_claim: String,

    audience: String,
    bound_service_account_names: Names,
    bound_service_account_namespaces: Names,
    bound_service_account_namespace_selector: String,
}

impl Role {
    /// Returns a login role without its name, caller, role id and issuer, or what must change in
    /// Vault.
    pub(super) fn translate(
        &self,
        method: &Method,
        findings: &mut Findings,
    ) -> Result<v1::LoginRole, String> {
        let mut policies: BTreeSet<_> =
            self.token_policies.iter().flatten().map(|name| name.trim().to_lowercase()).collect();
        policies.extend((!self.token_no_default_policy).then(|| "default".to_owned()));
        if policies.contains("root") {
            return Err(
                "no login can have the policy root; remove it from token_policies".to_owned()
            );
        }
        // A policy that is named by a claim may hold a `deny`.
        if self.token_policies_template_claims && policies.iter().any(|name| name.contains("{{")) {
            return Err(
                "Twinkeep cannot choose policies by a JWT's claims; replace the templates \
                        in token_policies with one role for each set of policies"
                    .to_owned(),
            );
        }
        if self.token_strictly_bind_ip {
            return Err("Twinkeep cannot bind a token to its login's address; set \
                        token_strictly_bind_ip=false, and use token_bound_cidrs"
                .to_owned());
        }
        if self.token_num_uses > 0 {
            return Err("Twinkeep does not count a token's uses; set token_num_uses=0 and a \
                        short token_max_ttl"
                .to_owned());
        }
        let mut role = v1::LoginRole {
            token_cidrs: ranges(&self.token_bound_cidrs)?,
            policy_names: policies.into_iter().collect(),
            ..self.lifetimes(method, findings)
        };
        match method.kind {
            Kind::AppRole => role.app_role = Some(self.app_role(method, findings)?),
            Kind::Jwt => role.jwt = Some(self.jwt(findings)?),
            Kind::Kubernetes => role.jwt = Some(self.kubernetes(findings)?),
        }
        if let Some((jwt, issuer)) = role.jwt.as_mut().zip(method.required_issuer()) {
            jwt.claims.push(literal("iss", vec![issuer.to_owned()])?);
        }
        Ok(role)
    }

    fn lifetimes(&self, method: &Method, findings: &mut Findings) -> v1::LoginRole {
        let tuning = &method.tuning;
        let is_batch = matches!(
            (tuning.token_type.as_str(), self.token_type.as_str()),
            ("batch", _) | ("default-batch", "default" | "batch") | ("default-service", "batch")
        );
        let limits = [tuning.max_lease_ttl, self.token_max_ttl, self.token_explicit_max_ttl];
        let longest = limits.into_iter().filter(|limit| *limit > 0).min().unwrap_or(TTL_S_MAX);
        let wanted = [self.token_period, self.token_ttl, tuning.default_lease_ttl];
        let ttl = wanted.into_iter().find(|ttl| *ttl > 0).unwrap_or(longest).min(longest);
        if ttl > TTL_S_MAX {
            findings
                .losses
                .push("its tokens expire after 32 days unless they are renewed".to_owned());
        }
        let periodic = self.token_period > 0 && !is_batch;
        // A batch token can neither be renewed nor have children.
        let max_ttl = match (is_batch, periodic) {
            (true, _) => ttl,
            (_, true) => self.token_explicit_max_ttl,
            _ => longest,
        };
        v1::LoginRole {
            ttl_s: seconds(ttl.min(TTL_S_MAX)),
            max_ttl_s: seconds(max_ttl),
            periodic,
            no_child_tokens: is_batch,
            ..Default::default()
        }
    }

    fn app_role(
        &self,
        method: &Method,
        findings: &mut Findings,
    ) -> Result<v1::AppRoleLogin, String> {
        if !self.bind_secret_id {
            return Err(
                "a login always needs a secret id in Twinkeep; set bind_secret_id=true".to_owned()
            );
        }
        if !listed(&self.token_bound_cidrs).is_empty() {
            findings.notes.push(
                "unlike in Vault, token_bound_cidrs also restricts the login; add the address of \
                 any host that signs in for the application"
                    .to_owned(),
            );
        }
        Ok(v1::AppRoleLogin {
            role_id: String::new(),
            secret_id_ttl_s: seconds(self.secret_id_ttl.min(method.tuning.max_lease_ttl)),
            secret_id_uses: self.secret_id_num_uses,
            secret_id_cidrs: ranges(&self.secret_id_bound_cidrs)?,
        })
    }

    fn jwt(&self, findings: &mut Findings) -> Result<v1::JwtLogin, String> {
        let audiences = listed(&self.bound_audiences);
        if audiences.is_empty() {
            return Err(
                "Twinkeep accepts only JWTs with an audience; set bound_audiences".to_owned()
            );
        }
        let mut claims = Vec::new();
        if !self.bound_subject.is_empty() {
            claims.push(literal("sub", vec![self.bound_subject.clone()])?);
        }
        for (name, value) in self.bound_claims.iter().flatten() {
            let text =
                |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            let values = value
                .as_array()
                .map_or_else(|| vec![text(value)], |all| all.iter().map(text).collect());
            claims.push(if self.bound_claims_type == "glob" {
                claim(name, values)
            } else {
                literal(name, values)?
            });
        }
        if self.bound_claims.as_ref().is_some_and(|bound| !bound.is_empty()) {
            findings.notes.push(
                concat!(
                    "unlike in Vault, bound_claims are compared as text: ",
                    r#"true also accepts "true", and "22" also accepts 22"#,
                )
                .to_owned(),
            );
        }
        let groups = &self.groups_claim;
        if !groups.is_empty() && claims.iter().all(|claim| claim.name != *groups) {
            findings.losses.push(format!(
                "a JWT whose claim {groups} is an empty list is refused; remove groups_claim to \
                 accept it"
            ));
        }
        // Vault refuses a JWT that lacks one of these.
        for name in [&self.user_claim, &self.groups_claim] {
            if !name.is_empty() && claims.iter().all(|claim| claim.name != *name) {
                claims.push(claim(name, vec!["*".to_owned()]));
            }
        }
        Ok(v1::JwtLogin { issuer: String::new(), audiences, claims, ..Default::default() })
    }

    fn kubernetes(&self, findings: &mut Findings) -> Result<v1::JwtLogin, String> {
        let namespaces = listed(&self.bound_service_account_namespaces);
        if !self.bound_service_account_namespace_selector.is_empty() {
            let problem = "Twinkeep cannot select namespaces by label; name them all in \
                           bound_service_account_namespaces"
                .to_owned();
            if namespaces.is_empty() {
                return Err(problem);
            }
            findings.losses.push(problem);
        }
        if self.audience.is_empty() {
            findings.notes.push(
                "it has no audience, so the issuer's audiences must include that of the pods' \
                 tokens"
                    .to_owned(),
            );
        }
        findings.notes.push(
            "there is no TokenReview: a deleted pod's JWT works until it expires. A pod's default \
             JWT and its tokens expire after an hour; for other JWTs, `twinkeep access login-role \
             update` has --max-jwt-age and --expire-with-jwt. A JWT without an expiry is refused"
                .to_owned(),
        );
        Ok(v1::JwtLogin {
            issuer: String::new(),
            audiences: Vec::from_iter(Some(self.audience.clone()).filter(|text| !text.is_empty())),
            claims: vec![
                claim("/kubernetes.io/namespace", namespaces),
                claim(
                    "/kubernetes.io/serviceaccount/name",
                    listed(&self.bound_service_account_names),
                ),
            ],
            ..Default::default()
        })
    }
}

fn claim(name: &str, patterns: Vec<String>) -> v1::BoundClaim {
    v1::BoundClaim { name: name.to_owned(), patterns }
}

fn literal(name: &str, values: Vec<String>) -> Result<v1::BoundClaim, String> {
    if values.iter().any(|value| value.contains('*')) {
        return Err(format!(
            "Vault compares the `*` of the claim {name} literally, and Twinkeep would match any \
             text; remove that value, or use bound_claims with bound_claims_type=glob"
        ));
    }
    Ok(claim(name, values))
}

fn listed(names: &Names) -> Vec<String> {
    names.iter().flatten().cloned().collect()
}

/// Vault writes a range of one address without its length.
fn ranges(texts: &Names) -> Result<Vec<String>, String> {
    let range = |text: &String| {
        let range = text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        range
            .map(|range| range.trunc().to_string())
            .map_err(|_| format!("replace {text} with an address range such as 10.0.0.0/8"))
    };
    texts.iter().flatten().map(range).collect()
}

fn seconds(value: u64) -> u32 {
    u32::try_from(value).unwrap_or(u32::MAX)
}

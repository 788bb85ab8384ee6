//! Messages of `LoginService`.

use twinkeep_core::id::Accessor;
use twinkeep_core::login::{AuthMount, Method, RoleName, RoleSettings};
use twinkeep_proto::v1;
use zeroize::Zeroize as _;

use super::{AuditFields, RequestMessage, request, response};

impl AuditFields {
    fn login_role(&mut self, role: Option<&v1::LoginRoleName>) {
        let Some(role) = role else { return };
        self.instance_or_name(&role.instance_id);
        if let (Ok(mount), Ok(name)) =
            (role.mount.parse::<AuthMount>(), role.name.parse::<RoleName>())
        {
            self.detail("login-role", format_args!("{mount}/{name}"));
        }
    }

    /// Adds the settings of a role, except its role id.
    pub fn role_settings(&mut self, role: &RoleSettings) {
        self.detail("caller", &role.caller);
        role.aws_name.iter().for_each(|name| self.detail("aws-name", name));
        match &role.method {
            Method::AppRole(app) => {
                self.detail("secret-id-ttl-s", app.secret_ttl_s);
                self.detail("secret-id-uses", app.secret_uses);
                app.secret_cidrs.iter().for_each(|cidr| self.detail("secret-id-cidr", cidr));
            }
            Method::Callers(all) => all.iter().for_each(|one| self.detail("source-caller", one)),
            Method::Jwt(jwt) => {
                self.detail("jwt-issuer", &jwt.issuer);
                jwt.audiences.iter().for_each(|audience| self.detail("audience", audience));
                if jwt.expires_with_jwt {
                    self.detail("expire-with-jwt", true);
                }
                if jwt.max_age_s != 0 {
                    self.detail("max-jwt-age-s", jwt.max_age_s);
                }
                for (name, patterns) in &jwt.claims {
                    let patterns: Vec<_> = patterns.iter().map(|one| one.as_str()).collect();
                    self.detail("claim", format_args!("{name}={patterns:?}"));
                }
            }
        }
        self.detail(if role.is_periodic { "period-s" } else { "ttl-s" }, role.ttl_s);
        self.detail("max-ttl-s", role.max_ttl_s);
        self.detail("child-tokens", role.allows_children);
        role.token_cidrs.iter().for_each(|cidr| self.detail("token-cidr", cidr));
    }

    fn expiry(&mut self, token: Option<&v1::LoginToken>) {
        token.iter().for_each(|token| self.detail("expires-unix-ms", token.expires_unix_ms));
    }
}

impl RequestMessage for v1::LoginRequest {
    fn min_state_index(&self) -> u64 {
        self.min_state_index
    }

    /// The role is recorded once it is found: a name that is none may be a misplaced secret.
    fn annotate(&self, _: &mut AuditFields) {}

    fn wipe(&mut self) {
        self.secret_id.zeroize();
        self.jwt.zeroize();
    }

    fn login(&self) -> Option<&Self> {
        Some(self)
    }
}
response!(LoginResponse, |m, a| a.expiry(m.details.as_ref()));
request!(CreateChildTokenRequest, |_m, _a| ());
response!(CreateChildTokenResponse, |m, a| {
    m.details.iter().for_each(|child| a.detail("child-token", &child.id));
    a.expiry(m.details.as_ref());
});
request!(RenewOwnTokenRequest, |_m, _a| ());
response!(RenewOwnTokenResponse, |m, a| {
    a.expiry(m.details.as_ref());
    a.detail("extended", m.outcome() == v1::RenewalOutcome::Extended);
});
request!(RevokeOwnTokenRequest, |_m, _a| ());
response!(RevokeOwnTokenResponse);
request!(PutLoginRoleRequest, |m, a| a
    .login_role(m.role.as_ref().and_then(|role| role.name.as_ref())));
response!(PutLoginRoleResponse);
request!(DeleteLoginRoleRequest, |m, a| a.login_role(m.role.as_ref()));
response!(DeleteLoginRoleResponse);
request!(ListLoginRolesRequest, |m, a| a.login_role(m.filter.as_ref()));
response!(ListLoginRolesResponse);
request!(CreateSecretIdRequest, |m, a| a.login_role(m.role.as_ref()), wiping secret_id);
response!(CreateSecretIdResponse, |m, a| if let Some(secret) = &m.details {
    a.detail("secret-id", &secret.accessor);
    a.detail("expires-unix-ms", secret.expires_unix_ms);
    secret.uses_left.iter().for_each(|uses| a.detail("uses", uses));
    a.cidrs("cidr", &secret.cidrs);
});
request!(RevokeSecretIdRequest, |m, a| {
    a.login_role(m.role.as_ref());
    a.parsed::<Accessor>("secret-id", &m.accessor);
}, wiping secret_id);
response!(RevokeSecretIdResponse);
request!(ListSecretIdsRequest, |m, a| a.login_role(m.role.as_ref()), wiping secret_id);
response!(ListSecretIdsResponse);

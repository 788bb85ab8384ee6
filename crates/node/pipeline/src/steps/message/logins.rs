//! Messages of `LoginService`. A login's role is recorded once it is found: a name that is not a
//! role's may be a misplaced secret.

use twinkeep_core::login::{AuthMount, Method, RoleName, RoleSettings};
use twinkeep_proto::v1;

use super::{AuditFields, in_code};

impl AuditFields {
    pub(super) fn login_role(&mut self, role: &v1::LoginRoleName) {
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

in_code!(LoginResponse, |m, a| a.expiry(m.details.as_ref()));
in_code!(CreateChildTokenResponse, |m, a| {
    m.details.iter().for_each(|child| a.detail("child-token", &child.id));
    a.expiry(m.details.as_ref());
});
in_code!(RenewOwnTokenResponse, |m, a| {
    a.expiry(m.details.as_ref());
    a.detail("extended", m.outcome() == v1::RenewalOutcome::Extended);
});
in_code!(PutLoginRoleRequest, |m, a| {
    m.role.iter().flat_map(|role| &role.name).for_each(|name| a.login_role(name));
});
in_code!(CreateSecretIdResponse, |m, a| {
    if let Some(secret) = &m.details {
        a.detail("secret-id", &secret.accessor);
        a.detail("expires-unix-ms", secret.expires_unix_ms);
        secret.uses_left.iter().for_each(|uses| a.detail("uses", uses));
        a.cidrs("cidr", &secret.cidrs);
    }
});

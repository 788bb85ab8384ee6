//! Messages of `PolicyService` and `CredentialService`.

use twinkeep_core::access::{Grant, Scope};
use twinkeep_core::credential::{JwtIssuer, KeySource};
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::{CallerName, IssuerName, PolicyName};
use twinkeep_core::policy::{CallerPolicy, Holder, Matched, PolicyLocation};
use twinkeep_proto::v1;

use super::{AuditFields, DENIED_BY, DENIED_GROUP, GROUP, in_code};
use crate::parse::jwt::SUBJECT_CHARS_MAX;
use crate::state::audit_detail;

impl AuditFields {
    pub(super) fn target(&mut self, target: &v1::PolicyTarget) {
        self.caller(&target.caller);
        self.parsed::<PolicyName>("policy", &target.name);
        self.key(&target.key_id);
        self.secret(&target.secret_name, &target.instance_id);
    }

    fn leaver(&mut self, who: &v1::Leaver) {
        self.caller(&who.caller);
        self.parsed::<IssuerName>("issuer", &who.issuer);
        if !who.subject.is_empty() {
            let start = &who.subject[..who.subject.floor_char_boundary(SUBJECT_CHARS_MAX)];
            self.detail("subject", twinkeep_files::text::plain(start));
        }
    }

    /// Adds each grant as `ROLE@cluster` or `ROLE@ID`.
    pub fn resolved_grants(&mut self, grants: &[Grant]) {
        for grant in grants {
            let role = grant.role.as_str().to_uppercase().replace('-', "_");
            let scope = match grant.scope {
                Scope::Cluster => "cluster".to_owned(),
                Scope::Instance(id) => id.to_string(),
                Scope::Key(id) => id.to_string(),
            };
            self.detail("resolved-grant", format!("{role}@{scope}"));
        }
    }

    /// Adds a policy's scope, as `cluster` or an instance id, and what it is attached to.
    pub fn resolved_policy(&mut self, PolicyLocation { scope, target }: &PolicyLocation) {
        let scope =
            if *scope == InstanceId::CLUSTER { "cluster".to_owned() } else { scope.to_string() };
        self.detail("resolved-policy", format!("{scope}/{target}"));
    }

    /// Adds an issuer's settings. Each rule is its caller, followed by its claims and patterns.
    pub fn jwt_issuer(&mut self, issuer: &JwtIssuer) {
        let JwtIssuer {
            issuer,
            audiences,
            keys,
            ca_pem,
            rules,
            added_keys: _,
            groups_claim,
            display_claim,
            audit_claims,
            login_client,
        } = issuer;
        self.detail("iss", issuer);
        audiences.iter().for_each(|audience| self.detail("audience", audience));
        groups_claim.iter().for_each(|claim| self.detail("groups-claim", claim));
        display_claim.iter().for_each(|claim| self.detail("display-claim", claim));
        audit_claims.iter().for_each(|claim| self.detail("audit-claim", claim));
        if let Some(client) = login_client {
            self.detail("login-client", &client.client_id);
            client.scopes.iter().for_each(|scope| self.detail("login-scope", scope));
        }
        for rule in rules {
            self.detail("maps-to", &rule.caller);
            self.default_instances(rule.default_instance.as_slice());
            for (name, pattern) in &rule.claims {
                self.detail("claim", name);
                self.detail("pattern", pattern.as_str());
            }
        }
        match keys {
            KeySource::Static(json) => self.detail("jwks", json),
            KeySource::Url(url) => self.detail("jwks-url", url),
            KeySource::Discovery => {}
        }
        for fingerprint in twinkeep_xks::fingerprints(ca_pem) {
            self.detail("ca-certificate", fingerprint);
        }
    }

    /// Adds a policy's digest, and its text in pieces that each fit a resource.
    pub fn document(&mut self, mut text: &str) {
        self.detail(
            "document-sha256",
            crate::steps::bearer::sha256(text).map(|byte| format!("{byte:02x}")).concat(),
        );
        while !text.is_empty() {
            let (piece, rest) = text.split_at(text.floor_char_boundary(240));
            self.detail("document", piece);
            text = rest;
        }
    }

    /// Adds the statement that denied the call.
    pub(crate) fn denied_by(&mut self, matched: Matched<'_>) {
        let policy = match matched.holder {
            Holder::Caller(attached) if attached.scope == InstanceId::CLUSTER => {
                format!("cluster/{}", attached.name)
            }
            Holder::Caller(attached) => format!("instance/{}", attached.name),
            Holder::Key => "key".to_owned(),
            Holder::Secret => "secret".to_owned(),
        };
        self.detail(DENIED_BY, format!("{policy}#{}", matched.number));
        if let Holder::Caller(CallerPolicy { group: Some(group), .. }) = matched.holder {
            self.detail(DENIED_GROUP, group);
        }
    }

    /// Adds a group that has given the call its access, once.
    pub(crate) fn group(&mut self, group: &CallerName) {
        let mut named = Vec::new();
        audit_detail::add(&mut named, GROUP, group);
        self.add_missing(&named);
    }

    /// Adds a caller's default instances.
    pub fn default_instances(&mut self, instances: &[impl std::fmt::Display]) {
        instances.iter().for_each(|instance| self.detail("default-instance", instance));
    }

    fn credentials<'a>(&mut self, credentials: impl IntoIterator<Item = &'a v1::Credential>) {
        for credential in credentials {
            let is_token = credential.r#type() == v1::CredentialType::Token;
            self.detail(if is_token { "token-id" } else { "serial" }, &credential.id);
            if !is_token {
                self.word("credential", &credential.public_key_sha256);
            }
        }
    }
}

in_code!(ExplainAccessRequest, |m, a| a.secret(&m.secret_name, &m.instance_id));

in_code!(RevokeCertificateResponse, |m, a| {
    m.certificates.first().iter().for_each(|named| a.caller(&named.caller));
    a.credentials(&m.certificates);
});
in_code!(RenewCertificateResponse, |m, a| a.credentials(&m.certificate));
in_code!(CreateTokenResponse, |m, a| {
    a.credentials(&m.credential);
    m.credential.iter().for_each(|token| a.detail("expires-unix-ms", token.expires_unix_ms));
});
in_code!(RevokeTokenResponse, |m, a| m.credential.iter().for_each(|token| a.caller(&token.caller)));
in_code!(PutJwtIssuerRequest, |m, a| {
    m.issuer.iter().for_each(|issuer| a.parsed::<IssuerName>("issuer", &issuer.name));
});
in_code!(OffboardCallerRequest, |m, a| m.who.iter().for_each(|who| a.leaver(who)));
in_code!(ReinstateCallerRequest, |m, a| m.who.iter().for_each(|who| a.leaver(who)));
in_code!(OffboardCallerResponse, |m, a| {
    a.detail("revoked-own", m.revoked_own);
    a.detail("revoked-issued", m.revoked_issued);
});

//! Messages of `DatabaseService`, and those that rotate secrets.

use twinkeep_core::address::HostPort;
use twinkeep_core::name::ConnectionName;
use twinkeep_core::secret::{AccountName, DatabaseConnection, SecretName, VersionId};
use twinkeep_proto::v1;

use super::details::CERTIFICATES_MAX;
use super::{AuditFields, request, response};

impl AuditFields {
    fn connection(&mut self, name: &str) {
        self.parsed::<ConnectionName>("connection", name);
    }

    pub(super) fn rotation_policy(&mut self, policy: Option<&v1::SecretRotationPolicy>) {
        let Some(policy) = policy else { return };
        self.connection(&policy.connection);
        if policy.two_accounts {
            self.detail("accounts", 2);
        }
        self.parsed::<AccountName>("second-account", &policy.second_account);
        policy.interval_seconds.iter().for_each(|s| self.detail("interval-seconds", s));
        policy.min_interval_seconds.iter().for_each(|s| self.detail("min-interval-seconds", s));
    }
}

request!(PutDatabaseConnectionRequest, |m, a| {
    a.instance_or_name(&m.instance_id);
    a.connection(&m.name);
    a.choice("engine", m.engine().as_str_name(), "DATABASE_ENGINE_");
    a.parsed::<HostPort>("address", m.address.trim());
    a.word("database", &m.database);
    a.parsed::<SecretName>("admin-secret", &m.admin_secret);
    let fingerprints = twinkeep_xks::fingerprints(&m.ca_certificate_pem);
    fingerprints.iter().take(CERTIFICATES_MAX).for_each(|one| a.detail("ca-certificate", one));
    let accounts = m.accounts.iter().take(DatabaseConnection::ACCOUNTS_MAX);
    accounts.for_each(|name| a.parsed::<AccountName>("account", name));
});
response!(PutDatabaseConnectionResponse);
request!(ListDatabaseConnectionsRequest, |m, a| a.instance(&m.instance_id));
response!(ListDatabaseConnectionsResponse);
request!(DeleteDatabaseConnectionRequest, |m, a| {
    a.instance_or_name(&m.instance_id);
    a.connection(&m.name);
});
response!(DeleteDatabaseConnectionResponse);
request!(UpdateSecretRotationPolicyRequest, |m, a| {
    a.secret(&m.name, &m.instance_id);
    a.rotation_policy(m.rotation.as_ref());
    if m.remove {
        a.detail("action", "remove");
    }
});
response!(UpdateSecretRotationPolicyResponse);
request!(RotateSecretRequest, |m, a| {
    a.secret(&m.name, &m.instance_id);
    a.parsed::<VersionId>("secret-version", &m.version_id);
    if m.force {
        a.detail("action", "force");
    }
});
response!(RotateSecretResponse);

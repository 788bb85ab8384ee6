//! Lists every way to sign in. An approval rule does not take away access that already exists.

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::Client;
use twinkeep_client::v1::{self, CredentialType, InstanceState};

use crate::service::lookup;
use crate::ui::output::{Show, columns};

#[derive(Default, Serialize)]
pub(super) struct Credentials {
    credentials: Vec<Credential>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Credential {
    caller: String,
    kind: &'static str,
    id: String,
    created_by: String,
}

impl Credentials {
    /// With an instance, omits the login roles of other instances, whose tokens cannot reach it.
    pub(super) async fn load(client: &Client, instance_id: &str) -> anyhow::Result<Self> {
        let mut all = Self::default();
        all.add_issued(client).await?;
        for issuer in client.list_jwt_issuers(Default::default()).await?.issuers {
            for rule in issuer.rules {
                all.add(rule.caller, "JWT issuer", issuer.name.clone(), String::new());
            }
        }
        all.add_login_roles(client, "", "cluster-wide").await?;
        for one in lookup::instances(client).await? {
            let is_gone = matches!(one.state(), InstanceState::Releasing | InstanceState::Released);
            if !is_gone && (instance_id.is_empty() || instance_id == one.instance_id) {
                all.add_login_roles(client, &one.instance_id, &one.name).await?;
            }
        }
        all.credentials.sort();
        Ok(all)
    }

    async fn add_issued(&mut self, client: &Client) -> anyhow::Result<()> {
        for (kind, name) in
            [(CredentialType::Certificate, "certificate"), (CredentialType::Token, "token")]
        {
            let request = v1::ListCredentialsRequest {
                r#type: kind.into(),
                page_size: 1000,
                ..Default::default()
            };
            let listed = client.all_credentials(request).await?;
            for one in listed.into_iter().filter(|one| one.revoked_unix_ms == 0) {
                self.add(one.caller, name, one.id, one.created_by);
            }
        }
        let keys = client.list_access_keys(Default::default()).await?.access_keys;
        for key in keys.into_iter().filter(|key| key.revoked_unix_ms == 0) {
            self.add(key.caller, "AccessKey", key.access_key_id, key.created_by);
        }
        for key in client.all_client_keys(Default::default()).await? {
            self.add(key.access_point, "client key", key.client_key_id, key.created_by);
        }
        Ok(())
    }

    async fn add_login_roles(
        &mut self,
        client: &Client,
        instance_id: &str,
        scope: &str,
    ) -> anyhow::Result<()> {
        let filter = Some(v1::LoginRoleName {
            instance_id: instance_id.to_owned(),
            cluster_wide: instance_id.is_empty(),
            ..Default::default()
        });
        let request = v1::ListLoginRolesRequest { filter, ..Default::default() };
        for role in client.all_login_roles(request).await? {
            let v1::LoginRoleName { mount, name, .. } = role.name.unwrap_or_default();
            self.add(role.caller, "login role", format!("{mount}/{name} ({scope})"), String::new());
        }
        Ok(())
    }

    fn add(&mut self, caller: String, kind: &'static str, id: String, created_by: String) {
        self.credentials.push(Credential { caller, kind, id, created_by });
    }
}

impl Show for Credentials {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let row = |one: &Credential| {
            [one.caller.as_str(), one.kind, &one.id, &one.created_by].map(str::to_owned)
        };
        let rows: Vec<_> = self.credentials.iter().map(row).collect();
        columns(out, ["CALLER", "KIND", "ID", "CREATED BY"], &rows)?;
        writeln!(
            out,
            "\nCertificates from the cluster's initialization or an admin recovery may be \
             missing.\n`twinkeep access secret-id list` shows a login role's secret ids, and \
             `twinkeep access who-can` the callers of a key."
        )
    }
}

//! Lists every way to sign in, and every writer of secrets. An approval rule does not take away
//! access that already exists.

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::Client;
use twinkeep_client::v1::{self, CredentialType, InstanceState};

use super::writers::{Allowed, Found};
use crate::service::lookup;
use crate::ui::output::{Show, columns};

#[derive(Default, Serialize)]
pub(super) struct Credentials {
    credentials: Vec<Credential>,
    writers: Vec<Allowed>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Credential {
    caller: String,
    kind: &'static str,
    id: String,
    created_by: String,
    /// What it trusts, or applies to.
    detail: String,
}

impl Credentials {
    /// With an instance, omits the login roles of other instances, whose tokens cannot reach it.
    pub(super) async fn load(client: &Client, instance_id: &str) -> anyhow::Result<Self> {
        let mut all = Self::default();
        all.add_issued(client).await?;
        for issuer in client.list_jwt_issuers(Default::default()).await?.issuers {
            let keys = match (issuer.jwks.is_empty(), issuer.jwks_url.as_str()) {
                (false, _) => "given keys",
                (true, "") => "discovered keys",
                (true, url) => url,
            };
            let mut callers: Vec<_> = issuer.rules.iter().map(|rule| rule.caller.clone()).collect();
            if callers.is_empty() {
                callers.push("(login roles)".to_owned());
            }
            for caller in callers {
                let detail = format!("{}, with {keys}", issuer.issuer);
                all.add_source(caller, "JWT issuer", issuer.name.clone(), detail);
            }
        }
        all.add_login_roles(client, "", "cluster-wide").await?;
        for one in lookup::instances(client).await? {
            let is_gone = matches!(one.state(), InstanceState::Releasing | InstanceState::Released);
            if !is_gone && (instance_id.is_empty() || instance_id == one.instance_id) {
                all.add_login_roles(client, &one.instance_id, &one.name).await?;
            }
        }
        let Found { writers, secret_id_creators } = Found::load(client, instance_id).await?;
        for Allowed { caller, resources, policy } in secret_id_creators {
            all.add_source(caller, "secret id creator", policy, resources);
        }
        all.writers = writers;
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
            let name = role.name.unwrap_or_default();
            let id = format!("{}/{} ({scope})", name.mount, name.name);
            let detail = match (&role.jwt, &role.app_role) {
                (Some(jwt), _) => format!("JWTs of issuer {}", jwt.issuer),
                (_, Some(_)) => {
                    self.add_secret_ids(client, &role.caller, name, &id).await?;
                    "secret ids".to_owned()
                }
                _ => format!("AccessKeys of {}", role.source_callers.join(", ")),
            };
            self.add_source(role.caller, "login role", id, detail);
        }
        Ok(())
    }

    async fn add_secret_ids(
        &mut self,
        client: &Client,
        caller: &str,
        role: v1::LoginRoleName,
        label: &str,
    ) -> anyhow::Result<()> {
        let mut request =
            v1::ListSecretIdsRequest { role: Some(role), page_size: 1000, ..Default::default() };
        loop {
            let page = client.list_secret_ids(request.clone()).await?;
            for one in page.secret_ids {
                self.add_source(caller.to_owned(), "secret id", one.accessor, label.to_owned());
            }
            if page.next_page_token.is_empty() {
                return Ok(());
            }
            request.page_token = page.next_page_token;
        }
    }

    fn add_source(&mut self, caller: String, kind: &'static str, id: String, detail: String) {
        self.credentials.push(Credential { caller, kind, id, created_by: String::new(), detail });
    }

    fn add(&mut self, caller: String, kind: &'static str, id: String, created_by: String) {
        self.credentials.push(Credential { caller, kind, id, created_by, detail: String::new() });
    }
}

impl Show for Credentials {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let row = |one: &Credential| {
            [one.caller.as_str(), one.kind, &one.id, &one.created_by, &one.detail]
                .map(str::to_owned)
        };
        let rows: Vec<_> = self.credentials.iter().map(row).collect();
        columns(out, ["CALLER", "KIND", "ID", "CREATED BY", "DETAIL"], &rows)?;
        writeln!(
            out,
            "\nWriters need no approval to replace a secret or a KMIP key with a value that they \
             know.\n"
        )?;
        let row = |one: &Allowed| [&one.caller, &one.resources, &one.policy].map(String::clone);
        let rows: Vec<_> = self.writers.iter().map(row).collect();
        columns(out, ["WRITER", "RESOURCES", "POLICY"], &rows)?;
        writeln!(
            out,
            "\nCertificates from the cluster's initialization or an admin recovery may be \
             missing.\nTokens from logins are not listed; they end with their role, secret id or \
             issuer.\n`twinkeep access who-can` shows the callers of a key or secret."
        )
    }
}

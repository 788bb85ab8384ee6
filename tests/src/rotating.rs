//! Rotating secrets in the first instance of a development cluster.

use anyhow::Context as _;
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use twinkeep_client::{Client, v1};

use crate::{Cluster, eventually};

/// The password that accounts must have when their secret is created.
pub const FIRST_PASSWORD: &str = "first-password";
const ADMIN_SECRET: &str = "database-admin";

/// Creates and reads rotating secrets. Each has the name of its first account.
#[derive(Debug)]
pub struct Rotating {
    client: Client,
}

impl Rotating {
    /// Stores the administrator credential of all databases.
    pub async fn new(cluster: &Cluster, admin: &str, password: &str) -> anyhow::Result<Self> {
        cluster.succeeds(
            "twinkeep --as admin access put-policy --caller admin --cluster-wide --template \
             secret-admin",
        )?;
        let client = cluster.client("admin")?;
        client.create_secret(new_secret(ADMIN_SECRET, admin, password)).await?;
        Ok(Self { client })
    }

    /// Creates a connection that lists these accounts and their clones. `engine` is `postgresql` or
    /// `mariadb`.
    pub async fn connect(
        &self,
        name: &str,
        (engine, address, ca_certificate_pem): (&str, String, String),
        accounts: &[String],
    ) -> anyhow::Result<()> {
        let engine = format!("DATABASE_ENGINE_{}", engine.to_uppercase());
        let request = v1::PutDatabaseConnectionRequest {
            name: name.to_owned(),
            engine: v1::DatabaseEngine::from_str_name(&engine).context(engine)?.into(),
            address,
            ca_certificate_pem,
            admin_secret: ADMIN_SECRET.to_owned(),
            accounts: accounts
                .iter()
                .flat_map(|one| [one.clone(), format!("{one}_clone")])
                .collect(),
            replace: true,
            ..Default::default()
        };
        Ok(self.client.put_database_connection(request).await.map(drop)?)
    }

    /// Creates a secret that rotates on request, without a minimum interval.
    pub async fn create(
        &self,
        connection: &str,
        name: &str,
        two_accounts: bool,
    ) -> anyhow::Result<()> {
        let rotation = Some(v1::SecretRotationPolicy {
            connection: connection.to_owned(),
            two_accounts,
            min_interval_seconds: Some(0),
            ..Default::default()
        });
        let request =
            v1::CreateSecretRequest { rotation, ..new_secret(name, name, FIRST_PASSWORD) };
        Ok(self.client.create_secret(request).await.map(drop)?)
    }

    /// Requests a rotation, and does not wait for it.
    pub async fn request(&self, name: &str) -> anyhow::Result<()> {
        let request =
            v1::RotateSecretRequest { name: name.to_owned(), no_wait: true, ..Default::default() };
        Ok(self.client.rotate_secret(request).await.map(drop)?)
    }

    /// Rotates a secret.
    pub async fn rotate(&self, name: &str) -> anyhow::Result<()> {
        let request = v1::RotateSecretRequest { name: name.to_owned(), ..Default::default() };
        let response = self.client.rotate_secret(request).await?;
        anyhow::ensure!(response.completed, "{response:?}");
        Ok(())
    }

    /// Returns the status of a secret's rotation, and the number of its newest version.
    pub async fn status(&self, name: &str) -> anyhow::Result<(v1::SecretRotation, u64)> {
        let request = v1::DescribeSecretRequest { name: name.to_owned(), ..Default::default() };
        let response = self.client.describe_secret(request).await?;
        let rotation = response.secret.and_then(|secret| secret.rotation).context("no rotation")?;
        Ok((rotation, response.versions.last().context("no version")?.number))
    }

    /// Returns the account and password of the version with a stage.
    pub async fn login(&self, name: &str, stage: &str) -> anyhow::Result<(String, String)> {
        let request = v1::GetSecretValueRequest {
            name: name.to_owned(),
            stage: stage.to_owned(),
            ..Default::default()
        };
        let value: Value =
            serde_json::from_slice(&self.client.get_secret_value(request).await?.value)?;
        let member = |name: &'static str| value[name].as_str().map(str::to_owned).context(name);
        Ok((member("username")?, member("password")?))
    }
}

/// Adds an address to the allow-lists of the running data nodes, until the next `twinkeep dev up`.
pub fn allow(cluster: &Cluster, address: &str) -> anyhow::Result<()> {
    for node in cluster.data_nodes() {
        let path = cluster.path(&node.name).join("twinkeepd.toml");
        let old = std::fs::read_to_string(&path)?;
        let new = match old.contains("allow = [") {
            true => old.replace("allow = [", &format!("allow = [{address:?}, ")),
            false => old.replace("[outbound]", &format!("[outbound]\nallow = [{address:?}]")),
        };
        std::fs::write(path, new)?;
        let reloads = || cluster.messages(node).matches("allow-list was reloaded").count();
        let before = reloads();
        kill_process(cluster.pid(node).context("a node is not running")?, Signal::HUP)?;
        eventually(|| (reloads() > before).then_some(()).context("the list was not reloaded"))?;
    }
    Ok(())
}

fn new_secret(name: &str, account: &str, password: &str) -> v1::CreateSecretRequest {
    let value = json!({"username": account, "password": password}).to_string().into();
    v1::CreateSecretRequest { name: name.to_owned(), value, ..Default::default() }
}

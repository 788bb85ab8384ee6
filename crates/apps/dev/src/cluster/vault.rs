//! Credentials for Vault's clients: a token of a caller that owns the first instance.

use twinkeep_client::{Client, v1};

use super::up::{ADMIN, client, grant_roles, progress};
use super::{env_file, process};
use crate::layout::Layout;

/// Vault's standard environment variables.
pub(super) const ENV_FILE: &str = "vault/env";
/// The first caller's roles are cluster-wide, so it would need a namespace once there are two
/// instances.
const CALLER: &str = "vault-app";
const TOKEN_LIFETIME_S: u64 = 365 * 24 * 60 * 60;

/// Writes the credentials unless they exist.
pub(super) async fn write_credentials(layout: &Layout) -> anyhow::Result<()> {
    let _lock = process::lock(&layout.path(""))?;
    let path = layout.path(ENV_FILE);
    let Some(endpoint) = env_file::https_endpoint(layout).filter(|_| !path.exists()) else {
        return Ok(());
    };
    let instance_id = std::fs::read_to_string(layout.path("first-instance"))?;
    // `dev up` must still start a cluster whose version is old or whose first instance was
    // released.
    let token = match create_token(&client(layout, ADMIN)?, instance_id).await {
        Ok(token) => token,
        Err(error) => {
            progress(&format!("no Vault credentials: {error:#}"));
            return Ok(());
        }
    };
    let variables = [
        ("ADDR", format!("https://{endpoint}")),
        ("CACERT", layout.path("callers/endpoint-root.pem").display().to_string()),
        ("TOKEN", token),
    ];
    env_file::write(&path, "VAULT", &variables)
}

async fn create_token(admin: &Client, instance_id: String) -> anyhow::Result<String> {
    // Adding a mount needs ADMIN.
    let grants = [v1::Role::Admin, v1::Role::KeyAdmin, v1::Role::KeyUser].map(|role| v1::Grant {
        role: role.into(),
        instance_id: instance_id.clone(),
        ..Default::default()
    });
    grant_roles(admin, CALLER, grants.to_vec()).await?;
    let target = v1::PolicyTarget { caller: CALLER.to_owned(), instance_id, ..Default::default() };
    let request = v1::PutPolicyRequest {
        target: Some(target),
        template: "secret-admin".to_owned(),
        ..Default::default()
    };
    admin.put_policy(request).await?;
    let request = v1::CreateTokenRequest {
        caller: CALLER.to_owned(),
        lifetime_s: TOKEN_LIFETIME_S,
        ..Default::default()
    };
    Ok(admin.create_token(request).await?.token)
}

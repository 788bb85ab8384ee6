//! Credentials for AWS's SDKs and tools: an AccessKey of a caller that owns the first instance.

use twinkeep_client::{Client, v1};

use super::up::{ADMIN, client, progress};
use super::{env_file, process};
use crate::layout::Layout;

/// AWS's standard environment variables.
pub(super) const ENV_FILE: &str = "aws/env";
/// The first caller's roles are cluster-wide, but an AWS caller belongs to one account.
const CALLER: &str = "aws-app";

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
    let created = match create(&client(layout, ADMIN)?, &instance_id).await {
        Ok(created) => created,
        Err(error) => {
            progress(&format!("no AWS credentials: {error:#}"));
            return Ok(());
        }
    };
    let variables = [
        ("ENDPOINT_URL", format!("https://{endpoint}")),
        ("CA_BUNDLE", layout.path("callers/endpoint-root.pem").display().to_string()),
        ("REGION", layout.aws_region()),
        ("DEFAULT_REGION", layout.aws_region()),
        ("ACCESS_KEY_ID", created.access_key.unwrap_or_default().access_key_id),
        ("SECRET_ACCESS_KEY", created.secret_access_key),
        // Clients would send along the token of a real AWS login in the same shell.
        ("SESSION_TOKEN", String::new()),
        ("EC2_METADATA_DISABLED", "true".to_owned()),
    ];
    env_file::write(&path, "AWS", &variables)
}

async fn create(admin: &Client, instance_id: &str) -> anyhow::Result<v1::CreateAccessKeyResponse> {
    // Key policies need ADMIN.
    let grants = [v1::Role::Admin, v1::Role::KeyAdmin, v1::Role::KeyUser].map(|role| v1::Grant {
        role: role.into(),
        instance_id: instance_id.to_owned(),
        ..Default::default()
    });
    super::up::grant_roles(admin, CALLER, grants.to_vec()).await?;
    let request = v1::CreateAccessKeyRequest { caller: CALLER.to_owned(), ..Default::default() };
    Ok(admin.create_access_key(request).await?)
}

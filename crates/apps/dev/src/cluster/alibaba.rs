//! Credentials for Alibaba Cloud's SDKs: an AccessKey of the first caller, and a client key for the
//! first key's instance.

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use twinkeep_cli_base::system::private::write_private;
use twinkeep_client::{Client, v1};

use super::up::{ADMIN, CALLER, client, progress, random_hex};
use super::{env_file, process};
use crate::layout::Layout;

/// Shell variables for the programs in `examples/`. It is written last.
pub(super) const ENV_FILE: &str = "alibaba/env";
/// Replaces that file's AccessKey with the admin's, for calls that manage instances.
const ADMIN_ENV_FILE: &str = "alibaba/admin-env";
const ACCESS_POINT: &str = "sdk-app";

/// Writes the credentials unless they exist.
pub(super) async fn write_credentials(layout: &Layout) -> anyhow::Result<()> {
    let _lock = process::lock(&layout.path(""))?;
    if layout.path(ENV_FILE).exists() {
        return Ok(());
    }
    let Some(endpoint) = env_file::https_endpoint(layout) else {
        progress("no SDK credentials: this cluster has no HTTPS listener");
        return Ok(());
    };
    let (admin, password) = (client(layout, ADMIN)?, format!("Dev-{}", random_hex()?));
    let instance_id = std::fs::read_to_string(layout.path("first-instance"))?;
    // `dev up` must still start a cluster whose version is old or whose first instance was
    // released.
    let (access_key, client_key) = match create(&admin, instance_id, password.clone()).await {
        Ok(created) => created,
        Err(error) => {
            progress(&format!("no SDK credentials: {error:#}"));
            return Ok(());
        }
    };
    let id = client_key.client_key.unwrap_or_default().client_key_id;
    let key_file = layout.path(&format!("alibaba/clientKey_{id}.json"));
    let json =
        serde_json::json!({ "KeyId": id, "PrivateKeyData": STANDARD.encode(&client_key.pkcs12) });
    std::fs::create_dir_all(layout.path("alibaba"))
        .context("cannot create the credentials' directory")?;
    write_private(&key_file, json.to_string().as_bytes())?;
    let variables = [
        ("ENDPOINT", endpoint.to_string()),
        ("CA_FILE", layout.path("callers/endpoint-root.pem").display().to_string()),
        ("KEY_ID", std::fs::read_to_string(layout.path("first-key"))?),
        ("ACCESS_KEY_ID", access_key.access_key.unwrap_or_default().access_key_id),
        ("ACCESS_KEY_SECRET", access_key.secret_access_key),
        ("CLIENT_KEY_FILE", key_file.display().to_string()),
        ("CLIENT_KEY_PASSWORD", password),
    ];
    env_file::write(&layout.path(ENV_FILE), "KMS", &variables)
}

/// Writes an AccessKey of the admin unless its file exists.
pub(super) async fn write_admin_credentials(layout: &Layout) -> anyhow::Result<()> {
    let _lock = process::lock(&layout.path(""))?;
    let path = layout.path(ADMIN_ENV_FILE);
    if path.exists() || !layout.path(ENV_FILE).exists() {
        return Ok(());
    }
    let request = v1::CreateAccessKeyRequest { caller: ADMIN.to_owned(), ..Default::default() };
    let created = client(layout, ADMIN)?.create_access_key(request).await?;
    let variables = [
        ("ACCESS_KEY_ID", created.access_key.unwrap_or_default().access_key_id),
        ("ACCESS_KEY_SECRET", created.secret_access_key),
    ];
    env_file::write(&path, "KMS", &variables)
}

async fn create(
    admin: &Client,
    instance_id: String,
    password: String,
) -> anyhow::Result<(v1::CreateAccessKeyResponse, v1::CreateClientKeyResponse)> {
    let name = || ACCESS_POINT.to_owned();
    let permissions = [v1::AccessPointPermission::KeyUser, v1::AccessPointPermission::SecretUser];
    let policy = Some(v1::AccessPointPolicy {
        name: name(),
        instance_id,
        permissions: permissions.map(i32::from).to_vec(),
        resources: vec!["key/*".to_owned(), "secret/*".to_owned()],
        ..Default::default()
    });
    admin
        .put_access_point_policy(v1::PutAccessPointPolicyRequest { policy, ..Default::default() })
        .await?;
    let access_point =
        Some(v1::AccessPoint { name: name(), policies: vec![name()], ..Default::default() });
    admin
        .put_access_point(v1::PutAccessPointRequest { access_point, ..Default::default() })
        .await?;
    let request =
        v1::CreateClientKeyRequest { access_point: name(), password, ..Default::default() };
    let client_key = admin.create_client_key(request).await?;
    let request = v1::CreateAccessKeyRequest { caller: CALLER.to_owned(), ..Default::default() };
    Ok((admin.create_access_key(request).await?, client_key))
}

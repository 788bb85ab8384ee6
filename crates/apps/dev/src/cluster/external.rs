//! `twinkeep dev up --backend external`: the cluster is its own key manager. The instance
//! `external` reaches the keys of the software instance `key-manager` through the XKS proxy of one
//! node in each zone.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use rustix::process::Signal;
use twinkeep_cli_base::service::lookup;
use twinkeep_client::{Client, v1};

use super::process;
use super::up::{CALLER, progress, setup_client};
use crate::layout::Layout;

/// The name of the external instance.
pub(super) const INSTANCE: &str = "external";
/// The name of the instance behind the proxy.
pub(super) const KEY_MANAGER: &str = "key-manager";
const SERVICE: &str = "dev-proxy";
/// The caller that the instance is at the proxy.
const PROXY_CALLER: &str = "xks";
/// Development builds on a busy machine miss the usual 250 ms.
const TIMEOUT_MS: u32 = 5000;
/// How long all nodes may take to learn of the AccessKey and the allow-list.
const CONNECT_MAX: Duration = Duration::from_secs(20);

/// Makes running nodes read their new allow-list.
pub(super) fn reload(layout: &Layout) -> anyhow::Result<()> {
    layout
        .nodes()
        .iter()
        .filter(|node| !node.witness)
        .try_for_each(|node| process::signal_only(layout, node, Signal::HUP))
}

async fn find_or_create(
    layout: &Layout,
    admin: &Client,
    name: &str,
    kind: v1::InstanceType,
) -> anyhow::Result<String> {
    if let Some(found) = lookup::instances(admin).await?.into_iter().find(|one| one.name == name) {
        return Ok(found.instance_id);
    }
    let created = admin
        .create_instance(v1::CreateInstanceRequest {
            name: name.to_owned(),
            r#type: kind.into(),
            aws_region: layout.aws_region(),
            ..Default::default()
        })
        .await?;
    Ok(created.instance.context("the response has no instance")?.instance_id)
}

/// Creates both instances and connects them. Returns the external instance's id and that of a new
/// key at its proxy.
pub(super) async fn instance(layout: &Layout, admin: &Client) -> anyhow::Result<(String, String)> {
    progress("enabling the XKS proxy and connecting an external instance");
    let manager = find_or_create(layout, admin, KEY_MANAGER, v1::InstanceType::Software).await?;
    let instance_id = find_or_create(layout, admin, INSTANCE, v1::InstanceType::External).await?;
    let app = setup_client(layout, CALLER)?;
    app.require_state_index(admin.state_index());
    let key = app
        .create_key(v1::CreateKeyRequest {
            instance_id: manager.clone(),
            spec: v1::KeySpec::Aes256Gcm.into(),
            ..Default::default()
        })
        .await?;
    let grants = vec![v1::Grant {
        role: v1::Role::KeyUser.into(),
        instance_id: manager.clone(),
        ..Default::default()
    }];
    admin
        .grant_roles(v1::GrantRolesRequest {
            caller: PROXY_CALLER.to_owned(),
            grants,
            ..Default::default()
        })
        .await?;
    let credential = admin
        .create_access_key(v1::CreateAccessKeyRequest {
            caller: PROXY_CALLER.to_owned(),
            ..Default::default()
        })
        .await?;
    twinkeep_cli_base::ui::output::replace(
        &layout.path("callers/xks.secret"),
        credential.secret_access_key.as_bytes(),
        0o600,
    )?;
    let served = admin
        .set_xks_proxy(v1::SetXksProxyRequest {
            instance_id: manager,
            enabled: true,
            ..Default::default()
        })
        .await?;

    let endpoint = |zone: &str| {
        let address = layout.zone(zone)?[0]
            .https_address
            .context("this cluster has no HTTPS listeners; create a new one with --home")?;
        anyhow::Ok(v1::ZoneEndpoint { zone: zone.to_owned(), endpoint: address.to_string() })
    };
    let service = v1::CreateEndpointServiceRequest {
        name: SERVICE.to_owned(),
        endpoints: vec![endpoint("a")?, endpoint("b")?],
        allowed_instances: vec![instance_id.clone()],
        auto_accept: true,
        ..Default::default()
    };
    if let Err(error) = admin.create_endpoint_service(service).await
        && error.reason() != Some(v1::ErrorReason::AlreadyExists)
    {
        return Err(error.into());
    }
    let ca_certificate_pem = std::fs::read_to_string(layout.path("callers/endpoint-root.pem"))?;
    let proxy = v1::ExternalProxy {
        endpoint_service: SERVICE.to_owned(),
        path: served.instance.context("the response has no instance")?.xks_proxy_path,
        fingerprints: twinkeep_xks::fingerprints(&ca_certificate_pem)
            .iter()
            .map(ToString::to_string)
            .collect(),
        ca_certificate_pem,
        access_key_id: credential
            .access_key
            .context("the response has no AccessKey")?
            .access_key_id,
        timeout_ms: TIMEOUT_MS,
        ..Default::default()
    };
    let request = v1::ConnectExternalRequest {
        instance_id: instance_id.clone(),
        proxy: Some(proxy),
        secret_access_key: credential.secret_access_key,
        replace: true,
        ..Default::default()
    };
    let began = Instant::now();
    while let Err(error) = admin.connect_external(request.clone()).await {
        if began.elapsed() > CONNECT_MAX {
            return Err(error).context("cannot connect the external instance");
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok((instance_id, key.key.context("the response has no key")?.key_id))
}

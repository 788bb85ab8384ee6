//! The `external` block of an external instance.

use anyhow::{Context as _, Result};
use twinkeep_client::v1;

use crate::connection::Session;
use crate::model::schema::Type::{Block, Number, Set, Text};
use crate::model::schema::{Attribute, optional, required};
use crate::model::validate::{exactly_one, together};
use crate::model::value::{Value, object};
use crate::resources::{checks, fields};

pub(super) fn schema() -> Attribute {
    let attributes = vec![
        optional("endpoint", Text, "The proxy's `HOST` or `HOST:PORT`.").normalized(),
        optional(
            "endpoint_service",
            Text,
            "Instead of `endpoint`. The instance is added to the service's allow-list.",
        )
        .check(checks::name),
        optional("path", Text, "The path of the proxy's API.").default("/kms/xks/v1").normalized(),
        optional("fingerprints", Set, "Up to 4 SHA-256 fingerprints of its certificate or CA.")
            .normalized(),
        optional("ca_certificate_pem", Text, "Its CA certificates."),
        required("access_key_id", Text, "The proxy's AccessKey.").normalized(),
        required("secret_access_key_wo", Text, "Its secret.").write_only(),
        optional("client_certificate_pem", Text, "The certificate chain for mutual TLS."),
        optional("client_key_pem_wo", Text, "Its private key.").write_only(),
        fields::credential_version(),
        optional("timeout_ms", Number(10..=10_000), "The longest wait for one endpoint.")
            .default(250),
    ];
    optional("external", Block(attributes), "The XKS proxy of an `EXTERNAL` instance.")
}

pub(super) fn validate(block: &Value) -> Result<()> {
    if block.is_set() {
        exactly_one(block, &["endpoint", "endpoint_service"])?;
    }
    together(block, "client_certificate_pem", "client_key_pem_wo")
}

pub(super) async fn read(session: &Session, id: &str) -> Result<Value> {
    let request = v1::DescribeExternalRequest { instance_id: id.into(), ..Default::default() };
    let proxy = session
        .client
        .describe_external(request)
        .await?
        .proxy
        .context("the response has no proxy")?;
    Ok(object! {
        endpoint: proxy.endpoint,
        endpoint_service: proxy.endpoint_service,
        path: proxy.path,
        fingerprints: proxy.fingerprints,
        ca_certificate_pem: proxy.ca_certificate_pem,
        access_key_id: proxy.access_key_id,
        client_certificate_pem: proxy.client_certificate_pem,
        timeout_ms: proxy.timeout_ms,
    })
}

pub(super) async fn connect(session: &Session, id: &str, block: &Value) -> Result<()> {
    // Nobody else can allow an instance that is created and connected in one step.
    if let Value::String(name) = &block["endpoint_service"] {
        let request = v1::UpdateEndpointServiceRequest {
            name: name.clone(),
            allow_instances: vec![id.into()],
            ..Default::default()
        };
        session.client.update_endpoint_service(request).await?;
    }
    let proxy = v1::ExternalProxy {
        endpoint: block["endpoint"].string(),
        endpoint_service: block["endpoint_service"].string(),
        path: block["path"].string(),
        fingerprints: block["fingerprints"].strings(),
        ca_certificate_pem: block["ca_certificate_pem"].string(),
        access_key_id: block["access_key_id"].string(),
        client_certificate_pem: block["client_certificate_pem"].string(),
        timeout_ms: block["timeout_ms"].number().unwrap_or_default(),
    };
    let request = v1::ConnectExternalRequest {
        instance_id: id.into(),
        proxy: Some(proxy),
        secret_access_key: fields::credential(&block["secret_access_key_wo"]).trim().to_owned(),
        client_key_pem: block["client_key_pem_wo"].string(),
        replace: true,
        ..Default::default()
    };
    Session::require_in_force(&session.client.connect_external(request).await?.pending_in)?;
    Ok(())
}

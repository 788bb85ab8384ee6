//! The `hsm` block of a hardware instance. An apply tries the password at most once.

use anyhow::{Context as _, Result};
use twinkeep_client::v1;

use crate::connection::Session;
use crate::model::schema::Type::{Block, MapOfLists, Text};
use crate::model::schema::{Attribute, optional, required};
use crate::model::value::{Value, object};
use crate::resources::fields;

pub(super) fn schema() -> Attribute {
    let attributes = vec![
        required(
            "endpoints",
            MapOfLists,
            "By zone, 1 to 4 names in the nodes' `hsm.endpoints-dir`.",
        ),
        required("security_domain_pem", Text, "The root certificate of the HSM cluster's owner.")
            .normalized(),
        optional("user", Text, "The HSM user.").default("kmsuser"),
        required("password_wo", Text, "That user's password.").write_only(),
        fields::credential_version(),
    ];
    optional("hsm", Block(attributes), "The HSM cluster of a `HARDWARE` instance.")
}

pub(super) async fn read(session: &Session, id: &str) -> Result<Value> {
    let request = v1::DescribeHsmRequest { instance_id: id.into(), ..Default::default() };
    let hsm = session
        .client
        .describe_hsm(request)
        .await?
        .cluster
        .context("the response has no HSM cluster")?;
    Ok(object! {
        endpoints: hsm.zones.into_iter().map(|zone| (zone.zone, zone.endpoints)).collect::<Value>(),
        // The cluster returns only the fingerprint, which serves as the normalized form.
        security_domain_pem: hsm.security_domain.map(|domain| domain.fingerprint),
        user: hsm.user,
    })
}

/// Returns the HSM fields of EnableInstance, which are empty for a null block.
pub(super) fn enable_request(block: &Value) -> v1::EnableInstanceRequest {
    let zones = block["endpoints"].entries().map(|(zone, names)| v1::InstanceHsmZone {
        zone: zone.clone(),
        endpoints: names.strings(),
    });
    v1::EnableInstanceRequest {
        zones: zones.collect(),
        user: block["user"].string(),
        password: fields::credential(&block["password_wo"]),
        security_domain_pem: block["security_domain_pem"].string(),
        ..Default::default()
    }
}

pub(super) async fn connect(session: &Session, id: &str, block: &Value) -> Result<()> {
    let v1::EnableInstanceRequest { zones, user, password, security_domain_pem, .. } =
        enable_request(block);
    let zones = zones.into_iter().map(|one| v1::HsmZone {
        zone: one.zone,
        endpoints: one.endpoints,
        ..Default::default()
    });
    let request = v1::ConnectHsmRequest {
        instance_id: id.into(),
        zones: zones.collect(),
        user,
        password,
        security_domain_pem,
        replace: true,
        ..Default::default()
    };
    session.client.connect_hsm(request).await?;
    Ok(())
}

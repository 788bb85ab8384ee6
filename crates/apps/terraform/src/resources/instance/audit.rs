//! The `audit` block of an instance.

use anyhow::Result;
use twinkeep_client::v1::{self, AuditOverflow};

use crate::connection::Session;
use crate::model::schema::Type::{Block, Bool, Number, Text};
use crate::model::schema::{Attribute, optional, required};
use crate::model::value::{Value, object};
use crate::resources::fields::{self, Named as _};

pub(super) fn schema() -> Attribute {
    let attributes = vec![
        required("bucket", Text, "An `s3://`, `oss://` or `file://` URL.").normalized(),
        optional("access_key_id", Text, "The bucket's access key."),
        optional("secret_access_key_wo", Text, "Its secret.").write_only(),
        fields::credential_version(),
        optional("ca_pem", Text, "The CA certificates of a private endpoint."),
        optional("interval_seconds", Number(1..=86_400), "The length of a period.").default(3600),
        optional(
            "backlog_max_bytes",
            Number(1 << 20..=1 << 40),
            "Limit on undelivered records per node.",
        )
        .default(1_i64 << 30),
        optional("overflow", Text, "`REFUSE` key use or `DROP` records beyond that limit.")
            .default("REFUSE")
            .check(AuditOverflow::check),
        optional("alibaba_format", Bool, "Also writes Alibaba's line format.").default(false),
    ];
    optional("audit", Block(attributes), "Delivers the instance's audit records to a bucket.")
}

pub(super) async fn read(session: &Session, id: &str) -> Result<Value> {
    let request = v1::DescribeAuditRequest { instance_id: id.into(), ..Default::default() };
    let destinations = session.client.describe_audit(request).await?.destinations;
    let Some(active) = destinations.into_iter().find(|one| one.disabled_unix_ms == 0) else {
        return Ok(Value::Null);
    };
    Ok(object! {
        overflow: active.overflow().name(),
        bucket: active.bucket,
        access_key_id: active.access_key_id,
        interval_seconds: active.interval_s,
        backlog_max_bytes: i64::try_from(active.backlog_max_bytes)?,
        alibaba_format: active.alibaba_format,
    })
}

pub(super) async fn write(session: &Session, id: &str, block: &Value) -> Result<()> {
    if block.is_null() {
        let request =
            v1::DisableAuditDeliveryRequest { instance_id: id.into(), ..Default::default() };
        session.client.disable_audit_delivery(request).await?;
        return Ok(());
    }
    let request = v1::EnableAuditDeliveryRequest {
        instance_id: id.into(),
        bucket: block["bucket"].string(),
        access_key_id: block["access_key_id"].string(),
        secret_access_key: fields::credential(&block["secret_access_key_wo"]).trim().to_owned(),
        ca_pem: block["ca_pem"].string(),
        interval_s: block["interval_seconds"].number().unwrap_or_default(),
        backlog_max_bytes: block["backlog_max_bytes"].number().unwrap_or_default(),
        overflow: AuditOverflow::number(block["overflow"].as_str()),
        alibaba_format: Some(block["alibaba_format"].is_true()),
        replace: true,
        ..Default::default()
    };
    session.client.enable_audit_delivery(request).await?;
    Ok(())
}

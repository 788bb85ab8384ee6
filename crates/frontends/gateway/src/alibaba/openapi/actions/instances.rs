//! Instances, and the service as a whole.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::{Value, json};
use twinkeep_proto::v1::{self, InstanceState};

use super::values::{revoked, time};
use super::{Error, Filters, Page, Params, Property, Reply, Session, fill, invalid};

const RELEASE_DAYS: u32 = 30;
/// Stands for a quota without a limit.
const UNLIMITED: i32 = -1;
const FILTERS: &[Property<v1::Instance>] = &[
    ("KmsInstanceId", |instance, value| instance.instance_id == value),
    ("InstanceName", |instance, value| instance.name == value),
    ("Status", |instance, value| status(instance) == value),
    ("TagKey", |instance, value| instance.tags.iter().any(|tag| tag.key == value)),
    ("TagValue", |instance, value| instance.tags.iter().any(|tag| tag.value == value)),
];

fn status(instance: &v1::Instance) -> &'static str {
    match instance.state() {
        InstanceState::NotEnabled => "Uninitialized",
        InstanceState::Creating => "Connecting",
        InstanceState::Enabled => "Connected",
        InstanceState::Failed | InstanceState::Unspecified => "Error",
        InstanceState::Disabled
        | InstanceState::Expired
        | InstanceState::PendingRelease
        | InstanceState::Releasing
        | InstanceState::Released => "Disconnected",
    }
}

async fn load(
    session: &Session<'_>,
    params: &Params<'_>,
) -> Result<(v1::Instance, v1::DescribeInstanceResponse), Error> {
    let mut details =
        rpc!(session, DescribeInstanceRequest { instance_id: params.required("KmsInstanceId")? })?;
    Ok((details.instance.take().unwrap_or_default(), details))
}

fn vswitches<'a>(
    network: &'a v1::DescribeNetworkResponse,
    vpc: &str,
) -> Result<&'a [v1::Vswitch], Error> {
    let found = network.vpcs.iter().find(|known| known.name == vpc);
    Ok(&found.ok_or_else(|| invalid("VpcId", "the name of a VPC of this cluster"))?.vswitches)
}

/// Chooses a vSwitch in each zone. Alibaba needs only one, so a zone's only vSwitch may be omitted.
fn placement(
    known: &[v1::Vswitch],
    zones: &[String],
    named: &[String],
) -> Result<Vec<String>, Error> {
    let choose = |zone: &String| {
        let in_zone: Vec<_> = known
            .iter()
            .filter(|vswitch| vswitch.zone == *zone)
            .map(|vswitch| &vswitch.name)
            .collect();
        let only = in_zone.first().filter(|_| in_zone.len() == 1);
        in_zone.iter().find(|name| named.contains(name)).or(only).map(|name| (*name).clone())
    };
    let chosen: Option<Vec<_>> = zones.iter().map(choose).collect();
    chosen
        .filter(|chosen| named.iter().all(|name| chosen.contains(name)))
        .ok_or_else(|| invalid("VSwitchIds", "one vSwitch of VpcId in each zone of ZoneIds"))
}

pub(super) async fn connect(session: &Session<'_>, params: &Params<'_>) -> Reply {
    params.required_choice("KMProvider", &[("Aliyun", ())])?;
    let (instance_id, vpc) = (params.required("KmsInstanceId")?, params.required("VpcId")?);
    params.required("VSwitchIds")?;
    let zones = params.list("ZoneIds")?;
    if zones.len() != 2 {
        return Err(invalid("ZoneIds", "the two data zones, separated by a comma"));
    }
    let network = rpc!(session, DescribeNetworkRequest {})?;
    let vswitches = placement(vswitches(&network, &vpc)?, &zones, &params.list("VSwitchIds")?)?;
    let out = rpc!(session, EnableInstanceRequest { instance_id, vpc, vswitches });
    Ok(revoked(out.map_err(explain_hardware)?.effective_everywhere))
}

/// Replaces the request for an HSM's password, for which ConnectKmsInstance has no parameter.
fn explain_hardware(error: Error) -> Error {
    if !error.message.contains("password is missing") {
        return error;
    }
    let message = "ConnectKmsInstance cannot connect a hardware instance to its HSM; enable the \
                   instance in the console, or with `twinkeep instance enable`";
    Error { message: message.to_owned(), ..error }
}

pub(super) async fn get(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (instance, details) = load(session, params).await?;
    let quotas = instance.specification.unwrap_or_default();
    let others = instance.associated_vpcs.iter().filter(|vpc| **vpc != instance.vpc);
    let bound: Vec<_> =
        others.map(|vpc| json!({ "VpcId": vpc, "RegionId": details.region })).collect();
    let zones: Vec<_> = details.zones.iter().map(|zone| &zone.zone).collect();
    let vswitches: Vec<_> =
        details.zones.iter().map(|zone| &zone.vswitch).filter(|name| !name.is_empty()).collect();
    Ok(json!({ "KmsInstance": {
        "InstanceId": instance.instance_id,
        "InstanceName": instance.name,
        "Status": status(&instance),
        "CreateTime": time(instance.created_unix_ms),
        "StartDate": time(instance.created_unix_ms),
        "EndDate": time(instance.expires_unix_ms),
        "ChargeType": if instance.expires_unix_ms == 0 { "POSTPAY" } else { "PREPAY" },
        "DeletionProtection": instance.deletion_protection,
        "Spec": quotas.qps.unwrap_or(UNLIMITED),
        "KeyNum": quotas.keys.unwrap_or(UNLIMITED),
        "SecretNum": quotas.secrets.unwrap_or(UNLIMITED).to_string(),
        "VpcNum": quotas.vpcs.unwrap_or(UNLIMITED),
        "VpcId": instance.vpc,
        "ZoneIds": zones,
        "VswitchIds": vswitches,
        "BindVpcs": { "BindVpc": bound },
        "CaCertificateChainPem": details.ca_certificate_pem,
    }}))
}

pub(super) async fn list(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let (mut page, filters) = (Page::of(params, 20)?, Filters::of(params, FILTERS)?);
    let rows = |instance: &v1::Instance| {
        let id = &instance.instance_id;
        let row =
            || json!({ "KmsInstanceId": id, "KmsInstanceArn": session.arn(id, "keystore", id) });
        Vec::from_iter(filters.accept(instance).then(row))
    };
    fill(session, &mut page, filters.selection(), rows).await?;
    Ok(page.reply("KmsInstances", "KmsInstance"))
}

/// An entry of `BindVpcs`. A cluster has one region and no accounts.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct BindVpc {
    vpc_id: String,
    v_switch_id: Option<String>,
    #[serde(rename = "RegionId")]
    _region: Option<String>,
    #[serde(rename = "VpcOwnerId")]
    _owner: Option<Value>,
}

pub(super) async fn bind_vpcs(session: &Session<'_>, params: &Params<'_>) -> Reply {
    params.required("BindVpcs")?;
    let entries: Vec<BindVpc> = params.json("BindVpcs", r#"[{"VpcId":"vpc-shop"}]"#)?;
    session.check_current()?;
    let (instance, _) = load(session, params).await?;
    let network = rpc!(session, DescribeNetworkRequest {})?;
    for entry in &entries {
        let known = vswitches(&network, &entry.vpc_id)?;
        if entry
            .v_switch_id
            .as_ref()
            .is_some_and(|name| known.iter().all(|vswitch| vswitch.name != *name))
        {
            return Err(invalid("VSwitchId", "a vSwitch of its VpcId"));
        }
    }
    let wanted: BTreeSet<_> = entries.into_iter().map(|entry| entry.vpc_id).collect();
    let mut dissociate_vpcs = instance.associated_vpcs;
    dissociate_vpcs.retain(|vpc| *vpc != instance.vpc && !wanted.contains(vpc));
    let (instance_id, associate_vpcs) = (instance.instance_id, wanted.into_iter().collect());
    let out =
        rpc!(session, UpdateInstanceRequest { instance_id, associate_vpcs, dissociate_vpcs })?;
    Ok(revoked(out.effective_everywhere))
}

pub(super) async fn quotas(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let only =
        params.choice("ResourceType", &["key", "secret", "qps", "vpc"].map(|name| (name, name)))?;
    let (instance, details) = load(session, params).await?;
    let (quotas, usage) =
        (instance.specification.unwrap_or_default(), details.usage.unwrap_or_default());
    let all = [
        ("key", quotas.keys, usage.keys),
        ("secret", quotas.secrets, usage.secrets),
        ("qps", quotas.qps, usage.qps.unwrap_or(0).into()),
        ("vpc", quotas.vpcs, usage.vpcs.into()),
    ];
    let shown = all.into_iter().filter(|(name, ..)| only.is_none_or(|only| only == *name)).map(
        |(name, quota, used)| {
            let quota = quota.unwrap_or(UNLIMITED);
            json!({ "ResourceType": name, "ResourceQuota": quota, "UsedQuantity": used })
        },
    );
    let infos: Value = shown.collect();
    Ok(json!({ "KmsInstanceId": instance.instance_id, "KmsInstanceQuotaInfos": infos }))
}

/// Returns the instance of a call that names none: the endpoint's, the caller's default, or the
/// only one that it sees.
pub(super) async fn default_id(session: &Session<'_>) -> Result<Option<String>, Error> {
    let own = match session.client.peer().instance {
        Some(id) => vec![id.to_string()],
        None => session.defaults(&[v1::Role::KeyAdmin]).await?,
    };
    let ids = session.instances().await?.into_iter().map(|instance| instance.instance_id);
    let mut ids = ids.filter(|id| own.is_empty() || own.contains(id));
    Ok(ids.next().filter(|_| ids.next().is_none()))
}

pub(super) async fn default(session: &Session<'_>, _: &Params<'_>) -> Reply {
    Ok(json!({ "DefaultKmsInstanceId": default_id(session).await?.unwrap_or_default() }))
}

pub(super) async fn release(session: &Session<'_>, params: &Params<'_>) -> Reply {
    let instance_id = params.required("KmsInstanceId")?;
    if !params.flag("ForceDeleteWithoutBackup")? {
        return Err(invalid(
            "ForceDeleteWithoutBackup",
            "true, because an instance has no backup of its own",
        ));
    }
    let out =
        rpc!(session, ReleaseInstanceRequest { instance_id, pending_window_days: RELEASE_DAYS })?;
    Ok(revoked(out.effective_everywhere))
}

/// The service needs no activation.
pub(super) async fn account(session: &Session<'_>, _: &Params<'_>) -> Reply {
    rpc!(session, GetCallerIdentityRequest {})?;
    Ok(json!({ "AccountStatus": "Enabled" }))
}

pub(super) async fn regions(session: &Session<'_>, _: &Params<'_>) -> Reply {
    rpc!(session, GetCallerIdentityRequest {})?;
    Ok(json!({ "Regions": { "Region": [{ "RegionId": session.region() }] } }))
}

//! `twinkeep_vpc` and `twinkeep_vswitch`.
//!
//! An instance that is pending release keeps its addresses for at least a week, so its network
//! cannot be deleted in the same destroy. Such records are left in the cluster with a warning.

use anyhow::Result;
use twinkeep_client::{Error, v1};

use super::{Resource, checks, created, found};
use crate::connection::Session;
use crate::model::plan::Change;
use crate::model::schema::Type::{Set, Text};
use crate::model::schema::{Schema, output, required};
use crate::model::value::{Value, object};

pub(super) struct Vpc;

#[async_trait::async_trait]
impl Resource for Vpc {
    fn schema(&self) -> Schema {
        let attributes = vec![
            required("name", Text, "Unique in the cluster.")
                .check(checks::name)
                .forces_replacement(),
            required("cidrs", Set, "1 to 32 ranges that overlap no other VPC.").check(checks::cidr),
            output("id", Text, "The name."),
        ];
        Schema { description: "A named set of address ranges.", attributes }
    }

    async fn create(&self, session: &Session, wanted: &Value) -> Result<String> {
        let (id, cidrs) = (wanted["name"].string(), wanted["cidrs"].strings());
        let request = v1::CreateVpcRequest { vpc: id.clone(), cidrs, ..Default::default() };
        created(&id, session.client.create_vpc(request).await)?;
        Ok(id)
    }

    async fn read(&self, session: &Session, state: &Value) -> Result<Option<Value>> {
        let id = state["id"].as_str();
        Ok(find_vpc(session, id).await?.map(|vpc| object! { id: id, name: id, cidrs: vpc.cidrs }))
    }

    async fn update(&self, session: &Session, change: Change<'_>, wanted: &Value) -> Result<()> {
        let request = v1::UpdateVpcRequest {
            vpc: wanted["name"].string(),
            add_cidrs: change.added("cidrs"),
            remove_cidrs: change.removed("cidrs"),
            ..Default::default()
        };
        Session::require_in_force(&session.client.update_vpc(request).await?.pending_in)?;
        Ok(())
    }

    async fn delete(&self, session: &Session, state: &Value) -> Result<()> {
        let name = state["id"].string();
        let request = v1::DeleteVpcRequest { vpc: name.clone(), ..Default::default() };
        let Err(error) = found(session.client.delete_vpc(request).await) else { return Ok(()) };
        leave_if_held(session, error, ("vpc", &name), |user| {
            user.instance.iter().any(|instance| instance.associated_vpcs.contains(&name))
        })
        .await
    }
}

pub(super) struct Vswitch;

#[async_trait::async_trait]
impl Resource for Vswitch {
    fn schema(&self) -> Schema {
        let attributes = vec![
            required("name", Text, "Unique in the cluster.")
                .check(checks::name)
                .forces_replacement(),
            required("vpc", Text, "The name of its VPC.").check(checks::name).forces_replacement(),
            required("zone", Text, "Its zone.").check(checks::name).forces_replacement(),
            required("cidr", Text, "A range inside the VPC.")
                .check(checks::cidr)
                .forces_replacement(),
            output("id", Text, "The name."),
        ];
        Schema { description: "An address range in one VPC and zone.", attributes }
    }

    async fn create(&self, session: &Session, wanted: &Value) -> Result<String> {
        let id = wanted["name"].string();
        let request = v1::CreateVswitchRequest {
            vswitch: id.clone(),
            vpc: wanted["vpc"].string(),
            zone: wanted["zone"].string(),
            cidr: wanted["cidr"].string(),
            ..Default::default()
        };
        created(&id, session.client.create_vswitch(request).await)?;
        Ok(id)
    }

    async fn read(&self, session: &Session, state: &Value) -> Result<Option<Value>> {
        let id = state["id"].as_str();
        Ok(vpcs(session).await?.into_iter().find_map(|vpc| {
            let own = vpc.vswitches.into_iter().find(|vswitch| vswitch.name == id)?;
            Some(object! { id: id, name: id, vpc: vpc.name, zone: own.zone, cidr: own.cidr })
        }))
    }

    async fn delete(&self, session: &Session, state: &Value) -> Result<()> {
        let name = state["id"].string();
        let request = v1::DeleteVswitchRequest { vswitch: name.clone(), ..Default::default() };
        let Err(error) = found(session.client.delete_vswitch(request).await) else { return Ok(()) };
        leave_if_held(session, error, ("vswitch", &name), |user| {
            user.zones.iter().any(|zone| zone.vswitch == name)
        })
        .await
    }
}

async fn vpcs(session: &Session) -> Result<Vec<v1::Vpc>> {
    Ok(session.client.describe_network(v1::DescribeNetworkRequest::default()).await?.vpcs)
}

pub(crate) async fn find_vpc(session: &Session, name: &str) -> Result<Option<v1::Vpc>> {
    Ok(vpcs(session).await?.into_iter().find(|vpc| vpc.name == name))
}

/// Turns a refused deletion into a warning if every instance that `uses` the record is being
/// released.
async fn leave_if_held(
    session: &Session,
    error: Error,
    (kind, name): (&str, &str),
    uses: impl Fn(&v1::DescribeInstanceResponse) -> bool,
) -> Result<()> {
    if error.reason() != Some(v1::ErrorReason::NetworkConflict) {
        return Err(error.into());
    }
    let instances = enabled_instances(session).await?.into_iter();
    let users: Vec<_> = instances.filter(uses).filter_map(|user| user.instance).collect();
    if users.is_empty() || users.iter().any(|user| user.release_unix_ms == 0) {
        return Err(error.into());
    }
    let last = users.iter().map(|user| user.release_unix_ms).max();
    let until = last.and_then(crate::model::time::format).unwrap_or_default();
    session.warn(
        format!("{name} stays in the cluster"),
        format!(
            "An instance that is pending release uses it until {until}. Then run `twinkeep \
             network {kind} delete {name}`, or import it to use it again."
        ),
    );
    Ok(())
}

async fn enabled_instances(session: &Session) -> Result<Vec<v1::DescribeInstanceResponse>> {
    let (mut described, mut page_token) = (Vec::new(), String::new());
    loop {
        let request = v1::ListInstancesRequest { page_token, ..Default::default() };
        let page = session.client.list_instances(request).await?;
        for instance in page.instances.iter().filter(|instance| !instance.vpc.is_empty()) {
            described.push(super::instance::describe(session, &instance.instance_id).await?);
        }
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Ok(described);
        }
    }
}

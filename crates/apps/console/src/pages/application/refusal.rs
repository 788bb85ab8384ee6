//! Why an application's call failed, and the fix. An audit record has only a status code, so the
//! cause is found in the present settings.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use twinkeep_client::v1;
use twinkeep_core::access::Permission as P;
use twinkeep_core::id::KeyId;

use super::first_call::watch_from;
use crate::pages::access::caller;
use crate::pages::instances::health::Verdict;
use crate::pages::{audit, networks};
use crate::problem::Result;
use crate::request::{On, Request};
use crate::view::{Action, Block, Tone, sentence, url};

pub(super) async fn explain(
    r: &Request<'_>,
    described: &v1::DescribeInstanceResponse,
    key: &v1::Key,
    call: &v1::AuditRecord,
) -> Block {
    let instance = described.instance.clone().unwrap_or_default();
    let open = |name: &str, href| Action::link(t!("findings-open", name = name), href);
    let verdict = Verdict::of(&instance, described.health);
    if verdict.tone == Tone::Bad {
        let href = url("instances/view", &[("instance", &instance.instance_id)]);
        return Block::Remedy(Tone::Bad, verdict.reason, open(&instance.name, href));
    }
    if key.state() != v1::KeyState::Enabled {
        let name = key.aliases.first().unwrap_or(&key.key_id);
        let link = open(name, url("keys/view", &[("key", &key.key_id)]));
        return Block::Remedy(Tone::Bad, t!("connect-key-disabled").to_owned(), link);
    }
    if call.outcome == "PERMISSION_DENIED"
        && let Some(source) = source(call)
        && let Ok(cause) = denial(r, &instance, call, source).await
    {
        return cause;
    }
    Block::note(Tone::Bad, t!("connect-call-failed"))
}

fn source(call: &v1::AuditRecord) -> Option<IpAddr> {
    let record: serde_json::Value = call.json.parse().ok()?;
    Some(record["source"].as_str()?.parse::<SocketAddr>().ok()?.ip().to_canonical())
}

async fn denial(
    r: &Request<'_>,
    instance: &v1::Instance,
    call: &v1::AuditRecord,
    source: IpAddr,
) -> Result<Block> {
    if !instance.vpc.is_empty() {
        r.require(P::DescribeNetwork, On::Cluster)?;
        let vpcs = r.client.describe_network(Default::default()).await?.vpcs;
        let next = watch_from(r, call.time_unix_ns / 1_000_000);
        if let Some(cause) = outside(r, instance, &vpcs, source, &next) {
            return Ok(cause);
        }
    }
    let key = call.resources.iter().find_map(|one| one.split('/').next()?.parse::<KeyId>().ok());
    let request = v1::ExplainAccessRequest {
        caller: call.caller.clone(),
        action: audit::operation(call).to_owned(),
        key_id: key.map(|id| id.to_string()).unwrap_or_default(),
        instance_id: if key.is_some() { String::new() } else { instance.instance_id.clone() },
        source_address: source.to_string(),
        ..Default::default()
    };
    let verdict = r.client.explain_access(request).await?;
    if verdict.allowed {
        return Ok(Block::note(Tone::Info, t!("connect-allowed-now")));
    }
    let link = Action::link(t!("findings-open", name = call.caller), caller::href(&call.caller));
    Ok(Block::Remedy(Tone::Bad, t!("connect-denied", why = sentence(&verdict.explanation)), link))
}

/// Offers to admit an address that is in none of the instance's VPCs.
fn outside(
    r: &Request<'_>,
    instance: &v1::Instance,
    vpcs: &[v1::Vpc],
    source: IpAddr,
    next: &str,
) -> Option<Block> {
    let associated = || vpcs.iter().filter(|vpc| instance.associated_vpcs.contains(&vpc.name));
    if associated().any(|vpc| networks::contains(vpc, source)) {
        return None;
    }
    let (address, id) = (source.to_string(), instance.instance_id.as_str());
    let fix = match vpcs.iter().find(|vpc| networks::contains(vpc, source)) {
        Some(vpc) => {
            let href = url("instances/edit", &[("instance", id), ("next", next)]);
            let label = t!("connect-associate", vpc = vpc.name);
            r.action(&label, href, P::UpdateInstance, On::Instance(id))
        }
        None => {
            let range = IpNet::from(source).to_string();
            let query = [("name", instance.vpc.as_str()), ("add", &range), ("next", next)];
            let label = t!("connect-allow", address = address);
            r.action(&label, url("networks/vpc", &query), P::UpdateVpc, On::Cluster)
        }
    };
    let ranges: Vec<_> = associated().flat_map(networks::ranges).collect();
    let text = t!("connect-outside", address = address, ranges = ranges.join(", "));
    Some(Block::Remedy(Tone::Bad, text, fix.primary()))
}

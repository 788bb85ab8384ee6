//! The list of instances, and what their pages share.

pub(super) mod connect;
pub(super) mod details;
mod external;
mod hsm;
pub(super) mod manage;
pub(super) mod terms;

use twinkeep_client::v1::{self, InstanceState, InstanceType};
use twinkeep_core::access::Permission as P;

use super::PAGE_SIZE;
use super::directory::Directory;
use crate::problem::Result;
use crate::request::{On, Reply, Request};
use crate::view::{
    Action, Block, Card, Cell, DAY_MS, Page, Tone, counted, now_ms, number, row, url, words,
};

const TYPES: [InstanceType; 3] =
    [InstanceType::Software, InstanceType::Hardware, InstanceType::External];

fn type_name(kind: InstanceType) -> String {
    words(kind.as_str_name(), "INSTANCE_TYPE_")
}

fn type_named(name: &str) -> InstanceType {
    TYPES.into_iter().find(|kind| type_name(*kind).eq_ignore_ascii_case(name)).unwrap_or(TYPES[0])
}

fn tab(kind: InstanceType) -> Action {
    Action::link(
        format!("{} Key Management", type_name(kind)),
        url("instances", &[("type", &type_name(kind))]),
    )
}

fn href(page: &str, instance: &v1::Instance) -> String {
    url(&format!("instances/{page}"), &[("instance", &instance.instance_id)])
}

pub(super) async fn describe(r: &Request<'_>) -> Result<v1::DescribeInstanceResponse> {
    Ok(r.client
        .describe_instance(v1::DescribeInstanceRequest {
            instance_id: r.query.text("instance"),
            ..Default::default()
        })
        .await?)
}

/// Returns the query's instance and the link to its page.
pub(super) async fn load(r: &Request<'_>) -> Result<(v1::Instance, Action)> {
    let instance = describe(r).await?.instance.unwrap_or_default();
    let back = Action::link(&instance.name, href("view", &instance));
    Ok((instance, back))
}

fn status(instance: &v1::Instance) -> Cell {
    let tone = match instance.state() {
        InstanceState::Enabled => Tone::Good,
        InstanceState::Creating | InstanceState::Disabled => Tone::Warn,
        InstanceState::Unspecified | InstanceState::NotEnabled | InstanceState::Released => {
            Tone::Info
        }
        _ => Tone::Bad,
    };
    Cell::badge(tone, words(instance.state().as_str_name(), "INSTANCE_STATE_"))
}

fn remaining(instance: &v1::Instance) -> Cell {
    match instance.expires_unix_ms.saturating_sub(now_ms()).div_ceil(DAY_MS) {
        _ if instance.expires_unix_ms == 0 => "No end date".into(),
        0 => Cell::badge(Tone::Bad, "Expired"),
        days @ ..=30 if instance.auto_renew_months == 0 => {
            Cell::badge(Tone::Warn, counted(days, "day"))
        }
        days => counted(days, "day").into(),
    }
}

/// Enable, Upgrade and Renew, as far as they apply.
fn actions(r: &Request<'_>, instance: &v1::Instance) -> Vec<Action> {
    let action =
        |label, page, permission| r.action(label, href(page, instance), permission, On::Cluster);
    let awaits = instance.state() == InstanceState::NotEnabled
        || (instance.state() == InstanceState::Failed && instance.vpc.is_empty());
    let all = [
        awaits.then(|| action("Enable", "enable", P::EnableInstance).primary()),
        Some(action("Upgrade", "upgrade", P::UpgradeInstance)),
        (instance.expires_unix_ms > 0).then(|| action("Renew", "renew", P::RenewInstance)),
    ];
    all.into_iter().flatten().filter(|_| instance.release_unix_ms == 0).collect()
}

pub(super) async fn list(r: &Request<'_>) -> Result<Reply> {
    r.require(P::ListInstances, On::Any)?;
    let (Directory(all), kind) = (Directory::load(r).await?, type_named(r.query.raw("type")));
    let line = |one: &v1::Instance| {
        let manage = r.action(
            "Manage",
            href("view", one),
            P::DescribeInstance,
            On::Instance(&one.instance_id),
        );
        let quotas = one.specification.unwrap_or_default();
        let limit = |quota: Option<i32>| {
            quota.map_or_else(|| "No limit".to_owned(), |limit| number(limit.unsigned_abs().into()))
        };
        row![
            Cell::name(&one.name, &one.instance_id, &href("view", one)),
            status(one),
            Cell::Chips(one.associated_vpcs.clone()),
            limit(quotas.qps),
            limit(quotas.keys),
            remaining(one),
            Cell::Actions([vec![manage], actions(r, one)].concat()),
        ]
    };
    let mut matching =
        all.iter().filter(|one| one.r#type() == kind && one.name.as_str() >= r.query.raw("page"));
    let rows = matching.by_ref().take(PAGE_SIZE as usize).map(line);
    let next_step = match kind {
        InstanceType::Hardware => {
            "Create one, then enable it with an HSM cluster that the nodes have configured."
        }
        InstanceType::External => {
            "Create one, then enable it with the XKS proxy of your own key manager."
        }
        _ => "Create one, then enable it in a VPC. The cluster stores its keys, encrypted.",
    };
    let table = Block::table(
        &["Instance", "Status", "VPCs", "QPS", "Key quota", "Remaining", "Actions"],
        rows,
    );
    let table =
        table.or_empty(&format!("No {} instances", type_name(kind).to_lowercase()), next_step);
    let pager = r.pager("instances", &["type"], matching.next().map_or("", |next| &next.name));
    let mut page = Page::new(
        "Instances",
        "Each instance has its own keys, secrets, quotas and network rules.",
    );
    page.actions = vec![
        r.action(
            "Create instance",
            r.link("instances/create", &["type"], &[]),
            P::CreateInstance,
            On::Cluster,
        )
        .primary(),
    ];
    page.tabs = TYPES.map(|one| (tab(one), one == kind)).into();
    page.cards = vec![Card::new("", [table, pager])];
    page.is_live = true;
    Ok(page.into())
}

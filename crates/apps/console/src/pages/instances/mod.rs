//! The list of instances, and what their pages share.

pub(super) mod connect;
pub(super) mod details;
pub(super) mod enable;
pub(super) mod errors;
mod external;
pub(super) mod health;
mod hsm;
pub(super) mod manage;
pub(super) mod terms;

use twinkeep_client::v1::{self, InstanceState, InstanceType};
use twinkeep_core::access::Permission as P;

use self::health::Verdict;
use super::PAGE_SIZE;
use super::directory::Directory;
use crate::problem::Result;
use crate::request::{On, Reply, Request};
use crate::view::{Action, Block, Card, Cell, DAY_MS, Page, Tone, now_ms, number, row, url, words};

const TYPES: [InstanceType; 3] =
    [InstanceType::Software, InstanceType::Hardware, InstanceType::External];

/// The type's name in URLs and forms.
fn type_name(kind: InstanceType) -> &'static str {
    match kind {
        InstanceType::Hardware => "Hardware",
        InstanceType::External => "External",
        _ => "Software",
    }
}

fn type_named(name: &str) -> InstanceType {
    TYPES.into_iter().find(|kind| type_name(*kind).eq_ignore_ascii_case(name)).unwrap_or(TYPES[0])
}

fn tab(kind: InstanceType) -> Action {
    let label = match kind {
        InstanceType::Hardware => t!("instances-hardware"),
        InstanceType::External => t!("instances-external"),
        _ => t!("instances-software"),
    };
    Action::link(label, url("instances", &[("type", type_name(kind))]))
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

fn status(instance: &v1::Instance) -> String {
    words(instance.state().as_str_name(), "INSTANCE_STATE_")
}

fn networks(instance: &v1::Instance) -> Cell {
    match instance.state() {
        _ if !instance.vpc.is_empty() => Cell::Chips(instance.associated_vpcs.clone()),
        InstanceState::NotEnabled => t!("none").into(),
        _ => t!("instances-any-network").into(),
    }
}

fn remaining(instance: &v1::Instance) -> Cell {
    match instance.expires_unix_ms.saturating_sub(now_ms()).div_ceil(DAY_MS) {
        _ if instance.expires_unix_ms == 0 => t!("instances-no-end").into(),
        0 => Cell::badge(Tone::Bad, t!("INSTANCE_STATE_EXPIRED")),
        days @ ..=30 if instance.auto_renew_months == 0 => {
            Cell::badge(Tone::Warn, t!("days", count = days))
        }
        days => t!("days", count = days).into(),
    }
}

/// Tells whether the instance has never served, so that Enable is its next step.
fn awaits_enable(instance: &v1::Instance) -> bool {
    instance.state() == InstanceState::NotEnabled
        || (instance.state() == InstanceState::Failed && instance.vpc.is_empty())
}

/// Upgrade and Renew, after Enable if that applies.
fn actions(r: &Request<'_>, instance: &v1::Instance) -> Vec<Action> {
    let action =
        |label, page, permission| r.action(label, href(page, instance), permission, On::Cluster);
    let awaits = awaits_enable(instance);
    let is_disconnected =
        !awaits && matches!(instance.state(), InstanceState::Disabled | InstanceState::Failed);
    let connect = if instance.r#type() == InstanceType::External {
        P::ConnectExternal
    } else {
        P::ConnectHsm
    };
    let on = On::Instance(&instance.instance_id);
    let all = [
        is_disconnected
            .then(|| r.action(t!("enable"), href("connect", instance), connect, on).primary()),
        awaits.then(|| action(t!("enable"), "enable", P::EnableInstance).primary()),
        Some(action(t!("instances-upgrade"), "upgrade", P::UpgradeInstance)),
        Some(action(t!("instances-renew"), "renew", P::RenewInstance)),
    ];
    all.into_iter().flatten().filter(|_| instance.release_unix_ms == 0).collect()
}

/// Lists the instances of the query's `type` that match its `search`.
pub(super) async fn find(r: &Request<'_>) -> Result<Vec<Block>> {
    r.require(P::ListInstances, On::Any)?;
    let (mut all, kind) = (Directory::listed(r.client).await?, type_named(r.query.raw("type")));
    let text = r.query.text("search").to_lowercase();
    all.retain(|(one, _)| one.name.contains(&text) || one.instance_id == text);
    all.retain(|(one, _)| !r.query.has("type") || one.r#type() == kind);
    all.sort_by(|a, b| a.0.name.cmp(&b.0.name));
    // A type's tab has the QPS quota instead of the type. Both would not fit a laptop's screen.
    let is_one_type = r.query.has("type");
    let line = |(one, health): &(v1::Instance, Option<v1::InstanceHealth>)| {
        let Verdict { tone, label, reason } = Verdict::of(one, *health);
        let manage = r.action(
            t!("instances-manage"),
            href("view", one),
            P::DescribeInstance,
            On::Instance(&one.instance_id),
        );
        let qps = one.specification.and_then(|quotas| quotas.qps);
        let detail = match qps {
            _ if !is_one_type => words(one.r#type().as_str_name(), "INSTANCE_TYPE_"),
            Some(limit) => number(limit.unsigned_abs().into()),
            None => t!("instances-no-limit").to_owned(),
        };
        row![
            Cell::name(&one.name, &one.instance_id, &href("view", one)),
            Cell::Explained(tone, label, reason),
            status(one),
            networks(one),
            detail,
            remaining(one),
            Cell::Actions([vec![manage], actions(r, one)].concat()),
        ]
    };
    let mut matching = all.iter().filter(|(one, _)| one.name.as_str() >= r.query.raw("page"));
    let rows = matching.by_ref().take(PAGE_SIZE as usize).map(line);
    let next_step = match kind {
        InstanceType::Hardware => {
            t!("instances-hardware-next")
        }
        InstanceType::External => {
            t!("instances-external-next")
        }
        _ => t!("instances-software-next"),
    };
    let table = Block::table(
        &[
            t!("instance"),
            t!("health"),
            t!("status"),
            t!("networks-vpc"),
            if is_one_type { "QPS" } else { t!("type") },
            t!("instances-remaining"),
            t!("actions"),
        ],
        rows,
    );
    let table = match text.is_empty() {
        true => table.or_empty(t!("instances-empty"), next_step),
        false => table.or_empty(t!("list-no-match"), ""),
    };
    let pager =
        r.pager("instances", &["type", "search"], matching.next().map_or("", |next| &next.0.name));
    Ok(vec![table, pager])
}

pub(super) async fn list(r: &Request<'_>) -> Result<Reply> {
    let kind = r.query.has("type").then(|| type_named(r.query.raw("type")));
    let mut page = Page::new(t!("instances"), t!("instances-summary"));
    page.actions = vec![
        r.action(
            t!("instances-create"),
            r.link("instances/create", &["type"], &[]),
            P::CreateInstance,
            On::Cluster,
        )
        .primary(),
    ];
    page.tabs = vec![(Action::link(t!("list-all-instances"), "instances"), kind.is_none())];
    page.tabs.extend(TYPES.map(|one| (tab(one), Some(one) == kind)));
    page.cards = vec![Card::new("", find(r).await?)];
    page.is_live = true;
    Ok(page.into())
}

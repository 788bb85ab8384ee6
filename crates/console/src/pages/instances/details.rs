//! One instance.

use twinkeep_client::v1::{self, InstanceState, InstanceStatus, InstanceType};
use twinkeep_core::access::Permission as P;

use super::{actions, describe, external, href, hsm, remaining, status, tab};
use crate::pages::audit::delivery;
use crate::pages::networks::data_nodes;
use crate::problem::Result;
use crate::request::{On, Reply, Request};
use crate::view::{
    Action, Block, Card, Cell, Page, Tone, counted, date, facts, row, tag_texts, time, url,
};

pub(crate) async fn show(r: &Request<'_>) -> Result<Reply> {
    let described = describe(r).await?;
    let instance = &described.instance.clone().unwrap_or_default();
    let (storage, audit, snippet) = tokio::join!(
        storage(r, instance),
        delivery::card(r, &instance.instance_id),
        snippet(r, &described.endpoint, instance)
    );
    let mut page = Page::new(&instance.name, "");
    (page.parent, page.badge, page.is_live) =
        (Some(tab(instance.r#type())), Some(status(instance)), true);
    page.actions = actions(r, instance);
    match instance.state() {
        InstanceState::Releasing | InstanceState::Released => {}
        InstanceState::PendingRelease => {
            page.actions.push(
                r.action(
                    "Cancel release",
                    href("cancel-release", instance),
                    P::CancelInstanceRelease,
                    On::Cluster,
                )
                .primary(),
            );
            let warning = format!(
                "Its keys and secrets will be destroyed on {}.",
                time(instance.release_unix_ms)
            );
            page.cards.push(Card::bare([Block::note(Tone::Bad, warning)]));
        }
        _ => page.actions.push(
            r.action("Release", href("release", instance), P::ReleaseInstance, On::Cluster)
                .danger(),
        ),
    }
    page.cards.extend([
        basics(r, &described, instance),
        quotas(&described, instance),
        network(r, &described, instance),
    ]);
    page.cards.extend(storage);
    page.cards.extend([
        audit,
        Card::loaded("Connect", snippet)
            .with([Action::link("Download CA certificate", href("ca", instance))]),
    ]);
    Ok(page.into())
}

fn basics(
    r: &Request<'_>,
    described: &v1::DescribeInstanceResponse,
    instance: &v1::Instance,
) -> Card {
    let renewal = match instance.auto_renew_months {
        0 => "Off".to_owned(),
        months => format!("By {}", counted(months, "month")),
    };
    let endpoint = match described.https_endpoint.as_deref() {
        Some("") => Cell::from("HTTPS is off"),
        Some(url) => Cell::Id(url.to_owned()),
        None => Cell::from("Unknown"),
    };
    let facts = facts![
        ("Instance ID", Cell::Id(instance.instance_id.clone())),
        ("DNS name", Cell::Id(described.endpoint.trim_start_matches("https://").to_owned())),
        ("Endpoint", endpoint),
        ("Region ID", &described.region),
        ("Created", time(instance.created_unix_ms)),
        ("Remaining subscription", remaining(instance)),
        ("End date", date(instance.expires_unix_ms)),
        ("Auto-renewal", renewal),
        ("Deletion protection", Cell::on_off(instance.deletion_protection)),
        ("Vault mounts", Cell::Chips(instance.mounts.iter().map(|m| m.path.clone()).collect())),
        ("Tags", Cell::Chips(tag_texts(&instance.tags))),
    ];
    Card::new("Details", [facts]).with([r.action(
        "Edit",
        href("edit", instance),
        P::UpdateInstance,
        On::Instance(&instance.instance_id),
    )])
}

fn quotas(described: &v1::DescribeInstanceResponse, instance: &v1::Instance) -> Card {
    let (used, limits) =
        (described.usage.unwrap_or_default(), instance.specification.unwrap_or_default());
    let meter = |label, used, limit: Option<i32>| {
        Block::Meter(label, used, limit.map(|limit| limit.unsigned_abs().into()))
    };
    let meters = [
        meter("Operations per second", used.qps.map(u64::from), limits.qps),
        meter("Keys", Some(used.keys), limits.keys),
        meter("Secrets", Some(used.secrets), limits.secrets),
        meter("Associated VPCs", Some(used.vpcs.into()), limits.vpcs),
    ];
    let link =
        |(label, path)| Action::link(label, url(path, &[("instance", &instance.instance_id)]));
    Card::new("Quotas", meters)
        .with([("View keys", "keys"), ("View secrets", "secrets")].map(link))
        .half()
}

fn network(
    r: &Request<'_>,
    described: &v1::DescribeInstanceResponse,
    instance: &v1::Instance,
) -> Card {
    let line = |zone: &v1::InstanceZone| {
        let tone = match zone.healthy_nodes {
            0 => Tone::Bad,
            healthy if healthy < zone.nodes => Tone::Warn,
            _ => Tone::Good,
        };
        row![
            &zone.zone,
            &zone.vswitch,
            Cell::Chips(zone.addresses.clone()),
            Cell::badge(tone, format!("{} of {}", zone.healthy_nodes, zone.nodes))
        ]
    };
    let zones = Block::table(
        &["Zone", "vSwitch", "Reserved addresses", "Nodes serving"],
        described.zones.iter().map(line),
    );
    let card = if !instance.vpc.is_empty() {
        Card::new(
            "Network",
            [
                facts![
                    ("VPC", &instance.vpc),
                    ("Associated VPCs", Cell::Chips(instance.associated_vpcs.clone()))
                ],
                zones,
            ],
        )
    } else if instance.state() == InstanceState::Enabled {
        Card::new(
            "Network",
            [Block::note(Tone::Info, "Callers can use this instance from any address."), zones],
        )
        .with([r.action(
            "Restrict to a VPC",
            href("enable", instance),
            P::EnableInstance,
            On::Cluster,
        )])
    } else {
        Card::new(
            "Network",
            [Block::empty("No VPC", "Enable the instance to place it in a VPC and two zones.")],
        )
    };
    card.half()
}

async fn storage(r: &Request<'_>, instance: &v1::Instance) -> Option<Card> {
    let (card, connect, disconnect) = match instance.r#type() {
        InstanceType::Hardware => (
            Card::loaded("HSM cluster", hsm::status(r, instance).await).with([r.action(
                "Assign",
                href("assign", instance),
                P::AssignHsm,
                On::Cluster,
            )]),
            P::ConnectHsm,
            P::DisconnectHsm,
        ),
        InstanceType::External => (
            Card::loaded("Key manager", external::status(r, instance).await),
            P::ConnectExternal,
            P::DisconnectExternal,
        ),
        InstanceType::Software | InstanceType::Unspecified => return None,
    };
    let action = |label, page, permission| {
        r.action(label, href(page, instance), permission, On::Instance(&instance.instance_id))
    };
    Some(match instance.status() {
        InstanceStatus::Connected => card.with([
            action("Change connection", "connect", connect),
            action("Disconnect", "disconnect", disconnect).danger(),
        ]),
        // Enabling connects it too.
        InstanceStatus::Uninitialized
            if instance.vpc.is_empty() && r.may(P::EnableInstance, On::Cluster) =>
        {
            card
        }
        InstanceStatus::Uninitialized => card.with([action("Connect", "connect", connect)]),
        _ => card.with([action("Reconnect", "connect", connect).primary()]),
    })
}

async fn snippet(r: &Request<'_>, endpoint: &str, instance: &v1::Instance) -> Result<Vec<Block>> {
    let nodes = data_nodes(r).await?;
    let port = nodes.first().and_then(|node| node.address.rsplit(':').next()).unwrap_or_default();
    let (name, host) = (&instance.name, endpoint.trim_start_matches("https://"));
    let endpoints: String =
        nodes.iter().map(|node| format!(" --endpoint {}={}", node.zone, node.address)).collect();
    let shell = format!(
        "twinkeep context set kms-app --root {name}-ca.pem --token-file app.token \\\n {endpoints}\n\
         echo hello | twinkeep --context kms-app encrypt --key {name}/alias/my-key -o hello.enc"
    );
    let rust = format!(
        "let client = twinkeep_client::Client::builder()\n    .endpoint(\"{host}:{port}\")\n    \
         .root_file(\"{name}-ca.pem\")\n    .token_file(\"app.token\")\n    .build()?;"
    );
    Ok(vec![
        Block::Code("Command line, with a token from Access in app.token", shell),
        Block::Code("Rust, through private DNS", rust),
    ])
}

pub(crate) async fn ca(r: &Request<'_>) -> Result<Reply> {
    let described = describe(r).await?;
    let name = format!("{}-ca.pem", described.instance.unwrap_or_default().name);
    Ok(Reply::File {
        name,
        media_type: "application/x-pem-file",
        content: described.ca_certificate_pem.into(),
    })
}

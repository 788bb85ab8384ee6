//! The overview's cards about the root key and the CAs. They are read-only: a ceremony needs the
//! operators' key files, and a CA rotation the applications' CA files.

use twinkeep_client::{Client, v1};

use crate::view::{Card, Cell, Tone, date, facts, number, time};

/// Leaves out a card that the node does not provide, as before an upgrade.
pub(super) async fn cards(client: &Client) -> Vec<Card> {
    let (root, cas) = tokio::join!(
        client.describe_root(Default::default()),
        client.describe_cas(Default::default())
    );
    root.ok().map(root_key).into_iter().chain(cas.ok().map(authorities)).collect()
}

fn root_key(root: v1::DescribeRootResponse) -> Card {
    let names: Vec<_> = root.operators.iter().map(|operator| operator.name.as_str()).collect();
    let seal = |kind: &String| match kind.as_str() {
        "shamir" => format!("{} of {} shares", root.share_threshold, root.shares),
        "hsm" => "HSM".to_owned(),
        other => other.to_owned(),
    };
    let seals: Vec<_> = root.seals.iter().map(seal).collect();
    let progress = match root.rewrap {
        None => Cell::badge(Tone::Good, "None left"),
        Some(v1::RewrapProgress { left: None, .. }) => Cell::badge(Tone::Info, "Counting"),
        Some(v1::RewrapProgress { done, left: Some(left) }) => {
            Cell::badge(Tone::Info, format!("{} done, {} left", number(done), number(left)))
        }
    };
    let ceremony = root.staged.as_ref().map_or("None".to_owned(), |staged| {
        format!("Staged by {}, until {}", staged.starter, time(staged.expires_unix_ms))
    });
    let facts = facts![
        ("Label", root.root_key.as_ref().map_or("", |key| key.label.as_str())),
        ("In use since", date(root.created_unix_ms)),
        ("Operators", format!("{} of {}", root.approvals_min, names.join(", "))),
        ("Seals", seals.join(", ")),
        ("Ceremony", ceremony),
        ("Records to re-wrap", progress),
    ];
    Card::new("Root key", [facts]).half()
}

fn authorities(cas: v1::DescribeCasResponse) -> Card {
    let generation = |one: Option<&v1::CaGeneration>| {
        one.map_or("None".to_owned(), |one| {
            format!("Generation {}, expires {}", one.generation, date(one.not_after_unix_ms))
        })
    };
    let phase = match cas.phase() {
        v1::CaPhase::Unspecified | v1::CaPhase::Idle => Cell::from("None"),
        v1::CaPhase::Trusting => Cell::badge(Tone::Info, "Started; switch next"),
        v1::CaPhase::Switched => Cell::badge(Tone::Info, "Switched; retire next"),
    };
    let facts = facts![
        ("Issuing", generation(cas.issuing.as_ref())),
        ("Also trusted", generation(cas.other.as_ref())),
        ("Rotation", phase),
    ];
    Card::new("Certificate authorities", [facts]).half()
}

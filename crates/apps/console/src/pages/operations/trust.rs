//! The root key, its ceremonies and the CAs. The page is read-only: a ceremony needs the operators'
//! key files, and a CA rotation the applications' CA files.

use twinkeep_client::v1;
use twinkeep_core::access::Permission;

use crate::problem::Result;
use crate::request::{On, Reply, Request};
use crate::view::{Block, Card, Cell, Tone, date, facts, row, time};

pub(crate) async fn show(r: &Request<'_>) -> Result<Reply> {
    r.require(Permission::DescribeRoot, On::Cluster)?;
    let (root, cas) = tokio::join!(
        r.client.describe_root(Default::default()),
        r.client.describe_cas(Default::default())
    );
    let ceremonies = root.as_ref().ok().map(ceremonies);
    let mut cards = vec![
        Card::loaded(t!("operations-root-key"), root.map(root_key).map_err(Into::into)).half(),
        Card::loaded(t!("operations-cas"), cas.map(authorities).map_err(Into::into)).half(),
    ];
    cards.extend(ceremonies);
    Ok(super::page("operations/trust", t!("operations-trust-summary"), cards).into())
}

fn root_key(root: v1::DescribeRootResponse) -> Vec<Block> {
    let names = root.operators.iter().map(|operator| operator.name.clone());
    let seal = |kind: &String| match kind.as_str() {
        "shamir" => t!("operations-shamir", threshold = root.share_threshold, total = root.shares),
        "passphrase" => t!("operations-passphrase").to_owned(),
        other => other.to_uppercase(),
    };
    let progress = match root.rewrap {
        None => Cell::badge(Tone::Good, t!("operations-rewrap-done")),
        Some(v1::RewrapProgress { left: None, .. }) => {
            Cell::badge(Tone::Info, t!("operations-rewrap-counting"))
        }
        Some(v1::RewrapProgress { done, left: Some(left) }) => {
            Cell::badge(Tone::Info, t!("operations-rewrap-progress", done = done, left = left))
        }
    };
    vec![facts![
        (t!("operations-label"), root.root_key.as_ref().map_or("", |key| key.label.as_str())),
        (t!("operations-since"), date(root.created_unix_ms)),
        (t!("operations-operators"), Cell::Chips(names.collect())),
        (t!("operations-approvals"), root.approvals_min.to_string()),
        (t!("operations-unsealed-by"), Cell::Chips(root.seals.iter().map(seal).collect())),
        (t!("operations-rewrap"), progress),
    ]]
}

fn ceremonies(root: &v1::DescribeRootResponse) -> Card {
    let staged = root.staged.iter().map(|staged| {
        row![
            staged.root_key.as_ref().map_or("", |key| key.label.as_str()),
            Cell::badge(Tone::Warn, t!("operations-staged", caller = staged.starter)),
            t!("operations-staged-until", time = time(staged.expires_unix_ms)),
            Cell::Chips(staged.approvals.iter().map(|one| one.operator.clone()).collect()),
            "",
        ]
    });
    let completed = root.rotations.iter().rev().map(|one| {
        row![
            &one.label,
            Cell::badge(Tone::Good, t!("operations-switched")),
            time(one.switched_unix_ms),
            Cell::Chips(one.approved_by.clone()),
            Cell::Chips(one.confirmed_by.clone()),
        ]
    });
    let headings = [
        t!("operations-root-key"),
        t!("status"),
        t!("operations-time"),
        t!("operations-approved-by"),
        t!("operations-confirmed-by"),
    ];
    let table = Block::table(&headings, staged.chain(completed));
    let mut blocks =
        vec![table.or_empty(t!("operations-no-ceremonies"), t!("operations-no-ceremonies-hint"))];
    blocks.extend(
        root.staged.as_ref().map(|_| Block::note(Tone::Info, t!("operations-staged-hint"))),
    );
    Card::new(t!("operations-ceremonies"), blocks)
}

fn authorities(cas: v1::DescribeCasResponse) -> Vec<Block> {
    let generation = |one: Option<&v1::CaGeneration>| {
        one.map_or(t!("none").to_owned(), |one| {
            t!("operations-generation", number = one.generation, date = date(one.not_after_unix_ms))
        })
    };
    let phase = match cas.phase() {
        v1::CaPhase::Unspecified | v1::CaPhase::Idle => Cell::from(t!("none")),
        v1::CaPhase::Trusting => Cell::badge(Tone::Info, t!("operations-ca-started")),
        v1::CaPhase::Switched => Cell::badge(Tone::Info, t!("operations-ca-switched")),
    };
    vec![facts![
        (t!("operations-issuing"), generation(cas.issuing.as_ref())),
        (t!("operations-also-trusted"), generation(cas.other.as_ref())),
        (t!("operations-ca-rotation"), phase),
    ]]
}

//! The seal of each data node, and unsealing. A share is forwarded to the nodes and never kept.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use twinkeep_client::{Client, Error, Fault, v1};
use twinkeep_core::access::Permission as P;
use twinkeep_files::input::secret_from;
use zeroize::Zeroizing;

use crate::formats::unseal_secret::Secret;
use crate::pages::NODE_TIME_MAX;
use crate::problem::{Problem, Result};
use crate::request::{On, Reply, Request};
use crate::session;
use crate::view::{Action, Block, Card, Cell, Field, Form, Kind, Tone, node_label, row, sentence};

/// Deriving a key from a passphrase is slow on purpose.
const UNSEAL_TIME_MAX: Duration = Duration::from_secs(20);

pub(crate) async fn list(r: &Request<'_>) -> Result<Reply> {
    let unseal = r.action(t!("operations-unseal"), "operations/unseal", P::Unseal, On::Cluster);
    let discard =
        r.action(t!("operations-discard"), "operations/discard-shares", P::Unseal, On::Cluster);
    let card =
        Card::loaded(t!("operations-data-nodes"), seals(r).await).with([discard, unseal.primary()]);
    Ok(super::page("operations", t!("operations-seals-summary"), vec![card]).into())
}

/// The seal of each data node, as far as a user without a cluster-wide view may know it.
pub(crate) struct Seals(Vec<(v1::Endpoint, Result<v1::GetCallerIdentityResponse, Error>)>);

impl Seals {
    pub(crate) async fn load(r: &Request<'_>) -> Result<Self> {
        let identity = |node: Client| async move {
            node.with_deadline(NODE_TIME_MAX).get_caller_identity(Default::default()).await
        };
        Ok(Self(r.client.any_state().at_every_node(identity).await?))
    }

    /// Tells for each node that responded whether it is sealed.
    pub(crate) fn states(&self) -> impl Iterator<Item = bool> {
        self.0.iter().filter_map(|(_, seen)| Some(seen.as_ref().ok()?.sealed()))
    }

    fn table(&self) -> Block {
        let rows = self.0.iter().map(|(node, seen)| {
            let state = match seen {
                Ok(seen) => progress(seen.sealed(), seen.shares_given, seen.shares_needed),
                Err(_) => Cell::badge(Tone::Bad, t!("operations-unreachable")),
            };
            row![name(node), &node.zone, state]
        });
        Block::table(&[t!("node"), t!("zone"), t!("status")], rows)
    }

    /// Returns the progress, after the unseal form if a node may need it.
    pub(crate) fn cards(&self, r: &Request<'_>) -> Vec<Card> {
        let nodes = Card::new(t!("operations-data-nodes"), [self.table()]);
        if self.states().all(|sealed| !sealed) {
            return vec![nodes];
        }
        vec![Card::new(t!("operations-unseal"), [form(r).into()]).half(), nodes.half()]
    }
}

async fn statuses(
    r: &Request<'_>,
) -> Result<Vec<(v1::Endpoint, Result<v1::GetStatusResponse, Error>)>> {
    r.require(P::GetClusterStatus, On::Cluster)?;
    let status = |node: Client| async move {
        node.with_deadline(NODE_TIME_MAX).get_status(Default::default()).await
    };
    Ok(r.client.any_state().at_every_node(status).await?)
}

async fn seals(r: &Request<'_>) -> Result<Vec<Block>> {
    if r.may(P::Unseal, On::Cluster) && !r.may(P::GetClusterStatus, On::Cluster) {
        return Ok(vec![Seals::load(r).await?.table()]);
    }
    let (mut rows, mut notes) = (Vec::new(), Vec::new());
    for (node, status) in statuses(r).await? {
        let Ok(status) = status else {
            rows.push(row![
                name(&node),
                &node.zone,
                Cell::badge(Tone::Bad, t!("operations-unreachable")),
                ""
            ]);
            notes.push(node_note(&node, t!("operations-unreachable-hint")));
            continue;
        };
        let seal = status.seal.unwrap_or_default();
        let automatic = if seal.auto_unseal.is_empty() {
            Cell::on_off(false)
        } else if seal.sealed_by_operator {
            t!("operations-auto-suspended").into()
        } else {
            Cell::Chips(seal.auto_unseal)
        };
        let state = progress(status.sealed, seal.shares_given, seal.shares_needed);
        rows.push(row![name(&node), &node.zone, state, automatic]);
        if !seal.problem.is_empty() {
            notes.push(node_note(&node, &sentence(&seal.problem)));
        }
    }
    let headings = [t!("node"), t!("zone"), t!("status"), t!("operations-auto-unseal")];
    Ok([Block::table(&headings, rows)].into_iter().chain(notes).collect())
}

fn name(node: &v1::Endpoint) -> Cell {
    Cell::name(&t!("operations-node", id = node_label(node.node_id, &node.name)), &node.address, "")
}

fn node_note(node: &v1::Endpoint, text: &str) -> Block {
    Block::Note(
        Tone::Warn,
        t!("operations-node", id = node_label(node.node_id, &node.name)),
        text.to_owned(),
    )
}

fn progress(is_sealed: bool, given: u32, needed: u32) -> Cell {
    match (is_sealed, needed) {
        (false, _) => Cell::badge(Tone::Good, t!("operations-unsealed")),
        (true, 0) => Cell::badge(Tone::Bad, t!("operations-sealed")),
        _ => Cell::badge(Tone::Warn, t!("operations-progress", given = given, needed = needed)),
    }
}

fn form(r: &Request<'_>) -> Form {
    let sources = [("file", t!("operations-from-file")), ("text", t!("operations-from-text"))];
    let fields = [
        Field::radios("source", t!("operations-source"), &sources),
        Field::new(Kind::File, "share_file", t!("operations-share-file"))
            .hint(t!("operations-share-file-hint"))
            .required()
            .when("source", "file"),
        Field::new(Kind::Password, "share_text", t!("operations-share-text"))
            .hint(t!("operations-share-text-hint"))
            .required()
            .when("source", "text"),
    ];
    let back = Action::link(t!("operations-seals"), "operations");
    Form::new(t!("operations-unseal"), t!("operations-unseal-summary"), &back)
        .with(fields)
        .posted_to(r, "operations/unseal")
}

pub(crate) async fn unseal(r: &Request<'_>) -> Result<Reply> {
    r.require(P::Unseal, On::Cluster)?;
    let action = async {
        let secret = secret(r)?;
        let client = if secret.pins.is_empty() {
            r.client.clone()
        } else {
            session::build((r.builder)()?.node_keys(secret.pins.clone()).follow_topology(false))?
        };
        submit(r, &client, &secret.request()).await
    };
    form(r).run(r, action).await
}

pub(crate) async fn discard(r: &Request<'_>) -> Result<Reply> {
    let request = v1::UnsealRequest { forget_shares: true, ..Default::default() };
    let back = Action::link(t!("operations-seals"), "operations");
    let form = Form::new(t!("operations-discard"), t!("operations-discard-summary"), &back);
    form.run(r, submit(r, r.client, &request)).await
}

fn secret(r: &Request<'_>) -> Result<Secret> {
    let (field, text) = match r.form.raw("source") {
        "file" => ("share_file", secret_from(&Zeroizing::new(r.form.bytes("share_file")?)[..])),
        _ => ("share_text", secret_from(r.form.raw("share_text").as_bytes())),
    };
    let secret = text.map_err(|error| error.to_string()).and_then(Secret::parse);
    let secret = secret.map_err(|error| Problem::field(field, error))?;
    // A password field drops line breaks, so a leading comment swallows the share.
    if secret.share().is_none() && secret.first_line().contains("tkshare1") {
        return Err(Problem::field(field, t!("operations-share-not-first")));
    }
    Ok(secret)
}

/// Sends a request to every data node through `client`, and shows each node's progress.
async fn submit(r: &Request<'_>, client: &Client, request: &v1::UnsealRequest) -> Result<Reply> {
    let topology = r.client.any_state().watch_topology(Default::default()).await?.next().await?;
    let nodes = topology.ok_or_else(|| Problem::unavailable(t!("sign-in-no-node")))?.endpoints;
    let client = client.any_state().with_deadline(UNSEAL_TIME_MAX);
    let results = join_all(nodes.iter().map(|node| submit_to(&client, node, request))).await;
    if results.iter().any(|one| one.as_ref().is_err_and(|text| text == t!("operations-no-share"))) {
        let field = if r.form.raw("source") == "file" { "share_file" } else { "share_text" };
        return Err(Problem::field(field, t!("operations-no-share")));
    }
    let (mut rows, mut problems) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for (node, result) in nodes.iter().zip(results) {
        let state = match result {
            Ok(now) => progress(now.sealed, now.shares_given, now.shares_needed),
            Err(problem) => {
                problems.entry(problem).or_default().push(node_label(node.node_id, &node.name));
                Cell::badge(Tone::Bad, t!("operations-failed"))
            }
        };
        rows.push(row![name(node), &node.zone, state]);
    }
    let mut blocks = vec![Block::table(&[t!("node"), t!("zone"), t!("status")], rows)];
    for (problem, names) in problems {
        blocks.push(Block::Note(Tone::Warn, t!("operations-node", id = names.join(", ")), problem));
    }
    Ok(Card::new(t!("operations-data-nodes"), blocks).into())
}

async fn submit_to(
    client: &Client,
    node: &v1::Endpoint,
    request: &v1::UnsealRequest,
) -> Result<v1::UnsealResponse, String> {
    let client = client.at(&node.address).ok_or(t!("operations-unreachable-hint"))?;
    client.unseal(request.clone()).await.map_err(|error| match error {
        Error::CertificateRefused { refusal, .. } if refusal.fault == Fault::NotPinned => {
            t!("operations-not-pinned").to_owned()
        }
        Error::Unavailable { .. } if error.reason().is_none() => {
            t!("operations-unreachable-hint").to_owned()
        }
        error if error.to_string().contains("no seal that can be unsealed with a passphrase") => {
            t!("operations-no-share").to_owned()
        }
        error => sentence(&Problem::from(error).message),
    })
}

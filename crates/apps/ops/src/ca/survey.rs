//! Asks every data node about the CAs, because each knows only its own certificate and calls.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use futures::future::join_all;
use serde::Serialize;
use twinkeep_cli_base::ui::names::Named;
use twinkeep_cli_base::ui::output::{Show, columns, time};
use twinkeep_client::{Client, Error, v1};

use super::next_step;
use crate::context::Context;

/// The deadline for each node's response.
const NODE_LIMIT: Duration = Duration::from_secs(5);
/// Longest wait for nodes to follow a step. They retry a renewal after five seconds.
const FOLLOW_MAX: Duration = Duration::from_secs(15);
/// Pause between surveys during that wait.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Most callers that an error names.
const NAMED_MAX: usize = 10;

/// What the data nodes report.
pub(super) struct Survey {
    /// The response with the newest state.
    pub(super) cas: v1::DescribeCasResponse,
    /// Each data node's response; `None` if it is unreachable.
    nodes: BTreeMap<u64, Option<v1::DescribeCasResponse>>,
}

impl Survey {
    pub(super) async fn of(context: &dyn Context, client: &Client) -> Result<Self, Error> {
        let first = client.describe_cas(v1::DescribeCasRequest::default()).await?;
        let members = context.data_nodes(client).await?;
        let asked = members.into_iter().map(|(node, address)| describe(client, node, address));
        let nodes: BTreeMap<_, _> = join_all(asked).await.into_iter().collect();
        let newer = nodes.values().flatten().filter(|cas| cas.state_index > first.state_index);
        let cas = newer.max_by_key(|cas| cas.state_index).cloned().unwrap_or(first);
        Ok(Self { cas, nodes })
    }

    /// Surveys again until a condition holds or [`FOLLOW_MAX`] has passed. Returns the last survey.
    pub(super) async fn wait_until(
        mut self,
        context: &dyn Context,
        client: &Client,
        holds: impl Fn(&Self) -> bool,
    ) -> Result<Self, Error> {
        let deadline = Instant::now() + FOLLOW_MAX;
        while !holds(&self) && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
            self = Self::of(context, client).await?;
        }
        Ok(self)
    }

    /// Tells whether every reachable node has applied the log up to an index.
    pub(super) fn has_applied(&self, index: u64) -> bool {
        self.responses().all(|node| node.state_index >= index)
    }

    /// Describes each reachable node that has not applied the last step.
    pub(super) fn behind(&self) -> Vec<String> {
        let behind = self
            .responses()
            .filter(|node| node.issuing != self.cas.issuing || node.other != self.cas.other);
        behind.map(|node| format!("node {} has not applied the last step", node.node_id)).collect()
    }

    /// Describes each reachable node whose endpoint certificate is not from the issuing CA.
    pub(super) fn with_old_endpoint(&self) -> Vec<String> {
        let issuing = self.cas.issuing.as_ref().map_or(0, |issuing| issuing.generation);
        let old = self.responses().filter(|node| node.endpoint_generation != issuing);
        old.map(|node| {
            format!(
                "node {} still serves an endpoint certificate of generation {} (is it sealed?)",
                node.node_id, node.endpoint_generation
            )
        })
        .collect()
    }

    /// Merges the nodes' lists of callers.
    pub(super) fn old_callers(&self) -> Vec<v1::OldCaller> {
        let mut merged = BTreeMap::<&str, v1::OldCaller>::new();
        // A node that has not applied the switch lists the callers of the wrong generation.
        let current =
            self.responses().chain([&self.cas]).filter(|node| node.other == self.cas.other);
        for listed in current.flat_map(|node| &node.old_callers) {
            let known = merged.entry(&listed.caller).or_insert_with(|| listed.clone());
            known.last_used_unix_ms = known.last_used_unix_ms.max(listed.last_used_unix_ms);
            known.needs_certificate |= listed.needs_certificate;
        }
        merged.into_values().collect()
    }

    /// Describes everything that may still depend on the other generation.
    pub(super) fn obstacles(&self) -> Vec<String> {
        let unreachable = self.nodes.iter().filter(|(_, response)| response.is_none());
        let mut obstacles: Vec<_> =
            unreachable.map(|(node, _)| format!("node {node} is unreachable")).collect();
        obstacles.extend(self.with_old_endpoint());
        let callers = self.old_callers();
        if !callers.is_empty() {
            let named: Vec<_> =
                callers.iter().take(NAMED_MAX).map(|old| old.caller.as_str()).collect();
            let more = if callers.len() > NAMED_MAX { " and more" } else { "" };
            obstacles.push(format!(
                "these callers must renew their certificates: {}{more}",
                named.join(", ")
            ));
        }
        obstacles
    }

    pub(super) fn view(&self) -> View {
        let nodes = self.nodes.iter().map(|(node_id, response)| NodeView {
            node_id: *node_id,
            phase: response.as_ref().map(|cas| v1::CaPhase::name(cas.phase)),
            endpoint_generation: response.as_ref().map(|cas| cas.endpoint_generation),
        });
        let old_callers = self.old_callers().into_iter().map(|old| CallerView {
            last_used: (old.last_used_unix_ms != 0).then(|| time(old.last_used_unix_ms)),
            needs_certificate: old.needs_certificate,
            caller: old.caller,
        });
        View {
            phase: v1::CaPhase::name(self.cas.phase),
            issuing: self.cas.issuing.as_ref().map(GenerationView::of),
            other: self.cas.other.as_ref().map(GenerationView::of),
            nodes: nodes.collect(),
            old_callers: old_callers.collect(),
            more_old_callers: self.responses().any(|cas| cas.more_old_callers),
            next: self.next_step(),
        }
    }

    fn next_step(&self) -> Option<&'static str> {
        match self.cas.phase() {
            v1::CaPhase::Switched if self.obstacles().is_empty() => {
                Some("run `twinkeep cluster rotate-ca retire`")
            }
            v1::CaPhase::Switched if self.old_callers().is_empty() => Some(
                "wait until every data node is reachable and has a new endpoint certificate, then \
                 run `twinkeep cluster rotate-ca retire`",
            ),
            phase => next_step(phase),
        }
    }

    fn responses(&self) -> impl Iterator<Item = &v1::DescribeCasResponse> {
        self.nodes.values().flatten()
    }
}

async fn describe(
    client: &Client,
    node: u64,
    address: Option<String>,
) -> (u64, Option<v1::DescribeCasResponse>) {
    let Some(client) = address.and_then(|address| client.at(&address)) else {
        return (node, None);
    };
    let client = client.any_state().with_deadline(NODE_LIMIT);
    let response = client.describe_cas(v1::DescribeCasRequest::default()).await;
    if let Err(error) = &response {
        say!("node {node} did not describe its CAs: {error}");
    }
    (node, response.ok())
}

/// The output of `status`.
#[derive(Debug, Serialize)]
pub(super) struct View {
    phase: &'static str,
    issuing: Option<GenerationView>,
    other: Option<GenerationView>,
    nodes: Vec<NodeView>,
    old_callers: Vec<CallerView>,
    more_old_callers: bool,
    #[serde(skip)]
    next: Option<&'static str>,
}

#[derive(Debug, Serialize)]
struct GenerationView {
    generation: u32,
    expires: String,
}

impl GenerationView {
    fn of(cas: &v1::CaGeneration) -> Self {
        Self { generation: cas.generation, expires: time(cas.not_after_unix_ms) }
    }
}

/// A data node. An unreachable one has only its id.
#[derive(Debug, Serialize)]
struct NodeView {
    node_id: u64,
    phase: Option<&'static str>,
    endpoint_generation: Option<u32>,
}

#[derive(Debug, Serialize)]
struct CallerView {
    caller: String,
    last_used: Option<String>,
    needs_certificate: bool,
}

impl Show for View {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "phase        {}", self.phase)?;
        for (label, cas) in [("issuing", &self.issuing), ("also trusted", &self.other)] {
            if let Some(GenerationView { generation, expires }) = cas {
                writeln!(out, "{label:<12} generation {generation}, expires {expires}")?;
            }
        }
        self.next.iter().try_for_each(|next| writeln!(out, "next         {next}"))?;
        let node = |node: &NodeView| {
            let endpoint = node.endpoint_generation.map(|number| format!("generation {number}"));
            [
                node.node_id.to_string(),
                node.phase.unwrap_or("unreachable").to_owned(),
                endpoint.unwrap_or_default(),
            ]
        };
        let nodes: Vec<_> = self.nodes.iter().map(node).collect();
        writeln!(out)?;
        columns(out, ["NODE", "PHASE", "ENDPOINT CERTIFICATE"], &nodes)?;
        if self.old_callers.is_empty() {
            return Ok(());
        }
        let caller = |old: &CallerView| {
            let needs = if old.needs_certificate {
                "a new certificate"
            } else {
                "to stop using its old certificate"
            };
            [
                old.caller.clone(),
                old.last_used.as_deref().unwrap_or("-").to_owned(),
                needs.to_owned(),
            ]
        };
        let callers: Vec<_> = self.old_callers.iter().map(caller).collect();
        writeln!(out)?;
        columns(out, ["CALLER", "LAST USED", "NEEDS"], &callers)?;
        if self.more_old_callers {
            writeln!(out, "Further callers are listed once these have renewed.")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(node_id: u64, issuing: u32, used: &[(&str, u64)]) -> v1::DescribeCasResponse {
        let cas = |generation| Some(v1::CaGeneration { generation, ..Default::default() });
        let old = |(caller, last_used_unix_ms): &(&str, u64)| v1::OldCaller {
            caller: (*caller).to_owned(),
            last_used_unix_ms: *last_used_unix_ms,
            needs_certificate: false,
        };
        v1::DescribeCasResponse {
            node_id,
            issuing: cas(issuing),
            other: cas(1 - issuing),
            endpoint_generation: issuing,
            old_callers: used.iter().map(old).collect(),
            ..Default::default()
        }
    }

    #[test]
    fn every_node_can_block_a_retirement() {
        let cas = response(1, 1, &[("app", 5)]);
        let nodes = [
            (1, Some(cas.clone())),
            (2, Some(response(2, 1, &[("app", 9), ("vault", 7)]))),
            (3, Some(response(3, 0, &[("renewed", 8)]))),
            (4, None),
        ];
        let survey = Survey { cas, nodes: nodes.into() };
        let used: Vec<_> = survey.old_callers().iter().map(|old| old.last_used_unix_ms).collect();
        assert_eq!(used, [9, 7]);
        assert_eq!(survey.behind(), ["node 3 has not applied the last step"]);
        assert_eq!(
            survey.obstacles(),
            [
                "node 4 is unreachable",
                "node 3 still serves an endpoint certificate of generation 0 (is it sealed?)",
                "these callers must renew their certificates: app, vault",
            ]
        );
    }
}

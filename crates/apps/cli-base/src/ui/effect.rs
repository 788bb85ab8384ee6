//! Shows the effect of a change: its durability, and the zones where a revocation is still pending.

use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use serde::Serialize;
use twinkeep_client::v1;

use crate::ui::outcome::Outcome;
use crate::ui::output::time;

/// Whether a revocation of this command is pending. Every [`Effect`] reports here, so that no
/// command can show one and exit with 0.
static IS_PENDING: AtomicBool = AtomicBool::new(false);

/// Returns the outcome of a command, given the revocations that it has made.
pub fn outcome(outcome: Outcome) -> Outcome {
    match outcome {
        Outcome::Done => Outcome::done_or_pending(!IS_PENDING.load(Ordering::Relaxed)),
        other => other,
    }
}

/// How far a disable or a revocation has propagated.
#[derive(Debug, Serialize)]
pub struct Effect {
    effective_everywhere: bool,
    /// Empty when effective everywhere: a document has the same fields whatever the cluster is
    /// doing.
    pending_in: Vec<Pending>,
    /// Absent for commands whose response names no nodes.
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    nodes: Option<PendingNodes>,
}

/// The data nodes that may not have a change yet.
#[derive(Debug, Serialize)]
pub struct PendingNodes {
    pending_node_ids: Vec<u64>,
}

impl PendingNodes {
    /// Wraps the ids from a response.
    pub fn of(pending_node_ids: Vec<u64>) -> Self {
        Self { pending_node_ids }
    }

    /// Writes a line for each node.
    pub fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut nodes = self.pending_node_ids.iter();
        nodes.try_for_each(|node| writeln!(out, "pending      node {node} may not have the change"))
    }
}

/// Returns the [`Effect`] of a response that names its pending nodes.
#[macro_export]
macro_rules! effect {
    ($response:ident) => {
        $crate::ui::effect::Effect::with_nodes(
            $response.effective_everywhere,
            $response.pending_in,
            $response.pending_node_ids,
        )
    };
}
pub use crate::effect;

#[derive(Debug, Serialize)]
struct Pending {
    zone: String,
    until: String,
}

impl Effect {
    /// Describes a response. A pending zone makes the command's outcome pending.
    pub fn of(effective_everywhere: bool, pending_in: Vec<v1::PendingZone>) -> Self {
        IS_PENDING.fetch_or(!pending_in.is_empty(), Ordering::Relaxed);
        Self::for_now(effective_everywhere, pending_in)
    }

    /// As [`Self::of`], for a command that goes on to ask each node itself.
    pub fn for_now(effective_everywhere: bool, pending_in: Vec<v1::PendingZone>) -> Self {
        let pending = |pending: v1::PendingZone| Pending {
            zone: pending.zone,
            until: time(pending.until_unix_ms),
        };
        let pending_in = pending_in.into_iter().map(pending).collect();
        Self { effective_everywhere, pending_in, nodes: None }
    }

    /// As [`Self::of`], and names the pending nodes.
    pub fn with_nodes(
        effective_everywhere: bool,
        pending_in: Vec<v1::PendingZone>,
        pending_node_ids: Vec<u64>,
    ) -> Self {
        let nodes = Some(PendingNodes::of(pending_node_ids));
        Self { nodes, ..Self::of(effective_everywhere, pending_in) }
    }

    /// Whether it is used nowhere any more.
    pub fn is_everywhere(&self) -> bool {
        self.effective_everywhere
    }

    /// Writes it as lines of a table.
    pub fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.effective_everywhere {
            return writeln!(out, "effective    everywhere");
        }
        for Pending { zone, until } in &self.pending_in {
            writeln!(
                out,
                "effective    NOT in {zone}: a node there, possibly a removed one, is unreachable \
                 and may use its old state until {until} at the latest"
            )?;
        }
        self.nodes.iter().try_for_each(|nodes| nodes.table(out))
    }
}

/// Writes where a change was on disk when it was acknowledged, the last line of a table; nothing
/// for what is no change.
pub fn durable(out: &mut dyn Write, durability: Option<&str>) -> io::Result<()> {
    durability.map_or(Ok(()), |durability| writeln!(out, "durable      {durability}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(effect: &Effect) -> String {
        let mut out = Vec::new();
        effect.table(&mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn pending_nodes_are_named() {
        let zones = vec![v1::PendingZone { zone: "zone-b".to_owned(), until_unix_ms: 1 }];
        let effect = Effect::with_nodes(false, zones, vec![3]);
        assert!(table(&effect).ends_with("\npending      node 3 may not have the change\n"));
        let json = serde_json::to_value(&effect).unwrap();
        assert_eq!(json["pending_node_ids"], serde_json::json!([3]));
    }

    #[test]
    fn pending_zone_is_listed_with_its_deadline() {
        assert_eq!(table(&Effect::of(true, Vec::new())), "effective    everywhere\n");
        let until_unix_ms = 1_800_000_000_000;
        let pending = vec![v1::PendingZone { zone: "zone-b".to_owned(), until_unix_ms }];
        assert_eq!(
            table(&Effect::of(false, pending)),
            "effective    NOT in zone-b: a node there, possibly a removed one, is unreachable and \
             may use its old state until 2027-01-15T08:00:00Z at the latest\n"
        );
    }
}

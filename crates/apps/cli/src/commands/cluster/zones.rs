//! `twinkeep zone …`: lists zones and controls leader placement.

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::v1;
use twinkeep_doctor::facts::Mode;
use twinkeep_doctor::verdict::OwnState;

use super::health::own_state;
use super::status::{Status, Zone};
use crate::context::Context;
use crate::service::idempotent;
use crate::ui::outcome::Outcome;
use crate::ui::output::{Show, columns, show, time};

/// Shows the zones and says which of them leads.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Zones {
    /// List zones with their reachable nodes, current and preferred leadership, and replication
    /// state.
    List,
    /// Move leadership out of a zone before maintenance. The zone's nodes keep serving and voting.
    ///
    /// Fails if the other zone cannot take over. Exits with 7 if leadership has not moved yet, or
    /// if that zone's audit logs accept no records or cannot be checked. Nodes in a drained zone
    /// become leader only if no other node can, and clients prefer the other zone.
    Drain {
        /// The zone.
        zone: String,
    },
    /// Undo a zone drain, or end the wait of a zone that failed repeatedly.
    Undrain {
        /// The zone.
        zone: String,
    },
    /// Keep the leader in a zone while that zone is healthy.
    ///
    /// Leadership moves once the zone has been in sync, with a node ready to take over, for 30
    /// consecutive seconds. The delay doubles, up to ten minutes, each time leadership does not
    /// stay there.
    Prefer {
        /// The zone, or `none` to clear the preference.
        zone: String,
    },
}

impl Zones {
    /// Runs the command.
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<Outcome> {
        let format = context.format();
        let client = context.client()?;
        match self {
            Self::List => {
                let status = Status::of(&client, context.pinned().is_some()).await?;
                show(format, &List::of(&status))?;
            }
            Self::Drain { zone } => {
                let request = v1::DrainZoneRequest { zone: zone.clone(), ..Default::default() };
                let response = idempotent::send(|| client.drain_zone(request.clone())).await?;
                let mut drained = Drained::of(zone, response);
                // The zone is marked by now, so a failure leaves the drain pending.
                if let Ok(status) = Status::of(&client, context.pinned().is_some()).await {
                    drained.check_audit_logs(&status);
                }
                show(format, &drained)?;
                return Ok(drained.outcome());
            }
            Self::Undrain { zone } => {
                let request = v1::UndrainZoneRequest { zone, ..Default::default() };
                let response = idempotent::send(|| client.undrain_zone(request.clone())).await?;
                show(format, &Leadership::of(response.leadership))?;
            }
            Self::Prefer { zone } => {
                let zone = if zone == "none" { String::new() } else { zone };
                let request = v1::PreferZoneRequest { zone, ..Default::default() };
                let response = idempotent::send(|| client.prefer_zone(request.clone())).await?;
                show(format, &Leadership::of(response.leadership))?;
            }
        }
        Ok(Outcome::Done)
    }
}

/// The preferred and the drained zone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(super) struct Leadership {
    /// The zone that keeps leadership while it is healthy.
    pub(super) preferred_zone: Option<String>,
    /// The zone whose nodes are not to lead.
    pub(super) drained_zone: Option<String>,
    /// When the zone was drained.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) drained_since: Option<String>,
}

impl Leadership {
    pub(super) fn of(wire: Option<v1::Leadership>) -> Self {
        let wire = wire.unwrap_or_default();
        let some = |zone: String| Some(zone).filter(|zone| !zone.is_empty());
        let drained_zone = some(wire.drained_zone);
        let drained_since = drained_zone.as_ref().map(|_| time(wire.drained_unix_ms));
        Self { preferred_zone: some(wire.preferred_zone), drained_zone, drained_since }
    }

    /// Returns a one-line summary; `None` if no zone is preferred or drained.
    pub(super) fn line(&self) -> Option<String> {
        let preferred =
            self.preferred_zone.as_ref().map(|zone| format!("zone {zone} is preferred"));
        let drained = self.drained_zone.as_ref().map(|zone| {
            let since = self.drained_since.as_deref().unwrap_or_default();
            format!("zone {zone} is drained since {since}")
        });
        let parts: Vec<_> = preferred.into_iter().chain(drained).collect();
        (!parts.is_empty()).then(|| parts.join("; "))
    }
}

impl Show for Leadership {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let line = self.line();
        writeln!(out, "{}", line.as_deref().unwrap_or("no zone is preferred, and none is drained"))
    }
}

/// The result of `zone drain`.
#[derive(Debug, Serialize)]
struct Drained {
    zone: String,
    leader_node_id: u64,
    lead_moved: bool,
    at_risk: Vec<String>,
    /// Whether the other zones' data nodes all refuse calls, because of their audit logs; `null` if
    /// none could be asked.
    audit_blocked: Option<bool>,
}

impl Drained {
    fn of(zone: String, response: v1::DrainZoneResponse) -> Self {
        let v1::DrainZoneResponse { leader_node_id, lead_moved, at_risk, .. } = response;
        Self { zone, leader_node_id, lead_moved, at_risk, audit_blocked: None }
    }

    /// Nodes do not know the state of each other's audit logs, so the service cannot check this.
    fn check_audit_logs(&mut self, status: &Status) {
        let others = status.zones.iter().filter(|other| other.zone != self.zone);
        let nodes = others.flat_map(|zone| &zone.nodes);
        let blocked = nodes.filter_map(|node| {
            let mut own = own_state(node, &status.survey)?;
            let is_blocked = std::mem::take(&mut own.readiness.is_audit_blocked);
            // Only nodes that would serve with a working audit log count.
            own.uses_keys().then_some(is_blocked)
        });
        self.audit_blocked = blocked.reduce(|all, next| all && next);
    }

    fn outcome(&self) -> Outcome {
        let may_stop = self.lead_moved && self.audit_blocked == Some(false);
        Outcome::done_or_pending(may_stop)
    }
}

impl Show for Drained {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let Self { zone, leader_node_id, .. } = self;
        match self.lead_moved {
            true => writeln!(
                out,
                "zone {zone} is drained: node {leader_node_id} leads, and the zone's nodes still \
                 serve requests"
            )?,
            false => writeln!(
                out,
                "zone {zone} is marked as drained, but leadership has not moved yet; it moves as \
                 soon as a node in another zone can take over. Run this command again before you \
                 stop the zone"
            )?,
        }
        match self.audit_blocked {
            Some(true) => writeln!(
                out,
                "do not stop zone {zone} yet: the other nodes refuse calls, because their audit \
                 logs accept no records. Run `twinkeep doctor`"
            )?,
            Some(false) => {}
            None => writeln!(
                out,
                "do not stop zone {zone} yet: the other zone's audit logs could not be checked. \
                 Run this command again from a host that reaches that zone's nodes"
            )?,
        }
        writeln!(out, "\nwhile the zone's hosts are stopped:")?;
        for risk in &self.at_risk {
            writeln!(out, "- {risk}")?;
        }
        writeln!(out, "\nUndo with `twinkeep zone undrain {zone}`.")
    }
}

/// The zones.
#[derive(Debug, Serialize)]
struct List {
    zones: Vec<Row>,
}

#[derive(Debug, Serialize)]
struct Row {
    zone: String,
    /// Nodes that are up with a working disk, and use keys if they hold any.
    healthy: usize,
    nodes: usize,
    /// The leader, if it is in this zone.
    #[serde(skip_serializing_if = "Option::is_none")]
    leader_node_id: Option<u64>,
    preferred: bool,
    drained: bool,
    /// `SYNC`, `LOST`, `RECOVERING`, or `WITNESS` for a zone without data; absent without
    /// replication modes.
    #[serde(skip_serializing_if = "Option::is_none")]
    mode: Option<&'static str>,
    /// Until when a node of the zone knows that the zone holds every acknowledged change: the
    /// latest of its sync leases, by its own clock.
    #[serde(skip_serializing_if = "Option::is_none")]
    complete_until: Option<String>,
}

impl List {
    fn of(status: &Status) -> Self {
        Self { zones: status.zones.iter().map(|zone| Row::of(zone, status)).collect() }
    }
}

impl Row {
    fn of(zone: &Zone, status: &Status) -> Self {
        let healthy = zone.nodes.iter().filter(|node| {
            node.is_up() == Some(true)
                && own_state(node, &status.survey).is_none_or(OwnState::uses_keys)
                && !status.survey.disks.contains_key(&node.node_id)
        });
        let leader = zone.nodes.iter().find(|node| node.leads).map(|node| node.node_id);
        let is_data = zone.nodes.iter().any(|node| !node.is_witness());
        let mode = status.replication.as_ref().map(|replication| match replication.mode() {
            _ if !is_data => "WITNESS",
            Mode::Degraded(lost) if lost == zone.zone => "LOST",
            Mode::Recovering(behind) if behind == zone.zone => "RECOVERING",
            _ => "SYNC",
        });
        let until =
            zone.nodes.iter().filter_map(|node| node.own.as_ref()?.zone_complete_until.clone());
        Self {
            zone: zone.zone.clone(),
            healthy: healthy.count(),
            nodes: zone.nodes.len(),
            leader_node_id: leader,
            preferred: status.leadership.preferred_zone.as_ref() == Some(&zone.zone),
            drained: status.leadership.drained_zone.as_ref() == Some(&zone.zone),
            mode,
            complete_until: until.max(),
        }
    }

    fn cells(&self) -> [String; 7] {
        let yes = |yes: bool| if yes { "yes" } else { "-" }.to_owned();
        [
            self.zone.clone(),
            format!("{} of {}", self.healthy, self.nodes),
            self.leader_node_id.map_or_else(|| "-".to_owned(), |node| format!("node {node}")),
            yes(self.preferred),
            yes(self.drained),
            self.mode.map_or_else(|| "-".to_owned(), str::to_lowercase),
            self.complete_until.clone().unwrap_or_else(|| "-".to_owned()),
        ]
    }
}

impl Show for List {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let rows: Vec<_> = self.zones.iter().map(Row::cells).collect();
        let head = ["ZONE", "HEALTHY", "LEADS", "PREFERRED", "DRAINED", "MODE", "COMPLETE UNTIL"];
        columns(out, head, &rows)
    }
}

#[cfg(test)]
mod tests {
    use super::super::diagram::tests::status;
    use super::super::replication::Replication;
    use super::*;

    #[test]
    fn zones_are_listed_with_their_nodes_and_leadership() {
        let mut status = status();
        let (mode, zone, since) = (v1::ReplicationMode::Degraded, "b".to_owned(), None);
        status.replication = Some(Replication { mode, zone, since });
        status.leadership.preferred_zone = Some("a".to_owned());
        status.leadership.drained_zone = Some("b".to_owned());
        let mut out = Vec::new();
        List::of(&status).table(&mut out).unwrap();
        let expected = "\
ZONE  HEALTHY  LEADS   PREFERRED  DRAINED  MODE     COMPLETE UNTIL
a     2 of 2   node 1  yes        -        sync     -
b     0 of 2   -       -          yes      lost     -
w     1 of 1   -       -          -        witness  -
";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    fn drained(zone: &str) -> Drained {
        let response = v1::DrainZoneResponse {
            leader_node_id: 3,
            lead_moved: true,
            at_risk: vec!["one more".to_owned()],
            ..Default::default()
        };
        Drained::of(zone.to_owned(), response)
    }

    fn table(drained: &Drained) -> String {
        let mut out = Vec::new();
        drained.table(&mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn drain_waits_while_no_other_node_can_audit_calls() {
        let (mut status, mut of_a, mut of_b) = (status(), drained("a"), drained("b"));
        for (node, expected) in [(0, Outcome::Done), (1, Outcome::Pending)] {
            status.zones[0].nodes[node].own.as_mut().unwrap().audit_blocked = true;
            of_b.check_audit_logs(&status);
            assert_eq!(of_b.outcome(), expected);
        }
        assert!(table(&of_b).contains("do not stop zone b yet"), "{}", table(&of_b));
        of_a.check_audit_logs(&status);
        assert_eq!(of_a.outcome(), Outcome::Pending);
        assert!(table(&of_a).contains("could not be checked"), "{}", table(&of_a));
    }

    #[test]
    fn drain_shows_what_remains_and_how_to_undo_it() {
        let mut drained = drained("a");
        let text = table(&drained);
        assert!(text.starts_with("zone a is drained: node 3 leads"), "{text}");
        assert!(text.contains("- one more\n") && text.contains("zone undrain a"), "{text}");
        drained.lead_moved = false;
        assert!(table(&drained).contains("leadership has not moved yet"), "{}", table(&drained));
        assert_eq!(drained.outcome(), Outcome::Pending);
    }

    #[test]
    fn leadership_preferences_fit_in_one_line() {
        let said = |preferred: &str, drained: &str| {
            let (preferred_zone, drained_zone) = (preferred.to_owned(), drained.to_owned());
            let wire = v1::Leadership { preferred_zone, drained_zone, ..Default::default() };
            Leadership::of(Some(wire)).line()
        };
        assert_eq!(said("", ""), None);
        assert_eq!(said("a", "").as_deref(), Some("zone a is preferred"));
        let both = said("a", "b").unwrap();
        assert!(both.starts_with("zone a is preferred; zone b is drained since 1970"), "{both}");
    }
}

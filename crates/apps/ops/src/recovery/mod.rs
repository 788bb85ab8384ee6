//! `twinkeep recover plan`: surveys the surviving nodes, refuses an unnecessary recovery, and
//! writes the order.

mod statement;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures::future::join_all;
use serde::Serialize;
use time::OffsetDateTime;
use twinkeep_cli_base::ui::output::{Show, time};
use twinkeep_client::{Client, v1};
use twinkeep_core::id::{Incarnation, NodeId};
use twinkeep_core::recovery::{LastEntry, RecoveryOrder, Survivor};
use twinkeep_orders::RecoveryOrderFile;
use twinkeep_pki::PublicKey;

use self::statement::{Candidate, Statement};

/// The deadline for each node's response.
const NODE_LIMIT: Duration = Duration::from_secs(2);
/// A node with more recent contact is not powered off.
const SILENCE_MIN_MS: u64 = 3_000;
/// New node ids begin after the next multiple of this: no id that the lost side may have given
/// meanwhile is given again.
const ID_STEP: u64 = 100;

/// Surveys the nodes, checks that a recovery is needed, and returns the order with its summary.
pub async fn plan(
    client: &Client,
    zones: &[String],
    lifetime_s: u64,
) -> anyhow::Result<(String, Planned)> {
    let seen = Survey::of(&client.any_state()).await?;
    seen.check_quorum_is_lost(zones)?;
    let (file, statement) = seen.order(zones, lifetime_s)?;
    let planned = Planned {
        statement,
        lost: file.order().lost.iter().map(|node| node.get()).collect(),
        go_on: file.order().survivors.iter().map(|survivor| survivor.former.get()).collect(),
        approvals_min: seen.status.approvals_min,
        expires: time(file.order().expires_ms),
        order: None,
    };
    Ok((file.to_text(), planned))
}

/// The planned recovery.
#[derive(Debug, Serialize)]
pub struct Planned {
    statement: Statement,
    /// The nodes that must be powered off permanently.
    lost: Vec<u64>,
    /// The surviving nodes; the first one provides the state.
    go_on: Vec<u64>,
    approvals_min: u32,
    expires: String,
    /// The order, if it is not written elsewhere.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<String>,
}

impl Show for Planned {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let list = |nodes: &[u64]| {
            nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", node ")
        };
        writeln!(out, "{}", self.statement.says)?;
        writeln!(
            out,
            "Permanently lost: node {}. Make sure that these nodes are powered off.",
            list(&self.lost)
        )?;
        writeln!(out, "Surviving: node {}. The first provides the state.", list(&self.go_on))?;
        writeln!(
            out,
            "{} operators must approve the order by {}, each with\n  twinkeep operator approve \
             --key FILE --name NAME ORDER\nthen stop the surviving nodes and run this command on \
             the first (to check that it can provide the state), then on the others, then on the \
             first again with their receipts:\n  twinkeep recover apply --config FILE ORDER \
             --approval FILE --approval FILE",
            self.approvals_min, self.expires
        )
    }
}

/// The reports of the reachable nodes.
struct Survey {
    status: v1::GetStatusResponse,
    /// The report of each reachable data node.
    nodes: BTreeMap<u64, (v1::GetStatusResponse, v1::DiagnoseResponse)>,
}

impl Survey {
    async fn of(client: &Client) -> anyhow::Result<Self> {
        let request = v1::GetStatusRequest::default();
        let status = client.get_status(request).await.context("no node is reachable")?;
        let responses =
            join_all(status.members.iter().map(|member| response(client, member))).await;
        let nodes = status.members.iter().zip(responses);
        let nodes =
            nodes.filter_map(|(member, response)| Some((member.node_id, response?))).collect();
        Ok(Self { status, nodes })
    }

    /// Refuses a recovery that nobody needs, and one that could leave two clusters.
    fn check_quorum_is_lost(&self, zones: &[String]) -> anyhow::Result<()> {
        let members = || current_members(&self.status.members);
        for zone in zones {
            ensure!(
                members().any(|member| place(member).zone == *zone && is_data(member)),
                "zone {zone} has no data node"
            );
        }
        for member in members().filter(|member| !self.survives(member, zones)) {
            let (node, at) = (member.node_id, place(member));
            ensure!(
                !self.nodes.contains_key(&node),
                "node {node} of zone {0} is reachable, and would have to be powered off \
                 permanently. A cluster that can reach its quorum needs no recovery; see \
                 `twinkeep doctor`. If quorum is lost, keep zone {0} too by adding --zone {0}",
                at.zone
            );
            let heard = self.nodes.values().flat_map(|(_, said)| &said.peers);
            let last = heard.filter(|peer| peer.node_id == node).map(|peer| peer.read_ago_ms).min();
            if let Some(ago) = last.filter(|ago| *ago < SILENCE_MIN_MS) {
                bail!(
                    "node {node} of zone {} was seen {ago} ms ago, and would have to be powered \
                     off permanently. If it was just powered off, try again in {} s",
                    at.zone,
                    SILENCE_MIN_MS / 1000
                );
            }
        }
        let voters =
            || members().filter(|member| member.standing == i32::from(v1::Standing::Voter));
        let (all, left) =
            (voters().count(), voters().filter(|member| self.survives(member, zones)).count());
        ensure!(
            2 * left <= all,
            "{left} of {all} voters are reachable: they form a quorum, so the cluster needs no \
             recovery"
        );
        Ok(())
    }

    fn survives(&self, member: &v1::Member, zones: &[String]) -> bool {
        is_data(member)
            && zones.contains(&place(member).zone)
            && self.nodes.contains_key(&member.node_id)
    }

    fn order(
        &self,
        zones: &[String],
        lifetime: u64,
    ) -> anyhow::Result<(RecoveryOrderFile, Statement)> {
        let (going, lost): (Vec<_>, Vec<_>) =
            current_members(&self.status.members).partition(|member| self.survives(member, zones));
        let is_voter = |member: &v1::Member| member.standing == i32::from(v1::Standing::Voter);
        let candidates: Vec<_> = going
            .iter()
            .filter_map(|member| {
                let (status, said) = self.nodes.get(&member.node_id)?;
                let end = said.log_end?;
                Some(Candidate {
                    node: member.node_id,
                    end: (end.term, end.leader_node_id, end.index),
                    is_voter: is_voter(member),
                    complete_until_ms: complete_until_ms(status),
                })
            })
            .collect();
        let missing = lost.iter().filter(|member| {
            is_voter(member) && is_data(member) && zones.contains(&place(member).zone)
        });
        let missing: Vec<_> = missing.map(|member| member.node_id).collect();
        let statement = Statement::of(&candidates, &missing, &lost_locations(&lost, zones))
            .with_context(|| format!("no voter of zone {} is reachable", zones.join(" or ")))?;
        let first = statement.state_from;
        let end = self.nodes[&first].1.log_end.context("the newest log is empty")?;
        let highest = self.status.members.iter().map(|member| member.node_id).max().unwrap_or(0);
        let base = highest.next_multiple_of(ID_STEP);
        let (mut survivors, mut keys) = (Vec::new(), Vec::new());
        let mut nodes: Vec<_> = going.iter().map(|member| member.node_id).collect();
        nodes.sort_by_key(|node| (*node != first, *node));
        for (node, new) in nodes.iter().zip(base + 1..) {
            let key = PublicKey::from_spki(&self.nodes[node].1.node_public_key)
                .with_context(|| format!("node {node} reports no public key"))?;
            let (former, node) = (NodeId::new(*node)?, NodeId::new(new)?);
            survivors.push(Survivor { former, node, spki_sha256: key.sha256() });
            keys.push(key);
        }
        let expires = OffsetDateTime::now_utc() + Duration::from_secs(lifetime);
        let order = RecoveryOrder {
            cluster: self.status.cluster_id.parse()?,
            ends: Incarnation::new(self.status.incarnation)?,
            last: LastEntry { term: end.term, leader: end.leader_node_id, index: end.index },
            complete_until_ms: statement.complete_until_ms,
            expires_ms: u64::try_from(expires.unix_timestamp())? * 1000,
            survivors,
            lost: lost.iter().map(|m| NodeId::new(m.node_id)).collect::<Result<_, _>>()?,
        };
        Ok((RecoveryOrderFile::new(order, keys)?, statement))
    }
}

/// Names the locations of the lost nodes.
fn lost_locations(lost: &[&v1::Member], going_on: &[String]) -> String {
    let zones = lost.iter().map(|member| place(member).zone);
    let mut zones: Vec<_> = zones.filter(|zone| !going_on.contains(zone)).collect();
    zones.sort_unstable();
    zones.dedup();
    format!("zone {}", zones.join(" with zone "))
}

fn complete_until_ms(status: &v1::GetStatusResponse) -> u64 {
    status.replication.as_ref().map_or(0, |replication| replication.zone_complete_until_unix_ms)
}

fn current_members(members: &[v1::Member]) -> impl Iterator<Item = &v1::Member> {
    members.iter().filter(|member| member.standing != i32::from(v1::Standing::Removed))
}

fn is_data(member: &v1::Member) -> bool {
    member.role == i32::from(v1::NodeRole::Data)
}

fn place(member: &v1::Member) -> v1::Placement {
    member.placement.clone().unwrap_or_default()
}

/// A data node's own report; `None` for a witness and for an unreachable node.
async fn response(
    client: &Client,
    member: &v1::Member,
) -> Option<(v1::GetStatusResponse, v1::DiagnoseResponse)> {
    if !is_data(member) {
        return None;
    }
    let node = client.at(&place(member).client_address)?.any_state().with_deadline(NODE_LIMIT);
    let status = node.get_status(v1::GetStatusRequest::default()).await.ok()?;
    let said = node.diagnose(v1::DiagnoseRequest::default()).await.ok()?;
    Some((status, said))
}

#[cfg(test)]
mod tests {
    use super::*;
    use twinkeep_pki::PrivateKey;

    const DATA: i32 = v1::NodeRole::Data as i32;
    const WITNESS: i32 = v1::NodeRole::Witness as i32;

    fn member(node_id: u64, role: i32, zone: &str) -> v1::Member {
        let placement = v1::Placement { zone: zone.to_owned(), ..Default::default() };
        let (standing, placement) = (v1::Standing::Voter.into(), Some(placement));
        v1::Member { node_id, role, standing, placement, ..Default::default() }
    }

    fn zones(names: &[&str]) -> Vec<String> {
        names.iter().map(ToString::to_string).collect()
    }

    fn seen(answering: &[(u64, u64)], heard: &[(u64, u64)]) -> Survey {
        let members = [(1, "a"), (2, "a"), (3, "b"), (4, "b")].map(|(id, z)| member(id, DATA, z));
        let members = [&members[..], &[member(5, WITNESS, "w")]].concat();
        let replication =
            v1::Replication { zone_complete_until_unix_ms: 9_000, ..Default::default() };
        let status = v1::GetStatusResponse {
            cluster_id: format!("clu-{}", "10".repeat(16)),
            incarnation: 1,
            members,
            replication: Some(replication),
            ..Default::default()
        };
        let peer = |(node_id, read_ago_ms): &(u64, u64)| v1::PeerDiagnosis {
            node_id: *node_id,
            read_ago_ms: *read_ago_ms,
            ..Default::default()
        };
        let said = |index| v1::DiagnoseResponse {
            log_end: Some(v1::LogEnd { term: 3, leader_node_id: 1, index }),
            node_public_key: PrivateKey::generate().unwrap().public_key().spki().into(),
            peers: heard.iter().map(peer).collect(),
            ..Default::default()
        };
        let nodes = answering.iter().map(|(node, index)| (*node, (status.clone(), said(*index))));
        Survey { nodes: nodes.collect(), status }
    }

    #[test]
    fn surviving_zone_is_recovered_with_the_newest_log_first() {
        let seen = seen(&[(3, 70), (4, 77)], &[(1, 60_000), (5, 9_000)]);
        seen.check_quorum_is_lost(&zones(&["b"])).unwrap();
        let (file, statement) = seen.order(&zones(&["b"]), 3600).unwrap();
        let order = file.order();
        let going: Vec<_> =
            order.survivors.iter().map(|s| (s.former.get(), s.node.get())).collect();
        assert_eq!(going, [(4, 101), (3, 102)]);
        assert_eq!(order.lost.iter().map(|n| n.get()).collect::<Vec<_>>(), [1, 2, 5]);
        assert_eq!((order.last.index, order.complete_until_ms), (77, 9_000));
        assert!(statement.says.contains("If zone a with zone w was lost by then"), "{statement:?}");
    }

    #[test]
    fn unreachable_node_of_the_zone_is_dropped_and_nothing_is_guaranteed() {
        let seen = seen(&[(3, 70)], &[]);
        seen.check_quorum_is_lost(&zones(&["b"])).unwrap();
        let (file, _) = seen.order(&zones(&["b"]), 3600).unwrap();
        assert_eq!(file.order().lost.iter().map(|n| n.get()).collect::<Vec<_>>(), [1, 2, 4, 5]);
        assert_eq!(file.order().complete_until_ms, 0);
    }

    /// One node of each zone is left, and the witness is gone.
    #[test]
    fn nodes_of_both_zones_are_recovered_together() {
        let (seen, both) = (seen(&[(2, 70), (4, 77)], &[(5, 9_000)]), zones(&["a", "b"]));
        seen.check_quorum_is_lost(&both).unwrap();
        let (file, statement) = seen.order(&both, 3600).unwrap();
        let order = file.order();
        assert_eq!(order.survivors.iter().map(|s| s.former.get()).collect::<Vec<_>>(), [4, 2]);
        assert_eq!(order.lost.iter().map(|n| n.get()).collect::<Vec<_>>(), [1, 3, 5]);
        assert!(
            statement.says.contains("nodes 1, 3 of the same zones are not survivors"),
            "{statement:?}"
        );
    }

    #[test]
    fn recovery_is_refused_while_another_node_is_alive() {
        let refused = |seen: Survey, zone| {
            seen.check_quorum_is_lost(&zones(&[zone])).unwrap_err().to_string()
        };
        let responses = refused(seen(&[(1, 7), (3, 7), (4, 7)], &[]), "b");
        assert!(responses.starts_with("node 1 of zone a is reachable"), "{responses}");
        assert!(responses.ends_with("adding --zone a"), "{responses}");
        let witness = refused(seen(&[(3, 7), (4, 7)], &[(5, 400)]), "b");
        assert!(witness.starts_with("node 5 of zone w was seen 400 ms ago"), "{witness}");
        assert!(refused(seen(&[(3, 7)], &[]), "c").starts_with("zone c has no data node"));
    }
}

//! `twinkeep cluster members`.

use std::collections::BTreeSet;
use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::{Client, v1};

use super::names::label;
use super::status::heard;
use crate::service::status::{NODE_LIMIT, from_leader};
use crate::ui::names::Named;
use crate::ui::output::{Show, columns};

/// The members and their reachability.
#[derive(Debug, Serialize)]
pub(super) struct Members {
    /// The responding node; absent if it did not identify itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    asked_node_id: Option<u64>,
    members: Vec<Member>,
}

#[derive(Debug, Serialize)]
struct Member {
    node_id: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    role: &'static str,
    standing: &'static str,
    zone: String,
    vpc: String,
    vswitch: String,
    client_address: String,
    peer_address: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    peer_host: String,
    spki_sha256: String,
    /// Whether the leader, or else the responding node, had recent contact with the member; `null`
    /// if unknown.
    reachable: Option<bool>,
    matched_index: u64,
    revision: u64,
}

impl Members {
    /// Fetches the members from the leader, which alone is in contact with all of them, unless the
    /// command is pinned to a node.
    pub(super) async fn of(client: &Client, pinned: bool) -> anyhow::Result<Self> {
        let client = client.any_state();
        let seen = from_leader(&client, pinned).await?;
        let at_leader = seen.node_id == seen.leader_node_id && !pinned;
        let node = if at_leader { client.at(&seen.leader_address) } else { None };
        let request = v1::ListMembersRequest::default();
        let listed = node.unwrap_or(client).list_members(request).await?.members;
        let members = listed.iter().map(|member| Member::of(member, heard(member, &seen)));
        Ok(Self { asked_node_id: Some(seen.node_id), members: members.collect() })
    }

    /// Shows the members after a change. Any node may have responded, so reachability comes from
    /// the leader. The change has been applied even if that query fails.
    pub(super) async fn after(members: &[v1::Member], client: &Client, pinned: bool) -> Self {
        let client = client.any_state().with_deadline(NODE_LIMIT);
        let seen = from_leader(&client, pinned).await.unwrap_or_default();
        let of = |member: &v1::Member| {
            let same = seen.members.iter().find(|known| known.node_id == member.node_id);
            let heard = same.and_then(|same| heard(same, &seen));
            Member::of(member, heard.or(member.reachable.then_some(true)))
        };
        Self { asked_node_id: None, members: members.iter().map(of).collect() }
    }
}

impl Member {
    fn of(member: &v1::Member, reachable: Option<bool>) -> Self {
        let place = member.placement.clone().unwrap_or_default();
        let removed = member.standing == i32::from(v1::Standing::Removed);
        Self {
            node_id: member.node_id,
            name: member.name.clone(),
            role: v1::NodeRole::name(member.role),
            standing: v1::Standing::name(member.standing),
            zone: place.zone,
            vpc: place.vpc,
            vswitch: place.vswitch,
            client_address: place.client_address,
            peer_address: place.peer_address,
            peer_host: place.peer_host,
            spki_sha256: hex::encode(&member.spki_sha256),
            reachable: if removed { Some(false) } else { reachable },
            matched_index: member.matched_index,
            revision: member.revision,
        }
    }

    fn row(&self) -> [String; 7] {
        // A witness's record has a client address, but nothing listens there.
        let is_witness = self.role == v1::NodeRole::name(i32::from(v1::NodeRole::Witness));
        [
            label(self.node_id, &self.name),
            self.role.to_lowercase(),
            self.standing.to_lowercase(),
            self.zone.clone(),
            if is_witness { "none".to_owned() } else { self.client_address.clone() },
            match self.peer_host.as_str() {
                "" => self.peer_address.clone(),
                host => format!("{} ({host})", self.peer_address),
            },
            match self.reachable {
                Some(true) => "yes",
                Some(false) => "no",
                None => "unknown",
            }
            .to_owned(),
        ]
    }
}

impl Show for Members {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let rows: Vec<_> = self.members.iter().map(Member::row).collect();
        let head = ["NODE", "ROLE", "STANDING", "ZONE", "CLIENT ADDRESS", "PEER ADDRESS", "HEARD"];
        columns(out, head, &rows)
    }
}

/// Returns the zones that hold no majority, and without which there is none. Nodes do not refuse
/// that: a voter is replaced by way of it.
pub(super) fn zones_with_half_of_the_votes(members: &[v1::Member]) -> BTreeSet<&str> {
    let voters = members.iter().filter(|member| member.standing() == v1::Standing::Voter);
    let places = voters.filter_map(|voter| voter.placement.as_ref());
    let zones: Vec<_> = places.map(|place| place.zone.as_str()).collect();
    let votes = |zone: &str| zones.iter().filter(|other| **other == zone).count();
    zones.iter().copied().filter(|zone| 2 * votes(zone) == zones.len()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(zone: char, standing: v1::Standing) -> v1::Member {
        let placement = Some(v1::Placement { zone: zone.to_string(), ..Default::default() });
        v1::Member { standing: standing.into(), placement, ..Default::default() }
    }

    #[test]
    fn witness_is_shown_without_an_address_for_callers() {
        let place = v1::Placement { client_address: "[::1]:7100".to_owned(), ..Default::default() };
        for (role, shown) in [(v1::NodeRole::Data, "[::1]:7100"), (v1::NodeRole::Witness, "none")] {
            let placement = Some(place.clone());
            let member = v1::Member { role: role.into(), placement, ..Default::default() };
            assert_eq!(Member::of(&member, None).row()[4], shown);
        }
    }

    /// One learner was promoted in a cluster of 2+2+1, and nothing said that its zone could not be
    /// lost any more.
    #[test]
    fn zone_with_half_of_the_votes_is_named_and_learners_have_none() {
        for (voters, named) in [("aabbw", ""), ("aabbbw", "b"), ("aaabbbw", ""), ("ab", "ab")] {
            let voting = voters.chars().map(|zone| member(zone, v1::Standing::Voter));
            let members: Vec<_> = voting.chain([member('a', v1::Standing::Learner)]).collect();
            let found: String = zones_with_half_of_the_votes(&members).into_iter().collect();
            assert_eq!(found, named, "{voters}");
        }
    }
}

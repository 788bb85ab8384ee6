//! Orders the promotion and the removals so that the cluster accepts every step.

use anyhow::bail;
use twinkeep_client::v1;
use twinkeep_core::name::ZoneName;
use twinkeep_core::topology::check_voter_zones;

/// A change of the members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Change {
    /// Promotes all new voters together, so that no zone has a majority in between.
    Promote,
    /// Removes the node with this id.
    Remove(u64),
}

impl Change {
    pub(super) fn removed(self, members: &[v1::Member]) -> Option<&v1::Member> {
        members.iter().find(|member| self == Self::Remove(member.node_id))
    }
}

/// The voters, each given by its zone.
#[derive(Default)]
pub(super) struct Voters {
    pub(super) staying: Vec<ZoneName>,
    pub(super) joining: Vec<ZoneName>,
    /// With their ids, in the preferred order of removal.
    pub(super) leaving: Vec<(u64, ZoneName)>,
}

impl Voters {
    /// Returns the steps, with the promotion as early as possible.
    pub(super) fn steps(mut self, preferred: Option<&ZoneName>) -> anyhow::Result<Vec<Change>> {
        let mut steps = Vec::new();
        while !self.joining.is_empty() || !self.leaving.is_empty() {
            let promotion = (!self.joining.is_empty()).then_some(Change::Promote);
            let removals = self.leaving.iter().map(|(id, _)| Change::Remove(*id));
            let next =
                promotion.into_iter().chain(removals).find(|step| self.allows(*step, preferred));
            match next {
                Some(Change::Promote) => self.staying.append(&mut self.joining),
                Some(Change::Remove(id)) => self.leaving.retain(|(other, _)| *other != id),
                None => bail!(
                    "nodes: this change would give one zone a majority of the voters, which a \
                     cluster with several zones refuses; keep both zones and the witness, and \
                     replace nodes one at a time"
                ),
            }
            steps.extend(next);
        }
        Ok(steps)
    }

    fn allows(&self, step: Change, preferred: Option<&ZoneName>) -> bool {
        let joining = self.joining.iter().filter(|_| step == Change::Promote);
        let remaining = self.leaving.iter().filter(|(id, _)| step != Change::Remove(*id));
        let after: Vec<_> =
            self.staying.iter().chain(joining).chain(remaining.map(|(_, zone)| zone)).collect();
        let Some(&first) = after.first() else { return false };
        let mut involved = after.iter().copied().chain(self.leaving.iter().map(|(_, zone)| zone));
        involved.all(|zone| zone == first)
            || check_voter_zones(after.iter().copied(), preferred).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::Change::{Promote, Remove};
    use super::*;

    fn steps(staying: &str, joining: &str, leaving: &str) -> Option<Vec<Change>> {
        let zones = |all: &str| -> Vec<ZoneName> {
            all.chars().map(|zone| zone.to_string().parse().unwrap()).collect()
        };
        let leaving = (1..).zip(zones(leaving)).collect();
        Voters { staying: zones(staying), joining: zones(joining), leaving }.steps(None).ok()
    }

    #[test]
    fn nodes_are_promoted_before_any_is_removed_unless_a_zone_would_get_the_majority() {
        assert_eq!(steps("a", "aa", "").unwrap(), [Promote]);
        assert_eq!(steps("aa", "bbw", "a").unwrap(), [Promote, Remove(1)]);
        assert_eq!(steps("a", "bw", "aa").unwrap(), [Remove(1), Promote, Remove(2)]);
        assert_eq!(steps("abw", "", "aabb").unwrap(), [1, 3, 2, 4].map(Remove));
    }

    #[test]
    fn two_zones_do_not_shrink_to_three_nodes_in_one() {
        assert_eq!(steps("aa", "a", "bbw"), None);
    }
}

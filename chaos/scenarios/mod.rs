//! The fault scenarios: one per file, named after its guarantee.
//!
//! All run under the same [load](crate::load), and every [check](crate::checks) applies to each, so
//! most scenarios only describe their fault. Afterwards the cluster has 30 s to become healthy.

mod bad_link_changes_no_answer;
mod broken_link_splits_no_history;
mod busy_node_checks_again;
mod connected_majority_writes;
mod crash_loop_loses_nothing;
mod cut_off_zone_uses_no_disabled_key;
mod dead_zone_fails_no_call;
mod drained_node_ends_in_good_order;
mod ended_certificate_is_refused;
mod failed_sync_ends_the_node;
mod flapping_link_loses_nothing;
mod flipped_bit_is_never_served;
mod full_disk_loses_nothing;
mod hung_disk_loses_nothing;
mod killed_node_loses_nothing;
mod lost_hsm_fails_no_call;
mod lost_proxy_fails_no_call;
mod member_is_replaced_across_a_partition;
mod old_disk_is_refused;
mod one_way_cut_splits_no_history;
mod parted_zones_split_no_history;
mod refusing_zone_fails_no_call;
mod rolling_upgrade_loses_nothing;
mod root_rotation_survives_faults;
mod silent_zone_fails_no_call;
mod slow_disk_counts_for_what_it_has;
mod stopped_node_answers_nothing_stale;
mod writes_survive_hung_leader;
mod writes_survive_hung_zone;
mod writes_survive_leader_black_hole;
mod writes_survive_witness_black_hole;
mod writes_survive_zone_black_hole;
mod wrong_clock_breaks_no_lease;

use anyhow::Context;

use crate::run::Runner;

/// A fault scenario.
pub(crate) struct Scenario {
    /// The name of its file.
    pub(crate) name: &'static str,
    pub(crate) class: Class,
    /// A short description for the chart.
    pub(crate) label: &'static str,
    /// Fails if the scenario cannot inject its fault.
    pub(crate) run_scenario: fn(&mut Runner<'_>) -> anyhow::Result<()>,
}

/// Which other scenarios a scenario may overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// Removes a zone. One such scenario overlaps each `Passing` and each `Leading` scenario.
    ZoneLoss,
    /// Has no lasting effect, and can overlap any scenario.
    Passing,
    /// Runs only as the first scenario of a round: two damaged disks and a lost zone exceed the
    /// guarantees, and a certificate's expiry cannot be checked with skewed clocks.
    Leading,
    /// Removes a zone or a voter itself. A further zone loss would hide that zone from its
    /// clients, or remove the majority that accepts writes.
    Solo,
}

macro_rules! scenarios {
    ($($file:ident, $class:ident, $label:literal;)*) => {
        &[$(Scenario {
            name: stringify!($file),
            class: Class::$class,
            label: $label,
            run_scenario: $file::run_scenario,
        }),*]
    };
}

/// All scenarios, in the order of the chart.
pub(crate) static ALL: &[Scenario] = scenarios! {
    dead_zone_fails_no_call, ZoneLoss, "zone without power";
    silent_zone_fails_no_call, ZoneLoss, "zone silent";
    refusing_zone_fails_no_call, ZoneLoss, "zone refuses";
    killed_node_loses_nothing, Passing, "node killed";
    crash_loop_loses_nothing, Passing, "crash loop";
    stopped_node_answers_nothing_stale, Passing, "stopped and resumed";
    drained_node_ends_in_good_order, Passing, "node drained";
    one_way_cut_splits_no_history, Passing, "one-way cut";
    parted_zones_split_no_history, Passing, "a and b apart";
    cut_off_zone_uses_no_disabled_key, Solo, "zone cut off";
    connected_majority_writes, Solo, "a and b apart, node lost";
    writes_survive_hung_leader, Solo, "leader's disk hangs";
    writes_survive_hung_zone, Solo, "zone's disks hang";
    writes_survive_zone_black_hole, Solo, "black hole, a to b";
    writes_survive_witness_black_hole, Solo, "black hole at witness";
    writes_survive_leader_black_hole, Solo, "black hole at leader";
    broken_link_splits_no_history, Passing, "one link broken";
    flapping_link_loses_nothing, Passing, "flapping link";
    bad_link_changes_no_answer, Passing, "bad link";
    slow_disk_counts_for_what_it_has, Passing, "slow disk";
    hung_disk_loses_nothing, Passing, "hung disk";
    full_disk_loses_nothing, Leading, "full disk";
    failed_sync_ends_the_node, Leading, "failing syncs";
    flipped_bit_is_never_served, Leading, "flipped bits";
    old_disk_is_refused, Leading, "old disk";
    wrong_clock_breaks_no_lease, Leading, "wrong clock";
    ended_certificate_is_refused, Leading, "certificate ends";
    member_is_replaced_across_a_partition, Leading, "member replaced";
    rolling_upgrade_loses_nothing, Leading, "rolling upgrade";
    root_rotation_survives_faults, Leading, "root rotation";
    busy_node_checks_again, Solo, "zone back while busy";
    lost_hsm_fails_no_call, Solo, "HSM lost, then its zone";
    lost_proxy_fails_no_call, Solo, "key proxy lost, then its zone";
};

/// Returns the scenarios in a comma-separated list of names.
pub(crate) fn named(list: &str) -> anyhow::Result<Vec<&'static Scenario>> {
    let names = || ALL.iter().map(|scenario| scenario.name).collect::<Vec<_>>().join(", ");
    let find = |name| {
        ALL.iter()
            .find(|scenario| scenario.name == name)
            .with_context(|| format!("no scenario is called {name}; there are {}", names()))
    };
    list.split(',').map(find).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documentation_names_every_scenario() {
        let book = include_str!("../../docs/internals/verification.md");
        for scenario in ALL {
            assert!(book.contains(scenario.name), "{}", scenario.name);
        }
    }
}

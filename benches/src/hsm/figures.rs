//! What is reported of the rounds. Of the tries of a round the one with least steal counts,
//! whatever its rates were; what the first tries gave is shown besides.

use twinkeep_report::{Report, Target};

use crate::load::sample::{count, mean, median, median_interval};
use crate::system::noise::STEAL_MAX;

/// One turn of each way.
pub(super) struct Round {
    /// Calls a second through backend and agent.
    pub(super) agent: f64,
    /// Calls a second through raw cryptoki.
    pub(super) raw: f64,
    /// The same with one session, which nothing hinders.
    pub(super) raw_alone: f64,
    /// The best of all sessions and of up to one session for each core: the agent too lets few
    /// compute at once (ADR 24).
    pub(super) raw_best: f64,
    /// Calls a second through the whole cluster.
    pub(super) cluster: f64,
    /// Cores that the client and its node used in the cluster's turn, without the agent.
    pub(super) service_cores: f64,
    /// Share of the round's time that the hypervisor took.
    pub(super) steal: f64,
}

pub(super) fn add(report: &mut Report, what: &str, target: Target, tries: &[Vec<Round>]) {
    let rounds: Vec<_> = tries.iter().map(|tries| least_steal(tries)).collect();
    let spoiled = rounds.iter().filter(|one| one.steal > STEAL_MAX).count();
    let unrepeated = median(tries.iter().map(|tries| tries[0].cluster / tries[0].raw).collect());
    let of = |figure: fn(&Round) -> f64| rounds.iter().copied().map(figure).collect::<Vec<_>>();
    let (agent, cluster) = (of(|one| one.agent / one.raw), of(|one| one.cluster / one.raw));
    let (low, high) = median_interval(cluster.clone());
    // A median overlooks stalls that few rounds have.
    let of_sums = mean(&of(|one| one.cluster)) / mean(&of(|one| one.raw));
    let to_best = median(of(|one| one.cluster / one.raw_best));
    for (name, value, unit, target) in [
        ("raw cryptoki", median(of(|one| one.raw)), "/s", Target::None),
        ("backend and agent to that", median(agent), "×", target),
        ("whole cluster to that", median(cluster), "×", target),
        ("its 95 % interval, from", low, "×", Target::None),
        ("its 95 % interval, to", high, "×", Target::None),
        ("the same, of all rounds together", of_sums, "×", Target::None),
        ("the same, had no round been repeated", unrepeated, "×", Target::None),
        ("the same, to raw at its best session count", to_best, "×", Target::None),
        ("client and node use", mean(&of(|one| one.service_cores)), "cores", Target::None),
        (
            "a call costs them",
            median(of(|one| 1e6 * one.service_cores / one.cluster)),
            "µs",
            Target::None,
        ),
        (
            "a call costs the token, with one session",
            median(of(|one| 1e6 / one.raw_alone)),
            "µs",
            Target::None,
        ),
        ("the hypervisor took", 100.0 * mean(&of(|one| one.steal)), "%", Target::None),
        ("rounds that it spoiled in every try", count(spoiled as u64), "", Target::None),
    ] {
        report.add(format!("{what}: {name}"), value, unit, target);
    }
}

fn least_steal(tries: &[Round]) -> &Round {
    tries
        .iter()
        .min_by(|one, other| one.steal.total_cmp(&other.steal))
        .expect("each round is tried")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_token_on_its_own_core_has_targets() {
        let verdicts = crate::hsm::PLACEMENTS.map(|placement| {
            let round = Round {
                agent: 0.79,
                raw: 1.0,
                raw_alone: 1.0,
                raw_best: 1.0,
                cluster: 0.79,
                service_cores: 0.5,
                steal: 0.0,
            };
            let mut report = Report::new();
            add(&mut report, "AES", placement.target, &[vec![round]]);
            let missed = report
                .figures()
                .iter()
                .filter(|figure| figure.value().is_finite() && !figure.holds())
                .count();
            (placement.name, missed)
        });
        assert_eq!(verdicts, [("token on its own core", 2), ("all on two cores", 0)]);
    }

    #[test]
    fn steal_alone_chooses_the_try_that_counts() {
        let tries = [(0.2, 0.9), (0.05, 0.5), (0.1, 1.0)].map(|(steal, cluster)| Round {
            agent: 1.0,
            raw: 1.0,
            raw_alone: 1.0,
            raw_best: 1.0,
            cluster,
            service_cores: 0.5,
            steal,
        });
        assert_eq!(least_steal(&tries).cluster, 0.5);
    }
}

//! Nodes with slow disks. Every test starts with an empty retry budget, as after a zone loss.

use super::*;

const STALL: Duration = Duration::from_millis(200);

fn without_budget(sim: Arc<Sim>) -> Arc<Sim> {
    while sim.shared.budget.spend() {}
    sim
}

fn sheds(attempts: &[Attempt]) -> usize {
    attempts.iter().filter(|attempt| attempt.behavior == Behavior::Sheds).count()
}

#[tokio::test(start_paused = true)]
async fn node_with_a_slow_disk_is_tried_once_a_second_during_a_zone_loss_until_it_recovers() {
    for safety in [Safety::Crypto, Safety::Batch] {
        let back = Instant::now() + 2500 * MS;
        let sim = without_budget(Sim::new(move |node, now| match node {
            "a1:1" if now < back => Behavior::SlowDisk(STALL),
            "a1:1" | "a2:1" => Behavior::Respond(MS),
            _ => Behavior::Unreachable(MS),
        }));
        let calls = open_loop(&sim, safety, 2 * MS, 2000).await;
        let longest = calls.iter().map(|(_, took)| *took).max().unwrap();
        assert!(longest <= 10 * MS, "{longest:?}");
        let seen = sim.seen.lock();
        assert_eq!(sheds(&seen), 3);
        let returned = seen.iter().rev().take(200).filter(|seen| seen.node == "a1:1").count();
        assert!(returned >= 50, "{returned}");
    }
}

#[tokio::test(start_paused = true)]
async fn calls_wait_and_stay_in_their_zone_when_every_node_is_slow() {
    let sim = without_budget(Sim::new(|_, _| Behavior::SlowDisk(STALL)));
    let (attempts, result) = sim.call_within(Safety::Crypto, 2000 * MS).await;
    result.unwrap();
    assert_eq!((sheds(&attempts), attempts.len()), (SHEDS_MAX, SHEDS_MAX + 1));

    // `open_loop` panics if a call fails.
    open_loop(&sim, Safety::Crypto, 10 * MS, 300).await;
    let seen = sim.seen.lock();
    for local in ["a1:1", "a2:1"] {
        let served = |seen: &&Attempt| seen.node == local && seen.behavior != Behavior::Sheds;
        let served = seen.iter().filter(served).count();
        assert!(served >= 100, "{local}: {served}");
    }
}

#[tokio::test(start_paused = true)]
async fn call_returns_to_the_slow_node_when_the_others_are_unreachable() {
    let sim = without_budget(Sim::new(|node, _| match node {
        "a1:1" => Behavior::SlowDisk(STALL),
        _ => Behavior::Unreachable(MS),
    }));
    let (attempts, result) = sim.call_within(Safety::Crypto, 2000 * MS).await;
    result.unwrap();
    assert_eq!(sheds(&attempts), 1);
    assert_eq!(attempts.last().unwrap().behavior, Behavior::SlowDisk(STALL));
}

#[tokio::test(start_paused = true)]
async fn only_crypto_calls_with_a_choice_of_nodes_allow_shedding() {
    let slow = |_: &str, _: Instant| Behavior::SlowDisk(STALL);
    for (names, safety) in
        [(&NAMES[..1], Safety::Crypto), (&NAMES[..], Safety::Read), (&NAMES[..], Safety::Once)]
    {
        let sim = without_budget(Sim::with_nodes(names, slow));
        let (attempts, result) = sim.call_within(safety, 2000 * MS).await;
        result.unwrap();
        assert_eq!(sheds(&attempts), 0, "{safety:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_that_always_shed_cause_a_bounded_number_of_attempts() {
    let sim = without_budget(Sim::new(|_, _| Behavior::Sheds));
    let (attempts, result) = sim.call_within(Safety::Crypto, 2000 * MS).await;
    assert!(matches!(result, Err(Error::Unavailable { .. })), "{result:?}");
    assert_eq!(attempts.len(), NAMES.len() + 1);
}

//! A zone keeps running, but every connection to or from it is reset, so calls fail fast and
//! retries are frequent.
//!
//! Guarantee: without other faults, no call through the client library fails.

use crate::router::Effect;
use crate::run::Runner;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let zone = runner.zone();
    runner.lose_zone(format!("{zone} refuses"), zone, Effect::Refuse, [])
}

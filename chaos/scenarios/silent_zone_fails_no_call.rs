//! A zone keeps running, but every packet to or from it is dropped.
//!
//! Guarantee: without other faults, no call through the client library fails. The zone alone
//! acknowledges no write.

use crate::router::Effect;
use crate::run::Runner;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let zone = runner.zone();
    runner.lose_zone(format!("{zone} silent"), zone, Effect::Drop, [])
}

//! A zone goes on running, and every connection to or from it is reset: failures are quick, and retries come thick.
//!
//! Promise: where nothing else goes wrong, no call through the client library fails.

use crate::router::Effect;
use crate::run::Runner;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let zone = runner.zone();
    runner.lose_zone(format!("{zone} refuses"), zone, Effect::Refuse, [])
}

//! A zone goes on running, and every packet to or from it is dropped.
//!
//! Promise: where nothing else goes wrong, no call through the client library fails. The zone acknowledges nothing by itself.

use crate::router::Effect;
use crate::run::Runner;

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let zone = runner.zone();
    runner.lose_zone(format!("{zone} silent"), zone, Effect::Drop, [])
}

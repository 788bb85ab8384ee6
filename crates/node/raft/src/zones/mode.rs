//! Decides when the replication mode changes: a zone falls silent or behind, keeps up again, or
//! has proven itself.

use std::time::Duration;

use tokio::time::Instant;
use twinkeep_core::name::ZoneName;
use twinkeep_core::replication::Mode;

use super::{PAUSE_MIN, Probation, SILENCE_MAX, View};

/// How long a recovering zone must keep up before it is required again.
const STEADY_MIN: Duration = Duration::from_secs(2);
/// The most that one gap between polls counts toward the wait for first responses: a paused process
/// has not read the responses that arrived meanwhile.
const GAP_MAX: Duration = Duration::from_millis(30);

/// Monitors the zones for the duration of one leadership.
#[derive(Debug, Default)]
pub(crate) struct ModeMonitor {
    /// Since when the zone of the current mode keeps up, and that mode.
    steady_since: Option<(Instant, Mode)>,
    last_poll: Option<Instant>,
    /// How long this leader has been awake and waiting.
    awake_for: Duration,
    /// When this process was last found to have been paused, or without a quorum.
    paused_at: Option<Instant>,
}

/// A mode change that is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    /// The mode.
    pub(crate) to: Mode,
    /// Why, for the operator.
    pub(crate) why: &'static str,
}

impl ModeMonitor {
    /// Returns the mode change that is due, if any.
    pub(crate) fn poll(
        &mut self,
        view: &View,
        mode: &Mode,
        probation: &Probation<impl PartialEq>,
        now: Instant,
    ) -> Option<Change> {
        let gap = self.last_poll.map_or(view.led_for, |last| now - last);
        self.awake_for += gap.min(GAP_MAX);
        let view = &View { led_for: view.led_for.min(self.awake_for), ..view.clone() };
        self.note_pause(view, now);
        let lost = view.other_zones().into_iter().find(|zone| self.is_silent(view, zone, now));
        let steady_for = self.steady_for(view, mode, now);
        match (mode, lost) {
            (Mode::Degraded { zone }, Some(lost)) if zone == lost => None,
            (_, Some(lost)) => {
                let to = Mode::Degraded { zone: lost.clone() };
                Some(Change { to, why: "every voter of the zone is silent or too far behind" })
            }
            (Mode::Sync, None) => None,
            (Mode::Degraded { zone }, None) => {
                // Writes wait for the leader's own zone in any mode.
                let may_return = probation.is_over(steady_for?, now) || *zone == view.own_zone;
                let to = Mode::Recovering { zone: zone.clone(), target: view.last_index };
                may_return.then_some(Change { to, why: "the zone keeps up again" })
            }
            (Mode::Recovering { .. }, None) => (steady_for? >= STEADY_MIN)
                .then_some(Change { to: Mode::Sync, why: "the zone has caught up" }),
        }
    }

    /// Returns for how long the zone that a mode names has kept up in that mode; `None` if it does
    /// not keep up.
    fn steady_for(&mut self, view: &View, mode: &Mode, now: Instant) -> Option<Duration> {
        let is_steady = match mode {
            Mode::Sync => false,
            Mode::Degraded { zone } => view.keeps_up(zone),
            Mode::Recovering { zone, target } => {
                let has_voters = *zone == view.own_zone || view.data_in(zone).next().is_some();
                view.keeps_up(zone) && (!has_voters || view.held_in(zone) >= Some(*target))
            }
        };
        self.steady_since.take_if(|(_, steady_in)| !is_steady || steady_in != mode);
        is_steady.then(|| now - self.steady_since.get_or_insert_with(|| (now, mode.clone())).0)
    }

    /// Forgets the last poll, so that time spent on other work does not count as a pause.
    pub(crate) fn reset_poll_time(&mut self) {
        self.last_poll = None;
    }

    /// Detects a pause of this process or the loss of its quorum. Every voter then appears silent,
    /// and the first to respond again must not outvote the others.
    fn note_pause(&mut self, view: &View, now: Instant) {
        let last = self.last_poll.replace(now);
        if view.has_lost_quorum || last.is_some_and(|last| now - last >= PAUSE_MIN) {
            self.paused_at = Some(now);
        }
    }

    fn is_silent(&self, view: &View, zone: &ZoneName, now: Instant) -> bool {
        let was_paused = self.paused_at.is_some_and(|at| now - at < SILENCE_MAX);
        !was_paused && !view.is_heard(zone)
    }
}

#[cfg(test)]
mod tests;

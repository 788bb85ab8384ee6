//! The chart of a run: the verdicts, then the faults over time, above the nodes' behaviour and the
//! impact on callers. A long run also gets a close-up in which the faults are legible.

use std::collections::BTreeMap;
use std::ops::Range;

use twinkeep_report::chart::{self, BAD, FAINT, GOOD, Page, RGBColor, RULE, Style, XAxis, YAxis};

use super::series::Series;
use super::{clock, overlapped};
use crate::checks::Verdict;
use crate::history::{Caller, Fault, History, Micros, SECOND};
use crate::plan::{Node, Zone};
use crate::scenarios::{ALL, Class};

/// The longest time range in which the faults' labels fit.
const CLOSE: Micros = 120 * SECOND;
/// The window in which failures are summed: a round of faults and the quiet time around it.
const OUTAGE: Micros = 20 * SECOND;
/// Heights of a lane and of a panel.
const LANE: f64 = 13.0;
const PANEL: f64 = 62.0;
/// The most slices in a time range, and the shortest slice.
const SLICES_MAX: u64 = 595;
const SLICE_MIN: Micros = SECOND / 2;
/// The most violations that are marked in a time range.
const MARKS_MAX: usize = 200;
/// Range of the latency panel, in milliseconds.
const LATENCY_MS: Range<f64> = 1.0..3000.0;
/// Width of the page and ends of the time axis, in pixels.
const WIDTH: f64 = 1420.0;
const LEFT: f64 = 210.0;
const RIGHT: f64 = 1400.0;

const PAPER: RGBColor = RGBColor(0xf3, 0xf5, 0xf7);
const AMBER: RGBColor = RGBColor(0xd9, 0xa4, 0x41);
const ZONES: [(Zone, RGBColor); 2] =
    [(Zone::A, RGBColor(0x2b, 0x6c, 0xb0)), (Zone::B, RGBColor(0x9b, 0x51, 0xb8))];
const LOST_ZONE: RGBColor = RGBColor(0x39, 0x42, 0x4e);
const OTHER_FAULT: RGBColor = RGBColor(0x87, 0x95, 0xa5);

pub(super) fn draw(history: &History, verdicts: &[Verdict]) -> String {
    let mut canvas = Page::default();
    let length = history.length().max(SECOND);
    let violations: Vec<_> = verdicts
        .iter()
        .flat_map(|verdict| &verdict.violations)
        .map(|violation| violation.at)
        .collect();
    head(&mut canvas, history, verdicts, violations.len());
    TimeRange { history, time: 0..length, violations: &violations }
        .draw(&mut canvas, "The whole run");
    if length > CLOSE {
        let (title, middle) = match (violations.iter().min(), worst_moment(history)) {
            (Some(first), _) => ("Around the first violation", *first),
            (None, Some(worst)) => ("Close-up of the most application failures", worst),
            (None, None) => ("Close-up of the first two minutes", 0),
        };
        let start = middle.saturating_sub(CLOSE / 2).min(length - CLOSE);
        TimeRange { history, time: start..start + CLOSE, violations: &violations }
            .draw(&mut canvas, title);
    }
    canvas.render(WIDTH)
}

/// Returns the middle of the [`OUTAGE`] in which most calls through the library have failed; `None`
/// if none has.
fn worst_moment(history: &History) -> Option<Micros> {
    let mut failed = BTreeMap::<Micros, usize>::new();
    for call in &history.calls {
        if matches!(call.caller, Caller::Library(_)) && call.outcome.is_failure() {
            *failed.entry(call.sent / OUTAGE).or_default() += 1;
        }
    }
    let (worst, _) = failed.into_iter().max_by_key(|(_, count)| *count)?;
    Some(worst * OUTAGE + OUTAGE / 2)
}

fn head(canvas: &mut Page, history: &History, verdicts: &[Verdict], violations: usize) {
    let colour = if violations == 0 { GOOD } else { BAD };
    let title = format!("{} minutes of chaos, violations: {violations}", clock(history.length()));
    canvas.text(20.0, 36.0, &title, Style { size: 22.0, colour, ..Style::HEADING });
    let facts = format!(
        "Five nodes in two zones and a witness, seed {}: {} faults in {} rounds, two or more at \
         once for {} % of the time, {} calls. Many rounds take the majority away, on purpose.",
        history.begun.seed,
        history.faults.len(),
        history.rounds.len(),
        100 * overlapped(history) / history.length().max(1),
        history.calls.len()
    );
    canvas.text(20.0, 58.0, &facts, Style { colour: FAINT, ..Style::PLAIN });
    let rows = verdicts.len().div_ceil(2);
    for (number, verdict) in verdicts.iter().enumerate() {
        let (x, y) = (20.0 + 690.0 * (number / rows) as f64, 86.0 + 19.0 * (number % rows) as f64);
        let (word, colour) = match (verdict.violations.len(), verdict.cases) {
            (0, 0) => ("no case", FAINT),
            (0, _) => ("holds", GOOD),
            _ => ("BROKEN", BAD),
        };
        canvas.text(x, y, word, Style { colour, bold: true, ..Style::PLAIN });
        canvas.text(
            x + 68.0,
            y,
            &format!("{} ({} {})", verdict.rule, verdict.cases, verdict.unit),
            Style::PLAIN,
        );
    }
    canvas.y = 76.0 + 19.0 * rows as f64;
}

/// A time range of a run.
struct TimeRange<'a> {
    history: &'a History,
    time: Range<Micros>,
    violations: &'a [Micros],
}

impl TimeRange<'_> {
    fn draw(&self, canvas: &mut Page, title: &str) {
        canvas.y += 14.0;
        canvas.bar((20.0, RIGHT), canvas.y, 1.0, RULE);
        canvas.text(20.0, canvas.y + 24.0, title, Style::HEADING);
        canvas.y += 20.0;
        let top = canvas.y + 30.0;
        canvas.caption(
            &self.x_axis(),
            "Faults",
            &[(LOST_ZONE, "a zone is lost"), (OTHER_FAULT, "another fault")],
        );
        if self.time.end - self.time.start > CLOSE {
            self.faults_by_scenario(canvas);
        } else {
            self.labelled_faults(canvas);
        }
        self.probes(canvas);
        self.leaders(canvas);
        self.applications(canvas);
        self.changes(canvas);
        for at in self
            .violations
            .iter()
            .filter(|at| (self.time.start..=self.time.end).contains(at))
            .take(MARKS_MAX)
        {
            canvas.bar((self.x(*at), self.x(*at) + 1.5), top, canvas.y - top, BAD);
        }
        self.axis(canvas);
    }

    fn faults_by_scenario(&self, canvas: &mut Page) {
        for scenario in ALL {
            let own: Vec<_> =
                self.faults().filter(|fault| fault.scenario == scenario.name).collect();
            lane(canvas, &format!("{} × {}", scenario.label, own.len()));
            for fault in own {
                canvas.bar(
                    self.span(fault.began, fault.ended),
                    canvas.y,
                    LANE - 2.0,
                    colour_of(fault),
                );
            }
            canvas.y += LANE;
        }
    }

    /// Puts each fault in the first row with room for its bar and label.
    fn labelled_faults(&self, canvas: &mut Page) {
        let mut taken_until: Vec<f64> = Vec::new();
        for fault in self.faults() {
            let (from, to) = self.span(fault.began, fault.ended);
            let words_from = from.min(RIGHT - Style::NOTE.width_of(&fault.what));
            let row = taken_until
                .iter()
                .position(|until| *until < words_from)
                .unwrap_or(taken_until.len());
            taken_until.resize(taken_until.len().max(row + 1), 0.0);
            taken_until[row] = to.max(words_from + Style::NOTE.width_of(&fault.what)) + 4.0;
            let y = canvas.y + 2.0 * LANE * row as f64;
            canvas.text(
                words_from,
                y + 11.0,
                &fault.what,
                Style { colour: LOST_ZONE, ..Style::NOTE },
            );
            canvas.bar((from, to), y + 15.0, 7.0, colour_of(fault));
        }
        canvas.y += 2.0 * LANE * taken_until.len() as f64;
    }

    fn probes(&self, canvas: &mut Page) {
        canvas.caption(
            &self.x_axis(),
            "Nodes that serve a fail-closed key when called directly",
            &[(GOOD, "all calls"), (AMBER, "some"), (BAD, "none")],
        );
        for node in Node::DATA {
            lane(canvas, &node.to_string());
            let slices = self.series(|caller| caller == Caller::Probe(node)).slices;
            let colours: Vec<_> = slices
                .iter()
                .map(|slice| match (slice.answered, slice.failed) {
                    (0, 0) => PAPER,
                    (_, 0) => GOOD,
                    (0, _) => BAD,
                    _ => AMBER,
                })
                .collect();
            let (step, mut x) = ((RIGHT - LEFT) / colours.len() as f64, LEFT);
            for run in colours.chunk_by(|one, next| one == next) {
                canvas.bar((x, x + step * run.len() as f64), canvas.y, LANE - 2.0, run[0]);
                x += step * run.len() as f64;
            }
            canvas.y += LANE;
        }
    }

    fn leaders(&self, canvas: &mut Page) {
        canvas.caption(
            &self.x_axis(),
            "Who leads",
            &[
                (ZONES[0].1, "zone a"),
                (ZONES[1].1, "zone b"),
                (AMBER, "one zone is unavailable"),
                (PAPER, "no leader reachable"),
            ],
        );
        lane(canvas, "leader");
        let ends = self.history.leads.iter().skip(1).map(|next| next.at).chain([self.time.end]);
        for (lead, until) in
            self.history.leads.iter().zip(ends).filter(|(lead, until)| self.shows(lead.at, *until))
        {
            if let Some(node) = lead.node {
                canvas.bar(
                    self.span(lead.at, until),
                    canvas.y,
                    LANE - 2.0,
                    ZONES[node.zone() as usize].1,
                );
                if !lead.is_in_sync {
                    canvas.bar(self.span(lead.at, until), canvas.y + LANE - 2.0, 5.0, AMBER);
                }
            }
        }
        canvas.y += LANE + 3.0;
    }

    fn applications(&self, canvas: &mut Page) {
        let zones = ZONES
            .map(|(zone, colour)| (self.series(|caller| caller == Caller::Library(zone)), colour));
        let legend = [(ZONES[0].1, "application in zone a"), (ZONES[1].1, "in zone b")];
        canvas.caption(
            &self.x_axis(),
            "Encrypt and Decrypt through the client library: responses per second",
            &legend,
        );
        self.rates(
            canvas,
            &zones
                .each_ref()
                .map(|(series, colour)| (series.rates(|slice| slice.answered), *colour)),
        );
        canvas.caption(&self.x_axis(), "Failed a second", &legend);
        self.rates(
            canvas,
            &zones.each_ref().map(|(series, colour)| (series.rates(|slice| slice.failed), *colour)),
        );
        canvas.caption(&self.x_axis(), "Highest latency in each interval, ms", &legend);
        let curves = zones.iter().map(|(series, colour)| {
            let ms: Vec<_> =
                series.slices.iter().map(|slice| slice.longest as f64 / 1000.0).collect();
            (self.curve(&ms), *colour)
        });
        canvas.panel(&self.x_axis(), YAxis::Log(LATENCY_MS), PANEL, curves.collect());
    }

    fn changes(&self, canvas: &mut Page) {
        canvas.caption(
            &self.x_axis(),
            "Keys created, disabled and enabled per second: this stops without a majority",
            &[(GOOD, "answered"), (BAD, "failed")],
        );
        let series =
            Series::of(self.history, &self.time, self.slices(), |call| call.ask.token().is_some());
        self.rates(
            canvas,
            &[
                (series.rates(|slice| slice.answered), GOOD),
                (series.rates(|slice| slice.failed), BAD),
            ],
        );
    }

    fn rates(&self, canvas: &mut Page, curves: &[(Vec<f64>, RGBColor)]) {
        let highest = curves.iter().flat_map(|(rates, _)| rates).copied().fold(1.0, f64::max);
        let scale = YAxis::Linear((highest / 20.0).ceil() * 20.0);
        let curves = curves.iter().map(|(rates, colour)| (self.curve(rates), *colour));
        canvas.panel(&self.x_axis(), scale, PANEL, curves.collect());
    }

    /// Returns a line with each value in the middle of its slice.
    fn curve(&self, values: &[f64]) -> chart::Series {
        let Range { start, end } = self.x_axis().values;
        let step = (end - start) / values.len() as f64;
        let points = values.iter().enumerate().map(|(n, y)| (start + (n as f64 + 0.5) * step, *y));
        chart::Series::Line(points.collect())
    }

    fn axis(&self, canvas: &mut Page) {
        let (unit, seconds) = (self.unit(), (self.time.end - self.time.start) / SECOND);
        let ticks = 1 + seconds.min(15) as usize;
        canvas.y += 3.0;
        canvas.axis(&self.x_axis(), ticks, move |at| clock((at * unit).round() as Micros));
        canvas.text(LEFT - 30.0, canvas.y - 1.0, "minutes", Style::LABEL);
    }

    /// Returns the unit of the time axis. Ticks fall on round numbers of it.
    fn unit(&self) -> f64 {
        (if self.time.end - self.time.start > CLOSE { 60 * SECOND } else { SECOND }) as f64
    }

    fn x_axis(&self) -> XAxis {
        let [start, end] = [self.time.start, self.time.end].map(|at| at as f64 / self.unit());
        XAxis { pixels: LEFT..RIGHT, values: start..end }
    }

    fn series(&self, counts: impl Fn(Caller) -> bool) -> Series {
        Series::of(self.history, &self.time, self.slices(), |call| counts(call.caller))
    }

    fn slices(&self) -> usize {
        ((self.time.end - self.time.start) / SLICE_MIN).min(SLICES_MAX) as usize
    }

    fn faults(&self) -> impl Iterator<Item = &Fault> {
        self.history.faults.iter().filter(|fault| self.shows(fault.began, fault.ended))
    }

    fn shows(&self, from: Micros, until: Micros) -> bool {
        from < self.time.end && until > self.time.start
    }

    fn span(&self, from: Micros, until: Micros) -> (f64, f64) {
        (self.x(from), self.x(until))
    }

    fn x(&self, at: Micros) -> f64 {
        self.x_axis().x(at as f64 / self.unit())
    }
}

fn colour_of(fault: &Fault) -> RGBColor {
    let is_lost_zone = ALL
        .iter()
        .any(|scenario| scenario.name == fault.scenario && scenario.class == Class::ZoneLoss);
    if is_lost_zone { LOST_ZONE } else { OTHER_FAULT }
}

fn lane(canvas: &mut Page, label: &str) {
    canvas.text(LEFT - 8.0, canvas.y + 9.5, label, Style::LABEL);
    canvas.bar((LEFT, RIGHT), canvas.y, LANE - 2.0, PAPER);
}

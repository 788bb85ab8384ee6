//! Draws a drill as an SVG chart: objectives, events, and panels on a shared time axis.
//!
//! Each column covers 100 ms. It shows the number of responses in that interval, and the latency of
//! the calls that were scheduled in it.

use std::time::{Duration, Instant};

use twinkeep_client::v1::{Durability, ReplicationMode};
use twinkeep_report::Report;
use twinkeep_report::chart::{
    BAD, Color as _, FAINT, GOOD, HPos, INK, Page, RGBColor, Series, Style, XAxis, YAxis, number,
};

use super::figures::Objective;
use super::marks::{self, Kind, Mark};
use super::timeline::Timeline;
use crate::cluster::load::{ms, percentile_ms};
use crate::cluster::loss::LossMode;

/// Width of a column.
const COLUMN: Duration = Duration::from_millis(100);
/// Sizes in pixels.
const WIDTH: f64 = 1200.0;
const LEFT: f64 = 96.0;
const RIGHT: f64 = 1176.0;
const PANEL: f64 = 130.0;
const TILES_TOP: f64 = 72.0;
const TILES_HEIGHT: f64 = 72.0;
const MARKS_TOP: f64 = 168.0;
const MARK_ROW: f64 = 17.0;
const STRIP: f64 = 20.0;
/// Latency in milliseconds.
const MS_AXIS: YAxis = YAxis::Log(0.5..2000.0);
/// The latency objective for 99.9 % of the calls.
const CALLS_MS: f64 = 60.0;

const CALLS: RGBColor = RGBColor(0x5b, 0x84, 0xb1);
const LATE: RGBColor = RGBColor(0xa9, 0xbf, 0xd8);
const AMBER: RGBColor = RGBColor(0xb7, 0x79, 0x1f);

/// Draws a drill.
pub(super) fn draw(timeline: &Timeline, objectives: &[Objective], report: &Report) -> String {
    let axis = Axis::of(timeline);
    let all = marks::marks(timeline);
    let xs: Vec<f64> = all.iter().map(|mark| axis.x(mark.at_s)).collect();
    let names: Vec<&str> = all.iter().map(|mark| mark.name.as_str()).collect();
    let places = marks::places(&xs, &names, RIGHT);
    let rows = places.iter().map(|place| place.row + 1).max().unwrap_or(0);
    let strips = MARKS_TOP + MARK_ROW * f64::from(u32::try_from(rows).unwrap_or(0)) + 10.0;

    let mut svg = Page::default();
    head(&mut svg, timeline, report);
    tiles(&mut svg, objectives);
    leader_and_mode(&mut svg, timeline, &axis, strips);
    svg.y = strips + 2.0 * STRIP + 6.0;
    call_counts(&mut svg, timeline, &axis);
    times(&mut svg, timeline, &axis);
    control_writes(&mut svg, timeline, &axis);
    let outage = (axis.x(0.0), axis.x(axis.seconds(timeline.back)));
    svg.bar(outage, strips, svg.y - strips, BAD.mix(0.06));
    for ((mark, x), place) in all.iter().zip(&xs).zip(&places) {
        let y = MARKS_TOP + MARK_ROW * f64::from(u32::try_from(place.row).unwrap_or(0));
        let (dx, anchor) = if place.right { (5.0, HPos::Left) } else { (-5.0, HPos::Right) };
        let top = y - 10.0;
        match mark.kind {
            Kind::Bad => svg.bar((*x, *x), top, svg.y - top, BAD),
            _ => svg.dashes(*x, top, svg.y - top, colour(mark)),
        }
        svg.text(x + dx, y, &mark.name, Style::new(12.0, colour(mark)).anchored(anchor));
    }
    svg.axis(&axis.scale(), 17, number);
    svg.y += 20.0;
    svg.text(
        (LEFT + RIGHT) / 2.0,
        svg.y,
        "seconds since the loss",
        Style::new(12.0, FAINT).anchored(HPos::Center),
    );
    svg.render(WIDTH)
}

fn colour(mark: &Mark) -> RGBColor {
    match mark.kind {
        Kind::Bad => BAD,
        Kind::Good => GOOD,
        Kind::Change => AMBER,
    }
}

/// Time, from left to right; 0 is the loss.
struct Axis {
    zero: Instant,
    from: f64,
    to: f64,
}

impl Axis {
    fn of(timeline: &Timeline) -> Self {
        let mut axis = Self { zero: timeline.lost.0, from: 0.0, to: 0.0 };
        let columns = |at| axis.seconds(at) / COLUMN.as_secs_f64();
        // Columns that the load fills in part alone are left out.
        let (first, end) = (columns(timeline.began).ceil(), columns(timeline.ended).floor());
        axis.from = first * COLUMN.as_secs_f64();
        axis.to = end.max(first + 1.0) * COLUMN.as_secs_f64();
        axis
    }

    fn seconds(&self, at: Instant) -> f64 {
        at.saturating_duration_since(self.zero).as_secs_f64()
            - self.zero.saturating_duration_since(at).as_secs_f64()
    }

    /// Times outside the axis are clamped to its edge.
    fn x(&self, seconds: f64) -> f64 {
        self.scale().x(seconds)
    }

    fn scale(&self) -> XAxis {
        XAxis { pixels: LEFT..RIGHT, values: self.from..self.to }
    }

    /// Returns the start of each column, in seconds.
    fn columns(&self) -> impl Iterator<Item = f64> {
        let width = COLUMN.as_secs_f64();
        let (first, end) = ((self.from / width).round(), (self.to / width).round());
        (0_u32..)
            .map(move |n| first + f64::from(n))
            .take_while(move |n| *n < end)
            .map(move |n| n * width)
    }

    /// Returns the column that a moment is in, if it is one of these.
    fn column(&self, at: Instant) -> Option<usize> {
        let width = COLUMN.as_secs_f64();
        let place = (self.seconds(at) / width).floor() - (self.from / width).round();
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "a column of a drill of minutes, checked not to be negative"
        )]
        (place >= 0.0).then_some(place as usize)
    }
}

fn head(svg: &mut Page, timeline: &Timeline, report: &Report) {
    let Timeline { zone, leader, rate, .. } = timeline;
    let how = match timeline.how {
        LossMode::Kill => "is killed",
        LossMode::Silent => "falls silent",
    };
    let with = if timeline.led_there { "with the leader in it" } else { "the leader is elsewhere" };
    svg.text(24.0, 34.0, &format!("Zone {zone} {how}, {with}"), Style::new(20.0, INK));
    let seconds = (timeline.back - timeline.lost.0).as_secs_f64();
    let what = format!(
        "lost for {seconds:.1} s · {leader} led before · {rate} calls/s through the client \
         library, one new key after another · {} at {}",
        report.machine(),
        report.commit()
    );
    svg.text(24.0, 55.0, &what, Style::new(12.0, FAINT));
}

/// Draws each objective with its figure.
fn tiles(svg: &mut Page, objectives: &[Objective]) {
    let count = f64::from(u32::try_from(objectives.len()).unwrap_or(1));
    let width = (WIDTH - 48.0) / count;
    for (place, objective) in (0_u32..).map(f64::from).zip(objectives) {
        let x = 24.0 + width * place;
        let Objective { short, value, unit, at_most, .. } = objective;
        let holds = value <= at_most;
        let colour = if holds { GOOD } else { BAD };
        let value = match *unit {
            "ms" if value.is_nan() => "never".to_owned(),
            "ms" if *value < 10.0 => format!("{value:.1} ms"),
            "ms" => format!("{value:.0} ms"),
            _ => format!("{value:.0}"),
        };
        svg.bar((x, x + width - 10.0), TILES_TOP, TILES_HEIGHT, colour.mix(0.08));
        svg.bar((x, x + 4.0), TILES_TOP, TILES_HEIGHT, colour);
        svg.text(x + 14.0, TILES_TOP + 25.0, &value, Style::new(19.0, colour));
        svg.text(x + 14.0, TILES_TOP + 44.0, short, Style::new(12.0, INK));
        let verdict = if holds { "holds" } else { "MISSED" };
        let promised = match *at_most > 0.0 {
            true => format!("at most {at_most:.0} {unit}"),
            false => "none".to_owned(),
        };
        let promised = format!("promised: {promised}");
        svg.text(x + 14.0, TILES_TOP + 61.0, &promised, Style::new(11.0, FAINT));
        svg.text(
            x + width - 18.0,
            TILES_TOP + 23.0,
            verdict,
            Style::new(12.0, colour).anchored(HPos::Right),
        );
    }
}

/// Draws the leader and the replication mode.
fn leader_and_mode(svg: &mut Page, timeline: &Timeline, axis: &Axis, top: f64) {
    let (lost, _) = timeline.lost;
    let mut leaders: Vec<(Instant, &str, RGBColor)> =
        timeline.leaders().into_iter().map(|(at, node)| (at, node, CALLS)).collect();
    if timeline.led_there {
        leaders.push((lost, "", BAD));
        leaders.sort_by_key(|(at, ..)| *at);
    }
    strip(svg, timeline, axis, top, "leader", &leaders);
    let named = |mode| match mode {
        ReplicationMode::Sync => ("Sync", GOOD),
        ReplicationMode::Degraded => ("Degraded", AMBER),
        ReplicationMode::Recovering => ("Recovering", CALLS),
        ReplicationMode::Unspecified => ("none", FAINT),
    };
    let modes = timeline.modes().into_iter().map(|(at, mode)| {
        let (name, colour) = named(mode);
        (at, name, colour)
    });
    strip(svg, timeline, axis, top + STRIP + 6.0, "mode", &modes.collect::<Vec<_>>());
}

fn strip(
    svg: &mut Page,
    timeline: &Timeline,
    axis: &Axis,
    top: f64,
    name: &str,
    parts: &[(Instant, &str, RGBColor)],
) {
    svg.text(LEFT - 10.0, top + 14.0, name, Style::new(12.0, FAINT).anchored(HPos::Right));
    for (place, (at, what, colour)) in parts.iter().enumerate() {
        let end = parts.get(place + 1).map_or(timeline.ended, |(at, ..)| *at);
        let (from, to) = (axis.x(axis.seconds(*at)), axis.x(axis.seconds(end)));
        svg.bar((from, to), top, STRIP, colour.mix(0.25));
        // A label that does not fit is omitted; the mark and the colour identify the span.
        if to - from > 60.0 {
            svg.text(
                (from + to) / 2.0,
                top + 14.0,
                what,
                Style::new(12.0, INK).anchored(HPos::Center),
            );
        }
    }
}

/// Draws the numbers of successful and failed calls.
fn call_counts(svg: &mut Page, timeline: &Timeline, axis: &Axis) {
    let columns: Vec<f64> = axis.columns().collect();
    let (mut call_counts, mut failed) = (vec![0_u32; columns.len()], vec![0_u32; columns.len()]);
    for call in &timeline.calls {
        let counts = if call.failed.is_some() { &mut failed } else { &mut call_counts };
        if let Some(count) = axis.column(call.ended()).and_then(|place| counts.get_mut(place)) {
            *count += 1;
        }
    }
    let a_second = |count: u32| f64::from(count) / COLUMN.as_secs_f64();
    let mut most = f64::from(timeline.rate) * 1.2;
    let mut series =
        vec![(Series::Columns(call_counts.iter().copied().map(a_second).collect()), CALLS)];
    for ((from, call_counts), failed) in columns.into_iter().zip(call_counts).zip(failed) {
        let (to, all) = (from + COLUMN.as_secs_f64(), a_second(call_counts + failed));
        most = most.max(all);
        if failed > 0 {
            series.push((Series::Block((from, a_second(call_counts)), (to, all)), BAD));
        }
    }
    svg.caption(&axis.scale(), "responses per second", &[(BAD, "failed")]);
    svg.panel(&axis.scale(), YAxis::Linear(most), PANEL, series);
}

/// How long calls took.
fn times(svg: &mut Page, timeline: &Timeline, axis: &Axis) {
    let columns: Vec<f64> = axis.columns().collect();
    let mut took = vec![Vec::new(); columns.len()];
    for call in &timeline.calls {
        if let Some(times) = axis.column(call.due).and_then(|place| took.get_mut(place)) {
            times.push(Some(call.took));
        }
    }
    let percentile = |per_mille| {
        let column = |took: &Vec<_>| percentile_ms(took.iter().copied(), per_mille);
        Series::Columns(took.iter().map(column).collect())
    };
    let limit = Series::Limit(CALLS_MS, "60 ms promised for 99.9 %");
    let series = vec![(percentile(1000), LATE), (percentile(990), CALLS), (limit, BAD)];
    svg.caption(&axis.scale(), "p99 of the calls due, ms", &[(LATE, "the longest")]);
    svg.panel(&axis.scale(), MS_AXIS, PANEL, series);
}

/// Draws each control write's completion time and latency.
fn control_writes(svg: &mut Page, timeline: &Timeline, axis: &Axis) {
    let kinds = [
        (GOOD, "in every zone"),
        (AMBER, "without the lost zone, or one copy outside"),
        (BAD, "failed"),
    ];
    let mut series = Vec::new();
    for write in timeline.writes.iter().filter(|write| axis.seconds(write.ended) >= axis.from) {
        let colour = match &write.created {
            Err(_) => BAD,
            Ok(created) if created.durability == Durability::EveryZone => GOOD,
            Ok(_) => AMBER,
        };
        let took = ms(write.ended - write.sent);
        let (from, to) = (axis.seconds(write.sent), axis.seconds(write.ended));
        if axis.x(to) - axis.x(from) > 6.0 {
            series.push((Series::Line(vec![(from, took), (to, took)]), colour));
        }
        series.push((Series::Dot((to, took)), colour));
    }
    svg.caption(&axis.scale(), "key creation latency, ms", &kinds);
    svg.panel(&axis.scale(), MS_AXIS, PANEL, series);
}

#[cfg(test)]
mod tests {
    use super::super::figures::objectives;
    use super::super::keys::Disabled;
    use super::super::timeline::tests::timeline;
    use super::*;

    fn drawn(timeline: &Timeline) -> String {
        let took = vec![Some(Duration::from_millis(5)); 100];
        let objectives = objectives(timeline, 0, &Disabled { took, used_after: 0 });
        draw(timeline, &objectives, &Report::new())
    }

    #[test]
    fn chart_has_every_mark_every_write_and_the_verdicts() {
        let timeline = timeline();
        let svg = drawn(&timeline);
        for mark in marks::marks(&timeline) {
            assert!(svg.contains(&format!("\n{}\n", mark.name)), "{} is missing", mark.name);
        }
        assert_eq!(svg.matches("<circle ").count(), timeline.writes.len());
        assert_eq!(svg.matches("\nholds\n").count(), 6);
        assert!(!svg.contains("NaN") && !svg.contains("inf") && svg.ends_with("</svg>\n"));
        if let Some(path) = std::env::var_os("TWINKEEP_TEST_PICTURE") {
            std::fs::write(path, svg).unwrap();
        }
    }

    #[test]
    fn single_failed_call_is_seen_and_a_miss_is_named() {
        let mut timeline = timeline();
        let red = |svg: &str| svg.matches(r##"opacity="1" fill="#C2412D" stroke="none""##).count();
        let before = red(&drawn(&timeline));
        timeline.calls[3500].failed = Some("no node".to_owned());
        let svg = drawn(&timeline);
        // The column, the tile's edge and the line that marks the first failure.
        assert_eq!(red(&svg), before + 3);
        assert!(svg.contains("\nMISSED\n"));
    }

    #[test]
    fn column_is_a_tenth_of_a_second_counted_from_the_loss() {
        let axis = Axis::of(&timeline());
        let columns: Vec<f64> = axis.columns().collect();
        assert_eq!(columns.len(), 100);
        let place = |ms: u64| axis.column(axis.zero + Duration::from_millis(ms)).unwrap();
        assert_eq!((place(0), place(99), place(101)), (30, 30, 31));
        assert!(columns[30].abs() < 1e-9, "{}", columns[30]);
    }
}

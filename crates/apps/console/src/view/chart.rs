//! A line chart of the last ten minutes, as SVG.

use askama::Template;

/// The label of a line and its values, newest first. `None` leaves a gap.
pub(crate) struct Series(pub(crate) &'static str, pub(crate) Vec<Option<f64>>);

#[derive(Template)]
#[template(path = "chart.html")]
pub(crate) struct Chart {
    /// Top, middle and bottom.
    ticks: [String; 3],
    /// Legend and path, in a box of 100 by 100.
    lines: Vec<(String, String)>,
}

impl Chart {
    pub(crate) fn new(unit: &str, series: &[Series]) -> Self {
        let top = axis_top(
            series.iter().flat_map(|one| one.1.iter().flatten().copied()).fold(0.0, f64::max),
        );
        let line = |Series(label, values): &Series| {
            let latest = values.first().copied().flatten();
            let latest = latest.map_or_else(
                || t!("chart-no-calls").to_owned(),
                |value| format!("{}{unit}", rounded(value)),
            );
            (format!("{label}: {latest}"), path(values, top))
        };
        Self { ticks: [top, top / 2.0, 0.0].map(rounded), lines: series.iter().map(line).collect() }
    }
}

fn rounded(value: f64) -> String {
    if value >= 100.0 {
        super::number(value.round() as u64)
    } else {
        ((value * 100.0).round() / 100.0).to_string()
    }
}

/// Rounds up to 1, 2 or 5 times a power of ten.
fn axis_top(highest: f64) -> f64 {
    let mut steps = (0..12).flat_map(|power| [1.0, 2.0, 5.0].map(|step| step * 10_f64.powi(power)));
    steps.find(|top| *top >= highest).unwrap_or(highest)
}

fn path(values: &[Option<f64>], top: f64) -> String {
    let point = |(age, value): (usize, &Option<f64>)| {
        let (x, y) = (
            100.0 - 100.0 * age as f64 / (values.len() - 1).max(1) as f64,
            100.0 - 100.0 * (*value)? / top,
        );
        // `h0` makes a value between two gaps visible as a dot.
        let is_joined = age > 0 && values[age - 1].is_some();
        Some(if is_joined { format!("L{x:.1} {y:.1}") } else { format!("M{x:.1} {y:.1}h0") })
    };
    values.iter().enumerate().filter_map(point).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_runs_from_the_right_and_keeps_its_gaps() {
        let chart = Chart::new(
            "/s",
            &[Series("All", vec![Some(1500.0), Some(0.0), None, Some(1000.0), None])],
        );
        assert_eq!(chart.ticks, ["2,000", "1,000", "0"]);
        assert_eq!(chart.lines[0].0, "All: 1,500/s");
        assert_eq!(chart.lines[0].1, "M100.0 25.0h0L75.0 100.0M25.0 50.0h0");
    }
}

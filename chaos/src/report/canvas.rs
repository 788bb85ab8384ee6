//! The strokes of the picture: plain SVG that grows downwards. Sizes are pixels.

use std::fmt::Write as _;

use super::escaped;

pub(super) const WIDTH: f64 = 1400.0;
/// The edges of what has time as its axis.
pub(super) const LEFT: f64 = 190.0;
pub(super) const RIGHT: f64 = 1380.0;

pub(super) const INK: &str = "#1b1f24";
pub(super) const FAINT: &str = "#57606a";
pub(super) const RULE: &str = "#d8dee4";
pub(super) const PAPER: &str = "#f3f5f7";
pub(super) const GOOD: &str = "#2f7d5b";
pub(super) const BAD: &str = "#c2412d";
pub(super) const AMBER: &str = "#d9a441";

#[derive(Default)]
pub(super) struct Canvas {
    body: String,
    /// Where the next thing is drawn.
    pub(super) y: f64,
}

/// How text stands to its place, and how it looks.
#[derive(Clone, Copy)]
pub(super) struct Style {
    pub(super) size: f64,
    pub(super) colour: &'static str,
    pub(super) anchor: &'static str,
    pub(super) weight: &'static str,
}

impl Style {
    pub(super) const PLAIN: Self =
        Self { size: 13.0, colour: INK, anchor: "start", weight: "normal" };
    pub(super) const HEADING: Self = Self { size: 15.0, weight: "bold", ..Self::PLAIN };
    pub(super) const NOTE: Self = Self { size: 11.0, colour: FAINT, ..Self::PLAIN };
    /// Left of the time axis.
    pub(super) const LABEL: Self = Self { anchor: "end", ..Self::NOTE };
}

impl Canvas {
    pub(super) fn text(
        &mut self,
        x: f64,
        y: f64,
        text: &str,
        Style { size, colour, anchor, weight }: Style,
    ) {
        let _ = writeln!(
            self.body,
            r#"<text x="{x:.1}" y="{y:.1}" font-size="{size}" fill="{colour}" text-anchor="{anchor}" font-weight="{weight}">{}</text>"#,
            escaped(text)
        );
    }

    /// Fills the space between two places on the time axis.
    pub(super) fn bar(&mut self, (from, to): (f64, f64), y: f64, height: f64, colour: &str) {
        let width = (to - from).max(0.8);
        let _ = writeln!(
            self.body,
            r#"<rect x="{from:.1}" y="{y:.1}" width="{width:.1}" height="{height:.1}" fill="{colour}"/>"#
        );
    }

    /// Draws heights, as shares of a panel's, evenly along the time axis.
    pub(super) fn curve(&mut self, shares: &[f64], height: f64, colour: &str) {
        let step = (RIGHT - LEFT) / shares.len() as f64;
        let mut points = String::new();
        for (number, share) in shares.iter().enumerate() {
            let _ = write!(
                points,
                "{:.1},{:.1} ",
                LEFT + (number as f64 + 0.5) * step,
                self.y + height * (1.0 - share.clamp(0.0, 1.0))
            );
        }
        let _ = writeln!(
            self.body,
            r#"<polyline points="{points}" fill="none" stroke="{colour}" stroke-width="1.2" stroke-opacity="0.85"/>"#
        );
    }

    /// Writes a heading, and behind it what its colours mean.
    pub(super) fn caption(&mut self, text: &str, legend: &[(&'static str, &str)]) {
        self.y += 24.0;
        self.text(LEFT, self.y, text, Style::PLAIN);
        let mut x = RIGHT;
        for (colour, meaning) in legend.iter().rev() {
            x -= width_of(meaning) + 20.0;
            self.bar((x, x + 9.0), self.y - 9.0, 9.0, colour);
            self.text(x + 13.0, self.y, meaning, Style::NOTE);
        }
        self.y += 7.0;
    }

    pub(super) fn end(self) -> String {
        let height = self.y + 20.0;
        format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" width=\"{WIDTH}\" height=\"{height}\" \
             font-family=\"system-ui, 'DejaVu Sans', sans-serif\">\n<rect width=\"100%\" height=\"100%\" fill=\"#ffffff\"/>\n{}</svg>\n",
            self.body
        )
    }
}

/// Returns about how wide a note is.
pub(super) fn width_of(text: &str) -> f64 {
    6.1 * text.chars().count() as f64
}

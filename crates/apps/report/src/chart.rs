//! SVG charts, drawn with plotters: a white page of stacked panels that share a horizontal axis.
//!
//! Positions and sizes on the page are in pixels. A [`Series`] is in the units of its panel.

use std::ops::Range;

use plotters::coord::Shift;
use plotters::coord::ranged1d::{AsRangedCoord, ValueFormatter};
use plotters::coord::types::RangedCoordf64;
use plotters::element::DashedPathElement;
use plotters::prelude::*;
use plotters::style::text_anchor::{Pos, VPos};

pub use plotters::style::text_anchor::HPos;
pub use plotters::style::{Color, RGBColor};

/// Ordinary text.
pub const INK: RGBColor = RGBColor(0x1b, 0x1f, 0x24);
/// Notes and axes.
pub const FAINT: RGBColor = RGBColor(0x57, 0x60, 0x6a);
/// Grid lines.
pub const RULE: RGBColor = RGBColor(0xd8, 0xde, 0xe4);
/// Success.
pub const GOOD: RGBColor = RGBColor(0x2f, 0x7d, 0x5b);
/// Failure.
pub const BAD: RGBColor = RGBColor(0xc2, 0x41, 0x2d);

/// The SVG backend divides font sizes by this.
const FONT_SCALE: f64 = 1.24;
/// A white outline keeps text readable where a line crosses it. plotters has no such style.
const OUTLINED_TEXT: &str =
    r#"<text stroke="white" stroke-opacity="0.8" stroke-width="3" paint-order="stroke" "#;

type Point = (f64, f64);
type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
type Drawn = Result<(), DrawingAreaErrorKind<std::io::Error>>;
type Layer = Box<dyn FnOnce(&Area<'_>) -> Drawn>;

/// The appearance of text.
#[derive(Clone, Copy)]
pub struct Style {
    /// Font size.
    pub size: f64,
    /// Text colour.
    pub colour: RGBColor,
    /// Which part of the text is at its position.
    pub anchor: HPos,
    /// Whether it is bold.
    pub bold: bool,
}

impl Style {
    /// Ordinary text.
    pub const PLAIN: Self = Self::new(13.0, INK);
    /// A section heading.
    pub const HEADING: Self = Self { size: 15.0, bold: true, ..Self::PLAIN };
    /// Small print.
    pub const NOTE: Self = Self::new(11.0, FAINT);
    /// A label to the left of a panel.
    pub const LABEL: Self = Self::NOTE.anchored(HPos::Right);

    /// Returns a left-aligned style.
    pub const fn new(size: f64, colour: RGBColor) -> Self {
        Self { size, colour, anchor: HPos::Left, bold: false }
    }

    /// Changes the alignment.
    pub const fn anchored(self, anchor: HPos) -> Self {
        Self { anchor, ..self }
    }

    /// Estimates the width of text. The viewer chooses the font.
    pub fn width_of(self, text: &str) -> f64 {
        0.555 * self.size * text.chars().count() as f64
    }

    fn font(self) -> TextStyle<'static> {
        let weight = if self.bold { FontStyle::Bold } else { FontStyle::Normal };
        FontDesc::new(FontFamily::SansSerif, self.size * FONT_SCALE, weight)
            .color(&self.colour)
            .pos(Pos::new(self.anchor, VPos::Center))
    }
}

/// A horizontal axis. Both ranges must be finite and not empty.
#[derive(Clone)]
pub struct XAxis {
    /// Its left and right end on the page.
    pub pixels: Range<f64>,
    /// The values at those ends.
    pub values: Range<f64>,
}

impl XAxis {
    /// Returns the position of a value, or of the nearest end if it is out of range.
    pub fn x(&self, value: f64) -> f64 {
        let ends = pixel((self.pixels.start, self.pixels.end));
        RangedCoordf64::from(self.values.clone()).map(&clamp(value, &self.values), ends).into()
    }

    /// Returns a strip of the page from its left edge to the end of the axis, and where the axis
    /// starts.
    fn strip<'a>(&self, page: &Area<'a>, top: f64, height: f64) -> (Area<'a>, i32) {
        let (left, top) = pixel((self.pixels.start, top));
        (page.clone().shrink((0, top), pixel((self.pixels.end + 1.0, height + 1.0))), left)
    }
}

/// A panel's vertical axis. Values out of range are drawn at its edge, and NaN at the bottom.
pub enum YAxis {
    /// Linear, from zero to this value.
    Linear(f64),
    /// Logarithmic, over a positive range.
    Log(Range<f64>),
}

/// Data in a panel.
pub enum Series {
    /// A line through points.
    Line(Vec<Point>),
    /// Heights of adjacent columns that divide the horizontal axis evenly.
    Columns(Vec<f64>),
    /// A rectangle from its lower left to its upper right corner, enlarged if it is too small to
    /// see.
    Block(Point, Point),
    /// One point.
    Dot(Point),
    /// A dashed horizontal line with a label.
    Limit(f64, &'static str),
}

/// A chart that grows downwards. Drawing is deferred because plotters needs the height first.
#[derive(Default)]
pub struct Page {
    /// Where the next caption, panel or axis starts.
    pub y: f64,
    shapes: Vec<Layer>,
    texts: Vec<Layer>,
}

impl Page {
    /// Writes text on a baseline, above all shapes.
    pub fn text(&mut self, x: f64, y: f64, text: &str, style: Style) {
        // plotters escapes markup, but passes on characters that XML forbids.
        let forbidden = |c: char| c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}');
        let text = text.replace(forbidden, "\u{fffd}");
        let middle = pixel((x, y - style.size / 4.0));
        self.texts.push(Box::new(move |page| page.draw_text(&text, &style.font(), middle)));
    }

    /// Fills a rectangle, at least one pixel wide.
    pub fn bar(&mut self, (from, to): (f64, f64), top: f64, height: f64, colour: impl Color) {
        let corners = [(from, top), (to.max(from + 1.0), top + height)].map(pixel);
        let bar = Rectangle::new(corners, colour.filled());
        self.shapes.push(Box::new(move |page| page.draw(&bar)));
    }

    /// Draws a dashed vertical line.
    pub fn dashes(&mut self, x: f64, top: f64, height: f64, colour: RGBColor) {
        let line = DashedPathElement::new([(x, top), (x, top + height)].map(pixel), 4, 3, colour);
        self.shapes.push(Box::new(move |page| page.draw(&line)));
    }

    /// Adds a panel's title, with a legend at the right.
    pub fn caption(&mut self, axis: &XAxis, title: &str, legend: &[(RGBColor, &str)]) {
        self.y += 24.0;
        self.text(axis.pixels.start, self.y, title, Style::PLAIN);
        let mut x = axis.pixels.end;
        for (colour, meaning) in legend.iter().rev() {
            x -= Style::NOTE.width_of(meaning) + 26.0;
            self.bar((x, x + 9.0), self.y - 9.0, 9.0, *colour);
            self.text(x + 13.0, self.y, meaning, Style::NOTE);
        }
        self.y += 7.0;
    }

    /// Adds a panel with its vertical axis and grid. Later series cover earlier ones.
    pub fn panel(&mut self, x: &XAxis, y: YAxis, height: f64, series: Vec<(Series, RGBColor)>) {
        let panel = Panel { x: x.clone(), top: self.y, height, series };
        self.shapes.push(Box::new(move |page| match y {
            YAxis::Linear(max) => panel.draw(page, 0.0..max),
            YAxis::Log(range) => panel.draw(page, range.log_scale()),
        }));
        self.y += height;
    }

    /// Adds the horizontal axis, with at most `ticks` labels.
    pub fn axis(&mut self, x: &XAxis, ticks: usize, label: impl Fn(f64) -> String + 'static) {
        const HEIGHT: i32 = 20;
        let (x, top) = (x.clone(), self.y);
        self.shapes.push(Box::new(move |page| {
            let (area, left) = x.strip(page, top, HEIGHT.into());
            ChartBuilder::on(&area)
                .margin_left(left)
                .x_label_area_size(HEIGHT)
                .build_cartesian_2d(x.values, 0.0..1.0)?
                .configure_mesh()
                .disable_mesh()
                .axis_style(FAINT)
                .set_all_tick_mark_size(5)
                .label_style(Style::NOTE.font())
                .x_labels(ticks)
                .x_label_formatter(&|value| label(*value))
                .draw()
        }));
        self.y += f64::from(HEIGHT);
    }

    /// Returns the SVG document.
    pub fn render(self, width: f64) -> String {
        let mut svg = String::new();
        let size = (width as u32, self.y as u32 + 20);
        let page = SVGBackend::with_string(&mut svg, size).into_drawing_area();
        page.fill(&WHITE)
            .and_then(|()| {
                self.shapes.into_iter().chain(self.texts).try_for_each(|draw| draw(&page))
            })
            .and_then(|()| page.present())
            .expect("drawing into a string does no I/O");
        drop(page);
        svg.replace("<text ", OUTLINED_TEXT)
    }
}

struct Panel {
    x: XAxis,
    top: f64,
    height: f64,
    series: Vec<(Series, RGBColor)>,
}

impl Panel {
    fn draw<Y>(self, page: &Area<'_>, y: Y) -> Drawn
    where
        Y: AsRangedCoord<Value = f64>,
        Y::CoordDescType: ValueFormatter<f64>,
    {
        let (area, left) = self.x.strip(page, self.top, self.height);
        let mut chart =
            ChartBuilder::on(&area).y_label_area_size(left).build_cartesian_2d(self.x.values, y)?;
        chart
            .configure_mesh()
            .disable_x_mesh()
            .max_light_lines(0)
            .bold_line_style(RULE)
            .light_line_style(TRANSPARENT)
            .axis_style(TRANSPARENT)
            .set_all_tick_mark_size(4)
            .label_style(Style::NOTE.font())
            .y_labels(5)
            .y_label_formatter(&|value| number(*value))
            .draw()?;
        let (xs, ys) = (chart.x_range(), chart.y_range());
        let inside = |(x, y): Point| (clamp(x, &xs), clamp(y, &ys));
        for (series, colour) in self.series {
            match series {
                Series::Line(points) => {
                    chart.draw_series(LineSeries::new(points.into_iter().map(inside), colour))?;
                }
                Series::Columns(heights) => {
                    let width = (xs.end - xs.start) / heights.len() as f64;
                    let steps = heights.iter().enumerate().flat_map(|(n, y)| {
                        [n, n + 1].map(|edge| inside((xs.start + edge as f64 * width, *y)))
                    });
                    // The border shows a column that is narrower than a pixel.
                    let area = AreaSeries::new(steps, ys.start, colour.mix(0.8));
                    chart.draw_series(area.border_style(colour))?;
                }
                Series::Block(from, to) => {
                    let [from, to] = [from, to].map(|point| chart.backend_coord(&inside(point)));
                    let to = (to.0.max(from.0 + 2), to.1.min(from.1 - 4));
                    page.draw(&Rectangle::new([from, to], colour.filled()))?;
                }
                Series::Dot(point) => {
                    chart.plotting_area().draw(&Circle::new(inside(point), 2, colour.filled()))?;
                }
                Series::Limit(y, label) => {
                    let ends = [xs.start, xs.end].map(|x| chart.backend_coord(&inside((x, y))));
                    page.draw(&DashedPathElement::new(ends, 6, 4, colour))?;
                    let font = Style { colour, ..Style::LABEL }.font();
                    page.draw_text(label, &font, (ends[1].0 - 4, ends[1].1 - 8))?;
                }
            }
        }
        Ok(())
    }
}

/// Formats a tick with at most three decimals.
pub fn number(value: f64) -> String {
    // Adding zero turns -0 into 0.
    ((value * 1e3).round() / 1e3 + 0.0).to_string()
}

fn clamp(value: f64, range: &Range<f64>) -> f64 {
    if value.is_nan() { range.start } else { value.clamp(range.start, range.end) }
}

fn pixel((x, y): Point) -> (i32, i32) {
    (x.round() as i32, y.round() as i32)
}

#[cfg(test)]
mod tests {
    use super::*;

    const AXIS: XAxis = XAxis { pixels: 100.0..300.0, values: -1.0..1.0 };

    fn panel(y: YAxis, series: Series) -> String {
        let mut page = Page { y: 10.0, ..Page::default() };
        page.panel(&AXIS, y, 100.0, vec![(series, BAD)]);
        page.axis(&AXIS, 3, number);
        page.render(320.0)
    }

    fn texts(svg: &str) -> Vec<&str> {
        svg.lines().filter(|line| !line.starts_with('<')).collect()
    }

    #[test]
    fn markup_and_control_characters_stay_text() {
        let mut page = Page::default();
        page.text(0.0, 10.0, "</text><text a=\"&\">\u{1b}密钥", Style::PLAIN);
        let expected = "&lt;/text&gt;&lt;text a=&quot;&amp;&quot;&gt;\u{fffd}密钥";
        assert_eq!(texts(&page.render(100.0)), [expected]);
    }

    #[test]
    fn panels_line_up_with_the_axis_and_contain_every_value() {
        assert_eq!([-9.0, 0.0, 9.0].map(|value| AXIS.x(value)), [100.0, 200.0, 300.0]);
        let points = vec![(-9.0, f64::NAN), (-0.5, 0.0), (0.0, 10.0), (9.0, f64::INFINITY)];
        let svg = panel(YAxis::Log(1.0..100.0), Series::Line(points));
        assert!(svg.contains("100,110 150,110 200,60 300,10"), "{svg}");
        assert_eq!(texts(&svg), ["1", "10", "100", "-1", "0", "1"]);
    }

    #[test]
    fn columns_divide_the_axis_evenly() {
        let svg = panel(YAxis::Linear(4.0), Series::Columns(vec![1.0, 4.0]));
        assert!(svg.contains("100,85 200,85 200,10 300,10"), "{svg}");
    }

    #[test]
    fn tiny_block_is_visible() {
        let svg = panel(YAxis::Linear(1e6), Series::Block((0.0, 0.0), (1e-6, 1.0)));
        assert!(svg.contains(r#"x="200" y="106" width="2" height="4""#), "{svg}");
    }
}

//! A measured figure and its target.

use std::fmt;

use serde::Serialize;

/// One figure with its target.
#[derive(Debug, Clone, Serialize)]
pub struct Figure {
    name: String,
    value: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    range: Option<[f64; 2]>,
    unit: &'static str,
    target: Target,
    holds: bool,
}

/// A single measurement, or the median and range of several.
#[derive(Debug, Clone, Copy)]
pub struct Value {
    /// The value that is compared with the target.
    pub median: f64,
    /// `None` for a single measurement.
    pub range: Option<[f64; 2]>,
}

impl From<f64> for Value {
    fn from(median: f64) -> Self {
        Self { median, range: None }
    }
}

/// The target of a figure.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Target {
    /// No more than this.
    AtMost(f64),
    /// No less than this.
    AtLeast(f64),
    /// No target: the figure is informational.
    None,
}

impl Figure {
    pub(crate) fn new(name: String, value: Value, unit: &'static str, target: Target) -> Self {
        let Value { median: value, range } = value;
        Self { name, value, range, unit, target, holds: target.holds(value) }
    }

    /// Returns the name of the measurement.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the figure, in its unit.
    #[must_use]
    pub fn value(&self) -> f64 {
        self.value
    }

    /// Returns the unit, as it is printed.
    #[must_use]
    pub fn unit(&self) -> &'static str {
        self.unit
    }

    /// Returns the figure's target.
    #[must_use]
    pub fn target(&self) -> Target {
        self.target
    }

    /// Tells whether the figure meets its target.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.holds
    }
}

/// The formatter's width applies to the name.
impl fmt::Display for Figure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, value, range, unit, target, holds } = self;
        let width = f.width().unwrap_or(0);
        let decimals = match value.abs() {
            // Counts have no decimals.
            size if size.fract() == 0.0 => 0,
            ..10.0 => 2,
            _ => 1,
        };
        write!(f, "{name:width$}  {value:>10.decimals$} {unit:<8}")?;
        if let Some([low, high]) = range {
            write!(f, "  {:<24}", format!("({low:.decimals$} to {high:.decimals$})"))?;
        }
        match target {
            Target::None => Ok(()),
            _ => {
                let verdict = if *holds { "holds" } else { "MISSED" };
                write!(f, "  target {target:<10}  {verdict}")
            }
        }
    }
}

impl Target {
    /// NaN misses every limit.
    fn holds(self, value: f64) -> bool {
        match self {
            Self::AtMost(limit) => value <= limit,
            Self::AtLeast(limit) => value >= limit,
            Self::None => true,
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::AtMost(limit) => format!("<= {limit}"),
            Self::AtLeast(limit) => format!(">= {limit}"),
            Self::None => "none".to_owned(),
        };
        f.pad(&text)
    }
}

impl Serialize for Target {
    fn serialize<S>(&self, serializer: S) -> Result<S::Ok, S::Error>
    where
        S: serde::Serializer,
    {
        serializer.collect_str(self)
    }
}

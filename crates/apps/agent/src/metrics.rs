//! The Prometheus text format.

use std::fmt::Display;

/// The response to one scrape. Names get the prefix `twinkeep_agent_`.
#[derive(Default)]
pub(crate) struct Exposition {
    pub(crate) text: String,
    name: String,
}

impl Exposition {
    /// Starts a gauge.
    pub(crate) fn gauge(&mut self, name: &str, help: &str) -> &mut Self {
        self.start("gauge", name, help)
    }

    /// Starts a counter.
    pub(crate) fn counter(&mut self, name: &str, help: &str) -> &mut Self {
        self.start("counter", name, help)
    }

    /// Adds a sample to the metric that was started last.
    pub(crate) fn sample(&mut self, labels: &[(&str, &str)], value: impl Display) -> &mut Self {
        let label = |(name, value): &(&str, &str)| {
            let value = value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
            format!("{name}=\"{value}\"")
        };
        let labels = labels.iter().map(label).collect::<Vec<_>>().join(",");
        self.text += &match labels.is_empty() {
            true => format!("{} {value}\n", self.name),
            false => format!("{}{{{labels}}} {value}\n", self.name),
        };
        self
    }

    fn start(&mut self, kind: &str, name: &str, help: &str) -> &mut Self {
        self.name = format!("twinkeep_agent_{name}");
        self.text += &format!("# HELP {0} {help}\n# TYPE {0} {kind}\n", self.name);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_values_are_escaped() {
        let mut out = Exposition::default();
        out.gauge("age", "Age.").sample(&[("file", "a\"\\\nb")], 1.5);
        assert_eq!(out.text.lines().nth(2), Some(r#"twinkeep_agent_age{file="a\"\\\nb"} 1.5"#));
    }
}

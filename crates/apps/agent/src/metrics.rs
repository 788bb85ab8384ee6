//! The Prometheus text format.

use std::fmt::Display;

use twinkeep_net::prometheus;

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
        prometheus::sample(&mut self.text, &self.name, labels, value);
        self
    }

    fn start(&mut self, kind: &str, name: &str, help: &str) -> &mut Self {
        self.name = format!("twinkeep_agent_{name}");
        prometheus::family(&mut self.text, &self.name, kind, help);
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

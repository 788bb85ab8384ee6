//! Renders metrics in the Prometheus text format, version 0.0.4.
//!
//! A metric family is its `HELP` and `TYPE` lines followed by all of its series. A histogram's
//! series are its cumulative buckets, its sum and its count.

use std::collections::BTreeMap;

use twinkeep_net::prometheus;

use super::histogram::Snapshot;
use super::registry::{Description, Labels, Value};

/// The `Content-Type` of the HTTP response.
pub(super) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Renders `series`, which must be sorted by name, with their descriptions.
pub(super) fn text(
    described: &BTreeMap<String, Description>,
    series: Vec<((String, Labels), Value)>,
) -> String {
    let mut out = String::new();
    let mut family = None;
    for ((name, labels), value) in series {
        if family.as_ref() != Some(&name)
            && let Some(Description { kind, help }) = described.get(&name)
        {
            prometheus::family(&mut out, &name, kind.name(), help);
        }
        match value {
            Value::Counter(count) => line(&mut out, &name, &labels, None, &count.to_string()),
            Value::Gauge(value) => line(&mut out, &name, &labels, None, &number(value)),
            Value::Histogram(snapshot) => histogram(&mut out, &name, &labels, &snapshot),
        }
        family = Some(name);
    }
    out
}

fn histogram(out: &mut String, name: &str, labels: &Labels, snapshot: &Snapshot) {
    let bucket = format!("{name}_bucket");
    for (bound, count) in &snapshot.upto {
        line(out, &bucket, labels, Some(&number(*bound)), &count.to_string());
    }
    line(out, &bucket, labels, Some("+Inf"), &snapshot.count.to_string());
    line(out, &format!("{name}_sum"), labels, None, &number(snapshot.sum));
    line(out, &format!("{name}_count"), labels, None, &snapshot.count.to_string());
}

fn line(out: &mut String, name: &str, labels: &Labels, bound: Option<&str>, value: &str) {
    let labels = labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let labels: Vec<_> = labels.chain(bound.map(|bound| ("le", bound))).collect();
    prometheus::sample(out, name, &labels, value);
}

fn number(value: f64) -> String {
    if value.is_infinite() {
        return if value > 0.0 { "+Inf" } else { "-Inf" }.to_owned();
    }
    value.to_string()
}

#[cfg(test)]
mod tests {
    use super::super::Registry;
    use super::*;
    use metrics::{counter, describe_counter, describe_histogram, gauge, histogram};

    fn rendered(count: impl FnOnce()) -> String {
        let registry = Registry::default();
        metrics::with_local_recorder(&registry, count);
        text(&registry.described(), registry.values())
    }

    #[test]
    fn series_are_grouped_under_their_help_and_type() {
        let text = rendered(|| {
            describe_counter!("x_total", "Back\\slash and\nnew line");
            counter!("x_total", "b" => "2", "a" => "quo\"te").increment(3);
            gauge!("y_bytes").set(f64::INFINITY);
            counter!("x_total").increment(1);
        });
        let expected = "# HELP x_total Back\\\\slash and\\nnew line\n# TYPE x_total \
                        counter\nx_total 1\nx_total{a=\"quo\\\"te\",b=\"2\"} 3\ny_bytes +Inf\n";
        assert_eq!(text, expected);
    }

    #[test]
    fn histogram_buckets_are_cumulative() {
        let text = rendered(|| {
            describe_histogram!("z_items", "Items");
            histogram!("z_items", "of" => "a").record(2.0);
            histogram!("z_items", "of" => "a").record(9000.0);
        });
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines[1], "# TYPE z_items histogram");
        assert_eq!(lines[2], "z_items_bucket{of=\"a\",le=\"1\"} 0");
        assert_eq!(lines[3], "z_items_bucket{of=\"a\",le=\"2\"} 1");
        assert_eq!(lines[14], "z_items_bucket{of=\"a\",le=\"4096\"} 1");
        assert_eq!(lines[15], "z_items_bucket{of=\"a\",le=\"+Inf\"} 2");
        assert_eq!(&lines[16..], ["z_items_sum{of=\"a\"} 9002", "z_items_count{of=\"a\"} 2"]);
    }
}

//! `twinkeep cluster rate-limits`.

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::{Client, v1};
use twinkeep_core::rate_limit::RateLimits as Stored;

use crate::service::status::from_leader;
use crate::ui::output::{Format, Show, columns, show};

const UNLIMITED: &str = "unlimited";

/// Shows or sets the rate limits.
#[derive(Debug, clap::Args)]
pub(crate) struct RateLimits {
    /// Changes per second to the keys and secrets of one instance, or `unlimited`.
    #[arg(long, value_name = "RATE", value_parser = rate)]
    instance_writes: Option<u32>,
    /// Describe and list calls per second on the keys and secrets of one instance, or `unlimited`.
    #[arg(long, value_name = "RATE", value_parser = rate)]
    instance_reads: Option<u32>,
    /// Changes per second by one caller, or `unlimited`.
    #[arg(long, value_name = "RATE", value_parser = rate)]
    caller_writes: Option<u32>,
    /// Other control calls per second by one caller, or `unlimited`.
    #[arg(long, value_name = "RATE", value_parser = rate)]
    caller_reads: Option<u32>,
    /// Set the limits that are not given to those of a new cluster.
    #[arg(long, conflicts_with = "off")]
    defaults: bool,
    /// Turn off the limits that are not given.
    #[arg(long)]
    off: bool,
}

/// Parses calls per second, or `unlimited` as 0.
fn rate(text: &str) -> Result<u32, &'static str> {
    if text.eq_ignore_ascii_case(UNLIMITED) {
        return Ok(0);
    }
    let rate = text.parse::<u32>().ok().filter(|rate| *rate != 0);
    rate.ok_or("give calls per second, from 1 to 4294967295, or `unlimited`")
}

impl RateLimits {
    pub(super) async fn run(
        self,
        client: &Client,
        pinned: bool,
        format: Format,
    ) -> anyhow::Result<()> {
        let request = self.request();
        let limits = if request == v1::SetRateLimitsRequest::default() {
            from_leader(&client.any_state(), pinned).await?.rate_limits
        } else {
            client.set_rate_limits(request).await?.rate_limits
        };
        show(format, &limits.map(RateLimitsView::of).unwrap_or_default())
    }

    fn request(&self) -> v1::SetRateLimitsRequest {
        let base = self.defaults.then_some(Stored::INITIAL).or(self.off.then(Stored::default));
        v1::SetRateLimitsRequest {
            instance_writes_per_s: self.instance_writes.or(base.map(|base| base.instance_writes)),
            instance_reads_per_s: self.instance_reads.or(base.map(|base| base.instance_reads)),
            caller_writes_per_s: self.caller_writes.or(base.map(|base| base.caller_writes)),
            caller_reads_per_s: self.caller_reads.or(base.map(|base| base.caller_reads)),
            ..Default::default()
        }
    }
}

/// Calls per second on each node; `None` for no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub(super) struct RateLimitsView {
    instance_writes_per_s: Option<u32>,
    instance_reads_per_s: Option<u32>,
    caller_writes_per_s: Option<u32>,
    caller_reads_per_s: Option<u32>,
}

impl RateLimitsView {
    pub(super) fn of(limits: v1::RateLimits) -> Self {
        let limit = |rate: u32| (rate != 0).then_some(rate);
        Self {
            instance_writes_per_s: limit(limits.instance_writes_per_s),
            instance_reads_per_s: limit(limits.instance_reads_per_s),
            caller_writes_per_s: limit(limits.caller_writes_per_s),
            caller_reads_per_s: limit(limits.caller_reads_per_s),
        }
    }

    /// Returns the writes and reads of each instance, then of each caller.
    pub(super) const fn rates(&self) -> [[Option<u32>; 2]; 2] {
        [
            [self.instance_writes_per_s, self.instance_reads_per_s],
            [self.caller_writes_per_s, self.caller_reads_per_s],
        ]
    }

    /// Returns the scope, the writes and the reads.
    fn rows(&self) -> [[String; 3]; 2] {
        let text =
            |rate: Option<u32>| rate.map_or_else(|| UNLIMITED.to_owned(), |rate| rate.to_string());
        [
            [
                "instance".to_owned(),
                text(self.instance_writes_per_s),
                text(self.instance_reads_per_s),
            ],
            ["caller".to_owned(), text(self.caller_writes_per_s), text(self.caller_reads_per_s)],
        ]
    }
}

impl Show for RateLimitsView {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        columns(out, ["EACH", "WRITES/S", "READS/S"], &self.rows())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        flags: RateLimits,
    }

    /// Returns the instance's writes and the caller's writes that the flags ask for.
    fn writes(flags: &str) -> Option<(Option<u32>, Option<u32>)> {
        let words = ["rate-limits"].into_iter().chain(flags.split_whitespace());
        let request = Command::try_parse_from(words).ok()?.flags.request();
        Some((request.instance_writes_per_s, request.caller_writes_per_s))
    }

    #[test]
    fn given_rates_override_defaults_and_off() {
        let initial = Stored::INITIAL.instance_writes;
        assert_eq!(writes(""), Some((None, None)));
        assert_eq!(writes("--caller-writes unlimited"), Some((None, Some(0))));
        assert_eq!(writes("--defaults --caller-writes 7"), Some((Some(initial), Some(7))));
        assert_eq!(writes("--off --caller-writes 7"), Some((Some(0), Some(7))));
        for refused in ["--off --defaults", "--caller-writes 0", "--caller-writes 4294967296"] {
            assert_eq!(writes(refused), None, "{refused}");
        }
    }
}

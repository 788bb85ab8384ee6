//! `twinkeep cluster watch`: redraws the status diagram at an interval.
//!
//! On a terminal, each diagram overwrites the previous one. The alternate screen is not used, so
//! the last diagram remains after the command exits. In a pipe, each sample appends a line or a
//! document. A single sample is one line on a terminal too, so that it does not erase earlier
//! output.

use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use serde::Serialize;
use time::OffsetDateTime;
use tokio::signal::unix::SignalKind;
use tokio::time::{MissedTickBehavior, interval};
use twinkeep_client::{Client, Error};
use twinkeep_sysmem::signal::Signals;

use super::diagram::sign;
use super::status::{Status, Zone};
use crate::context::Context;
use crate::ui::duration;
use crate::ui::output::{Format, Show, plain, show_next, time};
use crate::ui::screen::Screen;

/// Longest interval: an hour.
const INTERVAL_MAX_S: f64 = 3600.0;
/// The minimum interval: each sample calls every node.
const INTERVAL_MIN_S: f64 = 0.1;
/// The deadline for one sample.
const POLL_TIMEOUT: Duration = Duration::from_secs(3);

const HIDE_CURSOR: &str = "\u{1b}[?25l";
const SHOW_CURSOR: &str = "\u{1b}[?25h";
const CLEAR: &str = "\u{1b}[2J";
const HOME: &str = "\u{1b}[H";
const REST_OF_LINE: &str = "\u{1b}[K";
const REST_OF_SCREEN: &str = "\u{1b}[J";

/// Watches the cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct Watch {
    /// Polling interval.
    #[arg(long, short, value_name = "DURATION", value_parser = seconds, default_value = "1s")]
    interval: Duration,
    /// Exit after this many polls. Default: run until interrupted. A count of 1 prints a single
    /// line.
    #[arg(long, short, value_name = "LOOKS")]
    count: Option<u64>,
}

fn seconds(text: &str) -> Result<Duration, String> {
    let seconds: f64 =
        text.parse().or_else(|_| duration::parse(text).map(|time| time.as_secs_f64()))?;
    match (INTERVAL_MIN_S..=INTERVAL_MAX_S).contains(&seconds) {
        true => Ok(Duration::from_secs_f64(seconds)),
        false => Err(format!("must be {INTERVAL_MIN_S} to {INTERVAL_MAX_S} seconds")),
    }
}

/// The result of one poll.
type Sample = Result<Status, Error>;

impl Watch {
    /// Polls until interrupted or until the count is reached. Fails if the last poll failed.
    pub(super) async fn run(self, context: &Context, client: &Client) -> anyhow::Result<()> {
        let client = client.with_deadline(POLL_TIMEOUT);
        let mut stop = Signals::unless_ignored(&[SignalKind::interrupt(), SignalKind::terminate()]);
        let mut tick = interval(self.interval);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let is_live = context.format() == Format::Table
            && io::stdout().is_terminal()
            && self.count != Some(1);
        let live = is_live.then(HiddenCursor::begin).transpose()?;
        let mut failed = None;
        let mut looks = 0;
        while self.count.is_none_or(|count| looks < count) {
            let look = async {
                tick.tick().await;
                Status::of(&client, context.pinned().is_some()).await
            };
            let look = tokio::select! {
                look = look => look,
                _ = stop.next() => return Ok(()),
            };
            failed = look.as_ref().err().cloned();
            if let Some(error) = failed.as_ref().filter(|error| !error.is_retryable()) {
                return Err(error.clone().into());
            }
            match &live {
                Some(live) => live.draw(&look, Screen::of_stdout())?,
                None => show_next(context.format(), &Line::of(look))?,
            }
            looks += 1;
        }
        failed.map_or(Ok(()), |error| Err(error.into()))
    }
}

/// A terminal whose cursor is hidden until this is dropped.
struct HiddenCursor;

impl HiddenCursor {
    fn begin() -> io::Result<Self> {
        let live = Self;
        let mut out = io::stdout().lock();
        write!(out, "{HIDE_CURSOR}{CLEAR}")?;
        out.flush()?;
        Ok(live)
    }

    /// Overwrites the previous diagram in a single write, cut to the terminal's height.
    fn draw(&self, look: &Sample, screen: Screen) -> io::Result<()> {
        let mut lines = match look {
            Ok(status) => status.draw(screen),
            Err(error) => {
                screen.wrap(&format!("{}  no response: {}", now(), plain(&error.to_string())))
            }
        };
        lines.truncate(screen.height.map_or(usize::MAX, |height| height.saturating_sub(1)));
        let mut text = HOME.to_owned();
        for line in lines {
            text += &format!("{line}{REST_OF_LINE}\r\n");
        }
        let mut out = io::stdout().lock();
        write!(out, "{text}{REST_OF_SCREEN}")?;
        out.flush()
    }
}

impl Drop for HiddenCursor {
    fn drop(&mut self) {
        let mut out = io::stdout().lock();
        // If the terminal is closed, there is no cursor to restore.
        let _ = write!(out, "{SHOW_CURSOR}").and_then(|()| out.flush());
    }
}

/// One sample, for a pipe.
#[derive(Debug, Serialize)]
struct Line {
    time: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(flatten)]
    status: Option<Status>,
}

impl Line {
    fn of(look: Sample) -> Self {
        let (status, error) = match look {
            Ok(status) => (Some(status), None),
            Err(error) => (None, Some(error.to_string())),
        };
        Self { time: now(), error, status }
    }
}

impl Show for Line {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let time = &self.time;
        let Some(status) = &self.status else {
            let error = self.error.as_deref().unwrap_or_default();
            return writeln!(out, "{time}  no response: {}", plain(error));
        };
        let zone = |zone: &Zone| {
            let nodes =
                zone.nodes.iter().map(|node| format!(" {}{}", sign(node).sign, node.node_id));
            format!("  {}:{}", zone.zone, nodes.collect::<String>())
        };
        let zones: String = status.zones.iter().map(zone).collect();
        let Status { term, committed_index, health, .. } = status;
        write!(out, "{time}  term {term}  {committed_index} committed{zones}  ")?;
        if !health.service.writes_work {
            write!(out, "{}; ", health.service.sentence())?;
        }
        writeln!(out, "{}", health.summary)
    }
}

fn now() -> String {
    let now_ms = OffsetDateTime::now_utc().unix_timestamp_nanos() / 1_000_000;
    u64::try_from(now_ms).map_or_else(|_| "before 1970".to_owned(), time)
}

#[cfg(test)]
mod tests {
    use super::super::diagram::tests::status;
    use super::*;

    #[test]
    fn sample_is_one_line_in_a_pipe() {
        let mut line = Line::of(Ok(status()));
        line.time = "now".to_owned();
        let mut out = Vec::new();
        line.table(&mut out).unwrap();
        let expected = "now  term 3  42 committed  a: ★1 ●2  b: ✕3 ○4  w: ●5  silent: 4; sealed: \
                        3; writes would stop without zone a\n";
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn unreachable_cluster_is_shown_and_the_watch_continues() {
        let error = Error::Unavailable {
            message: "refused\n".into(),
            attempts: 3,
            outcome: twinkeep_client::Outcome::NotDone,
        };
        let line = Line::of(Err(error));
        let mut out = Vec::new();
        line.table(&mut out).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert!(text.contains("no response: refused") && text.lines().count() == 1, "{text}");
        let json = serde_json::to_value(&line).unwrap();
        assert!(json.get("error").is_some() && json.get("zones").is_none(), "{json}");
    }

    #[test]
    fn interval_is_bounded() {
        assert_eq!(seconds("0.5"), Ok(Duration::from_millis(500)));
        for text in ["0", "-1", "nan", "inf", "1e9", "x"] {
            assert!(seconds(text).is_err(), "{text}");
        }
    }
}

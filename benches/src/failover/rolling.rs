//! One run in which all five nodes are restarted, one after the other, under load.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use twinkeep_tests::Node;

use super::deployment::Deployment;
use super::load::kinds::{self, KindWriters, Wait};
use super::load::writer::Write;
use super::load::{self, Load, ms};
use super::records::{Restart, RollingRun};
use crate::system::disk::StallWatcher;

/// Load before the first restart.
const WARM_UP: Duration = Duration::from_secs(1);
/// Pause between the end of a process and the start of the next one, as an upgrade has it, and
/// after a return.
const PAUSE: Duration = Duration::from_millis(300);

/// The moments of a restart.
struct RestartTimes {
    node: Node,
    led: bool,
    summary_line: Instant,
    gone: Instant,
    started: Instant,
    back: Instant,
    /// How long the disk stood still at most while the node stopped, and while it came back.
    still: [Option<Duration>; 2],
}

/// Restarts every node.
pub(crate) async fn run(deployment: &Deployment<'_>, number: u32) -> anyhow::Result<RollingRun> {
    deployment.until_healthy().await?;
    let writer_zone = if number % 2 == 1 { "a" } else { "b" };
    let kind_writers = KindWriters::start(deployment.writers_in(writer_zone).await?);
    let (applications, writer) = Load::start(deployment, writer_zone).await?.split();
    let disk = StallWatcher::of(&deployment.folder())?;
    let began = Instant::now();
    sleep(WARM_UP).await;
    let mut restarts = Vec::new();
    for node in deployment.nodes() {
        restarts.push(restart(deployment, node).await?);
        sleep(PAUSE).await;
    }
    let lasted = began.elapsed();
    let disk_still_ms = disk.map(|disk| ms(disk.longest_stall()));
    let done = writer.stop().await?;
    let waits = kind_writers.stop().await?;
    let calls = load::calls(&load::stop(applications).await?, began, lasted);
    let mut writes = load::writes(&done, began);
    writes.lost = deployment.lost(&done).await?;
    let responses = acknowledgements(&done);
    let usual = usual_gap(&responses);
    let restarts = restarts.into_iter().map(|times| evaluate(times, &responses, &waits)).collect();
    let write_errors = waits.into_iter().flat_map(|wait| wait.errors).collect();
    Ok(RollingRun { restarts, usual_gap_ms: ms(usual), write_errors, disk_still_ms, calls, writes })
}

async fn restart(deployment: &Deployment<'_>, node: &Node) -> anyhow::Result<RestartTimes> {
    let led = deployment.until_healthy().await?.name == node.name;
    let disk = StallWatcher::of(&deployment.folder())?;
    let summary_line = Instant::now();
    deployment.stop(node).await?;
    let gone = Instant::now();
    sleep(PAUSE).await;
    let stopping = disk.map(StallWatcher::longest_stall);
    let disk = StallWatcher::of(&deployment.folder())?;
    let started = Instant::now();
    deployment.start_node(node)?;
    deployment.until_healthy().await?;
    let back = Instant::now();
    let still = [stopping, disk.map(StallWatcher::longest_stall)];
    Ok(RestartTimes { node: node.clone(), led, summary_line, gone, started, back, still })
}

fn evaluate(times: RestartTimes, responses: &[Instant], waits: &[Wait]) -> Restart {
    let RestartTimes { node, led, summary_line, gone, started, back, still } = times;
    let [stop_still_ms, return_still_ms] = still.map(|still| still.map(ms));
    let gap = |from, to| ms(longest_gap(responses, from, to));
    Restart {
        node: node.name,
        led,
        exit_ms: ms(gone - summary_line),
        return_ms: ms(back - started),
        stop_gap_ms: gap(summary_line, started),
        return_gap_ms: gap(started, back),
        stop_still_ms,
        return_still_ms,
        waits_ms: kinds::longest_ms(waits, summary_line, back),
    }
}

/// Returns when writes were acknowledged.
fn acknowledgements(done: &[Write]) -> Vec<Instant> {
    done.iter().filter(|write| write.key_id.is_ok()).map(|write| write.ended).collect()
}

/// Returns the median time between two acknowledgements.
fn usual_gap(responses: &[Instant]) -> Duration {
    let mut gaps: Vec<_> = responses.windows(2).map(|pair| pair[1] - pair[0]).collect();
    gaps.sort_unstable();
    gaps.get(gaps.len() / 2).copied().unwrap_or_default()
}

/// Returns the longest time between two acknowledgements that reaches into a window.
fn longest_gap(responses: &[Instant], from: Instant, to: Instant) -> Duration {
    let touching = responses.windows(2).filter(|pair| pair[1] > from && pair[0] < to);
    touching.map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gap_that_reaches_into_the_window_counts_and_others_do_not() {
        let began = Instant::now();
        let at = |ms| began + Duration::from_millis(ms);
        let responses: Vec<_> = [0, 90, 100, 110, 150, 160, 300].into_iter().map(at).collect();
        let gap = |from, to| longest_gap(&responses, at(from), at(to)).as_millis();
        assert_eq!(gap(95, 155), 40);
        assert_eq!(gap(50, 155), 90);
        assert_eq!(gap(120, 200), 140);
        assert_eq!(gap(400, 500), 0);
        assert_eq!(usual_gap(&responses).as_millis(), 40);
    }
}

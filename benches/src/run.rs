//! The run: goes through the cells, prints and writes what they found.

use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use futures::FutureExt as _;
use tokio::runtime;
use tokio::signal::unix::SignalKind;
use tokio::time::timeout;
use twinkeep_report::{Report, Target};
use twinkeep_sysmem::signal::Signals;

use crate::bench::Bench;
use crate::cells::{self, Cell};
use crate::chart;
use crate::system::cores;

/// What is measured, and how long.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Measures next to nothing, to see that everything works; no figure is to be believed.
    #[arg(long)]
    pub(crate) quick: bool,
    /// Runs only the cells with this in their names. Separate several patterns with commas.
    #[arg(long, value_name = "PATTERN", value_delimiter = ',')]
    only: Vec<String>,
    /// Also compares this build with another one's `twinkeepd`, which has its `twinkeep` beside it.
    #[arg(long, value_name = "BINARY")]
    against: Option<PathBuf>,
    /// Lists the cells.
    #[arg(long)]
    list: bool,
    /// Takes a profile of each server under load, by `perf` or callgrind, into a folder.
    #[arg(long, value_name = "FOLDER")]
    pub(crate) profiles: Option<PathBuf>,
    /// Folder for bench.json and bench.svg.
    #[arg(long, value_name = "FOLDER", default_value = "reports")]
    reports: PathBuf,
    #[command(flatten)]
    pub(crate) wide: cells::wide::Selection,
}

impl Options {
    /// Returns the directory of the build that `--against` names.
    pub(crate) fn other_build(&self) -> anyhow::Result<Option<PathBuf>> {
        let Some(given) = &self.against else { return Ok(None) };
        let path = std::path::absolute(given)?;
        ensure!(
            path.ends_with("twinkeepd")
                && path.is_file()
                && path.with_file_name("twinkeep").is_file(),
            "--against {}: give the path of a `twinkeepd` that has its `twinkeep` beside it; \
             `scripts/release-programs COMMIT release` builds both",
            given.display()
        );
        Ok(path.parent().map(Path::to_owned))
    }
}

/// Runs the benchmarks.
///
/// # Errors
/// When a cell fails; the other cells still run and are reported. A missed target is only printed.
pub fn run(options: &Options) -> anyhow::Result<()> {
    let chosen: Vec<_> = cells::ALL
        .iter()
        .filter(|cell| {
            options.only.is_empty() || options.only.iter().any(|part| cell.name.contains(part))
        })
        .collect();
    if options.list {
        chosen.iter().for_each(|cell| println!("{:12} {}", cell.name, cell.what));
        return Ok(());
    }
    ensure!(!chosen.is_empty(), "no cell has that in its name; see --list");
    options.other_build()?;
    twinkeep_tests::restart_in_private_network()?;
    cores::check()?;
    cores::pin_self(&[cores::LOAD])?;
    let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
    let mut report = Report::new();
    let measured = runtime.block_on(async {
        // Being told to stop ends what was started, as the end of the run does.
        tokio::select! {
            measured = measure(options, &chosen, &mut report) => measured,
            () = stop_signal() => bail!("told to stop before the end"),
        }
    });
    if report.figures().is_empty() {
        return measured;
    }
    println!("\n{report}");
    let missed = report.figures().iter().filter(|figure| !figure.holds()).count();
    if missed > 0 {
        println!("{missed} of {} figures fall short of their targets", report.figures().len());
    }
    let [json, chart] = save(&report, &options.reports)?;
    println!("written to {} and {}", json.display(), chart.display());
    measured
}

fn save(report: &Report, folder: &Path) -> anyhow::Result<[PathBuf; 2]> {
    Ok([
        report.write(folder, "bench").context("cannot write the report")?,
        chart::write(report, folder).context("cannot write the picture")?,
    ])
}

/// Runs the cells, and saves the report after each.
async fn measure(options: &Options, chosen: &[&Cell], report: &mut Report) -> anyhow::Result<()> {
    let (mut reusable, mut failed) = (None, Vec::new());
    for cell in chosen {
        let mut bench = match reusable.take() {
            Some(bench) => bench,
            None => Bench::start(options).await?,
        };
        let (began, earlier) = (Instant::now(), bench.report.figures().len());
        let outcome = contain(cell.time_limit(), bench.run_cell(cell)).await;
        report.extend(&bench.report.figures()[earlier..]);
        println!("{} took {} s", cell.name, began.elapsed().as_secs());
        match outcome {
            Ok(()) => reusable = Some(bench),
            // A node may be down or audit delivery still on, so the next cell gets a new cluster.
            Err(error) => {
                eprintln!("cell {} FAILED: {error:#}", cell.name);
                report.add(format!("cell {} failed", cell.name), 1.0, "", Target::AtMost(0.0));
                failed.push(cell.name);
                cores::pin_self(&[cores::LOAD])?;
            }
        }
        save(report, &options.reports)?;
    }
    ensure!(failed.is_empty(), "failed cells: {}", failed.join(", "));
    Ok(())
}

/// Turns a cell's panic or hang into an error.
async fn contain(
    limit: Duration,
    cell: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    match timeout(limit, AssertUnwindSafe(cell).catch_unwind()).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(_)) => bail!("panicked"),
        Err(_) => bail!("not finished after {} s", limit.as_secs()),
    }
}

/// Waits for SIGTERM or SIGINT.
pub(crate) async fn stop_signal() {
    Signals::unless_ignored(&[SignalKind::terminate(), SignalKind::interrupt()]).next().await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panic_or_hang_of_a_cell_becomes_an_error() {
        let panicked = contain(Duration::MAX, async { panic!("in a cell") }).await;
        assert_eq!(panicked.unwrap_err().to_string(), "panicked");
        let hung = contain(Duration::ZERO, std::future::pending()).await;
        assert_eq!(hung.unwrap_err().to_string(), "not finished after 0 s");
    }
}

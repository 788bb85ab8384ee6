//! The host's part: creates and removes the containers, and saves the output of a run.

mod capture;
mod compose;

use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, ensure};
use tokio::signal::unix::SignalKind;
use twinkeep_sysmem::signal::Signals;

use self::capture::Capture;
pub(crate) use self::compose::Compose;
use crate::history::{self, Event, Recorder};
use crate::report;

/// The duration, seed and report directory of a run.
#[derive(Debug, clap::Args)]
pub(crate) struct Chaos {
    /// How long to inject faults, such as 3m or 1h.
    #[arg(long, value_parser = humantime::parse_duration, default_value = "3m")]
    time: Duration,
    /// The seed of the schedule. Default: a random seed.
    #[arg(long)]
    seed: Option<u64>,
    /// Run only these scenarios, in addition to zone losses: names of files in chaos/scenarios,
    /// separated by commas.
    #[arg(long)]
    only: Option<String>,
    /// The directory in which the run creates its own subdirectory.
    #[arg(long, default_value = "reports")]
    out: PathBuf,
}

/// Starts the testbed for manual use.
pub(crate) fn up() -> anyhow::Result<()> {
    let mut compose = Compose::manual_testbed();
    if !compose.is_up() {
        compose.up(0)?;
    }
    // The testbed is up even if a fault makes the status fail.
    let _ = compose.forward(["cli", "cluster", "status"].map(String::from))?;
    let own = std::env::current_exe()?;
    println!(
        "\nThe testbed is up. Try:\n\n  export PATH={}:$PATH\n  twinkeep testbed kill zone a\n  \
         twinkeep testbed cli cluster status\n  twinkeep testbed heal\n\n`twinkeep testbed help` \
         lists every fault; `make testbed-down` removes it all.",
        own.parent().context("a program has a parent directory")?.display()
    );
    Ok(())
}

/// Removes the testbed for manual use.
pub(crate) fn down() -> anyhow::Result<()> {
    let compose = Compose::manual_testbed();
    let was_up = compose.is_up();
    compose.down()?;
    println!(
        "{}",
        if was_up { "The testbed is removed, with its keys." } else { "No testbed was up." }
    );
    Ok(())
}

impl Chaos {
    pub(crate) fn run(self) -> anyhow::Result<ExitCode> {
        if let Some(names) = &self.only {
            crate::scenarios::named(names)?;
        }
        let drawn = RandomState::new().hash_one(0);
        let seed = self.seed.unwrap_or(drawn % 1_000_000);
        // An earlier run with this seed may hold the only evidence of a defect.
        let mut names = (2..).map(|number| format!("chaos-{seed}-{number}"));
        let mut folder = self.out.join(format!("chaos-{seed}"));
        while folder.exists() {
            folder.set_file_name(names.next().unwrap_or_default());
        }
        fs::create_dir_all(&folder)
            .with_context(|| format!("cannot create {}", folder.display()))?;
        let name = format!("twinkeep-chaos-{:08x}", drawn >> 32);
        eprintln!(
            "testbed: if this process is killed, clean up with `TWINKEEP_TESTBED={name} make \
             testbed-down`"
        );
        let mut compose = Compose::named(name);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let lived = runtime.block_on(self.run_in_new_testbed(&mut compose, seed, &folder));
        let removed = compose.down();
        lived.and(removed).with_context(|| {
            format!("seed {seed}; the partial output is in {}", folder.display())
        })?;
        let verdict = report::check_history(&folder.join(history::FILE))?;
        fs::copy(folder.join("chaos.json"), self.out.join("chaos.json"))?;
        Ok(verdict)
    }

    /// Runs in a new testbed, and fetches the history and logs, even if the run fails or is
    /// interrupted.
    async fn run_in_new_testbed(
        &self,
        compose: &mut Compose,
        seed: u64,
        folder: &Path,
    ) -> anyhow::Result<()> {
        // From here on a signal ends only the run, because this process still has to remove the
        // containers.
        let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
        let mut signals = Signals::unless_ignored(&kinds);
        let plan = compose.up(std::process::id().to_le_bytes()[0])?;
        let capture = Capture::start(plan)?;
        let mut arguments = ["inside", "run"].map(String::from).to_vec();
        arguments.extend([seed.to_string(), self.time.as_secs().to_string()]);
        arguments.extend(self.only.clone());
        let mut run =
            tokio::process::Command::from(compose.in_client_container(arguments)).spawn()?;
        let has_ended = tokio::select! {
            status = run.wait() => status?.success(),
            _ = signals.next() => false,
        };
        let captured = capture.end();
        compose.fetch("logs", folder)?;
        compose.fetch(history::FILE, folder)?;
        Recorder::append(&folder.join(history::FILE))?.add(&Event::Captured(captured?));
        ensure!(
            has_ended,
            "the run did not finish; `twinkeep testbed judge` checks the partial history"
        );
        Ok(())
    }
}

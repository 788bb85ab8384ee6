//! Runs many seeds on all processors and reports the results.
//!
//! Consecutive seeds go to one process, which may initialize one cluster for all of them. Each seed
//! then runs in a fork of that process.

use std::io::{BufRead, BufReader, Write, stdout};
use std::ops::Range;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{available_parallelism, scope};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use twinkeep_testkit::tier;

use crate::system::in_fork;
use crate::tally::Tally;

/// How often progress is printed.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// Set in a worker process that runs a range of seeds for its parent.
const PART: &str = "TWINKEEP_SIM_PART";
/// Longest violation message that is printed; rerun the seed for the rest.
const REASON_LEN_MAX: usize = 1_000;

/// A program that simulates clusters.
pub struct Simulation {
    /// Its `make` target, and the name of its report.
    pub name: &'static str,
    /// The default number of seeds.
    pub seeds: u64,
    /// The same in the full test tier.
    pub seeds_full: u64,
    /// How many seeds share a process: those with the same quotient. The first of them runs twice.
    pub seeds_per_process: u64,
    /// The default log filter.
    pub log: &'static str,
}

/// How a simulation program was invoked.
pub enum Invocation {
    /// To print the event log of one seed, with a log filter: [`SeedResult::show`].
    One(u64, String),
    /// As a worker, to run seeds that share a process: [`Simulation::check_seed`].
    Some(Range<u64>),
    /// To run seeds on all processors: [`Simulation::run`].
    Many(Range<u64>),
}

/// The result of one seed.
pub struct SeedResult {
    /// The event log.
    pub event_log: String,
    /// The invariant that was violated, if any.
    pub violation: Option<String>,
    /// Faults that began.
    pub faults: u64,
    /// Calls that completed.
    pub calls: u64,
}

impl SeedResult {
    /// Prints the result, and fails if an invariant was violated.
    pub fn show(self) -> ExitCode {
        print!("{}", self.event_log);
        let Some(violation) = self.violation else { return ExitCode::SUCCESS };
        println!("BROKEN: {violation}");
        ExitCode::FAILURE
    }
}

impl Simulation {
    /// Reads the environment, since the command line is shared by all tests. `SEED` runs one seed
    /// and prints its event log; otherwise `SEEDS` seeds run, starting at `FIRST`.
    #[must_use]
    pub fn invocation(&self) -> Invocation {
        let number = |name: &str| {
            let text = std::env::var(name).ok().filter(|text| !text.is_empty())?;
            Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is no number")))
        };
        let first = number("FIRST").unwrap_or(0);
        let seeds =
            first..first + number("SEEDS").unwrap_or(tier::sized(self.seeds, self.seeds_full));
        match (number("SEED"), std::env::var_os(PART)) {
            (Some(seed), _) => {
                Invocation::One(seed, std::env::var("LOG").unwrap_or(self.log.to_owned()))
            }
            (None, Some(_)) => Invocation::Some(seeds),
            (None, None) => Invocation::Many(seeds),
        }
    }

    /// Returns whether the environment selects no seeds.
    #[must_use]
    pub fn has_default_seeds(&self) -> bool {
        ["SEED", "SEEDS", "FIRST"]
            .iter()
            .all(|name| std::env::var_os(name).is_none_or(|value| value.is_empty()))
    }

    /// Runs a seed and prints one line: seed, faults, calls, and the violation, if any. The first
    /// of the seeds that share a process runs twice and must produce the same event log. Returns
    /// `false` when stdout is closed.
    pub fn check_seed(&self, seed: u64, mut run_seed: impl FnMut() -> SeedResult) -> bool {
        let mut run_seed = || {
            in_fork(|| {
                let SeedResult { event_log, violation, faults, calls } = run_seed();
                let digest = crc32c::crc32c(event_log.as_bytes());
                let violation =
                    violation.map_or(String::new(), |violation| format!(" {violation}"));
                let violation: String = violation.chars().take(REASON_LEN_MAX).collect();
                format!("{digest:08x} {faults} {calls}{}", violation.replace('\n', " "))
            })
        };
        let first = run_seed();
        let is_same = !seed.is_multiple_of(self.seeds_per_process) || run_seed() == first;
        let summary = match first.as_deref().and_then(|line| line.split_once(' ')) {
            Some((_digest, summary)) if is_same => summary,
            Some(_) => "0 0 it gives another history the second time",
            None => "0 0 it ended in the middle, or took too long",
        };
        writeln!(stdout(), "{seed} {summary}").is_ok()
    }

    /// Runs seeds on all processors. If `UNTIL` is set, stops at the first violation that contains
    /// its text. If `REPORTS` is set, writes a report into that folder.
    pub fn run(&self, seeds: Range<u64>) -> ExitCode {
        let until = std::env::var("UNTIL").ok().filter(|words| !words.is_empty());
        let (began, count) = (Instant::now(), seeds.end - seeds.start);
        let (tally, last_progress) = (Mutex::new(Tally::default()), Mutex::new(began));
        let is_found = AtomicBool::new(false);
        self.spread(&seeds, &|line| {
            let (mut tally, mut last_progress) = (tally.lock(), last_progress.lock());
            let violation = self.add(&mut tally, line);
            if last_progress.elapsed() >= PROGRESS_INTERVAL {
                *last_progress = Instant::now();
                let rate = tally.rate(began.elapsed());
                println!("{} of {count} seeds, {rate} a minute", tally.seeds);
            }
            if violation.zip(until.as_deref()).is_some_and(|(why, words)| why.contains(words)) {
                is_found.store(true, Ordering::Relaxed);
            }
            !is_found.load(Ordering::Relaxed)
        });
        let (tally, took) = (tally.into_inner(), began.elapsed());
        let Tally { seeds: done, faults, calls, violations } = tally;
        println!(
            "{done} seeds from {} on, {} a minute, {faults} faults, {calls} calls, {violations} \
             broke a rule",
            seeds.start,
            tally.rate(took)
        );
        if let Some(folder) = std::env::var_os("REPORTS") {
            tally.report(self.name, count, took, Path::new(&folder));
        }
        if violations == 0 && done == count { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }

    /// Keeps a worker process busy on each processor, until the seeds are used up or `on_line`
    /// returns `false`.
    fn spread(&self, seeds: &Range<u64>, on_line: &(dyn Fn(&str) -> bool + Sync)) {
        let end_of_part = |first: u64| {
            ((first / self.seeds_per_process + 1) * self.seeds_per_process).min(seeds.end)
        };
        let next = AtomicU64::new(seeds.start);
        let take = |first| (first < seeds.end).then(|| end_of_part(first));
        let work = || {
            while let Ok(first) = next.try_update(Ordering::Relaxed, Ordering::Relaxed, take) {
                if !run_part(first..end_of_part(first), on_line) {
                    return;
                }
            }
        };
        scope(|threads| {
            for _ in 0..available_parallelism().map_or(1, usize::from) {
                threads.spawn(work);
            }
        });
    }

    /// Counts a line that [`Self::check_seed`] has printed. Prints and returns its violation, if
    /// any.
    fn add<'l>(&self, tally: &mut Tally, line: &'l str) -> Option<&'l str> {
        let mut words = line.splitn(4, ' ');
        let mut number = || {
            words.next().and_then(|word| word.parse::<u64>().ok()).expect("this program printed it")
        };
        let (seed, faults, calls) = (number(), number(), number());
        tally.seeds += 1;
        tally.faults += faults;
        tally.calls += calls;
        let why = words.next()?;
        println!("seed {seed}: {why}\n  again: make {} SEED={seed}", self.name);
        tally.violations += 1;
        Some(why)
    }
}

/// Runs some seeds in a worker process. Returns `false` if `on_line` asked to stop.
fn run_part(seeds: Range<u64>, on_line: &dyn Fn(&str) -> bool) -> bool {
    let program = std::env::current_exe().expect("this program has a path");
    let mut part = Command::new(program)
        .env(PART, "1")
        .env("FIRST", seeds.start.to_string())
        .env("SEEDS", (seeds.end - seeds.start).to_string())
        .stdout(Stdio::piped())
        .spawn()
        .expect("this program can run again");
    let output = BufReader::new(part.stdout.take().expect("it was asked for"));
    let is_enough = output.lines().map_while(Result::ok).any(|line| !on_line(&line));
    let ended = part.wait().expect("it was started");
    if !ended.success() {
        println!("the seeds from {} on could not be set up: {ended}", seeds.start);
    }
    !is_enough
}

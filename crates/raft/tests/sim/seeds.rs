//! Runs many seeds on all processors, and tells how it went.
//!
//! [`TOGETHER`] seeds share a cluster that has begun: a process begins it, and each seed goes on in a copy of that process.

use std::io::{BufRead, BufReader, Write, stdout};
use std::ops::Range;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{available_parallelism, scope};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::system::in_copy;
use crate::tally::Tally;
use crate::{Begun, Told};

/// Seeds that share a beginning: those with the same quotient.
pub(crate) const TOGETHER: u64 = 50;
/// What is written down of a run by default.
pub(crate) const LOG: &str = "info,openraft=warn";
/// How often it is told how far it is.
const TELL_INTERVAL: Duration = Duration::from_secs(10);
/// Longest part of a reason that is told; the seed tells the rest.
const REASON_LEN_MAX: usize = 1_000;

/// What this program was asked for.
pub(crate) enum Asked {
    /// To tell the history of a seed.
    One { seed: u64, log: String },
    /// To run seeds with one beginning, for the process that was asked for many.
    Some { seeds: Range<u64> },
    /// To run seeds on all processors: all of them, or until one breaks a rule.
    Many { seeds: Range<u64>, is_over_when_broken: bool },
}

impl Asked {
    /// Reads the environment, since arguments are those of all tests: `SEED` for one, whose history is printed, else
    /// `SEEDS` from `FIRST` on, with
    /// `UNTIL=broken` no more than it takes to break a rule.
    pub(crate) fn read() -> Self {
        let number = |name: &str| {
            let text = std::env::var(name).ok().filter(|text| !text.is_empty())?;
            Some(text.parse().unwrap_or_else(|_| panic!("{name}={text} is no number")))
        };
        let first = number("FIRST").unwrap_or(0);
        let seeds = first..first + number("SEEDS").unwrap_or(300);
        match (number("SEED"), std::env::var_os(PART)) {
            (Some(seed), _) => {
                Self::One { seed, log: std::env::var("LOG").unwrap_or(LOG.to_owned()) }
            }
            (None, Some(_)) => Self::Some { seeds },
            (None, None) => {
                let until = std::env::var("UNTIL").unwrap_or_default();
                assert!(["", "broken"].contains(&until.as_str()), "UNTIL={until} is not `broken`");
                Self::Many { seeds, is_over_when_broken: !until.is_empty() }
            }
        }
    }
}

/// Set for a process that runs seeds with one beginning.
const PART: &str = "TWINKEEP_SIM_PART";

/// Runs a seed and prints a line with what became of it: seed, faults, calls, and the rule that it broke, if any. The first of
/// those that share a beginning runs twice: it has to give the same history. Returns `false` when nobody listens.
pub(crate) fn look(begun: &mut Begun, seed: u64) -> bool {
    let mut live = || {
        in_copy(|| {
            let Told { diary, broken, faults, calls } = begun.live(seed);
            let digest = crc32c::crc32c(diary.as_bytes());
            let broken = broken.map_or(String::new(), |broken| format!(" {broken}"));
            let broken: String = broken.chars().take(REASON_LEN_MAX).collect();
            format!("{digest:08x} {faults} {calls}{}", broken.replace('\n', " "))
        })
    };
    let first = live();
    let is_same = !seed.is_multiple_of(TOGETHER) || live() == first;
    let told = match first.as_deref().and_then(|told| told.split_once(' ')) {
        Some((_digest, told)) if is_same => told,
        Some(_) => "0 0 it gives another history the second time",
        None => "0 0 it ended in the middle, or took too long",
    };
    writeln!(stdout(), "{seed} {told}").is_ok()
}

/// Runs seeds on all processors, and stops at the first that breaks a rule if that is all that is asked for. Writes a report
/// into the folder that `REPORTS` names, if it names one.
pub(crate) fn run(seeds: Range<u64>, is_over_when_broken: bool) -> ExitCode {
    let began = Instant::now();
    let count = seeds.end - seeds.start;
    let next = AtomicU64::new(seeds.start);
    let (tally, told) = (Mutex::new(Tally::default()), Mutex::new(began));
    let hear = |line: &str| {
        let mut tally = tally.lock();
        add(&mut tally, line);
        let mut told = told.lock();
        if told.elapsed() >= TELL_INTERVAL {
            *told = Instant::now();
            println!("{} of {count} seeds, {} a minute", tally.seeds, tally.rate(began.elapsed()));
        }
        !is_over_when_broken || tally.violations == 0
    };
    scope(|threads| {
        for _ in 0..available_parallelism().map_or(1, usize::from) {
            threads.spawn(|| {
                loop {
                    // The next ones with one beginning.
                    let part = next.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |first| {
                        (first < seeds.end).then(|| end_of_part(first).min(seeds.end))
                    });
                    let Ok(first) = part else { return };
                    if !run_part(first..end_of_part(first).min(seeds.end), &hear) {
                        return;
                    }
                }
            });
        }
    });
    let (tally, took) = (tally.into_inner(), began.elapsed());
    let Tally { seeds: done, faults, calls, violations } = tally;
    println!(
        "{done} seeds from {} on, {} a minute, {faults} faults, {calls} calls, {violations} broke a rule",
        seeds.start,
        tally.rate(took)
    );
    if let Some(folder) = std::env::var_os("REPORTS") {
        tally.report(count, took, Path::new(&folder));
    }
    if violations == 0 && done == count { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Counts a line that [`look`] has printed, and tells of a rule that was broken.
fn add(tally: &mut Tally, line: &str) {
    let mut words = line.splitn(4, ' ');
    let mut number =
        || words.next().and_then(|word| word.parse::<u64>().ok()).expect("this program printed it");
    let (seed, faults, calls) = (number(), number(), number());
    tally.seeds += 1;
    tally.faults += faults;
    tally.calls += calls;
    if let Some(why) = words.next() {
        println!("seed {seed}: {why}\n  again: make sim SEED={seed}");
        tally.violations += 1;
    }
}

fn end_of_part(first: u64) -> u64 {
    (first / TOGETHER + 1) * TOGETHER
}

/// Has another process run seeds with one beginning, until enough was heard; `false` then.
fn run_part(seeds: Range<u64>, hear: &dyn Fn(&str) -> bool) -> bool {
    let program = std::env::current_exe().expect("this program has a path");
    let mut part = Command::new(program)
        .env(PART, "1")
        .env("FIRST", seeds.start.to_string())
        .env("SEEDS", (seeds.end - seeds.start).to_string())
        .stdout(Stdio::piped())
        .spawn()
        .expect("this program can run again");
    let said = BufReader::new(part.stdout.take().expect("it was asked for"));
    let is_enough = said.lines().map_while(Result::ok).any(|line| !hear(&line));
    let ended = part.wait().expect("it was started");
    if !ended.success() {
        println!("the seeds from {} on have no beginning: {ended}", seeds.start);
    }
    !is_enough
}

//! Measures subjects in short alternating slices, so that drift affects all of them alike.

use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use rustix::process::Pid;
use tokio::time::sleep;

use crate::bench::{Bench, Effort};
use crate::load::sample::{Sample, count, mean};
use crate::load::tally::Tally;
use crate::load::window::{Timing, Window, deferred_time};
use crate::profile::Profile;
use crate::series::Series;
use crate::servers::bare::Bare;
use crate::subject::{OnServerCore, Subject};
use crate::system::noise::TRIES;

/// What a comparison found for one subject.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Measured {
    /// Responses per second.
    pub(crate) rate: Series,
    /// The server's processor time per call, in microseconds.
    pub(crate) server_us: Series,
}

/// The slices of one subject in one round, without the server's deferred work.
#[derive(Default)]
struct Round {
    responses: f64,
    seconds: f64,
    server_s: f64,
}

/// A server's deferred work during a comparison. It comes in bursts that a median would omit, and
/// partly between the server's slices, so every call is charged an equal share.
struct Deferred {
    before: Duration,
    calls: u64,
}

impl Bench {
    /// Measures subjects in alternating slices, and prints each one's median slice.
    pub(crate) async fn compare<const N: usize>(
        &self,
        title: &str,
        effort: Effort,
        subjects: [&Subject; N],
    ) -> anyhow::Result<[Measured; N]> {
        Ok(self.compare_with(title, effort, subjects, []).await?.0)
    }

    /// As [`Self::compare`], with slices of library functions in between. Also returns their rates.
    pub(crate) async fn compare_with<const N: usize, const M: usize>(
        &self,
        title: &str,
        effort: Effort,
        subjects: [&Subject; N],
        functions: [Bare; M],
    ) -> anyhow::Result<([Measured; N], [Series; M])> {
        let (mut subjects, mut deferred) = (subjects.map(Subject::clone), HashMap::new());
        let (slices, timing) = self.slices(effort);
        let mut samples = [(); N].map(|()| Vec::new());
        let mut rounds = Vec::new();
        for _ in 0..self.rounds(effort) {
            let (mut sums, mut rates) =
                ([(); N].map(|()| Round::default()), [(); M].map(|()| vec![]));
            for _ in 0..slices {
                for ((subject, sum), samples) in
                    subjects.iter_mut().zip(&mut sums).zip(&mut samples)
                {
                    samples.push(self.slice(subject, timing, sum, &mut deferred).await?);
                }
                for (function, rates) in functions.iter().zip(&mut rates) {
                    rates.push(function.rate(timing.measure)?);
                }
            }
            rounds.push((sums, rates.map(|rates| mean(&rates))));
        }
        let shares = subjects.each_ref().map(|subject| {
            let Deferred { before, calls } = deferred[&subject.server.process];
            let used = deferred_time(subject.server.process).saturating_sub(before);
            used.as_secs_f64() / count(calls)
        });
        for (subject, samples) in subjects.iter().zip(&samples) {
            println!("{title:28} {:14} {}", subject.server.name, Sample::median(samples));
            if let Some(folder) = self.profiles() {
                self.profile(subject, folder, title).await?;
            }
        }
        let per_call = |at: usize, seconds: fn(&Round) -> f64| {
            let rounds = rounds.iter().map(move |(sums, _)| &sums[at]);
            rounds.map(move |round| seconds(round) / round.responses + shares[at])
        };
        let measured = std::array::from_fn(|at| Measured {
            rate: per_call(at, |round| round.seconds).map(f64::recip).collect(),
            server_us: per_call(at, |round| round.server_s).map(|seconds| 1e6 * seconds).collect(),
        });
        Ok((
            measured,
            std::array::from_fn(|at| rounds.iter().map(|(_, rates)| rates[at]).collect()),
        ))
    }

    /// Measures one slice, and adds it to its round.
    async fn slice(
        &self,
        subject: &mut Subject,
        timing: Timing,
        sum: &mut Round,
        deferred: &mut HashMap<Pid, Deferred>,
    ) -> anyhow::Result<Sample> {
        let process = subject.server.process;
        let deferred = deferred
            .entry(process)
            .or_insert_with(|| Deferred { before: deferred_time(process), calls: 0 });
        let sample = once(&OnServerCore::set(self, subject)?, subject, timing).await?;
        deferred.calls += sample.all_responses;
        let responses = count(sample.responses);
        sum.responses += responses;
        sum.seconds += sample.seconds - sample.deferred_s;
        sum.server_s += responses * sample.server_us / 1e6 - sample.deferred_s;
        // The next slice continues with the requests that this one did not reach.
        let frames = &mut subject.call.frames;
        let sent = sample.responses as usize % frames.len();
        frames.rotate_left(sent);
        Ok(sample)
    }

    /// Measures a subject. A noisy measurement is repeated; if all are noisy, the least noisy
    /// counts.
    pub(crate) async fn measure(
        &self,
        subject: &Subject,
        effort: Effort,
    ) -> anyhow::Result<Sample> {
        let stage = OnServerCore::set(self, subject)?;
        let mut best: Option<Sample> = None;
        for _ in 0..if self.is_quick() { 1 } else { TRIES } {
            let sample = once(&stage, subject, self.timing(effort)).await?;
            if sample.noise.is_acceptable() {
                return Ok(sample);
            }
            let is_better = |best: &Sample| sample.noise.severity() < best.noise.severity();
            if best.as_ref().is_none_or(is_better) {
                best = Some(sample);
            }
        }
        best.context("nothing was measured")
    }

    /// Keeps a subject under load while perf looks.
    pub(crate) async fn profile(
        &self,
        subject: &Subject,
        folder: &Path,
        title: &str,
    ) -> anyhow::Result<()> {
        let _stage = OnServerCore::set(self, subject)?;
        let connections = subject.open().await?;
        let window = Window::new();
        let tally = Tally::new(&window);
        let what = format!("{} {title}", subject.server.name);
        let mut profile = Profile::start(subject.server.process, folder, &what)?;
        let until_done = async {
            while profile.is_running()? {
                sleep(Duration::from_millis(50)).await;
            }
            window.end();
            anyhow::Ok(())
        };
        tokio::try_join!(until_done, subject.drive(connections, &tally))?;
        println!("{:28} profile in {}", "", profile.finish()?.display());
        Ok(())
    }
}

async fn once(stage: &OnServerCore, subject: &Subject, timing: Timing) -> anyhow::Result<Sample> {
    let connections = subject.open().await?;
    let window = Window::new();
    let tally = Tally::new(&window);
    let (passed, ()) =
        tokio::try_join!(stage.run(&window, timing), subject.drive(connections, &tally),)?;
    if let Some(refusal) = tally.first_refusal() {
        bail!("{} refused {}: {refusal}", subject.server.name, subject.call.method);
    }
    Ok(Sample::of(&tally, &passed))
}

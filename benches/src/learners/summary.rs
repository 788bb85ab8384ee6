//! What all samples together say: the figures of the report.
//!
//! How fast a node is differs between moments of one machine, by a quarter and more where others
//! use it too. What nodes answer is therefore taken in terms of what the voters that follow answer
//! in the same seconds: learners cost them next to nothing. What they cost the leader shows. Ratios
//! are taken within a round, whose samples follow each other, or, for writes, within a sample, and
//! their median counts; a rate is the median of all samples with as many learners.

use twinkeep_report::{Report, Target};

use super::plan::LEARNERS;
use super::records::{Control, Outcome, Part, Quiet, Record, Sample, Served, Writes};
use crate::ledger::Ledger;
use crate::load::sample::{count, mean, median, median_interval, quartiles};

/// Nodes that serve without learners.
const SERVING: f64 = 4.0;
/// What a learner adds, to a quarter of what four nodes give without learners.
const ADDED_MIN: f64 = 0.9;
/// How far the whole may be from as many times more as there are nodes, in percent.
const NONLINEARITY_MAX: f64 = 10.0;
/// Control writes a second with learners, to without.
const WRITES_MIN: f64 = 0.9;
/// The median of the time that one takes, to without.
const WRITE_TIME_MAX: f64 = 1.1;
/// How far from 1 these ratios may be in clusters without learners, in percent: half of what is
/// looked for.
const BIAS_MAX: f64 = 5.0;

/// Adds up all samples.
pub(super) fn report(ledger: &Ledger<Record>) -> Report {
    let samples = Samples::of(ledger.records());
    let mut report = Report::new();
    crypto(&mut report, &samples);
    leader(&mut report, &samples);
    control(&mut report, &samples);
    conditions(&mut report, &samples);
    let is_broken = |record: &&Record| matches!(record.result, Outcome::Broken(_));
    let broken = ledger.records().iter().filter(is_broken).count();
    let name = "samples that could not be taken";
    report.add(name, count(broken as u64), "samples", Target::AtMost(0.0));
    report
}

fn crypto(report: &mut Report, samples: &Samples<'_>) {
    let rate = |sample: &Sample| sample.crypto.rate(|_| true);
    for learners in LEARNERS {
        let name = format!("Encrypt 32 B with {learners} learners");
        report.add(name, samples.median(learners, rate), "/s", Target::None);
    }
    for learners in LEARNERS {
        let whole = |sample: &Sample| sample.crypto.in_followers(|_| true);
        let name = format!("Encrypt with {learners} learners, to a follower's");
        report.add(name, samples.median(learners, whole), "×", Target::None);
    }
    for learners in &LEARNERS[1..] {
        let name = format!("each of {learners} learners adds, to a node without learners");
        let added = |with: &Sample, without: &Sample| added(*learners, with, without);
        let target = Target::AtLeast(ADDED_MIN);
        report.add(&name, samples.paired(*learners, added), "×", target);
        let (lower, upper) = quartiles(samples.pairs(*learners, added));
        report.add(format!("{name}, lower quartile"), lower, "×", Target::None);
        report.add(format!("{name}, upper quartile"), upper, "×", Target::None);
        let linear = (SERVING + f64::from(*learners)) / SERVING;
        let mut away = |what: &str, target, of: fn(&Sample) -> f64| {
            let bent = samples.paired(*learners, |with, without| of(with) / of(without) / linear);
            let name = format!("Encrypt with {learners} learners, away from linear{what}");
            report.add(name, 100.0 * (bent - 1.0).abs(), "%", target);
        };
        let whole = |sample: &Sample| sample.crypto.in_followers(|_| true);
        away("", Target::AtMost(NONLINEARITY_MAX), whole);
        away(", by the clock", Target::None, |sample| sample.crypto.rate(|_| true));
    }
    for learners in LEARNERS {
        let each = |sample: &Sample| {
            let cpu_s: f64 = sample.crypto.nodes.iter().map(|node| node.cpu_s).sum();
            1e6 * cpu_s / (rate(sample) * sample.crypto.leader.seconds)
        };
        let name = format!("processor time of an Encrypt with {learners} learners");
        report.add(name, samples.median(learners, each), "us", Target::None);
    }
}

/// Returns what each learner adds, to what a node gives without learners, both by what followers
/// give meanwhile.
fn added(learners: u32, with: &Sample, without: &Sample) -> f64 {
    let (more, before) =
        (with.crypto.in_followers(|_| true), without.crypto.in_followers(|_| true));
    (more - before) / f64::from(learners) / (before / SERVING)
}

fn leader(report: &mut Report, samples: &Samples<'_>) {
    let mut each = |what: &str, unit, of: fn(&Sample) -> f64| {
        for learners in LEARNERS {
            let name = format!("{what} with {learners} learners");
            report.add(name, samples.median(learners, of), unit, Target::None);
        }
    };
    each("Encrypt at the leader, to a follower's", "×", |sample| {
        sample.crypto.in_followers(|node| sample.crypto.led(node))
    });
    each("CPU of the leader at rest", "% of a core", |sample| 100.0 * sample.idle.leader_busy());
    each("CPU of a voter at rest", "% of a core", |sample| 100.0 * sample.idle.busy(Part::Voter));
    each("CPU of the leader for a control write", "us", |sample| {
        let control = &sample.writer.with.one_by_one;
        1e6 * control.leader.leader_cpu_s / count(control.writes)
    });
    each("sent by the leader to a voter at rest", "B/s", |sample| sample.idle.sent_to(Part::Voter));
    for learners in &LEARNERS[1..] {
        let mut add = |what: &str, unit, of: fn(&Sample) -> f64| {
            let name = format!("sent by the leader to each of {learners} learners {what}");
            report.add(name, samples.median(*learners, of), unit, Target::None);
        };
        add("at rest", "B/s", |sample| sample.idle.sent_to(Part::Learner));
        add("under load", "B/s", |sample| sample.crypto.leader.sent_to(Part::Learner));
        add("for a control write", "B", |sample| {
            let control = &sample.writer.with.one_by_one;
            // What is sent at rest is sent meanwhile too.
            let busy = control.leader.sent_to(Part::Learner) - sample.idle.sent_to(Part::Learner);
            busy * control.leader.seconds / count(control.writes)
        });
    }
}

/// Takes the writes at one pace.
type AtPace = fn(&Writes) -> &Control;

fn control(report: &mut Report, samples: &Samples<'_>) {
    let paces: [(&str, AtPace); 2] = [
        ("CreateKey 20 times a second", |writes| &writes.paced),
        ("CreateKey one after the other", |writes| &writes.one_by_one),
    ];
    for (what, at) in paces {
        for learners in LEARNERS {
            let name = format!("{what} with {learners} learners");
            let p50 = samples.median(learners, |sample| at(&sample.writer.with).p50_ms);
            report.add(format!("{name}, p50"), p50, "ms", Target::None);
            let p99 = samples.median(learners, |sample| at(&sample.writer.with).p99_ms);
            report.add(format!("{name}, p99"), p99, "ms", Target::None);
        }
        let p50 = |writes: &Writes| at(writes).p50_ms;
        ratio_to_baseline(
            report,
            samples,
            &format!("{what}, p50"),
            Target::AtMost(WRITE_TIME_MAX),
            p50,
        );
    }
    let rate = |writes: &Writes| count(writes.one_by_one.writes) / writes.one_by_one.leader.seconds;
    for learners in LEARNERS {
        let name = format!("CreateKey one after the other with {learners} learners");
        let rates = samples.median(learners, |sample| rate(&sample.writer.with));
        report.add(name, rates, "/s", Target::None);
    }
    let what = "CreateKey one after the other, rate";
    ratio_to_baseline(report, samples, what, Target::AtLeast(WRITES_MIN), rate);
    for learners in LEARNERS {
        let name = format!("CPU of all nodes meanwhile with {learners} learners");
        let used = samples.median(learners, |sample| {
            let Quiet { leader_cpu_s, seconds, others, .. } = &sample.writer.with.one_by_one.leader;
            let all = leader_cpu_s + others.iter().map(|other| other.cpu_s).sum::<f64>();
            100.0 * all / seconds
        });
        report.add(name, used, "% of a core", Target::None);
    }
}

/// Adds how a figure of the writes is to that of the same clusters without their learners. Clusters
/// that never have any show whether the comparison is fair, as does the last part beside the first;
/// the interval shows how much can be told at all.
fn ratio_to_baseline(
    report: &mut Report,
    samples: &Samples<'_>,
    what: &str,
    target: Target,
    figure: impl Fn(&Writes) -> f64,
) {
    for learners in LEARNERS {
        let ratios = samples.each(learners, |sample| sample.writer.ratio_to_baseline(&figure));
        let name = format!("{what} with {learners} learners, to the same cluster without");
        let middle = median(ratios.clone());
        if learners == 0 {
            report.add(&name, middle, "×", Target::None);
            let bias = 100.0 * (middle - 1.0).abs();
            report.add(format!("{name}, away from 1"), bias, "%", Target::AtMost(BIAS_MAX));
        } else {
            report.add(&name, middle, "×", target);
        }
        let (lower, upper) = median_interval(ratios);
        report.add(format!("{name}, 95 % interval from"), lower, "×", Target::None);
        report.add(format!("{name}, 95 % interval to"), upper, "×", Target::None);
        let drift =
            samples.median(learners, |s| figure(&s.writer.after) / figure(&s.writer.before));
        let name = format!("{what} after {learners} learners have left, to before they joined");
        report.add(name, drift, "×", Target::None);
    }
}

/// Whether what was measured is what was meant.
fn conditions(report: &mut Report, samples: &Samples<'_>) {
    let all = || samples.all().flat_map(|sample| &sample.crypto.nodes);
    let refused = all().map(|node| node.refused).sum();
    report.add("batches refused", count(refused), "batches", Target::AtMost(0.0));
    let names = ["elections while nodes used up their quotas", "elections with voters unlimited"];
    for (part, name) in names.into_iter().enumerate() {
        let elections = samples.all().map(|sample| sample.elections[part]).sum();
        report.add(name, count(elections), "terms", Target::AtMost(0.0));
    }
    let lag = samples.all().map(|sample| sample.writer.with.lag_entries).max().unwrap_or(0);
    report.add(
        "behind when the writer stopped, the most of all",
        count(lag),
        "entries",
        Target::None,
    );
    let cut_short = |node: &Served| 100.0 * count(node.periods.1) / count(node.periods.0);
    let name = "periods in which a node used up its quota, the least of all";
    let least = all().map(cut_short).fold(f64::NAN, f64::min);
    report.add(name, least, "%", Target::None);
    let busy = samples.all().map(|s| 100.0 * s.crypto.load_cpu_s / s.crypto.leader.seconds);
    let most = busy.fold(f64::NAN, f64::max);
    report.add("CPU of the load generator, the most of all", most, "% of a core", Target::None);
    let taken: Vec<_> = samples.all().map(taken).collect();
    let name = "of the machine taken by others, mean";
    report.add(name, mean(&taken), "%", Target::None);
}

fn taken(sample: &Sample) -> f64 {
    let (crypto, control) = (&sample.crypto, &sample.writer.with.one_by_one);
    100.0 * f64::midpoint(crypto.steal + crypto.foreign, control.steal + control.foreign)
}

/// The samples that were taken, with round and learners.
struct Samples<'r>(Vec<(u32, u32, &'r Sample)>);

impl<'r> Samples<'r> {
    fn of(records: &'r [Record]) -> Self {
        let taken = records.iter().filter_map(|record| match &record.result {
            Outcome::Sample(sample) => Some((record.round, record.learners, sample.as_ref())),
            Outcome::Broken(_) => None,
        });
        Self(taken.collect())
    }

    fn all(&self) -> impl Iterator<Item = &'r Sample> {
        self.0.iter().map(|(_, _, sample)| *sample)
    }

    /// Returns a figure of each sample with so many learners.
    fn each(&self, learners: u32, figure: impl Fn(&Sample) -> f64) -> Vec<f64> {
        let with = self.0.iter().filter(|(_, number, _)| *number == learners);
        with.map(|(_, _, sample)| figure(sample)).collect()
    }

    /// Returns the median of that.
    fn median(&self, learners: u32, figure: impl Fn(&Sample) -> f64) -> f64 {
        median(self.each(learners, figure))
    }

    /// Returns a figure of samples with learners and without, of each round that has both.
    fn pairs(&self, learners: u32, figure: impl Fn(&Sample, &Sample) -> f64) -> Vec<f64> {
        let in_round = |round, learners| {
            let found = self.0.iter().find(|(r, l, _)| (*r, *l) == (round, learners));
            found.map(|(_, _, sample)| *sample)
        };
        let rounds = self.0.iter().filter(|(_, number, _)| *number == learners);
        let pairs = rounds.filter_map(|(round, _, with)| Some((*with, in_round(*round, 0)?)));
        pairs.map(|(with, without)| figure(with, without)).collect()
    }

    /// Returns the median of that.
    fn paired(&self, learners: u32, figure: impl Fn(&Sample, &Sample) -> f64) -> f64 {
        median(self.pairs(learners, figure))
    }
}

/// Says in a line what came of a sample.
pub(super) fn summary_line(outcome: &Outcome) -> String {
    let sample = match outcome {
        Outcome::Sample(sample) => sample,
        Outcome::Broken(error) => return format!("BROKEN: {error}"),
    };
    let Sample { crypto, idle, writer, .. } = sample.as_ref();
    let Writes { paced, one_by_one, .. } = &writer.with;
    format!(
        "{} led; Encrypt {:.0}/s, {:.2} of a follower's; CreateKey p50 {:.1} ms paced, {:.1} ms \
         one after the other ({:.2} times as long as without learners); leader {:.1} % of a core \
         and {:.0} B/s to each voter at rest; others took {:.0} %",
        crypto.leader.leader,
        crypto.rate(|_| true),
        crypto.in_followers(|_| true),
        paced.p50_ms,
        one_by_one.p50_ms,
        writer.ratio_to_baseline(|writes| writes.one_by_one.p50_ms),
        100.0 * idle.leader_busy(),
        idle.sent_to(Part::Voter),
        taken(sample),
    )
}

#[cfg(test)]
mod tests {
    use super::super::records::{Crypto, Writer};
    use super::*;

    fn quiet() -> Quiet {
        let leader = "a1".to_owned();
        Quiet { leader, seconds: 1.0, leader_cpu_s: 0.01, others: Vec::new() }
    }

    fn served(node: &str, part: Part, items: u64) -> Served {
        let node = node.to_owned();
        let (p99_ms, cpu_s, periods) = (10.0, 0.1, (100, 100));
        Served { node, part, items, refused: 0, p99_ms, cpu_s, periods }
    }

    /// A sample in which the leader answers less than the other nodes, all of which answer the
    /// same. The machine gets faster by a quarter in 5 s, and has 100 writes without learners at
    /// the moment at which they are there.
    fn record(round: u32, learners: u32, [of_leader, items]: [u64; 2], writes: u64) -> Record {
        let led = served("a1", Part::Voter, of_leader);
        let voters = ["a2", "b1", "b2"].map(|name| served(name, Part::Voter, items));
        let others =
            (0..learners).map(|number| served(&format!("l{number}"), Part::Learner, items));
        let nodes = [led].into_iter().chain(voters).chain(others).collect();
        let crypto = Crypto { leader: quiet(), nodes, load_cpu_s: 0.5, steal: 0.0, foreign: 0.0 };
        let of = |at_s: f64, writes: u64| {
            let (p50_ms, p99_ms) = (1000.0 / count(writes), 9.0);
            let control =
                Control { leader: quiet(), writes, p50_ms, p99_ms, steal: 0.0, foreign: 0.0 };
            Writes { at_s, paced: control.clone(), one_by_one: control, lag_entries: 0 }
        };
        let writer = Writer { before: of(1.0, 64), with: of(11.0, writes), after: of(16.0, 125) };
        let sample = Sample { elections: [0, 0], crypto, idle: quiet(), writer };
        let result = Outcome::Sample(Box::new(sample));
        Record { round, learners, ended_unix_ms: 0, took_s: 1.0, result }
    }

    #[test]
    fn leader_overhead_is_subtracted_and_machine_speed_is_not() {
        let records = [
            record(1, 0, [1000, 1000], 100),
            // Half as fast as the machine was before.
            record(1, 2, [500, 500], 100),
            record(1, 4, [600, 1000], 80),
            record(2, 4, [600, 1000], 80),
        ];
        let samples = Samples::of(&records);
        let share =
            |learners| samples.paired(learners, |with, without| added(learners, with, without));
        assert!((share(2) - 1.0).abs() < 1e-9, "{}", share(2));
        assert!((share(4) - 0.9).abs() < 1e-9, "{}", share(4));
        assert_eq!(samples.pairs(4, |_, _| 1.0).len(), 1, "round 2 has no sample to pair with");
    }

    /// Returns the names of the figures that some records miss.
    fn missed(records: impl IntoIterator<Item = Record>) -> Vec<String> {
        let folder = tempfile::tempdir().unwrap();
        let basis = crate::ledger::Basis {
            programs: String::new(),
            machine: String::new(),
            parameters: String::new(),
        };
        let mut ledger = Ledger::open(folder.path(), "bench-test", basis).unwrap();
        for record in records {
            ledger.add(record).unwrap();
        }
        let report = report(&ledger);
        let missed = report.figures().iter().filter(|figure| !figure.holds());
        missed.map(|figure| figure.name().to_owned()).collect()
    }

    /// A round in which so many keys are created with 0, 2 and 4 learners.
    fn round([none, two, four]: [u64; 3]) -> [Record; 3] {
        [(0, none), (2, two), (4, four)].map(|(with, writes)| record(1, with, [1000, 1000], writes))
    }

    #[test]
    fn machine_speed_drift_does_not_change_the_cost_of_learners() {
        let records = round([100, 100, 80]);
        let samples = Samples::of(&records);
        for (learners, time) in [(2, 1.0), (4, 1.25)] {
            let found =
                samples.median(learners, |s| s.writer.ratio_to_baseline(|w| w.paced.p50_ms));
            assert!((found - time).abs() < 1e-9, "{learners}: {found}");
        }
    }

    /// Clusters without learners once wrote 9 % fewer keys than themselves, and the report let that
    /// pass.
    #[test]
    fn comparison_that_is_not_fair_without_learners_is_a_miss() {
        for unfair in [91, 109] {
            let name = "CreateKey one after the other, rate with 0 learners, to the same cluster \
                        without, away from 1";
            assert!(missed(round([unfair, 100, 100])).contains(&name.to_owned()), "{unfair}");
        }
    }

    #[test]
    fn slower_writes_and_broken_samples_are_misses() {
        let result = Outcome::Broken("no".to_owned());
        let broken = Record { result, ..record(2, 4, [1, 1], 1) };
        let missed = missed(round([100, 95, 80]).into_iter().chain([broken]));
        let expected = [
            "CreateKey 20 times a second, p50 with 4 learners, to the same cluster without",
            "CreateKey one after the other, p50 with 4 learners, to the same cluster without",
            "CreateKey one after the other, rate with 4 learners, to the same cluster without",
            "samples that could not be taken",
        ];
        assert_eq!(missed, expected);
    }
}

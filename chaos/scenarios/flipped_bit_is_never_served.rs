//! Bits flip in a node's table files, write-ahead log, vote or snapshots, and the node restarts on
//! those files.
//!
//! Guarantee: the node exits before it serves a call and suggests `twinkeep heal`, which replaces
//! it. A damaged snapshot is skipped instead, and the node builds or fetches another.

use std::time::Duration;

use rand::RngExt;

use crate::machine::{MachineFault, Part, Request};
use crate::plan::Node;
use crate::run::Runner;
use crate::testbed::{self, FaultSpec};

/// Time for a node to check its files at startup.
const START_MAX: Duration = Duration::from_secs(2);

pub(super) fn run_scenario(runner: &mut Runner<'_>) -> anyhow::Result<()> {
    let (node, drawn) = (
        runner.node(),
        runner.one_of(&[Part::Sst, Part::Wal, Part::Vote, Part::Snapshot, Part::Manifest]),
    );
    runner.may_exit(node, &["`twinkeep heal`"]);
    runner.hold([FaultSpec::Machine(node, MachineFault::Killed)])?;
    let (part, files) = flip(node, drawn, runner.random.random())?;
    runner.begin(format!("{node}'s {part:?} flips in {files} files"));
    let damaged = runner.now();
    runner.release()?;
    runner.wait(Duration::MAX);
    runner.until_alone();
    let is_snapshot = matches!(part, Part::Snapshot | Part::Manifest);
    if is_snapshot {
        // The end of another fault may have just restarted the node.
        std::thread::sleep(START_MAX);
        if testbed::look(node)?.runs {
            return Ok(());
        }
    }
    // Raft reads the snapshots, and every fatal Raft error also suggests the command.
    let words = if is_snapshot { "`twinkeep heal`" } else { "damaged files: run `twinkeep heal`" };
    runner.promise(
        "a node with flipped bits exits and logs the remedy",
        runner.until_exited(node, words),
    );
    if !is_snapshot {
        runner.promise(
            "a node with flipped bits serves no call",
            runner.check_served_no_probe(node, damaged),
        );
    }
    runner.heal(node);
    Ok(())
}

/// Returns what was damaged, and in how many files.
fn flip(node: Node, part: Part, seed: u64) -> anyhow::Result<(Part, usize)> {
    let flipped: Vec<String> = testbed::ask(node, &Request::Flip(part, seed))?;
    match (part, flipped.len()) {
        // A new node has none of these files yet.
        (Part::Sst | Part::Snapshot | Part::Manifest, 0) => flip(node, Part::Wal, seed),
        (_, 0) => anyhow::bail!("{node}'s {part:?} was not found"),
        found => Ok(found),
    }
}

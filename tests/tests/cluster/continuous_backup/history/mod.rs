//! Seeded histories of writes, revocations, rotations and restores, checked against a model.
//!
//! The slow test runs `TWINKEEP_TEST_ROUNDS` seeds, starting at `TWINKEEP_TEST_SEED`.

mod model;
mod restores;
mod writes;

use anyhow::Context as _;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use twinkeep_tests::{rounds, seed};

use self::model::Model;
use self::restores::{Point, Target};
use super::incident::Incident;

const WRITES_PER_INCARNATION: usize = 12;
/// On each host, between a move and the next restore.
const WRITES_AFTER_A_MOVE: usize = 5;
const QUICK_SEED: u64 = 2;

struct History {
    incident: Incident,
    model: Model,
    rng: StdRng,
    /// The state after each write.
    points: Vec<Point>,
    /// A saved snapshot of each incarnation.
    files: Vec<Point>,
    /// The end of each stopped incarnation.
    ends: Vec<Point>,
}

impl History {
    fn run(&mut self, restores: &[Target]) -> anyhow::Result<()> {
        self.populate()?;
        for target in restores {
            let saved_before = self.rng.random_range(..WRITES_PER_INCARNATION);
            self.mark()?;
            for write in 0..WRITES_PER_INCARNATION {
                if write == saved_before {
                    self.save_file()?;
                }
                self.write(true)?;
                self.mark()?;
            }
            self.restore(*target)?;
        }
        Ok(())
    }

    fn log(&self, operation: &str) {
        println!("step {}: {operation}", self.model.step);
    }
}

async fn check_history(seed: u64, restores: &[Target]) -> anyhow::Result<()> {
    println!("seed {seed}");
    let mut history = History {
        incident: Incident::on_one_node().await?,
        model: Model::default(),
        rng: StdRng::seed_from_u64(seed),
        points: Vec::new(),
        files: Vec::new(),
        ends: Vec::new(),
    };
    history.run(restores).with_context(|| format!("seed {seed}, step {}", history.model.step))
}

#[tokio::test(flavor = "multi_thread")]
async fn two_restores_match_the_model() -> anyhow::Result<()> {
    // The operator goes back too far, and tries again.
    check_history(QUICK_SEED, &[Target::AfterWrites(0), Target::AfterWrites(7)]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_move_matches_the_model() -> anyhow::Result<()> {
    check_history(QUICK_SEED, &[Target::CancelledMove]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_restores_around_a_cancelled_move_match_the_model() -> anyhow::Result<()> {
    let mut seed = seed();
    for _ in 0..rounds(2) {
        check_history(seed, &[Target::Any, Target::CancelledMove, Target::InBucket]).await?;
        seed = seed.wrapping_add(1);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_four_restores_match_the_model() -> anyhow::Result<()> {
    let mut seed = seed();
    for _ in 0..rounds(4) {
        check_history(seed, &[Target::Any, Target::Any, Target::Any, Target::InBucket]).await?;
        seed = seed.wrapping_add(1);
    }
    Ok(())
}

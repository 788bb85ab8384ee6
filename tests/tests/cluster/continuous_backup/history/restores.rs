//! Restores a random point, and compares the cluster and the review with the model.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use super::model::{Kind, State, Step};
use super::writes::{VERSIONS, certificate_sign_in};
use super::{History, WRITES_AFTER_A_MOVE};
use crate::continuous_backup::incident::{SEVERAL_HISTORIES, UNDO_TRUST, all, check};
use crate::continuous_backup::review::Review;

/// Limits the choice of a point.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    Any,
    InBucket,
    /// In the first incarnation.
    AfterWrites(usize),
    /// The end of either host, after the old host of a move has continued.
    CancelledMove,
}

/// A state that can be restored.
#[derive(Clone)]
pub(super) struct Point {
    /// The file, or the flags that select the point in the bucket.
    arguments: String,
    step: Step,
    state: State,
}

impl History {
    fn point(&self, arguments: String) -> Point {
        Point { arguments, step: self.model.step, state: self.model.state.clone() }
    }

    /// Notes the present state, by time or by log index.
    pub(super) fn mark(&mut self) -> anyhow::Result<()> {
        let flag = if self.rng.random() {
            self.incident.until_now()?
        } else {
            format!("--until {}", self.incident.field("a1 cluster status", "applied_index")?)
        };
        self.points.push(self.point(flag));
        Ok(())
    }

    pub(super) fn save_file(&mut self) -> anyhow::Result<()> {
        let file = format!("{}.snapshot", self.model.step);
        self.incident.run(&format!("a1 backup save {file}"))?;
        self.files.push(self.point(file));
        Ok(())
    }

    fn stop(&mut self) -> anyhow::Result<Point> {
        let end = self.point(format!("--name {}", self.incident.stop()?.snapshot));
        self.ends.push(end.clone());
        self.model.ends.push(end.state.clone());
        Ok(end)
    }

    /// Rotates nothing, because both hosts share the callers' files and the passphrase.
    fn write_after_a_move(&mut self) -> anyhow::Result<()> {
        (0..WRITES_AFTER_A_MOVE).try_for_each(|_| self.write(false).and_then(|()| self.mark()))
    }

    /// Moves to a new host, and then continues on the old one, which stopped at `old`.
    fn cancel_move(&mut self, old: Point) -> anyhow::Result<()> {
        let position = self.ends.len() - 1;
        self.incident.keep_old_host()?;
        self.restore_point(self.point(String::new()), false)?;
        self.write_after_a_move()?;
        let abandoned = self.stop()?;

        self.log("continue on the old host");
        self.incident.start_old_host()?;
        self.model.state = old.state;
        self.write_after_a_move()?;
        self.incident.flush_old_host()?;
        self.incident.cluster.kill(self.incident.cluster.nodes())?;
        let continued = self.point(old.arguments);
        self.ends[position] = continued.clone();
        self.model.ends[position] = continued.state.clone();
        // Again, because the abandoned host has compared only the earlier end.
        self.model.ends.push(continued.state.clone());

        let ran = self.incident.cluster.shell(&self.incident.restore_script(""))?;
        ensure!(ran.code == 1, "a restore without a flag lost one host's writes: {ran:?}");
        let both = [abandoned, continued];
        let is_shown = |end: &Point| ran.err.contains(&end.arguments);
        ensure!(ran.err.contains(SEVERAL_HISTORIES) && both.iter().all(is_shown), "{ran:?}");
        let chosen = both.choose(&mut self.rng).context("no point")?.clone();
        self.restore_point(chosen, false)
    }

    pub(super) fn restore(&mut self, target: Target) -> anyhow::Result<()> {
        let end = self.stop()?;
        if target == Target::CancelledMove {
            return self.cancel_move(end);
        }
        let is_file = target == Target::Any && self.rng.random_ratio(1, 3);
        let newest = [self.point(String::new())];
        let points: &[Point] = match (target, self.rng.random_range(0..8)) {
            (Target::AfterWrites(count), _) => &self.points[count..=count],
            _ if is_file => &self.files,
            (_, 0) => &newest,
            (_, 1) => &self.ends,
            _ => &self.points,
        };
        let point = points.choose(&mut self.rng).context("no point")?.clone();
        self.restore_point(point, is_file)
    }

    fn restore_point(&mut self, point: Point, is_file: bool) -> anyhow::Result<()> {
        let Point { arguments, step, state } = point;
        let undoes_trust = !state.has_trust_of(&self.model.state);
        self.incident.run(&format!("cp callers-{}/*.{{pem,key}} callers", state.ca))?;
        self.model.state = state;
        self.model.step += 1;
        self.log(&format!(
            "restore step {step} as incarnation {}: {arguments}",
            self.incident.incarnation + 1
        ));
        if is_file {
            return self.restore_file(&arguments);
        }
        let review = self.restore_bucket(&arguments, undoes_trust)?;
        self.incident.resume()?;
        self.check_restored(&review)
    }

    fn restore_file(&mut self, file: &str) -> anyhow::Result<()> {
        self.incident.restore_file(file)?;
        self.incident.resume()?;
        let working = self.working()?;
        all(self.model.resources.iter().map(|(id, resource)| {
            let is_same = working.contains(id) == self.model.state.accepts(*id, resource);
            check(is_same, &format!("{} is not as in the file", resource.subject()))
        }))
    }

    /// The restore must refuse to undo the newest incarnation's rotations without the flag, and may
    /// refuse for those of any compared incarnation, or for a root key that was ever replaced.
    fn restore_bucket(&self, flags: &str, undoes_trust: bool) -> anyhow::Result<Review> {
        let ran = self.incident.cluster.shell(&self.incident.restore_script(flags))?;
        if ran.code == 0 {
            ensure!(!undoes_trust, "a rotation was undone without {UNDO_TRUST}: {ran:?}");
            return self.incident.review();
        }
        let is_expected = self.model.has_trust_changes() || self.model.has_replaced_root();
        ensure!(is_expected && ran.err.contains(UNDO_TRUST), "{ran:?}");
        self.incident.restore(&format!("{flags} {UNDO_TRUST}"))
    }

    fn check_restored(&mut self, review: &Review) -> anyhow::Result<()> {
        let (model, working) = (&self.model, self.working()?);
        let resources = model.resources.keys().map(|id| {
            all([
                model.check_use(*id, working.contains(id), review),
                model.check_listed(*id, review),
            ])
            .with_context(|| format!("created in step {id}"))
        });
        // `Incident::flush` changes this key.
        let first_key = format!("key {}", self.incident.cluster.first_key()?);
        let lines = review.lines().filter(|line| line.subject != first_key);
        all(resources.chain(lines.map(|line| model.check_line(line))))?;
        self.model.carry_over(&working);
        Ok(())
    }

    /// Tries every resource of every incarnation. AccessKeys and client keys are only looked up.
    fn working(&self) -> anyhow::Result<BTreeSet<Step>> {
        let incident = &self.incident;
        let listed = incident.run(
            "a1 access list-access-keys --output json |
                 jq -r '.access_keys[] | select(.revoked == null) | .access_key_id'
             a1 access-point list-client-keys",
        )?;
        let mut working = BTreeSet::new();
        for (id, resource) in &self.model.resources {
            let works = match resource.kind {
                Kind::Key => incident.encrypts(&resource.name)?,
                Kind::Secret => self.has_secret(*id, &resource.name)?,
                Kind::Caller => true,
                Kind::Token | Kind::JwtIssuer => incident.signs_in(&format!("r{id}"))?,
                Kind::Certificate => incident.is_accepted(&certificate_sign_in(*id), 3)?,
                Kind::AccessKey | Kind::ClientKey => listed.contains(&resource.name),
            };
            working.extend(works.then_some(*id));
        }
        Ok(working)
    }

    /// Fails if the secret has another value than at the point.
    fn has_secret(&self, id: Step, name: &str) -> anyhow::Result<bool> {
        let get = format!("a1 secret get {name}");
        let Some(record) = self.model.state.records.get(&id) else {
            return self.incident.is_accepted(&get, 4);
        };
        let (found, expected) = (self.incident.run(&get)?, record.fields[VERSIONS].to_string());
        ensure!(found == expected, "secret {name} is {found}, not {expected}");
        Ok(true)
    }
}

//! Root rotations and operator changes, with the commands that the starter and each operator type.
//!
//! The operator NAME has the key file `NAME.age`. For a ceremony in DIR, `confirm` stores that
//! person's share and bundle in `DIR-NAME/`.

use std::fmt;

use anyhow::{Context as _, ensure};

use crate::{Cluster, Ran};

/// The operators of a development cluster.
pub const OPERATORS: [&str; 2] = ["operator-1", "operator-2"];
/// The exit code of a run that waits for people.
pub const WAITING: i32 = 7;

/// Runs bash scripts in a directory with the operators' key files.
pub trait Shell: Sync {
    /// Runs a script to its end.
    fn run_script(&self, script: &str) -> anyhow::Result<Ran>;

    /// Returns what helps to explain a failed step.
    fn logs(&self) -> String {
        String::new()
    }
}

impl Shell for Cluster {
    fn run_script(&self, script: &str) -> anyhow::Result<Ran> {
        self.shell(script)
    }

    fn logs(&self) -> String {
        self.last_messages()
    }
}

/// One ceremony. [`Ceremony::complete`] runs all of it, and the other methods one step each.
pub struct Ceremony<'a> {
    shell: &'a dyn Shell,
    dir: String,
    command: String,
    approvers: &'a [&'a str],
    confirmers: &'a [&'a str],
}

impl fmt::Debug for Ceremony<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.command)
    }
}

impl<'a> Ceremony<'a> {
    /// Describes a ceremony that the starter runs with `command`, which must name `dir`.
    #[must_use]
    pub fn new(shell: &'a dyn Shell, dir: &str, command: String) -> Self {
        Self { shell, dir: dir.to_owned(), command, approvers: &OPERATORS, confirmers: &OPERATORS }
    }

    /// Describes a root rotation by the admin of a development cluster.
    #[must_use]
    pub fn rotate_root(shell: &'a dyn Shell, dir: &str) -> Self {
        Self::new(shell, dir, format!("twinkeep --as admin cluster rotate-root {dir}"))
    }

    /// Describes an operator change by the admin of a development cluster.
    #[must_use]
    pub fn change_operators(shell: &'a dyn Shell, dir: &str, options: &str) -> Self {
        Self::new(shell, dir, format!("twinkeep --as admin operator change {dir} {options}"))
    }

    /// Adds options to every later run of the starter's command.
    #[must_use]
    pub fn with(self, options: &str) -> Self {
        Self { command: format!("{} {options}", self.command), ..self }
    }

    /// Sets who approves and who confirms. By default, both are [`OPERATORS`].
    #[must_use]
    pub fn signed_by(self, approvers: &'a [&'a str], confirmers: &'a [&'a str]) -> Self {
        Self { approvers, confirmers, ..self }
    }

    /// Returns the starter's command line.
    #[must_use]
    pub fn command(&self) -> &str {
        &self.command
    }

    /// Runs every step, and returns the output of the last run.
    pub fn complete(&self) -> anyhow::Result<Ran> {
        self.prepare()?;
        self.switch()
    }

    /// As [`Self::complete`] while a whole zone is down, which leaves the ceremony pending.
    pub fn complete_in_one_zone(&self) -> anyhow::Result<Ran> {
        self.prepare()?;
        let ran = self.exits(&self.command, WAITING)?;
        ensure!(ran.out.contains("its zone still needs the old shares"), "{ran:?}");
        Ok(ran)
    }

    /// Runs every step before the switch.
    pub fn prepare(&self) -> anyhow::Result<()> {
        self.order()?;
        self.approve()?;
        self.stage()?;
        self.confirm()
    }

    /// Run 1: writes `root.order`.
    pub fn order(&self) -> anyhow::Result<Ran> {
        self.until_written("", "root.order")
    }

    /// Has the approvers sign the order.
    pub fn approve(&self) -> anyhow::Result<()> {
        let dir = &self.dir;
        for name in self.approvers {
            let key = format!("--key {name}.age --name {name}");
            let script =
                format!("twinkeep operator approve {key} {dir}/root.order >{dir}/approvals/{name}");
            self.exits(&script, 0)?;
        }
        Ok(())
    }

    /// Run 2: stages the new root key and writes `root.handout`.
    pub fn stage(&self) -> anyhow::Result<Ran> {
        self.until_written("", "root.handout")
    }

    /// Stages another root key with the same approvals.
    pub fn restage(&self) -> anyhow::Result<Ran> {
        self.until_written("--restage", "root.handout")
    }

    /// Has the confirmers store their files, replacing those of an earlier handout, and sign.
    pub fn confirm(&self) -> anyhow::Result<()> {
        let dir = &self.dir;
        for name in self.confirmers {
            let script = format!(
                "rm -rf {dir}-{name}
                 twinkeep operator confirm --key {name}.age --name {name} --out {dir}-{name} \
                 {dir}/root.handout >{dir}/confirmations/{name}"
            );
            self.exits(&script, 0)?;
        }
        Ok(())
    }

    /// Run 3: switches, and waits until the old keys are retired.
    pub fn switch(&self) -> anyhow::Result<Ran> {
        self.exits(&self.command, 0)
    }

    /// As [`Self::switch`], after an interrupted run that may have reported the success already.
    pub fn finish(&self) -> anyhow::Result<()> {
        let ran = self.shell.run_script(&self.command)?;
        let is_complete = ran.code == 0 || (ran.code == 4 && ran.err.contains("already complete"));
        ensure!(is_complete, "`{}`: {ran:?}{}", self.command, self.shell.logs());
        Ok(())
    }

    /// Returns the label of the root key that was confirmed.
    pub fn label(&self) -> anyhow::Result<String> {
        let listed = self.exits(&format!("ls {}", self.bundle()), 0)?.out;
        let (_, label) = listed.rsplit_once("recovery-bundle-").context("there is no bundle")?;
        Ok(label.trim().to_owned())
    }

    /// Returns the new recovery bundle, as a pattern for the shell.
    #[must_use]
    pub fn bundle(&self) -> String {
        format!("{}-{}/recovery-bundle-*", self.dir, self.confirmers[0])
    }

    /// Returns the confirmers' share files, as patterns for the shell.
    #[must_use]
    pub fn shares(&self) -> Vec<String> {
        self.confirmers.iter().map(|name| format!("{}-{name}/share-*.txt", self.dir)).collect()
    }

    fn until_written(&self, options: &str, file: &str) -> anyhow::Result<Ran> {
        let ran = self.exits(&format!("{} {options}", self.command), WAITING)?;
        let written = self.exits(&format!("test -s {}/{file}", self.dir), 0);
        written.with_context(|| format!("`{}` did not write {file}: {ran:?}", self.command))?;
        Ok(ran)
    }

    fn exits(&self, script: &str, code: i32) -> anyhow::Result<Ran> {
        let ran = self.shell.run_script(script)?;
        let Ran { code: found, out, err } = &ran;
        ensure!(
            *found == code,
            "`{script}` exited with {found}, not {code}:\n{out}{err}{}",
            self.shell.logs()
        );
        ensure!(!out.contains("tkshare1") && !err.contains("tkshare1"), "`{script}` shows a share");
        Ok(ran)
    }
}

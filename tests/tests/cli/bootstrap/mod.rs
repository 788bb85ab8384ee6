//! `twinkeep cluster bootstrap`: the install guide on containers, and failures with local
//! processes.

mod allow_list;
mod approval_rule;
mod configure;
mod grow;
mod guide;
mod main_guides;
mod reconfigure;
mod renewal;
mod restore;
mod resume;
mod setup;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, ensure};
use tempfile::TempDir;
use twinkeep_keyring::recovery::Identity;
use twinkeep_tests::ceremony::Shell;
use twinkeep_tests::{Ran, program};

/// The directory in which commands are typed. Its `bin` comes first in `PATH`.
///
/// `$PUBLIC_KEY` is a key for recovery files, and commands find its private key.
struct Workstation(TempDir, String);

impl Workstation {
    fn new() -> anyhow::Result<Self> {
        let owner = Identity::generate();
        let this = Self(tempfile::tempdir()?, owner.public_key().to_string());
        fs::create_dir(this.path("bin"))?;
        fs::write(this.path("bin/owner-key"), owner.danger_to_text())?;
        Ok(this)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn script(&self, name: &str, body: &str) -> anyhow::Result<()> {
        fs::write(self.path(name), format!("#!/bin/bash\n{body}\n"))?;
        Ok(fs::set_permissions(self.path(name), fs::Permissions::from_mode(0o755))?)
    }

    /// Returns the exit code, unless the shell was killed, and all output.
    fn run(&self, commands: &str) -> anyhow::Result<(Option<i32>, String)> {
        let twinkeep = program("twinkeep")?;
        let programs = twinkeep.parent().context("no directory")?.display();
        let path = format!("{}:{programs}:{}", self.path("bin").display(), std::env::var("PATH")?);
        let output = Command::new("bash")
            .args(["-ec", &format!("exec 2>&1\n{commands}")])
            .current_dir(self.0.path())
            .env_clear()
            .env("PATH", path)
            .env("HOME", self.0.path())
            .env("PUBLIC_KEY", &self.1)
            .env("TWINKEEP_RECOVERY_KEY_FILE", self.path("bin/owner-key"))
            .output()?;
        let printed = String::from_utf8(output.stdout)?;
        ensure!(
            !printed.contains("tkshare1") && !printed.contains("PRIVATE KEY"),
            "{commands} printed a secret"
        );
        Ok((output.status.code(), printed))
    }

    fn exits(&self, commands: &str, code: i32, phrases: &[&str]) -> anyhow::Result<String> {
        let (found, printed) = self.run(commands)?;
        ensure!(
            found == Some(code) && phrases.iter().all(|phrase| printed.contains(phrase)),
            "{commands}\nexpected code {code} and {phrases:?}, got {found:?}:\n{printed}"
        );
        Ok(printed)
    }

    fn succeeds(&self, commands: &str) -> anyhow::Result<String> {
        self.exits(commands, 0, &[])
    }
}

impl Shell for Workstation {
    fn run_script(&self, script: &str) -> anyhow::Result<Ran> {
        let (code, out) = self.run(script)?;
        Ok(Ran { code: code.context("the shell was killed")?, out, err: String::new() })
    }
}

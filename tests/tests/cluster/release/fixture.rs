//! Unpacks a release's fixture, and runs this checkout's programs in it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use anyhow::{Context, ensure};
use tempfile::TempDir;
use twinkeep_tests::ceremony::Shell;
use twinkeep_tests::{Ran, faketime, in_private_network, pkcs11_module, program, tools, unix_ms};

/// The directory in which the fixture was written. Its configuration and state contain this path.
pub(super) const HOME: &str = "/tmp/twinkeep-fixture";
/// The dynamic loader expands `$LIB`.
const FAKETIME: &str = "/usr/$LIB/faketime/libfaketimeMT.so.1";

#[derive(Clone, Copy)]
pub(super) struct Release {
    pub(super) name: &'static str,
    pub(super) cluster_version: u32,
    /// The programs that its recorded scripts run.
    tools: &'static [&'static str],
}

pub(super) const V0_1: Release = Release { name: "0.1.0", cluster_version: 7, tools: &[] };
pub(super) const V0_2: Release = Release { name: "0.2.0", cluster_version: 14, tools: &[] };
pub(super) const V0_3: Release =
    Release { name: "0.3.0", cluster_version: 21, tools: &["curl", "jq"] };
pub(super) const V0_4: Release = Release {
    name: "0.4.0",
    cluster_version: 25,
    tools: &["curl", "flock", "jq", "openssl", "pkcs11-tool", "python3"],
};
pub(super) const V0_5: Release = Release { name: "0.5.0", cluster_version: 26, ..V0_4 };

/// An unpacked fixture whose programs see the date on which it was written.
pub(super) struct Fixture {
    pub(super) release: Release,
    _files: TempDir,
    clock_offset_s: i64,
}

/// A node that is killed when this is dropped.
pub(super) struct Running(pub(super) Child);

pub(super) fn path(name: &str) -> PathBuf {
    Path::new(HOME).join(name)
}

impl Fixture {
    /// Returns `None` outside the test's private namespaces, where the stored addresses and paths
    /// may be in use.
    pub(super) fn unpack(release: Release, tools: &[&str]) -> anyhow::Result<Option<Self>> {
        if faketime().is_none() {
            println!("skipped: the fixture of release {} needs libfaketime", release.name);
            return Ok(None);
        }
        if !in_private_network(&[release.tools, tools].concat())? {
            return Ok(None);
        }
        let files = tempfile::Builder::new().prefix("twinkeep-test-").tempdir()?;
        let archive =
            format!("{}/release/{}/cluster.tar.gz", env!("CARGO_MANIFEST_DIR"), release.name);
        fs::create_dir_all(HOME)?;
        ensure!(
            Command::new("mount").arg("--bind").arg(files.path()).arg(HOME).status()?.success()
        );
        // libfaketime names a semaphore after the process id, and a killed process leaves it
        // behind. A later process with that id then fails to start.
        ensure!(Command::new("mount").args(["-t", "tmpfs", "shm", "/dev/shm"]).status()?.success());
        ensure!(Command::new("tar").args(["-xzf", &archive, "-C", HOME]).status()?.success());
        let resume_at: i64 = fs::read_to_string(path("resume-at"))?.trim().parse()?;
        let clock_offset_s = resume_at - i64::try_from(unix_ms() / 1000)?;
        Ok(Some(Self { release, _files: files, clock_offset_s }))
    }

    /// Advances the clock of the programs that start from now on.
    pub(super) fn skip_days(&mut self, days: i64) {
        self.clock_offset_s += days * 86_400;
    }

    pub(super) fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(program.as_ref());
        command.current_dir(HOME).env("TWINKEEP_HOME", HOME).env("LD_PRELOAD", FAKETIME);
        command.env("FAKETIME", format!("{:+}", self.clock_offset_s));
        command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        command
    }

    /// Runs a script that must succeed, and returns its standard output.
    pub(super) fn shell(&self, script: &str) -> anyhow::Result<String> {
        let Ran { code, out, err } = self.run_script(script)?;
        ensure!(code == 0, "{script}: {out}{err}");
        Ok(out)
    }

    pub(super) fn try_twinkeep(&self, arguments: &str) -> anyhow::Result<Output> {
        Ok(self.command(program("twinkeep")?).args(arguments.split(' ')).output()?)
    }

    pub(super) fn twinkeep(&self, arguments: &str) -> anyhow::Result<String> {
        let output = self.try_twinkeep(arguments)?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "twinkeep {arguments}: {stderr}");
        Ok(String::from_utf8(output.stdout)?)
    }

    pub(super) fn start(&self, node: &str) -> anyhow::Result<Running> {
        let mut command = self.command(program("twinkeepd")?);
        command.args(["run", "--config", &format!("{node}/twinkeepd.toml")]);
        Ok(Running(command.stdin(Stdio::null()).spawn()?))
    }
}

impl Shell for Fixture {
    fn run_script(&self, script: &str) -> anyhow::Result<Ran> {
        let ours = program("twinkeep")?.with_file_name("");
        let (tools, rest) = (tools()?.join("bin"), std::env::var("PATH")?);
        let mut bash = self.command("bash");
        bash.env("PATH", format!("{}:{}:{rest}", ours.display(), tools.display()));
        bash.env("PKCS11_MODULE", pkcs11_module()?);
        let output = bash.args(["-e", "-c", script]).output()?;
        let code = output.status.code().with_context(|| format!("`{script}` was killed"))?;
        let err = String::from_utf8_lossy(&output.stderr).into_owned();
        Ok(Ran { code, out: String::from_utf8(output.stdout)?, err })
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        let _ = self.try_twinkeep("dev down");
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

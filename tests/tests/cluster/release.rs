//! Everything that a release stored opens with this code. `scripts/release-fixture` wrote the fixtures.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use serde_json::Value;
use tempfile::TempDir;
use twinkeep_tests::{program, unix_ms};

/// The directory in which the fixture was written.
const WRITTEN_IN: &str = "/tmp/twinkeep-fixture";
/// The dynamic loader expands `$LIB`.
const FAKETIME: &str = "/usr/$LIB/faketime/libfaketimeMT.so.1";
/// Longest wait for a node, or for another run of this test to release the fixture's ports.
const WAIT_MAX: Duration = Duration::from_secs(120);
const OPERATORS: &str =
    "--bundle callers/recovery-bundle --identity operator-1.age --identity operator-2.age";

/// An unpacked fixture whose programs see the date on which it was written.
struct Fixture {
    home: TempDir,
    clock_offset: String,
    /// The nodes' addresses are stored, so only one copy can run at a time.
    _ports: TcpListener,
}

/// A node that is killed when this is dropped.
struct Running(Child);

impl Fixture {
    fn unpack(version: &str) -> anyhow::Result<Self> {
        let home = tempfile::Builder::new().prefix("twinkeep-test-").tempdir()?;
        let archive = format!("{}/release/{version}/cluster.tar.gz", env!("CARGO_MANIFEST_DIR"));
        let mut tar = Command::new("tar");
        ensure!(tar.args(["-xzf", &archive, "-C"]).arg(home.path()).status()?.success());
        let path = |name: &str| home.path().join(name);
        let here = home.path().display().to_string();
        for name in ["a1/twinkeepd.toml", "restored/twinkeepd.toml"].into_iter().chain([
            "hsm/hsm-a.toml",
            "hsm/hsm-b.toml",
            "hsm/a/softhsm2.conf",
            "hsm/b/softhsm2.conf",
        ]) {
            fs::write(path(name), fs::read_to_string(path(name))?.replace(WRITTEN_IN, &here))?;
        }
        let layout: toml::Table = fs::read_to_string(path("layout.toml"))?.parse()?;
        let address = layout["node"][0]["client-address"].as_str().context("no address")?;
        let port = address.parse::<SocketAddr>()?.port();
        let ports = eventually(|| Ok(TcpListener::bind(("127.0.4.1", port))?))?;
        let resume_at: i64 = fs::read_to_string(path("resume-at"))?.trim().parse()?;
        let clock_offset = format!("{:+}", resume_at - i64::try_from(unix_ms() / 1000)?);
        Ok(Self { home, clock_offset, _ports: ports })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn command(&self, name: &str, arguments: &str) -> anyhow::Result<Command> {
        let mut command = Command::new(program(name)?);
        command.args(arguments.split(' ')).current_dir(self.home.path());
        command.env("TWINKEEP_HOME", self.home.path()).env("LD_PRELOAD", FAKETIME);
        command.env("FAKETIME", &self.clock_offset).env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        Ok(command)
    }

    fn try_twinkeep(&self, arguments: &str) -> anyhow::Result<Output> {
        Ok(self.command("twinkeep", arguments)?.output()?)
    }

    fn twinkeep(&self, arguments: &str) -> anyhow::Result<String> {
        let output = self.try_twinkeep(arguments)?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "twinkeep {arguments}: {stderr}");
        Ok(String::from_utf8(output.stdout)?)
    }

    fn start(&self, node: &str) -> anyhow::Result<Running> {
        let mut command =
            self.command("twinkeepd", &format!("run --config {node}/twinkeepd.toml"))?;
        Ok(Running(command.stdin(Stdio::null()).spawn()?))
    }

    fn sample(&self, name: &str) -> anyhow::Result<String> {
        Ok(fs::read_to_string(self.path("samples").join(name))?)
    }

    fn check_samples(&self) -> anyhow::Result<()> {
        let (decrypts, verifies) = (self.sample("decrypts")?, self.sample("verifies")?);
        ensure!(decrypts.lines().count() > 20 && verifies.lines().count() > 40, "too few samples");
        for arguments in decrypts.lines() {
            ensure!(self.twinkeep(arguments)? == self.sample("message")?, "{arguments}");
        }
        for arguments in verifies.lines() {
            ensure!(self.twinkeep(arguments)?.contains("valid"), "{arguments}");
        }
        let disabled = self.try_twinkeep("crypto decrypt samples/disabled")?;
        ensure!(disabled.status.code() == Some(4), "the disabled key: {disabled:?}");
        Ok(())
    }

    fn check_lists(&self) -> anyhow::Result<()> {
        for (number, list) in self.sample("lists")?.lines().enumerate() {
            let released = serde_json::from_str(&self.sample(&format!("list-{number}.json"))?)?;
            let current = self.twinkeep(list)?;
            check_contains(&serde_json::from_str(&current)?, &released, list)?;
        }
        Ok(())
    }

    fn check_audit_logs(&self) -> anyhow::Result<()> {
        for node in ["a1", "b1"] {
            let report = self.twinkeep(&format!("audit verify {node}/data/audit"))?;
            ensure!(report.contains("intact"), "{report}");
        }
        Ok(())
    }

    /// Checks that raising the version keeps every record that the release wrote, and that a search finds them.
    fn check_audit_search(&self) -> anyhow::Result<()> {
        let written = format!("audit search --output json --until {}", self.written_until()?);
        let before = self.twinkeep(&written)?;
        ensure!(before.contains("\"CreateKey\"") && before.lines().count() > 100, "{before}");
        ensure!(!self.path("a1/data/audit-delivery").exists());
        self.twinkeep("cluster raise-version --yes")?;
        eventually(|| {
            ensure!(self.path("a1/data/audit-delivery/cursor").exists());
            Ok(())
        })?;
        ensure!(self.twinkeep(&written)? == before);
        let doctor = String::from_utf8(self.try_twinkeep("doctor --output json")?.stdout)?;
        ensure!(doctor.contains("audit-unlimited"), "{doctor}");
        Ok(())
    }

    fn written_until(&self) -> anyhow::Result<String> {
        let resume_at = format!("--date=@{}", fs::read_to_string(self.path("resume-at"))?.trim());
        Ok(String::from_utf8(
            Command::new("date").args(["-u", &resume_at, "+%FT%TZ"]).output()?.stdout,
        )?
        .trim()
        .to_owned())
    }

    /// Waits until a restored node decrypts.
    fn check_restored(&self) -> anyhow::Result<()> {
        let plaintext = eventually(|| self.twinkeep("crypto decrypt samples/restored"))?;
        ensure!(plaintext == self.sample("message")?);
        Ok(())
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

fn eventually<T>(attempt: impl Fn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let started = Instant::now();
    loop {
        match attempt() {
            Err(_) if started.elapsed() < WAIT_MAX => sleep(Duration::from_millis(100)),
            result => return result,
        }
    }
}

/// Checks that every released field is still there with the same value. New fields are allowed.
fn check_contains(current: &Value, released: &Value, path: &str) -> anyhow::Result<()> {
    match (current, released) {
        (Value::Object(current), Value::Object(released)) => {
            released.iter().try_for_each(|(name, value)| {
                let path = format!("{path}.{name}");
                check_contains(current.get(name).context(format!("no {path}"))?, value, &path)
            })
        }
        (Value::Array(current), Value::Array(released)) if current.len() == released.len() => {
            current.iter().zip(released).try_for_each(|(a, b)| check_contains(a, b, path))
        }
        _ => {
            ensure!(current == released, "{path} is {current}, and was {released}");
            Ok(())
        }
    }
}

fn has_faketime() -> bool {
    let has_it = |folder: &Path| folder.join("faketime/libfaketimeMT.so.1").exists();
    let mut folders = fs::read_dir("/usr/lib").into_iter().flatten().flatten();
    has_it(Path::new("/usr/lib64")) || folders.any(|folder| has_it(&folder.path()))
}

fn check_release(version: &str) -> anyhow::Result<()> {
    if !has_faketime() {
        println!("skipped: the fixture of release {version} needs libfaketime");
        return Ok(());
    }
    let fixture = Fixture::unpack(version)?;
    let snapshots = fs::read_dir(fixture.path("a1/data/snapshots"))?.count();
    ensure!(snapshots > 0, "the fixture has no Raft snapshot");
    fixture.check_audit_logs()?;

    fixture.twinkeep("dev up")?;
    fixture.check_lists()?;
    fixture.check_samples()?;
    fixture.twinkeep("key create --instance main")?;
    // A new node receives the Raft snapshot that the release wrote.
    fixture.twinkeep("dev add-node a2 --zone a")?;
    fixture.check_audit_search()?;
    fixture.twinkeep("dev down")?;
    fixture.check_audit_logs()?;

    let node = fixture.start("restored")?;
    for share in ["share-1.txt", "share-3.txt"] {
        let unseal = format!("unseal --socket restored/data/admin.sock --from shares/{share}");
        eventually(|| fixture.twinkeep(&unseal))?;
    }
    fixture.check_restored().context("the node that the release restored")?;
    drop(node);

    fs::remove_dir_all(fixture.path("a1/data"))?;
    let restore = "cluster snapshot restore saved.snapshot --config a1/twinkeepd.toml";
    fixture.twinkeep(&format!("{restore} {OPERATORS}"))?;
    let _node = fixture.start("a1")?;
    fixture.check_restored().context("the node restored from the saved snapshot")
}

#[test]
fn data_of_release_0_1_0_opens_whole() -> anyhow::Result<()> {
    check_release("0.1.0")
}

//! Everything that a release stored opens with this code. `scripts/release-fixture` wrote the
//! fixtures.

mod host;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use anyhow::{Context, ensure};
use serde_json::Value;
use tempfile::TempDir;
use twinkeep_tests::ceremony::{Ceremony, Shell};
use twinkeep_tests::{
    Ran, eventually, faketime, in_private_network, pkcs11_module, program, tools, unix_ms,
};

/// The directory in which the fixture was written. Its configuration and state contain this path.
const HOME: &str = "/tmp/twinkeep-fixture";
/// The dynamic loader expands `$LIB`.
const FAKETIME: &str = "/usr/$LIB/faketime/libfaketimeMT.so.1";
/// The programs that the scripts of release 0.4.0 run.
const TOOLS_0_4_0: &[&str] = &["curl", "jq", "openssl", "pkcs11-tool", "python3"];
/// The fixtures have one KEY_ADMIN, of two instances, that is neither an admin nor a user of all
/// keys.
const USED_ALIASES: &str = "26, billing can no longer give an alias that has been in use";
const OPERATORS: &str =
    "--bundle callers/recovery-bundle --identity operator-1.age --identity operator-2.age";

/// An unpacked fixture whose programs see the date on which it was written.
struct Fixture {
    _files: TempDir,
    clock_offset: String,
}

/// A node that is killed when this is dropped.
struct Running(Child);

fn path(name: &str) -> PathBuf {
    Path::new(HOME).join(name)
}

impl Fixture {
    /// Returns `None` outside the test's private namespaces, where the stored addresses and paths
    /// may be in use.
    fn unpack(version: &str, tools: &[&str]) -> anyhow::Result<Option<Self>> {
        if faketime().is_none() {
            println!("skipped: the fixture of release {version} needs libfaketime");
            return Ok(None);
        }
        if !in_private_network(tools)? {
            return Ok(None);
        }
        let files = tempfile::Builder::new().prefix("twinkeep-test-").tempdir()?;
        let archive = format!("{}/release/{version}/cluster.tar.gz", env!("CARGO_MANIFEST_DIR"));
        fs::create_dir_all(HOME)?;
        ensure!(
            Command::new("mount").arg("--bind").arg(files.path()).arg(HOME).status()?.success()
        );
        // libfaketime names a semaphore after the process id, and a killed process leaves it
        // behind. A later process with that id then fails to start.
        ensure!(Command::new("mount").args(["-t", "tmpfs", "shm", "/dev/shm"]).status()?.success());
        ensure!(Command::new("tar").args(["-xzf", &archive, "-C", HOME]).status()?.success());
        let resume_at: i64 = fs::read_to_string(path("resume-at"))?.trim().parse()?;
        let clock_offset = format!("{:+}", resume_at - i64::try_from(unix_ms() / 1000)?);
        Ok(Some(Self { _files: files, clock_offset }))
    }

    fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(program.as_ref());
        command.current_dir(HOME).env("TWINKEEP_HOME", HOME).env("LD_PRELOAD", FAKETIME);
        command.env("FAKETIME", &self.clock_offset).env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        command
    }

    /// Runs a script that must succeed, and returns its standard output.
    fn shell(&self, script: &str) -> anyhow::Result<String> {
        let Ran { code, out, err } = self.run_script(script)?;
        ensure!(code == 0, "{script}: {out}{err}");
        Ok(out)
    }

    fn try_twinkeep(&self, arguments: &str) -> anyhow::Result<Output> {
        Ok(self.command(program("twinkeep")?).args(arguments.split(' ')).output()?)
    }

    fn twinkeep(&self, arguments: &str) -> anyhow::Result<String> {
        let output = self.try_twinkeep(arguments)?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "twinkeep {arguments}: {stderr}");
        Ok(String::from_utf8(output.stdout)?)
    }

    fn start(&self, node: &str) -> anyhow::Result<Running> {
        let mut command = self.command(program("twinkeepd")?);
        command.args(["run", "--config", &format!("{node}/twinkeepd.toml")]);
        Ok(Running(command.stdin(Stdio::null()).spawn()?))
    }

    fn sample(&self, name: &str) -> anyhow::Result<String> {
        Ok(fs::read_to_string(path("samples").join(name))?)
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

    /// Checks that raising the version keeps every record that the release wrote, and that a search
    /// finds them.
    fn check_audit_search(&self) -> anyhow::Result<()> {
        let written = format!("audit search --output json --until {}", self.written_until()?);
        let before = self.twinkeep(&written)?;
        ensure!(before.contains("\"CreateKey\"") && before.lines().count() > 100, "{before}");
        ensure!(!path("a1/data/audit-delivery").exists());
        self.twinkeep("cluster raise-version --yes")?;
        eventually(|| {
            ensure!(path("a1/data/audit-delivery/cursor").exists());
            Ok(())
        })?;
        ensure!(self.twinkeep(&written)? == before);
        let doctor = String::from_utf8(self.try_twinkeep("doctor --output json")?.stdout)?;
        ensure!(doctor.contains("audit-unlimited"), "{doctor}");
        Ok(())
    }

    fn written_until(&self) -> anyhow::Result<String> {
        let resume_at = format!("--date=@{}", fs::read_to_string(path("resume-at"))?.trim());
        Ok(String::from_utf8(
            Command::new("date").args(["-u", &resume_at, "+%FT%TZ"]).output()?.stdout,
        )?
        .trim()
        .to_owned())
    }

    /// Checks that what the release refused is still refused, with the same exit code.
    fn check_refusals(&self) -> anyhow::Result<()> {
        let refusals = self.sample("refusals")?;
        ensure!(refusals.lines().count() > 5, "too few samples");
        for line in refusals.lines() {
            let (code, arguments) = line.split_once(' ').context("no exit code")?;
            let output = self.try_twinkeep(arguments)?;
            ensure!(output.status.code() == Some(code.parse()?), "{arguments}: {output:?}");
        }
        Ok(())
    }

    /// Runs the lines of bash that succeeded with the release.
    fn check_scripts(&self) -> anyhow::Result<()> {
        let scripts = self.sample("scripts")?;
        ensure!(scripts.lines().count() > 20, "too few samples");
        for mut script in scripts.lines() {
            // 0.3.0 refused a replaced key. Now its state file must lead to a derived key_id.
            if script.starts_with("bash agent/run replaced 'grep key-") {
                script = "bash agent/run replaced 'grep key_id=.*/1/[0-9] log'";
            }
            self.shell(script)?;
        }
        Ok(())
    }

    /// Returns the changes that `raise-version` lists, after checking that `doctor` has each.
    fn listed_losses(&self) -> anyhow::Result<Vec<String>> {
        let Ran { code, err, .. } = self.run_script("twinkeep cluster raise-version")?;
        ensure!(code == 2 && !err.contains("cannot list"), "{err}");
        let warnings = err.lines().filter_map(|line| line.strip_prefix("twinkeep: warning: "));
        let report = self.run_script("twinkeep doctor --output json")?.out;
        ensure!(
            report.matches("\"access-changes\"").count() == warnings.clone().count(),
            "{report}"
        );
        ensure!(warnings.clone().all(|one| report.contains(one)), "{err}{report}");
        Ok(warnings.map(str::to_owned).collect())
    }

    /// Checks that the listed changes are exactly those that start with these words.
    fn check_listed(&self, expected: &[&str]) -> anyhow::Result<()> {
        eventually(|| {
            let listed = self.listed_losses()?;
            let is_listed = |start: &&str| {
                listed.iter().any(|one| one.starts_with(&format!("from cluster version {start}")))
            };
            ensure!(
                listed.len() == expected.len() && expected.iter().all(is_listed),
                "{listed:#?}"
            );
            Ok(())
        })
    }

    /// Raises the version of release 0.4.0, and checks that the listed callers lose access. The
    /// fixture's scripts show that the others keep theirs.
    fn check_losses_of_version_26(&self) -> anyhow::Result<()> {
        self.check_listed(&[USED_ALIASES, USED_ALIASES])?;
        self.shell(
            r#"echo 'path "team/kv/metadata/*" { capabilities = ["list"] }
                path "team/kv/metadata/shop/*" { capabilities = ["read"] }' >lists.hcl
            twinkeep --as admin access put-policy --caller lister --instance main --file lists.hcl
            for caller in lister billing; do
                twinkeep --as admin access create-token $caller --ttl 1d -o $caller.new-token
            done
            twinkeep key create --instance main --alias alias/moved
            known=$(twinkeep key import samples/material --instance main | grep -om1 key-.*)
            twinkeep alias create alias/known --key $known"#,
        )?;
        let calls = [
            r#". vault/env; curl -fsS --noproxy '*' --cacert "$VAULT_CACERT" \
                -H "X-Vault-Token: $(<lister.new-token)" \
                "$VAULT_ADDR/v1/team/kv/metadata/shop/?list=true""#,
            "twinkeep --token-file billing.new-token alias update moved --key main/alias/known",
        ];
        for call in calls {
            eventually(|| self.shell(call))?;
        }
        self.shell(
            "twinkeep alias delete main/alias/moved
            twinkeep key create --instance main --alias alias/moved",
        )?;
        let lost_list = "26, lister can no longer LIST team/kv/metadata/shop/";
        self.check_listed(&[USED_ALIASES, USED_ALIASES, lost_list])?;
        eventually(|| self.twinkeep("cluster raise-version --yes"))?;
        eventually(|| {
            for (call, refusal) in calls.into_iter().zip(["403", "has been in use"]) {
                let ran = self.run_script(call)?;
                ensure!(ran.code != 0 && ran.err.contains(refusal), "{call}: {ran:?}");
            }
            self.check_listed(&[])
        })
    }

    /// Raises the version of release 0.3.0, and checks that the caller that is listed for version
    /// 22 loses access.
    fn check_listed_losses(&self) -> anyhow::Result<()> {
        let doctor = || anyhow::Ok(self.run_script("twinkeep doctor --output json")?.out);
        ensure!(!doctor()?.contains("from cluster version 22"));
        self.twinkeep("--as admin access grant rewrapper --role KEY_USER --instance hardware")?;
        let export = "--token-file rewrapper.token crypto re-encrypt --to \
                      hardware/alias/hardware-rotated samples/main-v1 --output json";
        eventually(|| self.twinkeep(export))?;
        let listed = "22, rewrapper can no longer re-encrypt into another instance";
        self.check_listed(&[listed, USED_ALIASES, USED_ALIASES])?;
        ensure!(doctor()?.contains("kms:DestinationInstance"));
        eventually(|| self.twinkeep("cluster raise-version --yes"))?;
        eventually(|| {
            ensure!(self.try_twinkeep(export)?.status.code() == Some(3));
            ensure!(!doctor()?.contains(listed));
            Ok(())
        })
    }

    /// Checks that callers' unqualified names mean the same after the cluster version is raised.
    fn check_names(&self) -> anyhow::Result<()> {
        self.twinkeep("--as admin access grant reader --role KEY_USER --instance hardware")?;
        let resolve = "for caller in '--token-file valid.token' '--token-file deployer.token'; do
                twinkeep $caller key describe alias/main-rotated --output json | grep key_id
                twinkeep $caller key describe alias/hardware-rotated --output json | grep key_id
                twinkeep $caller secret get db/password --stage pending
            done";
        let before = eventually(|| self.shell(resolve))?;
        ensure!(before.matches("key-").count() == 4, "{before}");
        eventually(|| self.twinkeep("cluster raise-version --yes"))?;
        eventually(|| {
            let whoami = self.twinkeep("--token-file valid.token access whoami")?;
            ensure!(whoami.matches("\ndefault ").count() == 2, "{whoami}");
            Ok(())
        })?;
        ensure!(self.shell(resolve)? == before);
        Ok(())
    }

    fn check_audit_buckets(&self) -> anyhow::Result<()> {
        for bucket in ["cluster", "main"] {
            let bucket = format!("--bucket file://{HOME}/buckets/{bucket}");
            let report = self.twinkeep(&format!("audit verify {bucket} --public-key audit.pem"))?;
            ensure!(report.contains("intact"), "{report}");
        }
        Ok(())
    }

    /// Checks that new manifests continue the chains that the release began.
    fn check_audit_delivery(&self) -> anyhow::Result<()> {
        let manifests = "find buckets/cluster -path '*manifests*' -type f | wc -l";
        let before = self.shell(manifests)?;
        self.shell("twinkeep audit flush; twinkeep instance audit flush main")?;
        ensure!(self.shell(manifests)? != before, "no manifest was added");
        self.check_audit_buckets()
    }

    /// Unseals the restored node over the network, where the CLI checks the pins in the share
    /// files.
    fn check_pinned_shares(&self) -> anyhow::Result<()> {
        let _node = self.start("restored")?;
        for share in ["share-2.txt", "share-3.txt"] {
            eventually(|| self.twinkeep(&format!("unseal 127.0.1.1:7100 --from shares/{share}")))?;
        }
        self.check_restored("restored")
    }

    /// Starts the stored cluster, uses every sample and adds a node.
    fn check_cluster(&self) -> anyhow::Result<()> {
        self.check_start()?;
        self.check_new_node()
    }

    fn check_start(&self) -> anyhow::Result<()> {
        let snapshots = fs::read_dir(path("a1/data/snapshots"))?.count();
        ensure!(snapshots > 0, "the fixture has no Raft snapshot");
        self.check_audit_logs()?;
        self.twinkeep("dev up")?;
        // The lists include live status, which differs until both zones and the backends are ready.
        eventually(|| self.check_lists())?;
        self.check_samples()?;
        self.twinkeep("key create --instance main").map(drop)
    }

    /// A new node receives the Raft snapshot that the release wrote.
    fn check_new_node(&self) -> anyhow::Result<()> {
        self.twinkeep("dev add-node a2 --zone a").map(drop)
    }

    /// Stops the cluster, unseals the node that the release restored, and restores the saved
    /// snapshot.
    fn check_restores(&self) -> anyhow::Result<()> {
        self.twinkeep("dev down")?;
        self.check_audit_logs()?;
        let node = self.start("restored")?;
        for share in ["share-1.txt", "share-3.txt"] {
            let unseal = format!("unseal --socket restored/data/admin.sock --from shares/{share}");
            eventually(|| self.twinkeep(&unseal))?;
        }
        self.check_restored("restored").context("the node that the release restored")?;
        drop(node);
        self.check_snapshot("saved.snapshot", "restored")
    }

    fn check_snapshot(&self, source: &str, sample: &str) -> anyhow::Result<()> {
        fs::remove_dir_all(path("a1/data"))?;
        let restore = format!("cluster snapshot restore {source} --config a1/twinkeepd.toml");
        self.twinkeep(&format!("{restore} {OPERATORS}"))?;
        let _node = self.start("a1")?;
        self.check_restored(sample).with_context(|| format!("the node restored from {source}"))
    }

    /// Waits until a restored node decrypts a sample.
    fn check_restored(&self, sample: &str) -> anyhow::Result<()> {
        let plaintext = eventually(|| self.twinkeep(&format!("crypto decrypt samples/{sample}")))?;
        ensure!(plaintext == self.sample("message")?);
        Ok(())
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
        // The audit log grows while the test runs.
        _ if path.ends_with(".log_bytes") && current.as_u64() >= released.as_u64() => Ok(()),
        _ => {
            ensure!(current == released, "{path} is {current}, and was {released}");
            Ok(())
        }
    }
}

#[test]
fn data_of_release_0_1_0_opens_whole() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::unpack("0.1.0", &[])? else { return Ok(()) };
    fixture.check_cluster()?;
    fixture.check_audit_search()?;
    // The ids of this release's keys differ from the UUIDs in their ARNs.
    fixture.shell(
        r#"arn=$(twinkeep key describe $(<first-key) | grep -o 'arn:.*')
        twinkeep key describe "$arn" | grep -F $(<first-key)"#,
    )?;
    fixture.check_restores()
}

#[test]
fn data_of_release_0_2_0_opens_whole() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::unpack("0.2.0", &[])? else { return Ok(()) };
    fixture.shell("ls a1/data/audit/*.tkz").context("no compressed audit segment")?;
    fixture.check_audit_buckets()?;
    let backups = format!("--bucket file://{HOME}/buckets/backups");
    fixture.twinkeep(&format!("cluster snapshot download scheduled.snapshot {backups}"))?;

    fixture.check_cluster()?;
    fixture.check_refusals()?;
    fixture.check_audit_delivery()?;
    let access_points = "for list in list list-policies list-network-rules list-client-keys; do
            twinkeep --as admin access-point $list --output json
        done";
    let before = fixture.shell(access_points)?;
    ensure!(before.contains("sdk-app") && before.contains("KAAP."), "{before}");
    // This raises the cluster version, which moves each of them to its own row.
    fixture.check_names()?;
    ensure!(fixture.shell(access_points)? == before);
    fixture.twinkeep("--as admin access-point update-network-rule local --source 127.0.0.0/9")?;

    fixture.check_restores()?;
    fixture.check_snapshot("scheduled.snapshot", "restored")
}

/// Checks a fixture of release 0.3.0 or later. `raise` raises the cluster version.
fn check_release(
    fixture: &Fixture,
    raise: fn(&Fixture) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    fixture.check_audit_buckets()?;
    // The running cluster adds to the original.
    fixture.shell("cp -a buckets/backups released-backups")?;

    fixture.check_start()?;
    // The restart lost the staged key. Staging another needs the release's order and approvals.
    let ceremony = Ceremony::rotate_root(fixture, "pending");
    ceremony.restage()?;
    fixture.shell(&format!("{} --cancel", ceremony.command()))?;
    fixture.check_new_node()?;
    // Callers keep their access, and gain none, at the release's cluster version and at the newest.
    fixture.check_scripts()?;
    fixture.check_refusals()?;
    raise(fixture)?;
    fixture.check_scripts()?;
    fixture.check_refusals()?;
    fixture.check_audit_delivery()?;
    let verify = format!("cluster snapshot verify --bucket file://{HOME}/buckets/backups");
    eventually(|| fixture.twinkeep(&format!("{verify} --public-key audit.pem --all")))?;

    fixture.check_restores()?;
    fixture.check_pinned_shares()?;
    // This sample's key is in the backup's log, and not in its snapshot.
    fixture.check_snapshot(&format!("--bucket file://{HOME}/released-backups"), "replayed")
}

#[test]
fn data_of_release_0_3_0_opens_whole() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::unpack("0.3.0", &["curl", "jq"])? else { return Ok(()) };
    check_release(&fixture, Fixture::check_listed_losses)
}

#[test]
fn data_of_release_0_4_0_opens_whole() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::unpack("0.4.0", TOOLS_0_4_0)? else { return Ok(()) };
    check_release(&fixture, Fixture::check_losses_of_version_26)
}

fn check_staged_ceremony(version: &str, tools: &[&str]) -> anyhow::Result<()> {
    let Some(fixture) = Fixture::unpack(version, tools)? else { return Ok(()) };
    fixture.twinkeep("dev up")?;
    let ceremony = Ceremony::rotate_root(&fixture, "pending");
    ceremony.restage()?;
    ceremony.confirm()?;
    ceremony.switch()?;
    // A restart empties the caches, so that every record is decrypted with the new keys.
    fixture.twinkeep("dev down")?;
    fixture.twinkeep("dev up")?;
    eventually(|| fixture.twinkeep("crypto decrypt samples/external"))?;
    fixture.check_samples()?;
    fixture.check_scripts()?;
    fixture.check_refusals()
}

#[test]
fn slow_ceremony_that_release_0_3_0_staged_completes_and_keeps_the_data() -> anyhow::Result<()> {
    check_staged_ceremony("0.3.0", &["curl", "jq"])
}

#[test]
fn slow_ceremony_that_release_0_4_0_staged_completes_and_keeps_the_data() -> anyhow::Result<()> {
    check_staged_ceremony("0.4.0", TOOLS_0_4_0)
}

#[test]
fn slow_rotation_keeps_the_data_of_release_0_2_0() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::unpack("0.2.0", &[])? else { return Ok(()) };
    fixture.twinkeep("dev up")?;
    eventually(|| fixture.twinkeep("cluster raise-version --yes"))?;
    Ceremony::rotate_root(&fixture, "root").complete()?;
    // A restart empties the caches, so that every record is decrypted with the new keys.
    fixture.twinkeep("dev down")?;
    fixture.twinkeep("dev up")?;
    eventually(|| fixture.twinkeep("crypto decrypt samples/external"))?;
    fixture.check_samples()?;
    fixture.check_refusals()?;

    // A re-import compares the material with its fingerprint, which was re-wrapped too.
    let emptied = fixture.try_twinkeep("crypto decrypt samples/emptied")?;
    let refusal = String::from_utf8(emptied.stderr)?;
    let key = refusal.find("key-").and_then(|at| refusal.get(at..at + 36));
    let key = key.with_context(|| format!("no key is named: {refusal}"))?;
    let other = fixture.try_twinkeep(&format!("key import samples/message --into {key}"))?;
    ensure!(!other.status.success(), "other material was imported");
    fixture.twinkeep(&format!("key import samples/material --into {key}"))?;
    let plaintext = eventually(|| fixture.twinkeep("crypto decrypt samples/emptied"))?;
    ensure!(plaintext == fixture.sample("message")?);

    // Delivery continues under the new audit key.
    eventually(|| fixture.shell("twinkeep audit flush; twinkeep instance audit flush main"))?;
    ensure!(fixture.check_audit_buckets().is_err(), "the old audit key verifies the new manifests");
    fixture.shell("twinkeep audit public-key >>audit.pem")?;
    fixture.check_audit_buckets()
}

/// Restores the release's snapshot when its CAs have expired, and adds a node.
fn check_restore_after_11_years(version: &str) -> anyhow::Result<()> {
    let Some(mut fixture) = Fixture::unpack(version, &[])? else { return Ok(()) };
    fixture.clock_offset =
        format!("{:+}", fixture.clock_offset.parse::<i64>()? + 11 * 365 * 86_400);
    let source = format!("saved.snapshot {OPERATORS}");
    let ran =
        fixture.run_script(&format!("twinkeep cluster snapshot restore --rehearsal {source}"))?;
    ensure!(ran.code == 1 && ran.err.contains("pass --new-cas"), "{ran:?}");
    fixture.shell(&format!(
        "twinkeep backup rehearse {source} --new-cas --admin-out rescue
         rm -r a1/data
         twinkeep backup restore {source} --new-cas --admin-out rescue --config a1/twinkeepd.toml
         cp rescue/admin/* callers/"
    ))?;
    let _node = fixture.start("a1")?;
    eventually(|| fixture.twinkeep("--as admin access issue-certificate app --out issued"))?;
    fixture.twinkeep("--as admin access issue-certificate admin --out issued")?;
    fixture.shell("cp issued/{admin,app}.{pem,key} callers/")?;
    fixture.check_restored("restored")?;
    fixture.check_new_node()
}

#[test]
fn snapshot_of_release_0_4_0_restores_after_11_years() -> anyhow::Result<()> {
    check_restore_after_11_years("0.4.0")
}

#[test]
fn snapshot_of_release_0_3_0_restores_after_11_years() -> anyhow::Result<()> {
    check_restore_after_11_years("0.3.0")
}

#[test]
fn slow_snapshot_of_release_0_2_0_restores_after_11_years() -> anyhow::Result<()> {
    check_restore_after_11_years("0.2.0")
}

#[test]
fn slow_snapshot_of_release_0_1_0_restores_after_11_years() -> anyhow::Result<()> {
    check_restore_after_11_years("0.1.0")
}

fn check_terraform_state(version: &str) -> anyhow::Result<()> {
    let tofu = tools()?.join("bin/tofu").display().to_string();
    let Some(fixture) = Fixture::unpack(version, &[&tofu])? else { return Ok(()) };
    fixture.twinkeep("dev up")?;
    // An instance reports its HSM or proxy as down until the nodes have reached it.
    let plan = eventually(|| fixture.shell("bash terraform/run plan -detailed-exitcode"))?;
    ensure!(plan.contains("twinkeep_key.hardware: Refreshing state"), "{plan}");
    Ok(())
}

#[test]
fn terraform_state_of_release_0_2_0_plans_no_change() -> anyhow::Result<()> {
    check_terraform_state("0.2.0")
}

#[test]
fn terraform_state_of_release_0_3_0_plans_no_change() -> anyhow::Result<()> {
    check_terraform_state("0.3.0")
}

#[test]
fn terraform_state_of_release_0_4_0_plans_no_change() -> anyhow::Result<()> {
    check_terraform_state("0.4.0")
}

fn check_alibaba_credentials(version: &str) -> anyhow::Result<()> {
    let python = tools()?.join("alibaba/bin/python").display().to_string();
    let Some(fixture) = Fixture::unpack(version, &[&python])? else { return Ok(()) };
    fixture.twinkeep("dev up")?;
    for example in ["alibaba_openapi.py", "alibaba_instance_api.py"] {
        let printed = fixture.shell(&format!(
            "unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY; . alibaba/env
             ALIBABA_CLOUD_ECS_METADATA_DISABLED=true '{python}' '{}/../examples/{example}'",
            env!("CARGO_MANIFEST_DIR")
        ))?;
        ensure!(printed == "attack at dawn\n", "{example}: {printed}");
    }
    Ok(())
}

#[test]
fn access_key_and_client_key_of_release_0_2_0_authenticate() -> anyhow::Result<()> {
    check_alibaba_credentials("0.2.0")
}

#[test]
fn access_key_and_client_key_of_release_0_3_0_authenticate() -> anyhow::Result<()> {
    check_alibaba_credentials("0.3.0")
}

#[test]
fn slow_access_key_and_client_key_of_release_0_4_0_authenticate() -> anyhow::Result<()> {
    check_alibaba_credentials("0.4.0")
}

fn check_encryption_sdk_message(version: &str) -> anyhow::Result<()> {
    let python = tools()?.join("aws/bin/python").display().to_string();
    let Some(fixture) = Fixture::unpack(version, &[&python])? else { return Ok(()) };
    fixture.twinkeep("dev up")?;
    eventually(|| fixture.twinkeep("cluster raise-version --yes"))?;
    let decrypt = format!(". aws/env; no_proxy='*' '{python}' aws/sdk.py decrypt <aws/message");
    ensure!(fixture.shell(&decrypt)? == fixture.sample("message")?);
    Ok(())
}

#[test]
fn encryption_sdk_message_of_release_0_3_0_decrypts() -> anyhow::Result<()> {
    check_encryption_sdk_message("0.3.0")
}

#[test]
fn slow_encryption_sdk_message_of_release_0_4_0_decrypts() -> anyhow::Result<()> {
    check_encryption_sdk_message("0.4.0")
}

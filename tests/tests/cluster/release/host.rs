//! A one-host install that a release's `twinkeep setup` created, with an approval rule.

use std::fs;
use std::process::Stdio;

use anyhow::ensure;
use twinkeep_tests::{eventually, program};

use super::fixture::{Fixture, Release, Running, V0_4, V0_5, path};
use super::migration::REMEDY;
use super::samples::check_contains;

const SETUP: &str = "twinkeep setup --volume kms";
const BACKUP: &str = "--bucket file://$PWD/kms/backup";
const RECOVERY: &str = "--bundle kms/setup/recovery/recovery-bundle \
    --identity kms/setup/recovery/operator-1.age --identity kms/setup/recovery/operator-2.age";

/// The fixture's `host` directory. Dropping this stops the node that setup started.
struct Host(Fixture);

impl Host {
    /// Runs a script that must succeed. It can use the functions in `host/env`.
    fn shell(&self, script: &str) -> anyhow::Result<String> {
        self.0.shell(&format!(". host/env; {script}"))
    }

    /// Starts the node as a service manager does.
    fn start(&self) -> anyhow::Result<Running> {
        let mut command = self.0.command(program("twinkeepd")?);
        command.args(["run", "--config", "host/kms/twinkeepd.toml"]).stdin(Stdio::null());
        Ok(Running(command.env("CREDENTIALS_DIRECTORY", path("host")).spawn()?))
    }

    fn check_scripts(&self) -> anyhow::Result<()> {
        self.0
            .recorded("host-scripts", 4)?
            .iter()
            .try_for_each(|script| self.shell(script).map(drop))
    }

    fn check_list(&self, command: &str, file: &str) -> anyhow::Result<()> {
        let current = self.shell(&format!("twinkeep {command} --output json"))?;
        let released = fs::read_to_string(path("host").join(file))?;
        check_contains(&serde_json::from_str(&current)?, &serde_json::from_str(&released)?, command)
    }

    /// Adds the second signature to the release's request for a grant, and makes that change.
    fn complete_request(&self, caller: &str) -> anyhow::Result<()> {
        let grant = format!("access grant {caller} --role KEY_USER --instance main");
        let id = self.shell(&format!("cat {caller}.request"))?;
        ensure!(self.shell(&format!("request {grant}"))? == id, "the request has another id");
        self.shell(&format!("approve bob {id}"))?;
        self.shell(&format!("twinkeep {grant}")).map(drop)
    }

    /// Migrates through the socket, which needs no approval. Until then, setup names that remedy.
    fn migrate(&self) -> anyhow::Result<()> {
        for command in ["twinkeep --timeout 2s secret get first", SETUP] {
            eventually(|| {
                let printed = self.shell(&format!("{command} 2>&1 || echo failed"))?;
                ensure!(printed.contains(REMEDY) && printed.contains("failed"), "{printed}");
                Ok(())
            })?;
        }
        eventually(|| self.shell(&format!("{REMEDY} kms/data/admin.sock --yes"))).map(drop)
    }

    fn raise_version(&self) -> anyhow::Result<()> {
        let script = "id=$(request cluster raise-version --yes)
            for name in bob cy; do approve $name $id; done
            twinkeep cluster raise-version --yes";
        self.shell(script).map(drop)
    }

    /// Checks every snapshot and receipt, including those that declare retention's deletions.
    fn check_backup(&self) -> anyhow::Result<()> {
        let verify = format!("twinkeep backup verify {BACKUP} --public-key kms/setup/audit.pem");
        let report = eventually(|| self.shell(&format!("{verify} --all --max-age 2h")))?;
        ensure!(!report.contains("not checked"), "{report}");
        Ok(())
    }

    /// Replaces the data directory with the release's backup, as after a lost disk.
    fn restore(&self) -> anyhow::Result<Running> {
        self.shell(&format!(
            "rm -r kms/data kms/backup; mv released-backup kms/backup
             twinkeep backup restore {BACKUP} {RECOVERY} --config kms/twinkeepd.toml"
        ))?;
        let node = self.start()?;
        for share in ["share-1.txt", "share-2.txt"] {
            let share = format!("--from kms/setup/recovery/shares/{share}");
            let unseal = format!("twinkeep unseal --socket kms/data/admin.sock {share}");
            eventually(|| self.shell(&unseal))?;
        }
        Ok(node)
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        let _ = self.shell("stop");
    }
}

/// Restores with one command, and signs each request that it waits for. The approvers' tokens have
/// expired too, so they borrow the restore's context.
const APPROVED_RESTORE: &str = r#"
set -o pipefail
timeout 240 twinkeep setup --volume kms --restore saved --backup $PWD/backup --address 127.0.9.2 \
    --wait-for-approval 2>&1 | while read -r line; do
    echo "$line"
    [[ $line =~ waiting.*(apr-[0-9a-f]{32}) ]] || continue
    for name in ann bob; do
        twinkeep --config kms/setup/cluster/restore-admin/restore-admin.toml approval approve \
            "${BASH_REMATCH[1]}" --key $name.key --name $name --yes </dev/null
    done
done"#;

fn check_restore_with_expired_certificates(release: Release) -> anyhow::Result<()> {
    let Some(mut fixture) = Fixture::unpack(release, &[])? else { return Ok(()) };
    fixture.skip_days(400);
    let host = Host(fixture);
    host.shell("mv kms/setup saved; mv kms/backup backup; rm -r kms .config")?;
    for caller in ["admin", "ops"] {
        let check = format!("openssl x509 -checkend 0 -in saved/cluster/{caller}/{caller}.pem");
        ensure!(host.shell(&format!("{check} -noout || echo expired"))?.contains("expired"));
    }

    // The backup has an approval rule.
    let restore = format!("{SETUP} --restore saved --backup $PWD/backup --address 127.0.9.2");
    let waiting = host.shell(&format!("{restore} || echo code $?"))?;
    ensure!(waiting.contains("Waiting for approvers") && waiting.contains("code 7"), "{waiting}");
    host.shell(APPROVED_RESTORE)?;
    host.shell("twinkeep decrypt message.twinkeep -o - | cmp - ../samples/message")?;
    host.check_list("approval list-rules", "rules.json")
}

#[test]
fn setup_restores_an_expired_backup_of_release_0_4_0() -> anyhow::Result<()> {
    check_restore_with_expired_certificates(V0_4)
}

#[test]
fn slow_setup_restores_an_expired_backup_of_release_0_5_0() -> anyhow::Result<()> {
    check_restore_with_expired_certificates(V0_5)
}

fn check_upgrade(release: Release) -> anyhow::Result<()> {
    let Some(fixture) = Fixture::unpack(release, &[])? else { return Ok(()) };
    let host = Host(fixture);
    host.check_backup()?;
    // The running node adds to the original.
    host.shell("cp -a kms/backup released-backup")?;

    let node = host.start()?;
    if host.0.needs_migration() {
        host.migrate()?;
    }
    eventually(|| host.check_scripts())?;
    host.check_list("approval list-rules", "rules.json")?;
    host.check_list("approval list", "requests.json")?;
    host.complete_request("before")?;
    host.shell(SETUP)?;
    if !host.0.needs_migration() {
        host.raise_version()?;
    }
    host.complete_request("after")?;
    drop(node);

    // Setup starts a stopped node with the command that the release wrote into the cluster file.
    host.shell(SETUP)?;
    host.check_scripts()?;
    host.shell("stop")?;
    host.check_backup()?;

    let _node = host.restore()?;
    eventually(|| host.shell("twinkeep secret get first | cmp - ../samples/message"))?;
    host.check_list("approval list-rules", "rules.json")
}

#[test]
fn setup_of_release_0_4_0_starts_runs_again_and_keeps_its_approvals() -> anyhow::Result<()> {
    check_upgrade(V0_4)
}

#[test]
fn setup_of_release_0_5_0_starts_runs_again_and_keeps_its_approvals() -> anyhow::Result<()> {
    check_upgrade(V0_5)
}

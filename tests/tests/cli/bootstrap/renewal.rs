//! Setup's own certificates, on a host whose clock is set by a file.

use anyhow::{Context as _, ensure};
use twinkeep_tests::{eventually, faketime, in_private_network};

use super::Workstation;
use super::setup::{FIRST, KILL, Nodes, SETUP};

const ADMIN: &str = "my*/setup/cluster/admin/admin.pem";
const OPS: &str = "my*/setup/cluster/ops/ops.pem";

/// Returns a shell in which `twinkeep` and the processes that it starts follow [`set_day`].
fn host() -> anyhow::Result<Option<Workstation>> {
    let Some(library) = faketime() else {
        println!("skipped: needs libfaketime");
        return Ok(None);
    };
    if !in_private_network(&["openssl"])? {
        return Ok(None);
    }
    let shell = Workstation::new()?;
    let script = format!(
        "export LD_PRELOAD={} FAKETIME_TIMESTAMP_FILE=$HOME/clock FAKETIME_CACHE_DURATION=1 \
         FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1 CREDENTIALS_DIRECTORY=$HOME\nexec {} \"$@\"",
        library.display(),
        twinkeep_tests::program("twinkeep")?.display()
    );
    shell.script("bin/twinkeep", &script)?;
    // libfaketime leaves files there when a process is killed.
    shell.succeeds("mount -t tmpfs none /dev/shm")?;
    shell.succeeds("echo +0 >clock; umask 077; printf %064d 7 >twinkeep-unseal")?;
    Ok(Some(shell))
}

/// Each process caches the clock file for a second, so a renewal can reach a node that is still on
/// the earlier day. The second step brings the next hourly check, which sees a single clock. A step
/// also expires the node's freshness lease, so the caller waits until every process has seen it.
fn set_day(shell: &Workstation, day: u64) -> anyhow::Result<()> {
    let set = |hours| format!("echo +{hours}h >clock.new; mv clock.new clock");
    shell.succeeds(&format!("{}; sleep 3; {}; sleep 3", set(day * 24), set(day * 24 + 2))).map(drop)
}

/// Waits until both certificates are valid on a day.
fn until_valid_on(shell: &Workstation, day: u64) -> anyhow::Result<()> {
    let seconds = day * 86_400;
    let check =
        format!("for f in {ADMIN} {OPS}; do openssl x509 -in \"$f\" -checkend {seconds}; done");
    eventually(|| shell.succeeds(&check)).map(drop)
}

#[test]
fn setup_renews_its_certificates_and_reports_a_failure() -> anyhow::Result<()> {
    let Some(shell) = host()? else { return Ok(()) };
    let _nodes = Nodes(&shell);
    let renew = format!("{SETUP} --renew");
    shell.exits(&renew, 1, &["run setup without --renew first"])?;
    shell.succeeds(&format!("{SETUP} {FIRST}; cp -a my*/setup copy"))?;
    // Only the real root can give a file away.
    let access = format!("stat -c %u:%g:%a {ADMIN}");
    let given = format!("chmod 640 {ADMIN}; chown 4201:4202 {ADMIN} 2>/dev/null || true; {access}");
    let given = shell.succeeds(&given)?;
    set_day(&shell, 31)?;
    until_valid_on(&shell, 390)?;
    let kept = shell.succeeds(&format!("{access} my*/setup/cluster/admin/admin.previous.pem"))?;
    ensure!(kept.lines().eq([given.trim(); 2]), "{given} became {kept}");
    shell.succeeds("twinkeep --config copy/cluster/admin/admin.toml whoami")?;
    ensure!(!shell.succeeds(&renew)?.contains("was renewed"));

    // A directory in the place of a file makes the renewal of `ops` fail.
    let blocked = "'my kms/setup/cluster/ops/ops.previous.pem'";
    shell.succeeds(&format!("rm {blocked}; mkdir {blocked}"))?;
    set_day(&shell, 62)?;
    eventually(|| shell.exits("cat my*/twinkeep-renew.log", 0, &["cannot renew", "ops.pem"]))?;
    shell.exits("twinkeep doctor", 1, &["ops.pem, whose renewal has failed"])?;
    shell.exits(&renew, 1, &["cannot renew"])?;
    shell.succeeds(&format!("rmdir {blocked}"))?;
    shell.exits(&renew, 0, &["ops was renewed"])?;
    ensure!(!shell.run("twinkeep doctor")?.1.contains("renewal has failed"));

    // The clock was wrong, so the newest certificates are not valid yet.
    set_day(&shell, 40)?;
    let undone = format!("cmp {ADMIN} my*/setup/cluster/admin/admin.previous.pem");
    eventually(|| shell.succeeds(&undone)).map(drop)
}

#[test]
fn root_renews_with_only_the_rights_of_the_user_who_owns_the_volume() -> anyhow::Result<()> {
    let shell = Workstation::new()?;
    shell.succeeds("chmod 755 .; mkdir -m 755 kms kms/setup; echo x >kms/setup/cluster.toml")?;
    if shell.succeeds("chown -R 4201:4202 kms").is_err() {
        println!("skipped: needs root");
        return Ok(());
    }
    let renew = "twinkeep setup --volume kms --renew";
    shell.exits(renew, 1, &["cluster.toml is not valid"])?;
    shell.succeeds("chown 0:0 kms/setup/cluster.toml; chmod 600 kms/setup/cluster.toml")?;
    shell.exits(renew, 1, &["Permission denied"])?;
    // The rest of setup used to run the commands of the owner's cluster file as root.
    shell.exits("twinkeep setup --volume kms", 1, &["running as user 4201"])?;
    shell.succeeds("mkdir -m 755 home; chown 4203 home; ln -s ../kms home/kms")?;
    shell.exits("twinkeep setup --volume home/kms", 1, &["belong to different users"])?;
    shell.succeeds("mv kms/setup kms/linked; ln -s linked kms/setup")?;
    shell.exits(renew, 1, &["Permission denied"]).map(drop)
}

#[test]
fn container_renews_at_its_start_and_leaves_no_process() -> anyhow::Result<()> {
    let Some(shell) = host()? else { return Ok(()) };
    let _nodes = Nodes(&shell);
    let start = format!("{SETUP} --foreground {FIRST} >>log 2>&1 &");
    let is_renewing = "grep -qa -e --watch /proc/$(cat my*/twinkeep-renew.pid)/cmdline";
    shell.succeeds(&start)?;
    eventually(|| shell.succeeds(&format!("{is_renewing}; twinkeep key list")))?;
    shell.succeeds(KILL)?;
    eventually(|| shell.succeeds(&format!("! {is_renewing}")))?;

    set_day(&shell, 355)?;
    shell.succeeds(&start)?;
    until_valid_on(&shell, 715)?;
    shell.succeeds("twinkeep key list").map(drop)
}

#[test]
fn operators_replace_expired_or_revoked_certificates_with_lasting_ones() -> anyhow::Result<()> {
    let Some(shell) = host()? else { return Ok(()) };
    let _nodes = Nodes(&shell);
    shell.succeeds(&format!("{SETUP} {FIRST}; mv my*/setup/recovery keys; {KILL}"))?;
    set_day(&shell, 396)?;
    let refused = shell.exits(SETUP, 3, &["has expired"])?;
    let commands = refused.split("\n\n").find(|part| part.contains("admin-order"));
    let commands = commands.context("setup printed no commands")?;
    eventually(|| shell.succeeds("test -S my*/data/admin.sock"))?;
    // The node may still be unsealing.
    eventually(|| shell.exits(&format!("KEYS=keys\n{commands}"), 0, &["is ready"]))?;
    shell.succeeds("test ! -e my*/setup/new-admin")?;
    until_valid_on(&shell, 760)?;
    set_day(&shell, 427)?;
    until_valid_on(&shell, 790)?;
    shell.succeeds(&format!("twinkeep key list; {SETUP}"))?;

    // A valid admin certificate on the host does not undo a revocation by itself.
    shell.succeeds(&format!("twinkeep access revoke-certificate {OPS}; cp {ADMIN} before"))?;
    for flags in ["", "--renew"] {
        shell.exits(&format!("{SETUP} {flags}"), 3, &["is revoked", "recover admin-order"])?;
    }
    shell.succeeds("twinkeep access issue-certificate admin --out 'my kms/setup/new-admin'")?;
    shell.exits(SETUP, 0, &["ops has a new key", "is ready"])?;
    shell.succeeds(&format!("cmp {ADMIN} before"))?;

    // The admin's name is not tied to setup.
    shell.succeeds(
        "twinkeep access grant heir --role ADMIN --cluster-wide
         twinkeep access issue-certificate heir --ttl 30d --out heir
         twinkeep --config heir/heir.toml access offboard admin
         mv heir 'my kms/setup/new-admin'",
    )?;
    shell.exits(SETUP, 0, &["heir has a new key", "is ready"])?;
    shell.exits("twinkeep whoami", 0, &["heir"]).map(drop)
}

/// The pause after a renewal must not delay the next one until the certificate has expired.
#[test]
fn node_renews_again_if_the_clock_advances_just_after_a_renewal() -> anyhow::Result<()> {
    let Some(shell) = host()? else { return Ok(()) };
    let _nodes = Nodes(&shell);
    shell.succeeds(&format!("{SETUP} {FIRST}"))?;
    for day in [50, 100] {
        set_day(&shell, day)?;
        let seconds = (day + 89) * 86_400;
        let check = format!("openssl x509 -in my*/data/endpoint.pem -checkend {seconds}");
        eventually(|| shell.succeeds(&check))?;
    }
    Ok(())
}

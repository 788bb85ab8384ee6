//! `twinkeep setup --restore` and `cluster bootstrap --restore`, as in docs/operations/restore.md.

use std::net::TcpListener;

use anyhow::ensure;
use twinkeep_tests::ceremony::Ceremony;
use twinkeep_tests::{eventually, in_private_network};

use super::Workstation;
use super::resume::{BOOTSTRAP, Hosts, OPS};
use super::setup::{KILL, Nodes};

const SETUP: &str = "CREDENTIALS_DIRECTORY=$PWD twinkeep setup";
const NO_SECRETS: &str = "grep -rlIE -D skip 'tkshare1|AGE-SECRET-KEY'";
const REGION: &str = "twinkeep cluster bootstrap prod.toml --out restored --restore $HOME/backup";
const KEYS: &str = "--bundle prod/recovery-bundle --identity ann.age --identity bob.age";

/// Sets up the volume `my-old`, encrypts a file, and saves the recovery files.
fn old_host(shell: &Workstation) -> anyhow::Result<()> {
    shell.succeeds(&format!(
        "umask 077; printf %064d 7 >twinkeep-unseal
         {SETUP} --volume my-old --address 127.0.1.1 --backup $PWD/backup \
             --recovery-public-key $PUBLIC_KEY
         echo hello | twinkeep encrypt --key alias/first -o hello.enc
         cp -a my-old/setup saved"
    ))?;
    Ok(())
}

/// Waits until the backup has every earlier write.
fn until_backed_up(shell: &Workstation, twinkeep: &str) -> anyhow::Result<()> {
    let now = shell.succeeds("date -u +%FT%TZ -d '1 second'")?;
    eventually(|| {
        let shown = shell.succeeds(&format!("{twinkeep} backup schedule show --output json"))?;
        let shown: serde_json::Value = serde_json::from_str(&shown)?;
        let until = shown["schedule"]["log"]["complete_until"].as_str().unwrap_or_default();
        ensure!(until >= now.trim(), "{shown}");
        Ok(())
    })
}

#[test]
fn one_command_restores_a_host_at_a_new_address() -> anyhow::Result<()> {
    if !in_private_network(&[])? {
        return Ok(());
    }
    let shell = Workstation::new()?;
    let _nodes = Nodes(&shell);
    old_host(&shell)?;
    // Neither the revoked certificate nor the role of `ops` may come back.
    shell.succeeds(
        "twinkeep access issue-certificate admin --ttl 30d --out other
         twinkeep access revoke ops --role OPERATOR --cluster-wide
         twinkeep --config other/admin.toml access revoke-certificate \
         saved/cluster/admin/admin.pem",
    )?;
    until_backed_up(&shell, "twinkeep --config other/admin.toml")?;
    let restore = |flags: &str, code, phrases: &[&str]| {
        let source = "--restore saved --backup $PWD/backup --address 127.0.1.2";
        shell.exits(&format!("{SETUP} --volume my-new {source} {flags}"), code, phrases)
    };
    let on_old_host = format!("{SETUP} --volume my-old --restore saved --backup $PWD/backup");
    shell.exits(&on_old_host, 1, &["already has a node"])?;

    shell.succeeds("rm -r .config; mv saved/recovery/{operator-2.age,shares/share-2.txt} .")?;
    // The second operator saved these with PowerShell.
    shell.succeeds(
        r"for file in operator-2.age share-2.txt; do
              sed 's/$/\r/' $file | iconv -t UTF-16 >wide; cat wide >$file; rm wide
          done",
    )?;
    restore("", 7, &["1 of 2 keys", "none from operator-2"])?;
    restore("--identity operator-2.age", 1, &["an old node still responds at 127.0.1.1:7100"])?;
    shell.succeeds(KILL)?;
    // Without --restore, setup must not create an empty cluster.
    shell.exits(&format!("{SETUP} --volume my-new"), 1, &["--restore"])?;
    // The offline restore's refusals arrive with their flags, none of which is implied.
    let late = "--identity operator-2.age --until 2999-01-01T00:00:00Z";
    restore(late, 1, &["nothing was restored", "--accept-loss"])?;
    restore("--identity operator-2.age", 7, &["complete until", "sealed (1 of 2 shares)"])?;
    restore("--until 5", 2, &["already restored"])?;

    let old_node = TcpListener::bind("127.0.1.1:7101")?;
    restore("--share share-2.txt", 1, &["an old node responds at 127.0.1.1:7101"])?;
    let phrases = ["is ready at 127.0.1.2", "renewed automatically", "Before you admit"];
    let printed = restore("--share share-2.txt --reused-address 127.0.1.1", 0, &phrases)?;
    drop(old_node);
    ensure!(!printed.contains("--admin-out") && !printed.contains("cluster order"), "{printed}");

    shell.exits("twinkeep decrypt hello.enc", 0, &["hello"])?;
    shell.succeeds("ls backup/snapshots/*/*incarnation-2*")?;
    shell.exits(&format!("{NO_SECRETS} my-new"), 1, &[])?;
    let saved = "twinkeep --endpoint 127.0.1.2:7100 --config saved/cluster";
    shell.exits(&format!("{saved}/admin/admin.toml whoami"), 3, &["revoked"])?;
    shell.exits(&format!("{saved}/ops/ops.toml backup schedule show"), 3, &[])?;
    shell.succeeds("twinkeep access list | grep -E '^restore-admin-[0-9a-f]+ +none'")?;

    // The node unseals itself from now on.
    shell.succeeds(KILL)?;
    let again = restore("--output json", 0, &["not read again", "\"checklist\""])?;
    ensure!(!again.contains("restoring the backup"), "{again}");
    shell.exits("twinkeep decrypt hello.enc", 0, &["hello"]).map(drop)
}

#[test]
fn restore_names_no_offboarded_caller_as_its_admin() -> anyhow::Result<()> {
    if !in_private_network(&[])? {
        return Ok(());
    }
    let shell = Workstation::new()?;
    let _nodes = Nodes(&shell);
    old_host(&shell)?;
    shell.succeeds(
        "twinkeep access grant heir --role ADMIN --cluster-wide
         twinkeep access issue-certificate heir --ttl 30d --out heir
         twinkeep --config heir/heir.toml access offboard admin",
    )?;
    until_backed_up(&shell, "twinkeep --config heir/heir.toml")?;
    shell.succeeds(&format!("{KILL}; rm -r .config"))?;
    let restore =
        format!("{SETUP} --volume my-new --restore saved --backup $PWD/backup --address 127.0.1.2");
    shell.exits(&restore, 0, &["is ready at 127.0.1.2"])?;
    shell.exits("twinkeep whoami", 0, &["admin-"])?;
    let old = "twinkeep --endpoint 127.0.1.2:7100 --config saved/cluster/admin/admin.toml whoami";
    shell.exits(old, 3, &[]).map(drop)
}

#[test]
fn later_run_neither_changes_nor_skips_a_restore() -> anyhow::Result<()> {
    if !in_private_network(&[])? {
        return Ok(());
    }
    let shell = Workstation::new()?;
    let _nodes = Nodes(&shell);
    old_host(&shell)?;
    until_backed_up(&shell, "twinkeep")?;
    shell.succeeds(&format!("{KILL}; rm -r .config; mv saved/recovery/shares/share-2.txt ."))?;
    let restore = format!("{SETUP} --volume my-new --restore saved --backup $PWD/backup");
    shell.exits(&format!("{restore} --accept-loss"), 7, &["Waiting for shares"])?;

    // Without that flag, the command asks for a state that the node may not have.
    shell.exits(&format!("{restore} --share share-2.txt"), 2, &["already restored"])?;
    // A container that is replaced too early must not run the node without its backup.
    let container = "CREDENTIALS_DIRECTORY=$PWD timeout 60 twinkeep setup --volume my-new \
                     --foreground";
    shell.exits(container, 1, &["restore of this host is not complete"])?;

    let phrases = ["is ready", "The audit log is not in the backup"];
    shell.exits(&format!("{restore} --accept-loss --share share-2.txt"), 0, &phrases)?;
    shell.exits(&restore, 2, &["already restored"])?;
    let container = format!("{container} --restore saved --backup $PWD/backup");
    shell.exits(&container, 2, &["already restored from"]).map(drop)
}

#[test]
fn slow_repeated_move_does_not_keep_the_state_of_its_first_attempt() -> anyhow::Result<()> {
    if !in_private_network(&[])? {
        return Ok(());
    }
    let shell = Workstation::new()?;
    let _nodes = Nodes(&shell);
    old_host(&shell)?;
    shell.succeeds(&format!("{KILL}; mv .config old; mv saved/recovery/shares/share-2.txt ."))?;
    let restore =
        format!("{SETUP} --volume my-new --restore saved --backup $PWD/backup --address 127.0.1.2");
    shell.exits(&restore, 7, &["Waiting for shares"])?;
    let write_on_old_host = |alias: &str| {
        shell.succeeds(&format!(
            "{KILL}; rm -rf .config; cp -a old .config; {SETUP} --volume my-old
             twinkeep key create --alias {alias}
             echo {alias} | twinkeep encrypt --key alias/{alias} -o {alias}.enc"
        ))?;
        until_backed_up(&shell, "twinkeep")?;
        shell.succeeds(&format!("{KILL}; rm -r .config"))
    };
    let restore = format!("{restore} --share share-2.txt");
    let refusal = ["later entries of incarnation 1", "backup-ends"];

    write_on_old_host("second")?;
    shell.exits(&restore, 1, &refusal)?;
    shell.succeeds(&format!("{KILL}; rm -r my-new/data; {restore}"))?;
    shell.exits("twinkeep decrypt second.enc", 0, &["second"])?;

    shell.succeeds(&format!("{KILL}; mv backup unmounted"))?;
    shell.exits(&restore, 1, &["cannot check whether an old node", "backup-ends"])?;
    shell.succeeds("mv unmounted backup")?;

    // A complete restore is checked too, and the operator can give the writes up.
    write_on_old_host("third")?;
    shell.exits(&restore, 1, &refusal)?;
    let container = restore.replace("twinkeep setup", "timeout 60 twinkeep setup --foreground");
    shell.exits(&container, 1, &refusal)?;
    let (_, printed) = shell.run(&format!("rm my-new/setup/cluster/backup-ends; {restore}"))?;
    ensure!(printed.contains("not read again"), "{printed}");
    Ok(())
}

#[test]
fn backup_without_its_log_is_refused_and_a_cancel_keeps_the_settings() -> anyhow::Result<()> {
    if !in_private_network(&[])? {
        return Ok(());
    }
    let shell = Workstation::new()?;
    let _nodes = Nodes(&shell);
    old_host(&shell)?;
    shell.succeeds(&format!(
        "sed -i 's/^outbound.allow = .*/outbound.allow = [\"127.0.1.9:5432\"]/' \
             my-old/setup/cluster.toml
         {SETUP} --volume my-old; {KILL}
         mv my-old/data data; mkdir copy; cp -a backup/snapshots copy"
    ))?;
    let restore = format!("{SETUP} --volume my-old --restore saved --backup $PWD/copy");
    shell.exits(&restore, 1, &["its log is missing", "--accept-loss"])?;

    shell.succeeds(&format!(
        "rm -r my-old/data my-old/setup/cluster; mv data my-old/data
         mv my-old/setup/cluster.~1~ my-old/setup/cluster; {SETUP} --volume my-old
         grep 127.0.1.9:5432 my-old/twinkeepd.toml"
    ))?;

    // A restore keeps them too, also at its second attempt.
    shell.exits(&format!("{KILL}; rm -r my-old/data; {restore}"), 1, &["its log is missing"])?;
    shell.exits(&format!("{restore} --accept-loss"), 0, &["has used this host's cluster file"])?;
    shell.succeeds("grep 127.0.1.9:5432 my-old/twinkeepd.toml").map(drop)
}

#[test]
fn container_gets_its_settings_back_after_two_cancelled_restores() -> anyhow::Result<()> {
    if !in_private_network(&[])? {
        return Ok(());
    }
    let shell = Workstation::new()?;
    let _nodes = Nodes(&shell);
    old_host(&shell)?;
    shell.succeeds(&format!(
        "sed -i 's/^outbound.allow = .*/outbound.allow = [\"127.0.1.9:5432\"]/' \
             my-old/setup/cluster.toml
         {SETUP} --volume my-old; {KILL}; mkdir copy; cp -a backup/snapshots copy"
    ))?;
    for _ in 0..2 {
        // Bootstrap cannot undo this change of the address.
        let restore = format!(
            "{SETUP} --volume my-old --restore saved --backup $PWD/copy \
             --address 127.0.1.2"
        );
        shell.exits(&format!("mv my-old/data data; {restore}"), 1, &["its log is missing"])?;
        shell.succeeds(
            "cd my-old; rm -r data setup/cluster; mv ../data .; mv setup/cluster{.~1~,}",
        )?;
    }
    shell.succeeds("grep 127.0.1.9:5432 my-old/setup/cluster/replaced/cluster.toml")?;

    // A run that stops early neither loses an edit nor completes the cancel.
    shell.succeeds("echo '# edited' >>my-old/setup/cluster.toml")?;
    shell.exits(&format!("{SETUP} --volume my-old --address 127.0.1.3"), 2, &["putting back"])?;
    shell.succeeds("grep '# edited' my-old/setup/cluster.toml.~2~")?;
    shell.succeeds(&format!("{SETUP} --volume my-old --foreground >log 2>&1 &"))?;
    let is_node = "grep -x twinkeepd /proc/$(cat my-old/twinkeepd.pid)/comm";
    eventually(|| shell.succeeds(&format!("cat log; {is_node}; twinkeep decrypt hello.enc")))?;
    shell.succeeds("grep 127.0.1.9:5432 my-old/twinkeepd.toml")?;
    shell.succeeds("test ! -e my-old/setup/cluster/replaced").map(drop)
}

#[test]
fn slow_enabled_instance_serves_its_host_in_a_new_subnet() -> anyhow::Result<()> {
    if !in_private_network(&[])? {
        return Ok(());
    }
    let shell = Workstation::new()?;
    let _nodes = Nodes(&shell);
    old_host(&shell)?;
    shell.succeeds("twinkeep instance enable main --vpc vpc-main --vswitch vsw-a")?;
    until_backed_up(&shell, "twinkeep")?;
    shell.succeeds("ip address add 10.9.0.5/24 dev lo")?;
    let restore = |volume: &str| {
        shell.succeeds(&format!(
            "{KILL}; rm -r .config; cp -a backup {volume}
             {SETUP} --volume my-{volume} --restore saved --backup $PWD/{volume} \
                 --address 10.9.0.5 --cidr 10.9.0.0/24"
        ))
    };
    let printed = restore("new")?;
    ensure!(!printed.contains("add-cidr"), "{printed}");
    shell.exits("twinkeep decrypt hello.enc", 0, &["hello"])?;

    // Without the cluster file, the vSwitch gets the name that the old range has.
    shell.succeeds("rm saved/cluster.toml")?;
    let remedy = "twinkeep network vpc add-cidr vpc-main --cidr 10.9.0.0/24";
    let printed = restore("other")?;
    ensure!(printed.contains(remedy), "{printed}");
    shell.exits(&format!("{remedy}; twinkeep decrypt hello.enc"), 0, &["hello"]).map(drop)
}

#[test]
fn warnings_do_not_displace_the_result_of_a_restore() -> anyhow::Result<()> {
    let steps = include_str!("../../../../crates/apps/ops/src/bootstrap/host.sh");
    let log = "echo 'the backup is complete until then'; seq -f 'warning: name %g' 300";
    let script = format!("({log}) >log; user=\n{steps}\ndir=$HOME; restore_report");
    let phrases = ["complete until then", "last 100 of 300 warnings", "name 300"];
    Workstation::new()?.exits(&script, 0, &phrases).map(drop)
}

#[test]
fn slow_lost_disk_is_restored_from_only_the_recovery_directory() -> anyhow::Result<()> {
    if !in_private_network(&[])? {
        return Ok(());
    }
    let shell = Workstation::new()?;
    let _nodes = Nodes(&shell);
    old_host(&shell)?;
    // A start without data leaves a node that waits for `init`.
    shell.succeeds(&format!(
        "{KILL}; rm -r my-old/data/* my-old/setup/recovery; mv saved/recovery usb
         CREDENTIALS_DIRECTORY=$PWD setsid twinkeepd run --config my-old/twinkeepd.toml \
             </dev/null >empty.log 2>&1 &
         echo $! >my-old/twinkeepd.pid"
    ))?;
    eventually(|| shell.succeeds("grep -q init empty.log && test -S my-old/data/admin.sock"))?;
    let restore = "--volume my-old --restore usb --backup $PWD/backup --address 127.0.1.1";
    shell.exits(&format!("{SETUP} {restore} --new-cas"), 0, &["is ready", "The CAs are new"])?;
    shell.exits("twinkeep decrypt hello.enc", 0, &["hello"])?;
    shell.exits("twinkeep doctor", 1, &["usb/operator-1.age"]).map(drop)
}

#[test]
fn copy_of_a_cluster_file_does_not_configure_the_workstation() -> anyhow::Result<()> {
    if !in_private_network(&["flock", "mount"])? {
        return Ok(());
    }
    let hosts = Hosts::new()?;
    let shell = &hosts.0;
    shell.succeeds("sed -i 's/127.0.1/192.0.2/; s/^a1 = {/& local = true,/' prod.toml")?;
    let refusal = ["nodes.a1: `local` is set", "192.0.2.11 is not an address of this machine"];
    shell.exits(&format!("{BOOTSTRAP} --configure-only"), 1, &refusal)?;
    ensure!(!shell.path("Ann's hosts").exists());
    Ok(())
}

#[test]
fn crlf_line_ends_do_not_reach_the_scripts_of_a_host() -> anyhow::Result<()> {
    if !in_private_network(&[])? {
        return Ok(());
    }
    let shell = Workstation::new()?;
    let _nodes = Nodes(&shell);
    old_host(&shell)?;
    shell.succeeds(&format!("{KILL}; sed -i 's/$/\\r/' my-old/setup/cluster.toml"))?;
    shell.exits(&format!("{SETUP} --volume my-old"), 0, &["is ready"]).map(drop)
}

#[test]
fn slow_setup_says_that_its_bundle_is_outdated_and_restores_with_the_new() -> anyhow::Result<()> {
    if !in_private_network(&[])? {
        return Ok(());
    }
    let shell = Workstation::new()?;
    let _nodes = Nodes(&shell);
    old_host(&shell)?;
    shell.succeeds("cp saved/recovery/*.age .")?;
    Ceremony::new(&shell, "new", "twinkeep cluster rotate-root new".to_owned()).complete()?;
    let printed = shell.exits(&format!("{SETUP} --volume my-old"), 0, &["no longer restore"])?;
    ensure!(!printed.contains("Before you store real data"), "{printed}");

    shell.succeeds(&format!("{KILL}; rm -r .config"))?;
    let restore = format!("{SETUP} --volume my-new --restore saved --backup $PWD/backup");
    shell.exits(&restore, 1, &["needs the --bundle of root key 2-"])?;
    shell.succeeds("cp new-operator-1/recovery-bundle* saved/recovery/recovery-bundle-2")?;
    shell.exits(&restore, 7, &["ignoring", "Waiting for shares"])?;
    let shares = "$(printf -- '--share %s ' new-operator-*/share*)";
    shell.exits(&format!("{restore} {shares}"), 0, &["is ready at 127.0.1.1"])?;
    shell.exits("twinkeep decrypt hello.enc", 0, &["hello"]).map(drop)
}

#[test]
fn setup_continues_after_a_power_cut_during_initialization() -> anyhow::Result<()> {
    if !in_private_network(&[])? {
        return Ok(());
    }
    let shell = Workstation::new()?;
    let _nodes = Nodes(&shell);
    old_host(&shell)?;
    // The node is initialized, and nothing of its output was saved.
    shell.succeeds(
        "cd my-old/setup; rm -r complete cluster/{cluster-id,admin,ops} recovery/{shares,rec*}
         touch cluster/initializing",
    )?;
    let setup = format!("{SETUP} --volume my-old --backup $PWD/backup");
    shell.exits(&setup, 1, &["empty its data directory, and run this command again"])?;
    shell.exits(&format!("{KILL}; rm -r my-old/data; {setup}"), 0, &["is ready"]).map(drop)
}

/// Bootstraps two zones and a witness with a backup, encrypts a file, and loses every host.
fn lose_region(hosts: &Hosts, more_nodes: &str) -> anyhow::Result<()> {
    let shell = &hosts.0;
    shell.succeeds(&format!(
        r#"mkdir backup; sed -i "1a data-config.outbound.directories = ['$HOME/backup']" prod.toml
        sed -i 's/^b1 = .*/b1 = {{ zone = "b", address = "127.0.2.11" }}/' prod.toml
        echo '{more_nodes}' >>prod.toml"#
    ))?;
    shell.exits(BOOTSTRAP, 7, &[])?;
    shell.exits(&format!("approve ann; approve bob; {BOOTSTRAP}"), 0, &[])?;
    shell.succeeds(&format!(
        "{OPS} backup schedule set --bucket file://$HOME/backup --continuous
         export TWINKEEP_CONFIG=prod/admin/admin.toml
         twinkeep instance create main
         twinkeep access grant admin --role KEY_ADMIN --role KEY_USER --instance main
         twinkeep key create --instance main --alias first
         echo hello | twinkeep encrypt --key alias/first -o hello.enc"
    ))?;
    until_backed_up(shell, OPS)?;
    shell.succeeds(
        r"for host in Ann*/*; do node-service stop ${host##*/}; done; rm -r Ann*
        sed -i -E 's/(127\.0\.[123])\.1([12])/\1.2\2/' prod.toml",
    )?;
    Ok(())
}

fn approve(shell: &Workstation, name: &str) -> anyhow::Result<String> {
    shell.succeeds(&format!(
        "twinkeep operator approve --key {name}.age --name {name} restored/nodes.order \
         >restored/approvals/{name}"
    ))
}

fn check_region(shell: &Workstation, voters: usize) -> anyhow::Result<()> {
    let ops = "twinkeep --config restored/ops/ops.toml";
    let members = shell.succeeds(&format!("{ops} cluster members"))?;
    ensure!(members.matches(" voter ").count() == voters, "{members}");
    shell.succeeds("ls backup/snapshots/*/*incarnation-2*")?;
    shell.exits(&format!("{NO_SECRETS} Ann* restored"), 1, &[])?;
    shell.exits("ls -d Ann*/*/*.restore", 2, &[])?;
    let decrypt = "twinkeep --config prod/admin/admin.toml --endpoint 127.0.2.21:7100 decrypt";
    shell.exits(&format!("{decrypt} hello.enc"), 0, &["hello"]).map(drop)
}

#[test]
fn slow_lost_region_is_back_with_four_commands() -> anyhow::Result<()> {
    if !in_private_network(&["flock", "mount"])? {
        return Ok(());
    }
    let hosts = Hosts::new()?;
    let shell = &hosts.0;
    let more = r#"a2 = { zone = "a", address = "127.0.1.12" }
        b2 = { zone = "b", address = "127.0.2.12" }"#;
    lose_region(&hosts, more)?;
    let old_directory = REGION.replace("--out restored", "");
    shell.exits(&format!("{old_directory} {KEYS}"), 2, &["choose a new directory"])?;

    shell.succeeds("sed s/^cai/dee/ prod.toml >other.toml")?;
    let other_operators = format!("{} {KEYS}", REGION.replace("prod.toml", "other.toml"));
    shell.exits(&other_operators, 1, &["differ from the recovery bundle's (ann, bob, cai)"])?;
    shell.exits("ls -d Ann*/a1", 2, &[])?;
    shell.succeeds(r#"sed -i "s|^backup = .*|backup = '$HOME/backup/new'|" prod.toml"#)?;

    // Ann is in charge. Her four commands are numbered.
    let ann = format!("{REGION} {KEYS} --share prod/shares/share-1.txt");
    shell.exits(&ann, 7, &["Waiting for shares", "1 of 2 shares"])?; // 1
    shell.succeeds("twinkeep unseal --socket Ann*/a1/data/admin.sock <prod/shares/share-3.txt")?;
    shell.exits(REGION, 7, &["Waiting for approvals"])?; // 2
    approve(shell, "ann")?; // 3
    approve(shell, "cai")?;
    let phrases = ["is ready", "restored and resumed", "revoke-certificate", "new' --replace"];
    shell.exits(REGION, 0, &phrases)?; // 4

    check_region(shell, 5)?;
    let again = format!("{BOOTSTRAP} --out restored");
    shell.exits(&again, 0, &["is ready"])?;
    shell.succeeds("sed -i /^timing-profile/d prod.toml")?;
    shell.exits(&again, 1, &["cannot change the settings"]).map(drop)
}

#[test]
fn slow_restore_continues_after_being_killed_at_every_step() -> anyhow::Result<()> {
    if !in_private_network(&["flock", "mount"])? {
        return Ok(());
    }
    let hosts = Hosts::new()?;
    let shell = &hosts.0;
    lose_region(&hosts, "")?;
    let shares = "--share prod/shares/share-1.txt --share prod/shares/share-2.txt";
    let rerun_until = |code| {
        for _ in 0..40 {
            if let (Some(found), printed) = shell.run(&format!("exec {REGION} {KEYS} {shares}"))? {
                ensure!(found == code, "code {found}: {printed}");
                return Ok(());
            }
        }
        anyhow::bail!("the restore makes no progress")
    };
    shell.succeeds("mkdir interrupt")?;
    rerun_until(7)?;
    shell.exits(
        &format!("{BOOTSTRAP} --out restored"),
        1,
        &["repeat the command with --restore"],
    )?;
    approve(shell, "ann")?;
    approve(shell, "bob")?;
    rerun_until(0)?;
    shell.succeeds("ls interrupt/{before,after}-{restore,restored,start_restored,unseal}-a1")?;
    check_region(shell, 3)
}

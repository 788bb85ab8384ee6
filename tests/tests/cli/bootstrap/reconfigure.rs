//! Changes of a running node's settings that are interrupted or refused.

use std::net::TcpListener;

use anyhow::ensure;
use twinkeep_tests::{eventually, in_private_network};

use super::Workstation;
use super::grow::{APPLY, one_node};
use super::resume::{BOOTSTRAP, Hosts, OPS};

/// Sets up one node that unseals itself, may write to `one` and `two`, and has metrics.
fn node() -> anyhow::Result<Hosts> {
    one_node(
        r#"mkdir one two; (umask 077; printf %064d 7 >twinkeep-unseal)
        sed -i '1a export CREDENTIALS_DIRECTORY=$HOME' bin/node-service
        sed -i "s/from-peers = true/credential = 'twinkeep-unseal'/
            1a data-config.outbound.directories = ['$HOME/one', '$HOME/two']
            1a config.metrics.address = '127.0.1.11:7102'" prod.toml
        cp prod.toml first.toml"#,
    )
}

/// Applies the cluster file, and kills bootstrap once a step has run on the host.
fn kill_after(shell: &Workstation, step: &str) -> anyhow::Result<()> {
    shell.succeeds(&format!(
        "mkdir -p interrupt/{{before,after}}-validate-a1 interrupt/before-{step}-a1"
    ))?;
    let (code, printed) = shell.run(&format!("exec {APPLY}"))?;
    ensure!(code.is_none(), "{printed}");
    shell.succeeds(&format!("rmdir interrupt/after-{step}-a1; rm -r interrupt")).map(drop)
}

#[test]
fn interrupted_reload_is_repeated_and_can_be_undone() -> anyhow::Result<()> {
    if !in_private_network(&["flock", "mount"])? {
        return Ok(());
    }
    let hosts = node()?;
    let shell = &hosts.0;
    // The file is replaced, but the node gets no signal.
    shell.succeeds(r#"sed -i "s|, '$HOME/two'||; s/node-service reload/true/" prod.toml"#)?;
    kill_after(shell, "reload_with")?;
    shell.exits(
        &format!("{APPLY} --wait 2"),
        1,
        &["finishing an interrupted", "check hosts.reload"],
    )?;
    shell.succeeds(r#"sed -i 's/reload = "true/reload = "node-service reload/' prod.toml"#)?;
    shell.exits(APPLY, 0, &["reloading", "is ready"])?;
    let back_up = format!("{OPS} backup schedule set --bucket file://$HOME/two --replace");
    eventually(|| {
        let (code, printed) = shell.run(&back_up)?;
        ensure!(code != Some(0) && printed.contains("allow-list"), "{printed}");
        Ok(())
    })?;

    shell.succeeds(r#"sed -i "1a data-config.outbound.allow = ['127.0.0.9:443']" prod.toml"#)?;
    kill_after(shell, "reload_with")?;
    shell.succeeds("sed -i /127.0.0.9/d prod.toml")?;
    shell.exits(BOOTSTRAP, 0, &["is ready"])?;
    shell.exits("grep 127.0.0.9 Ann*/a1/twinkeepd.toml", 1, &[]).map(drop)
}

#[test]
fn node_that_an_interrupted_restart_left_down_gets_its_settings_back() -> anyhow::Result<()> {
    if !in_private_network(&["flock", "mount"])? {
        return Ok(());
    }
    let hosts = node()?;
    let shell = &hosts.0;
    let _taken = TcpListener::bind("127.0.1.11:7109")?;
    shell.succeeds("sed -i s/:7102/:7109/ prod.toml")?;
    kill_after(shell, "restart_with")?;
    shell.succeeds("flock -w 60 Ann*/a1/running true; cp first.toml prod.toml")?;
    shell.exits(BOOTSTRAP, 0, &["finishing an interrupted", "is ready"])?;
    shell.succeeds(": </dev/tcp/127.0.1.11/7102; sed -i s/:7102/:7109/ prod.toml")?;

    // A repair on the host stays.
    kill_after(shell, "restart_with")?;
    shell.succeeds(
        "flock -w 60 Ann*/a1/running true; cp first.toml prod.toml
        sed -i s/:7109/:7108/ Ann*/a1/twinkeepd.toml",
    )?;
    shell.exits(BOOTSTRAP, 0, &["these settings are kept", "is ready"])?;
    shell.succeeds(": </dev/tcp/127.0.1.11/7108").map(drop)
}

#[test]
fn refused_change_restarts_no_node() -> anyhow::Result<()> {
    if !in_private_network(&["flock", "mount"])? {
        return Ok(());
    }
    let hosts = node()?;
    let shell = &hosts.0;
    let pid = shell.succeeds("sed -i s/:7102/:7109/ prod.toml; cat Ann*/a1/pid")?;
    shell.exits(&format!("{BOOTSTRAP} --configure-only"), 2, &["does not change node a1"])?;
    shell.succeeds(r#"mkdir three; sed -i "s|^backup = .*|backup = '$HOME/three'|" prod.toml"#)?;
    shell.exits(APPLY, 1, &["add this directory to `outbound.directories`"])?;
    ensure!(shell.succeeds("cat Ann*/a1/pid")? == pid, "the node was restarted");
    Ok(())
}

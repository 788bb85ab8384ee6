//! 400 days on a host from `twinkeep setup`, with the clock moved in steps. The scenarios are in
//! `tests/python/year`.

use std::process::Command;

use anyhow::ensure;
use twinkeep_tests::{faketime, in_private_network, pkcs11_module, program, tools};

#[test]
fn no_call_fails_in_400_days_without_an_operator() -> anyhow::Result<()> {
    run("unattended.py")
}

#[test]
fn doctor_names_each_static_credential_a_week_before_it_expires() -> anyhow::Result<()> {
    run("static_credentials.py")
}

#[test]
fn agent_replaces_a_revoked_token_in_a_sink_that_only_other_programs_use() -> anyhow::Result<()> {
    run("revoked_sink.py")
}

fn run(scenario: &str) -> anyhow::Result<()> {
    let Some(faketime) = faketime().filter(|_| rustix::process::geteuid().is_root()) else {
        println!("skipped: needs root and libfaketime");
        return Ok(());
    };
    let cli = program("twinkeep")?;
    if !in_private_network(&["openssl", "pkcs11-tool"])? {
        return Ok(());
    }
    let status = Command::new(tools()?.join("venv/bin/python"))
        .args(["-B", &format!("{}/python/year/{scenario}", env!("CARGO_MANIFEST_DIR"))])
        .args([cli, pkcs11_module()?, faketime])
        .status()?;
    ensure!(status.success(), "{scenario} failed: {status}");
    Ok(())
}

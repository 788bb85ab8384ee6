//! The state, credentials and messages of other projects' clients work after an upgrade.

use anyhow::ensure;
use twinkeep_tests::{eventually, tools};

use super::fixture::{Fixture, Release, V0_2, V0_3, V0_4, V0_5};

fn check_terraform_state(release: Release) -> anyhow::Result<()> {
    let tofu = tools()?.join("bin/tofu").display().to_string();
    let Some(fixture) = Fixture::unpack(release, &[&tofu])? else { return Ok(()) };
    fixture.upgrade()?;
    // An instance reports its HSM or proxy as down until the nodes have reached it.
    let plan = eventually(|| fixture.shell("bash terraform/run plan -detailed-exitcode"))?;
    ensure!(plan.contains("twinkeep_key.hardware: Refreshing state"), "{plan}");
    Ok(())
}

#[test]
fn terraform_state_of_release_0_2_0_plans_no_change() -> anyhow::Result<()> {
    check_terraform_state(V0_2)
}

#[test]
fn terraform_state_of_release_0_3_0_plans_no_change() -> anyhow::Result<()> {
    check_terraform_state(V0_3)
}

#[test]
fn terraform_state_of_release_0_4_0_plans_no_change() -> anyhow::Result<()> {
    check_terraform_state(V0_4)
}

#[test]
fn terraform_state_of_release_0_5_0_plans_no_change() -> anyhow::Result<()> {
    check_terraform_state(V0_5)
}

fn check_alibaba_credentials(release: Release) -> anyhow::Result<()> {
    let python = tools()?.join("alibaba/bin/python").display().to_string();
    let Some(fixture) = Fixture::unpack(release, &[&python])? else { return Ok(()) };
    fixture.upgrade()?;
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
    check_alibaba_credentials(V0_2)
}

#[test]
fn access_key_and_client_key_of_release_0_3_0_authenticate() -> anyhow::Result<()> {
    check_alibaba_credentials(V0_3)
}

#[test]
fn slow_access_key_and_client_key_of_release_0_4_0_authenticate() -> anyhow::Result<()> {
    check_alibaba_credentials(V0_4)
}

#[test]
fn slow_access_key_and_client_key_of_release_0_5_0_authenticate() -> anyhow::Result<()> {
    check_alibaba_credentials(V0_5)
}

fn check_encryption_sdk_message(release: Release) -> anyhow::Result<()> {
    let python = tools()?.join("aws/bin/python").display().to_string();
    let Some(fixture) = Fixture::unpack(release, &[&python])? else { return Ok(()) };
    fixture.upgrade()?;
    let decrypt = format!(". aws/env; no_proxy='*' '{python}' aws/sdk.py decrypt <aws/message");
    ensure!(fixture.shell(&decrypt)? == fixture.sample("message")?);
    Ok(())
}

#[test]
fn encryption_sdk_message_of_release_0_3_0_decrypts() -> anyhow::Result<()> {
    check_encryption_sdk_message(V0_3)
}

#[test]
fn slow_encryption_sdk_message_of_release_0_4_0_decrypts() -> anyhow::Result<()> {
    check_encryption_sdk_message(V0_4)
}

#[test]
fn slow_encryption_sdk_message_of_release_0_5_0_decrypts() -> anyhow::Result<()> {
    check_encryption_sdk_message(V0_5)
}

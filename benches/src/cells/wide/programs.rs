//! The main operations through the two command lines and the Python client, one call at a time.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use twinkeep_client::v1::KeySpec;

use super::http::base64_of;
use super::rows::Operation::{self, Encrypt, ReadSecret, Sign};
use super::site::{self, Site, TRANSIT_KEY};
use crate::servers::bare::MESSAGE;

/// A number of calls, and the seconds that they took.
pub(super) type Timed = (u64, f64);

/// Returns the id or name that an operation uses, and its input.
fn arguments(site: &Site, operation: Operation) -> anyhow::Result<(String, Vec<u8>)> {
    Ok(match operation {
        Encrypt(bytes) => (site.key(KeySpec::Aes256)?.key_id.clone(), vec![0x5a; bytes]),
        Sign(pair) => (site.key(pair.spec)?.key_id.clone(), MESSAGE.to_vec()),
        ReadSecret(bytes) => (site::secret_of(bytes), Vec::new()),
        _ => bail!("{operation:?} is not measured through programs"),
    })
}

pub(super) fn cli(site: &Site, operation: Operation, time: Duration) -> anyhow::Result<Timed> {
    let (cluster, (name, input)) = (site.nodes.cluster(), arguments(site, operation)?);
    std::fs::write(cluster.path("input"), input)?;
    let endpoint = site.leader.client_address.to_string();
    let words = match operation {
        Encrypt(_) => vec!["crypto", "encrypt", "--key", &name, "input", "--base64", "-o", "-"],
        Sign(_) => vec!["crypto", "sign", "--key", &name, "input", "--base64", "-o", "-"],
        _ => vec!["secret", "get", &name],
    };
    let words = [vec!["--endpoint", &endpoint], words].concat();
    repeat(time, || cluster.twinkeep(&words))
}

pub(super) fn vault(site: &Site, operation: Operation, time: Duration) -> anyhow::Result<Timed> {
    let line = match operation {
        Encrypt(bytes) => {
            format!("write transit/encrypt/{TRANSIT_KEY} plaintext={}", base64_of(bytes))
        }
        Sign(pair) => {
            format!("write transit/sign/{} input={}", pair.vault_type, STANDARD.encode(MESSAGE))
        }
        _ => format!("read secret/data/{}", arguments(site, operation)?.0),
    };
    let mut command = site.vault()?.cli();
    command.args(line.split(' '));
    repeat(time, || succeed(&mut command))
}

pub(super) fn python(site: &Site, operation: Operation, time: Duration) -> anyhow::Result<Timed> {
    let (name, input) = arguments(site, operation)?;
    let method = match operation {
        Encrypt(_) => "encrypt",
        Sign(_) => "sign",
        _ => "get_secret_value",
    };
    let mut command = Command::new(&site.python);
    command.args(["-c", include_str!("client.py"), &site.leader.client_address.to_string()]);
    command.args([&time.as_secs_f64().to_string(), method, &name, &hex::encode(input)]);
    let printed = succeed(command.current_dir(site.nodes.cluster().path("callers")))?;
    Ok(serde_json::from_str(&printed)?)
}

fn repeat(
    time: Duration,
    mut call: impl FnMut() -> anyhow::Result<String>,
) -> anyhow::Result<Timed> {
    let (started, mut calls) = (Instant::now(), 0);
    while started.elapsed() < time {
        call()?;
        calls += 1;
    }
    Ok((calls, started.elapsed().as_secs_f64()))
}

/// Runs a command that has to succeed, and returns its standard output.
pub(super) fn succeed(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output();
    let output = output.with_context(|| format!("cannot run {:?}", command.get_program()))?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

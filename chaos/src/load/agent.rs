//! An application in each zone that calls the JSON API through `twinkeep agent`, and never retries.
//!
//! It encrypts and decrypts, for the checks `available` and `decryptable`. It also creates keys
//! without an idempotency token, so a write that the agent sent twice leaves two keys.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::task::JoinSet;
use twinkeep_client::Error;
use twinkeep_tests::agent::Agent;

use super::users::{Cipher, at_fixed_rate, decrypt, encrypt};
use super::{Shared, final_read};
use crate::experiment::Experiment;
use crate::history::Caller;
use crate::plan::Zone;
use crate::testbed::path;
use crate::wire::shell;

pub(super) const INSTANCE: &str = "agent";
const CALL_INTERVAL: Duration = Duration::from_millis(100);
const WRITE_PAUSE: Duration = Duration::from_millis(500);

/// The running applications. Each returns the descriptions of the keys that it has created.
pub(crate) struct Agents(JoinSet<anyhow::Result<Vec<String>>>);

struct Application {
    zone: Zone,
    socket: PathBuf,
    token: String,
    _agent: Agent,
}

impl Agents {
    pub(crate) async fn start(experiment: &Experiment) -> anyhow::Result<Self> {
        let token = shell(&format!(
            "export TWINKEEP_CONFIG=admin.toml
             twinkeep instance create {INSTANCE} >&2
             for _ in 1 2 3 4 5; do
               twinkeep access create-token app --ttl 30d -o app.token >&2 && break
             done
             cat app.token"
        ))?;
        experiment.until_healthy().await.map_err(anyhow::Error::msg)?;
        let mut tasks = JoinSet::new();
        for zone in Zone::DATA {
            let application = Arc::new(Application::start(zone, token.trim())?);
            let shared = Arc::clone(&experiment.load.shared);
            tasks.spawn(async move {
                let using = at_fixed_rate(&shared, CALL_INTERVAL, || {
                    Arc::clone(&application).round_trip(Arc::clone(&shared))
                });
                tokio::join!(using, application.create_keys(&shared)).1
            });
        }
        Ok(Self(tasks))
    }

    /// Checks the keys, once the load has stopped and the cluster is healthy.
    pub(crate) async fn check_writes(self, experiment: &Experiment) -> anyhow::Result<()> {
        let created = self.0.join_all().await.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
        experiment.until_healthy().await.map_err(anyhow::Error::msg)?;
        let client = experiment.app.everywhere().build()?;
        let keys = final_read::list(&client, INSTANCE).await?;
        let listed: Vec<_> = keys.into_iter().map(|key| key.token).collect();
        check_created(&created, &listed)
    }
}

/// Compares the descriptions of each application's acknowledged keys with those of all existing
/// keys.
fn check_created(created: &[Vec<String>], listed: &[String]) -> anyhow::Result<()> {
    let mut found = BTreeSet::new();
    for description in listed {
        ensure!(found.insert(description), "{description} was created twice");
    }
    for created in created {
        ensure!(!created.is_empty(), "an application has created no key");
        let lost = created.iter().find(|description| !found.contains(description));
        ensure!(lost.is_none(), "{lost:?} was acknowledged and is lost");
    }
    Ok(())
}

impl Application {
    fn start(zone: Zone, token: &str) -> anyhow::Result<Self> {
        let [config, socket] =
            ["toml", "sock"].map(|ending| path(&format!("agent-{zone}.{ending}")));
        let cluster = fs::read_to_string(path("app.toml"))?;
        let text = format!("[cluster]\n{cluster}zone = '{zone}'\n[proxy]\nsocket = {socket:?}\n");
        fs::write(&config, text)?;
        Ok(Self { zone, socket, token: token.to_owned(), _agent: Agent::start(config)? })
    }

    async fn round_trip(self: Arc<Self>, shared: Arc<Shared>) {
        let caller = Caller::Agent(self.zone);
        if let Some(made) = encrypt(&shared, &*self, caller, shared.steady_key.clone()).await {
            decrypt(&shared, &*self, caller, made).await;
        }
    }

    /// Creates keys, and reads each one back.
    async fn create_keys(&self, shared: &Shared) -> anyhow::Result<Vec<String>> {
        let mut created = Vec::new();
        while shared.is_running() {
            let description = format!("{}-{}", self.zone, shared.history.now());
            let request = json!({
                "instanceId": INSTANCE, "spec": "KEY_SPEC_AES_256", "description": description,
            });
            if let Some(id) = self.call("CreateKey", request).await?["key"].get("keyId") {
                let read = self.call("DescribeKey", json!({"keyId": id})).await?;
                ensure!(read["code"] != "NOT_FOUND", "{id} was not found after its creation");
                created.push(description);
            }
            tokio::time::sleep(WRITE_PAUSE).await;
        }
        Ok(created)
    }

    /// Returns the body of any response. Fails only if the agent does not respond.
    async fn call(&self, name: &str, request: Value) -> anyhow::Result<Value> {
        let (body, token) = (request.to_string(), &self.token);
        let request = format!(
            "POST /v1/{name} HTTP/1.0\r\nHost: localhost\r\nAuthorization: Bearer \
             {token}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let (mut stream, mut response) = (UnixStream::connect(&self.socket).await?, String::new());
        stream.write_all(request.as_bytes()).await?;
        stream.read_to_string(&mut response).await?;
        Ok(response.split_once("\r\n\r\n").context("the agent sent no response")?.1.parse()?)
    }

    async fn bytes_of(&self, name: &str, request: Value, field: &str) -> Result<Vec<u8>, Error> {
        let response = self.call(name, request).await;
        let response = response.map_err(|error| Error::Aborted(error.to_string().into()))?;
        let bytes = response[field].as_str().and_then(|text| STANDARD.decode(text).ok());
        bytes.ok_or_else(|| match response["code"].as_str() {
            Some("INVALID_ARGUMENT" | "NOT_FOUND") => Error::Invalid(response.to_string().into()),
            _ => Error::Aborted(response["message"].to_string().into()),
        })
    }
}

impl Cipher for Application {
    async fn ciphertext_of(&self, key_id: String, plaintext: &[u8]) -> Result<Vec<u8>, Error> {
        let request = json!({"keyId": key_id, "plaintext": STANDARD.encode(plaintext)});
        self.bytes_of("Encrypt", request, "ciphertext").await
    }

    async fn plaintext_of(&self, ciphertext: &[u8]) -> Result<Vec<u8>, Error> {
        let request = json!({"ciphertext": STANDARD.encode(ciphertext)});
        self.bytes_of("Decrypt", request, "plaintext").await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_key_lost_key_and_idle_application_are_violations() {
        let owned = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();
        let passes = |created: &[&str], listed: &[&str]| {
            check_created(&[owned(created)], &owned(listed)).is_ok()
        };
        assert!(passes(&["a"], &["a", "unacknowledged"]));
        assert!(!passes(&["a"], &["a", "a"]));
        assert!(!passes(&["a", "b"], &["a"]));
        assert!(!passes(&[], &["a"]));
    }
}

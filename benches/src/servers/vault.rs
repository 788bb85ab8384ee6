//! Vault over TLS and HTTP/2 as a baseline, and calls to any server of its API.
//!
//! It runs in development mode, with its storage in memory and a root token: both in its favor.

use std::fs::File;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Request;
use serde_json::{Value, json};

use super::{Server, certificates, pid};
use crate::load::closed::{Call, Heads};
use crate::system::cores;

const TOKEN: &str = "bench";
const START_MAX: Duration = Duration::from_secs(60);

/// A running Vault, which is killed when this is dropped.
pub(crate) struct Vault {
    process: Child,
    pub(crate) server: Server,
}

impl Vault {
    /// Starts Vault with one AES key. `folder` has the files of [`certificates::make`].
    pub(crate) async fn start(
        program: &Path,
        folder: &Path,
        has_audit: bool,
    ) -> anyhow::Result<Self> {
        let name = if has_audit { "vault, audit" } else { "vault" };
        let home = folder.join(name);
        std::fs::create_dir(&home)?;
        let free_address = || TcpListener::bind("127.0.0.1:0")?.local_addr();
        let address = free_address()?;
        let listener = json!({
            "address": address.to_string(),
            "tls_cert_file": folder.join("endpoint.pem"),
            "tls_key_file": folder.join("endpoint.key"),
            "tls_disable_client_certs": true,
        });
        let config = json!({"disable_clustering": true, "listener": [{"tcp": listener}]});
        std::fs::write(home.join("config.json"), config.to_string())?;
        let log = File::create(home.join("log"))?;
        let mut command = Command::new(program);
        command
            .args(["server", "-dev", "-dev-no-store-token", "-config=config.json"])
            .arg(format!("-dev-listen-address={}", free_address()?))
            .current_dir(&home)
            .env_clear()
            .env("HOME", &home)
            .envs([
                ("VAULT_DEV_ROOT_TOKEN_ID", TOKEN),
                ("AWS_EC2_METADATA_DISABLED", "true"),
                ("CHECKPOINT_DISABLE", "1"),
            ])
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        let tls = Some(certificates::caller(folder, "caller")?);
        let authorization = Some(format!("Bearer {TOKEN}").parse()?);
        let process = cores::spawn_on(&[cores::LOAD], &mut command)?;
        let vault = Self {
            server: Server { name, process: pid(process.id())?, address, tls, authorization },
            process,
        };

        let started = Instant::now();
        while let Err(error) =
            post(&vault.server, "/v1/sys/mounts/transit", json!({"type": "transit"})).await
        {
            if started.elapsed() > START_MAX {
                return Err(error.context(std::fs::read_to_string(home.join("log"))?));
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        create_key(&vault.server).await?;
        if has_audit {
            let device = json!({"type": "file", "options": {"file_path": home.join("audit.log")}});
            post(&vault.server, "/v1/sys/audit/file", device).await?;
        }
        Ok(vault)
    }
}

async fn post(server: &Server, path: &str, body: Value) -> anyhow::Result<()> {
    let request = server.connect(1).await?[0].prepare(path)?;
    let response = request.call(body.to_string().into()).await;
    response.map(drop).with_context(|| format!("{} refused {path}", server.name))
}

/// Creates the key of [`encrypt`].
pub(crate) async fn create_key(server: &Server) -> anyhow::Result<()> {
    post(server, "/v1/transit/keys/bench", json!({"type": "aes256-gcm96"})).await
}

#[derive(Debug)]
struct Get(Request<()>);

impl Heads for Get {
    fn next(&self) -> anyhow::Result<Request<()>> {
        Ok(self.0.clone())
    }
}

/// Stores a KV secret with a value of this length, and returns the call that reads it.
pub(crate) async fn read_secret(server: &Server, bytes: usize) -> anyhow::Result<Call> {
    const PATH: &str = "/v1/secret/data/kv-bench";
    post(server, PATH, json!({"data": {"value": "z".repeat(bytes)}})).await?;
    let head = Request::get(format!("https://{}{PATH}", server.address))
        .header("authorization", server.authorization.clone().context("no token")?)
        .body(())?;
    Ok(Call { heads: Some(Arc::new(Get(head))), ..Call::same(PATH, Default::default()) })
}

impl Drop for Vault {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Encrypts a plaintext of this length.
pub(crate) fn encrypt(bytes: usize) -> Call {
    let body = json!({"plaintext": STANDARD.encode(vec![0x5a; bytes])});
    Call::same("/v1/transit/encrypt/bench", body.to_string().into())
}

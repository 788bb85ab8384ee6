//! Vault's transit engine over TLS and HTTP/2, as a baseline for Encrypt.
//!
//! It runs in development mode, with its storage in memory and a root token: both in its favor.

use std::fs::File;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{Server, certificates, pid};
use crate::load::closed::Call;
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
            vault.post("/v1/sys/mounts/transit", json!({"type": "transit"})).await
        {
            if started.elapsed() > START_MAX {
                return Err(error.context(std::fs::read_to_string(home.join("log"))?));
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        vault.post("/v1/transit/keys/bench", json!({"type": "aes256-gcm96"})).await?;
        if has_audit {
            let device = json!({"type": "file", "options": {"file_path": home.join("audit.log")}});
            vault.post("/v1/sys/audit/file", device).await?;
        }
        Ok(vault)
    }

    async fn post(&self, path: &str, body: Value) -> anyhow::Result<()> {
        let request = self.server.connect(1).await?[0].prepare(path)?;
        request
            .call(body.to_string().into())
            .await
            .map(drop)
            .with_context(|| format!("Vault refused {path}"))
    }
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

//! Vault's transit and KV engines, as baselines.
//!
//! It runs in development mode, with its storage in memory and a root token: both in its favor.

use std::fs::File;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};

use super::{Server, certificates, pid};
use crate::load::closed::Call;
use crate::subject::{Load, Subject};
use crate::system::cores;

const TOKEN: &str = "bench";
const SECRET: &str = "/v1/secret/data/load";
pub(crate) const SECRET_ID: &str = "benchmark-secret-id";
const START_MAX: Duration = Duration::from_secs(60);

/// A running Vault, which is killed when this is dropped.
pub(crate) struct Vault {
    process: Child,
    /// The listener with TLS.
    pub(crate) server: Server,
    /// The listener without TLS, which serves only HTTP/1.1.
    plain: SocketAddr,
}

impl Vault {
    /// Starts Vault with one AES key and one secret. `folder` has the files of
    /// [`certificates::make`].
    pub(crate) async fn start(
        program: &Path,
        folder: &Path,
        has_audit: bool,
    ) -> anyhow::Result<Self> {
        let name = if has_audit { "vault, audit" } else { "vault" };
        let home = tempfile::tempdir_in(folder)?.keep();
        let free_address = || TcpListener::bind("127.0.0.1:0")?.local_addr();
        let (address, plain) = (free_address()?, free_address()?);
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
            .arg(format!("-dev-listen-address={plain}"))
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
            plain,
        };

        let mount = || post(&vault.server, "/v1/sys/mounts/transit", json!({"type": "transit"}));
        while_starting(&home, mount).await?;
        // Development mode mounts `secret` after it begins to serve.
        while_starting(&home, || seed(&vault.server)).await?;
        if has_audit {
            let device = json!({"type": "file", "options": {"file_path": home.join("audit.log")}});
            post(&vault.server, "/v1/sys/audit/file", device).await?;
        }
        Ok(vault)
    }

    /// Returns a call over both protocols: HTTP/1.1 without TLS, and HTTP/2 with TLS.
    pub(crate) fn subjects(&self, call: &Call, in_flight: usize) -> [Subject; 2] {
        let plain = Server { address: self.plain, tls: None, ..self.server.clone() };
        [(plain, Load::Http1(in_flight)), (self.server.clone(), Load::Unary(in_flight))]
            .map(|(server, load)| Subject::alone(server, call.clone(), load))
    }

    /// Creates the role of [`login`], with Vault's default token type.
    pub(crate) async fn add_app_role(&self) -> anyhow::Result<()> {
        let role = "/v1/auth/approle/role/load";
        post(&self.server, "/v1/sys/auth/approle", json!({"type": "approle"})).await?;
        post(&self.server, role, json!({"role_id": "load", "token_ttl": "1h"})).await?;
        post(&self.server, &format!("{role}/custom-secret-id"), json!({"secret_id": SECRET_ID}))
            .await
    }
}

impl Drop for Vault {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Retries a call until Vault accepts it.
async fn while_starting(
    home: &Path,
    call: impl AsyncFn() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let started = Instant::now();
    while let Err(error) = call().await {
        if started.elapsed() > START_MAX {
            return Err(error.context(std::fs::read_to_string(home.join("log"))?));
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

/// Encrypts a plaintext of this length.
pub(crate) fn encrypt(bytes: usize) -> Call {
    let body = json!({"plaintext": STANDARD.encode(vec![0x5a; bytes])});
    Call::same("/v1/transit/encrypt/load", body.to_string().into())
}

/// Signs in with an AppRole.
pub(crate) fn login() -> Call {
    Call::same(
        "/v1/auth/approle/login",
        json!({"role_id": "load", "secret_id": SECRET_ID}).to_string().into(),
    )
}

/// Reads the secret that [`seed`] stores.
pub(crate) fn read_secret(server: &Server) -> anyhow::Result<Call> {
    let head = http::Request::get(format!("https://{}{SECRET}", server.address))
        .header(http::header::AUTHORIZATION, server.authorization.as_ref().context("no token")?)
        .body(())?;
    Ok(Call { heads: Some(Arc::new(head)), ..Call::same(SECRET, Bytes::new()) })
}

/// Creates an AES key and a secret in a server of Vault's API.
pub(crate) async fn seed(server: &Server) -> anyhow::Result<()> {
    post(server, "/v1/transit/keys/load", json!({"type": "aes256-gcm96"})).await?;
    post(server, SECRET, json!({"data": {"password": "x".repeat(32)}})).await
}

async fn post(server: &Server, path: &str, body: Value) -> anyhow::Result<()> {
    let request = server.connect(1).await?[0].prepare(path)?;
    let response = request.call(body.to_string().into()).await;
    response.map(drop).with_context(|| format!("{} refused {path}", server.name))
}

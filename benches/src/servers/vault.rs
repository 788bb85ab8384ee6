//! Vault's transit and KV engines, as baselines.
//!
//! One node runs in development mode, with its storage in memory; a cluster has Raft storage. Calls
//! use a root token. Memory and the root token are both in Vault's favor.

use std::fs::File;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use rustix::process::Pid;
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
    home: PathBuf,
}

/// Three nodes with Raft storage and a file audit device. The first is the active one.
pub(crate) struct VaultCluster {
    nodes: Vec<Vault>,
    program: PathBuf,
    token: String,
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
        let vault = Self::spawn(program, folder, name, |plain, config, command| {
            config["disable_clustering"] = true.into();
            command
                .args(["-dev", "-dev-no-store-token", &format!("-dev-listen-address={plain}")])
                .env("VAULT_DEV_ROOT_TOKEN_ID", TOKEN);
            Ok(())
        })?;
        vault.set_up(has_audit).await?;
        Ok(vault)
    }

    /// Starts a process. `configure` gets the address for the listener without TLS.
    fn spawn(
        program: &Path,
        folder: &Path,
        name: &'static str,
        configure: impl FnOnce(SocketAddr, &mut Value, &mut Command) -> anyhow::Result<()>,
    ) -> anyhow::Result<Self> {
        let home = tempfile::tempdir_in(folder)?.keep();
        let (address, plain) = (free_address()?, free_address()?);
        let listener = json!({
            "address": address.to_string(),
            "cluster_address": free_address()?.to_string(),
            "tls_cert_file": folder.join("endpoint.pem"),
            "tls_key_file": folder.join("endpoint.key"),
            "tls_disable_client_certs": true,
        });
        let (mut config, log) =
            (json!({"listener": [{"tcp": listener}]}), File::create(home.join("log"))?);
        let mut command = command(program, &home);
        command.args(["server", "-config=config.json"]).stdout(log.try_clone()?).stderr(log);
        configure(plain, &mut config, &mut command)?;
        std::fs::write(home.join("config.json"), config.to_string())?;
        let tls = Some(certificates::caller(folder, "caller")?);
        let authorization = Some(format!("Bearer {TOKEN}").parse()?);
        let process = cores::spawn_on(&[cores::LOAD], &mut command)?;
        let server = Server { name, process: pid(process.id())?, address, tls, authorization };
        Ok(Self { process, server, plain, home })
    }

    async fn set_up(&self, has_audit: bool) -> anyhow::Result<()> {
        self.post_when_ready("/v1/sys/mounts/transit", json!({"type": "transit"})).await?;
        // `secret` becomes usable some time after Vault begins to serve.
        while_starting(&self.home, || seed(&self.server)).await?;
        if has_audit {
            // Relative, so that each node of a cluster has its own file.
            let device = json!({"type": "file", "options": {"file_path": "audit.log"}});
            post(&self.server, "/v1/sys/audit/file", device).await?;
        }
        Ok(())
    }

    async fn post_when_ready(&self, path: &str, body: Value) -> anyhow::Result<Value> {
        while_starting(&self.home, || post(&self.server, path, body.clone())).await
    }

    /// Returns the listener without TLS.
    pub(crate) fn plain(&self) -> Server {
        Server { address: self.plain, tls: None, ..self.server.clone() }
    }

    /// Returns a call over both protocols: HTTP/1.1 without TLS, and HTTP/2 with TLS.
    pub(crate) fn subjects(&self, call: &Call, in_flight: usize) -> [Subject; 2] {
        [(self.plain(), Load::Http1(in_flight)), (self.server.clone(), Load::Unary(in_flight))]
            .map(|(server, load)| Subject::alone(server, call.clone(), load))
    }

    /// Creates the role of [`login`], with Vault's default token type.
    pub(crate) async fn add_app_role(&self) -> anyhow::Result<()> {
        let role = "/v1/auth/approle/role/load";
        post(&self.server, "/v1/sys/auth/approle", json!({"type": "approle"})).await?;
        post(&self.server, role, json!({"role_id": "load", "token_ttl": "1h"})).await?;
        post(&self.server, &format!("{role}/custom-secret-id"), json!({"secret_id": SECRET_ID}))
            .await
            .map(drop)
    }
}

impl VaultCluster {
    /// Starts the nodes, with the key and the secret of [`seed`], and waits until all of them vote.
    pub(crate) async fn start(program: &Path, folder: &Path) -> anyhow::Result<Self> {
        let spawn = |_| Vault::spawn(program, folder, "vault, raft", raft_config);
        let mut nodes = (0..3).map(spawn).collect::<anyhow::Result<Vec<_>>>()?;
        let shares = json!({"secret_shares": 1, "secret_threshold": 1});
        let keys = nodes[0].post_when_ready("/v1/sys/init", shares).await?;
        let token = keys["root_token"].as_str().context("no root token")?.to_owned();
        nodes[0].server.authorization = Some(format!("Bearer {token}").parse()?);

        let (active, share) = (&nodes[0], json!({"key": keys["keys"][0]}));
        active.post_when_ready("/v1/sys/unseal", share.clone()).await?;
        active.post_when_ready("/v1/sys/mounts/secret", json!({"type": "kv-v2"})).await?;
        for node in &nodes[1..] {
            let leader = json!({"leader_api_addr": format!("http://{}", active.plain)});
            node.post_when_ready("/v1/sys/storage/raft/join", leader).await?;
            node.post_when_ready("/v1/sys/unseal", share.clone()).await?;
        }
        active.set_up(true).await?;
        while_starting(&active.home, async || {
            let raft = get(&active.server, "/v1/sys/storage/raft/configuration").await?;
            let members = raft["data"]["config"]["servers"].as_array().context("no members")?;
            let voters = members.iter().filter(|member| member["voter"] == true).count();
            ensure!(voters == nodes.len(), "Vault has only {voters} voters");
            Ok(())
        })
        .await?;
        Ok(Self { nodes, program: program.to_owned(), token })
    }

    pub(crate) fn active(&self) -> &Vault {
        &self.nodes[0]
    }

    pub(crate) fn processes(&self) -> Vec<Pid> {
        self.nodes.iter().map(|node| node.server.process).collect()
    }

    /// Fails if another node has become active, so that calls were forwarded.
    pub(crate) async fn check_leader(&self) -> anyhow::Result<()> {
        let leader = get(&self.active().server, "/v1/sys/leader").await?;
        ensure!(leader["is_self"] == true, "Vault's active node has changed");
        Ok(())
    }

    /// Returns Vault's command line, set up to call the active node.
    pub(crate) fn cli(&self) -> Command {
        let Vault { home, plain, .. } = self.active();
        let mut command = command(&self.program, home);
        command.env("VAULT_ADDR", format!("http://{plain}")).env("VAULT_TOKEN", &self.token);
        command
    }
}

fn raft_config(plain: SocketAddr, config: &mut Value, _: &mut Command) -> anyhow::Result<()> {
    let peers = free_address()?;
    let listener = json!({"address": plain, "cluster_address": peers, "tls_disable": true});
    config["listener"].as_array_mut().context("no listeners")?.push(json!({"tcp": listener}));
    config["storage"] = json!({"raft": {"path": ".", "autopilot_reconcile_interval": "3s"}});
    config["api_addr"] = format!("http://{plain}").into();
    config["cluster_addr"] = format!("https://{peers}").into();
    config["disable_mlock"] = true.into();
    Ok(())
}

fn free_address() -> std::io::Result<SocketAddr> {
    TcpListener::bind("127.0.0.1:0")?.local_addr()
}

fn command(program: &Path, home: &Path) -> Command {
    let mut command = Command::new(program);
    command.current_dir(home).env_clear().env("HOME", home).stdin(Stdio::null());
    command.envs([("AWS_EC2_METADATA_DISABLED", "true"), ("CHECKPOINT_DISABLE", "1")]);
    command
}

impl Drop for Vault {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Retries a call until Vault accepts it.
async fn while_starting<T>(
    home: &Path,
    call: impl AsyncFn() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let started = Instant::now();
    loop {
        match call().await {
            Ok(value) => return Ok(value),
            Err(error) if started.elapsed() > START_MAX => {
                return Err(error.context(std::fs::read_to_string(home.join("log"))?));
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(200)).await,
        }
    }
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
    Ok(Call {
        heads: Some(Arc::new(get_head(server, SECRET)?)),
        ..Call::same(SECRET, Bytes::new())
    })
}

fn get_head(server: &Server, path: &str) -> anyhow::Result<http::Request<()>> {
    Ok(http::Request::get(format!("https://{}{path}", server.address))
        .header(http::header::AUTHORIZATION, server.authorization.as_ref().context("no token")?)
        .body(())?)
}

/// Creates an AES key and a secret in a server of Vault's API.
pub(crate) async fn seed(server: &Server) -> anyhow::Result<()> {
    post(server, "/v1/transit/keys/load", json!({"type": "aes256-gcm96"})).await?;
    post(server, SECRET, json!({"data": {"password": "x".repeat(32)}})).await.map(drop)
}

/// Returns the response's JSON, or null if it has no body.
pub(crate) async fn post(server: &Server, path: &str, body: Value) -> anyhow::Result<Value> {
    let request = server.connect(1).await?[0].prepare(path)?;
    let response = request.call(body.to_string().into()).await;
    let response = response.with_context(|| format!("{} refused {path}", server.name))?;
    Ok(if response.is_empty() { Value::Null } else { serde_json::from_slice(&response)? })
}

async fn get(server: &Server, path: &str) -> anyhow::Result<Value> {
    let request = server.connect(1).await?[0].prepare(path)?.with_head(get_head(server, path)?);
    Ok(serde_json::from_slice(&request.call(Bytes::new()).await?)?)
}

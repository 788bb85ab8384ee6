//! Alibaba's OpenAPI, called by its unmodified Python SDK and by Vault.

use std::path::PathBuf;
use std::process::{Child, Command};

use anyhow::{Context as _, ensure};
use twinkeep_client::v1;
use twinkeep_tests::ceremony::Ceremony;
use twinkeep_tests::{Cluster, eventually, in_private_network};

use crate::cas::CaRotation;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Returns the path of a program that `scripts/setup` installs.
fn tool(path: &str) -> anyhow::Result<String> {
    let home = || Some(PathBuf::from(std::env::var_os("HOME")?).join(".cache"));
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).or_else(home);
    Ok(format!("{}/twinkeep/{path}", cache.context("HOME is not set")?.display()))
}

#[tokio::test(flavor = "multi_thread")]
async fn sdk_calls_every_action_and_shares_ciphertexts_with_grpc() -> anyhow::Result<()> {
    let python = tool("alibaba/bin/python")?;
    if !in_private_network(&[&python])? {
        return Ok(());
    }
    let cluster = Cluster::small_with(&["--sdk-credentials"]).await?;
    cluster.until_caught_up().await?;
    let run = |program: &str| {
        let ran = cluster.shell(&format!(
            ". alibaba/env; unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY
             ALIBABA_CLOUD_ECS_METADATA_DISABLED=true '{python}' -B '{ROOT}/{program}'"
        ))?;
        ensure!(ran.code == 0, "{program}:\n{}{}", ran.out, ran.err);
        Ok(ran.out)
    };
    for example in ["examples/alibaba_openapi.py", "examples/alibaba_instance_api.py"] {
        ensure!(run(example)? == "attack at dawn\n", "{example}");
    }

    let client = cluster.client("app")?;
    let encryption_context = vec![v1::ContextPair { key: "tenant".into(), value: "acme".into() }];
    let request = v1::EncryptRequest {
        key_id: cluster.first_key()?,
        plaintext: b"\xff from gRPC"[..].into(),
        encryption_context: encryption_context.clone(),
        ..Default::default()
    };
    std::fs::write(cluster.path("from-grpc"), client.encrypt(request).await?.ciphertext)?;
    print!("{}", run("tests/python/alibaba_openapi")?);
    let ciphertext = std::fs::read(cluster.path("from-sdk"))?.into();
    let request = v1::DecryptRequest { ciphertext, encryption_context, ..Default::default() };
    ensure!(client.decrypt(request).await?.plaintext == b"\xff from the SDK"[..]);
    Ok(())
}

/// A Vault server that the cluster unseals. It is killed when this is dropped.
struct Vault<'a> {
    cluster: &'a Cluster,
    program: &'a str,
    server: Child,
}

impl<'a> Vault<'a> {
    /// Configures, starts and initializes Vault, and stores a value in it.
    async fn initialize(cluster: &'a Cluster, program: &'a str) -> anyhow::Result<Self> {
        cluster.until_caught_up().await?;
        // As in production, the instance's name has an address in each zone. The mount is private
        // to this test.
        let name = format!("{}.cryptoservice.kms.internal", cluster.first_instance()?);
        let address = |node| cluster.node(node)?.https_address.context("no HTTPS address");
        let (a, b, port) = (address("a1")?.ip(), address("b1")?.ip(), address("a1")?.port());
        std::fs::write(cluster.path("hosts"), format!("{a} {name}\n{b} {name}\n"))?;
        cluster.succeeds(&format!(
            r#"mount --bind hosts /etc/hosts; . alibaba/env; cat >vault.hcl <<END
        disable_mlock = true
        storage "file" {{ path = "$PWD/vault" }}
        listener "tcp" {{
          address     = "127.0.0.1:8200"
          tls_disable = true
        }}
        seal "alicloudkms" {{
          region     = "local"
          domain     = "{name}:{port}"
          kms_key_id = "$KMS_KEY_ID"
          access_key = "${{KMS_ACCESS_KEY_ID:?}}"
          secret_key = "${{KMS_ACCESS_KEY_SECRET:?}}"
        }}
END"#
        ))?;
        let vault = Self::start(cluster, program)?;
        let init = "operator init -recovery-shares=1 -recovery-threshold=1 -format=json >init.json";
        eventually(|| vault.cli(init))?;
        cluster.succeeds("jq -j .root_token init.json >.vault-token")?;
        eventually(|| vault.cli("secrets enable kv"))?;
        vault.cli("write kv/plan when=dawn")?;
        Ok(vault)
    }

    fn start(cluster: &'a Cluster, program: &'a str) -> anyhow::Result<Self> {
        let mut command = Command::new(program);
        command
            .args(["server", "-config=vault.hcl", "-log-level=warn"])
            .current_dir(cluster.path(""));
        command.env_clear().env("HOME", cluster.path("")).env("GODEBUG", "netdns=go");
        command.env("SSL_CERT_FILE", cluster.path("callers/endpoint-root.pem"));
        Ok(Self { cluster, program, server: command.spawn()? })
    }

    fn cli(&self, arguments: &str) -> anyhow::Result<String> {
        self.cluster.succeeds(&format!(
            "env -i HOME=\"$PWD\" VAULT_ADDR=http://127.0.0.1:8200 '{}' {arguments}",
            self.program
        ))
    }

    fn until_readable(&self) -> anyhow::Result<()> {
        ensure!(eventually(|| self.cli("read -field=when kv/plan"))? == "dawn");
        Ok(())
    }

    /// Seals and unseals the running server, which makes it call Decrypt.
    fn reopen(&self) -> anyhow::Result<()> {
        self.cli("operator seal")?;
        self.cli("operator unseal $(jq -r '.recovery_keys_hex[0]' init.json)")?;
        self.until_readable()
    }
}

impl Drop for Vault<'_> {
    fn drop(&mut self) {
        drop(self.server.kill().and_then(|()| self.server.wait()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_vault_unseals_after_a_restart_with_one_zone_dead() -> anyhow::Result<()> {
    let program = tool("bin/vault")?;
    if !in_private_network(&[&program, "jq", "mount"])? {
        return Ok(());
    }
    let cluster = Cluster::start_with(&["--sdk-credentials"]).await?;
    drop(Vault::initialize(&cluster, &program).await?);

    cluster.kill(cluster.zone("a"))?;
    let vault = Vault::start(&cluster, &program)?;
    vault.until_readable()?;
    vault.cli("status -format=json | jq -e '.type == \"alicloudkms\"'").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_vault_keeps_working_through_both_rotations() -> anyhow::Result<()> {
    let program = tool("bin/vault")?;
    if !in_private_network(&[&program, "jq", "mount"])? {
        return Ok(());
    }
    let cluster = Cluster::small_with(&["--sdk-credentials"]).await?;
    let vault = Vault::initialize(&cluster, &program).await?;
    let (ceremony, cas) = (Ceremony::rotate_root(&cluster, "root"), CaRotation::new(&cluster));
    ceremony.prepare()?;
    vault.reopen().context("while a root key is staged")?;
    ceremony.switch()?;
    vault.reopen().context("after the root rotation")?;
    cas.start()?;
    vault.reopen().context("with the old CA file")?;

    // Vault reads the CA file only when it starts.
    drop(vault);
    let vault = Vault::start(&cluster, &program)?;
    vault.until_readable().context("with the new CA file")?;
    cas.switch()?;
    vault.reopen().context("after the switch of the CAs")?;
    cas.renew(&["admin", "app"])?;
    cas.retire("")?;
    // An open connection would hide a certificate that Vault does not trust.
    for node in cluster.data_nodes() {
        cluster.twinkeep(&["dev", "kill-node", &node.name])?;
        cluster.twinkeep(&["dev", "start-node", &node.name])?;
    }
    vault.reopen().context("after the retirement of the old CAs")
}

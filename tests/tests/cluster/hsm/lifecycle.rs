//! The lifecycle of an HSM connection, of its keys and of the HSM seal.

use anyhow::Result;
use bytes::Bytes;
use rustix::process::test_kill_process;

use super::*;

/// One block of AES, so that every algorithm takes it.
const TEXT: Bytes = Bytes::from_static(b"sixteen bytes ..");

/// A key, and its output for [`TEXT`].
pub(super) struct Sample {
    key_id: String,
    usage: v1::KeyUsage,
    made: Bytes,
}

impl Sample {
    /// Creates a key of each kind that the token supports.
    async fn all(site: &Site) -> Result<Vec<Self>> {
        let mut samples = Vec::new();
        for offer in
            site.app.describe_hsm(Default::default()).await?.cluster.context("no HSM")?.offers
        {
            samples.push(
                Self::of(&site.app, &site.create(offer.spec, offer.usage).await?, offer.usage())
                    .await?,
            );
        }
        Ok(samples)
    }

    pub(super) async fn of(app: &Client, key: &str, usage: v1::KeyUsage) -> Result<Self> {
        let key_id = key.to_owned();
        let made = match usage {
            v1::KeyUsage::SignVerify => {
                let request = v1::SignRequest { key_id, message: TEXT, ..Default::default() };
                app.sign(request).await?.signature
            }
            v1::KeyUsage::GenerateVerifyMac => {
                let request =
                    v1::GenerateMacRequest { key_id, message: TEXT, ..Default::default() };
                app.generate_mac(request).await?.mac
            }
            v1::KeyUsage::KeyAgreement => {
                let own = v1::GetPublicKeyRequest { key_id: key_id.clone(), ..Default::default() };
                let public_key_der = app.get_public_key(own).await?.public_key_der;
                let request =
                    v1::DeriveSharedSecretRequest { key_id, public_key_der, ..Default::default() };
                app.derive_shared_secret(request).await?.shared_secret
            }
            _ => {
                let request = v1::EncryptRequest { key_id, plaintext: TEXT, ..Default::default() };
                app.encrypt(request).await?.ciphertext
            }
        };
        Ok(Self { key_id: key.to_owned(), usage, made })
    }

    /// Tells whether the HSM still uses the same key material.
    pub(super) async fn holds(self, app: &Client) -> Result<bool> {
        let Self { key_id, usage, made } = Self::of(app, &self.key_id, self.usage).await?;
        Ok(match usage {
            v1::KeyUsage::SignVerify => {
                let request = v1::VerifyRequest {
                    key_id,
                    message: TEXT,
                    signature: made,
                    ..Default::default()
                };
                app.verify(request).await?.valid
            }
            v1::KeyUsage::GenerateVerifyMac | v1::KeyUsage::KeyAgreement => made == self.made,
            _ => {
                let request =
                    v1::DecryptRequest { key_id, ciphertext: self.made, ..Default::default() };
                app.decrypt(request).await?.plaintext == TEXT
            }
        })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_survive_disconnect_restart_and_a_wrong_credential() -> Result<()> {
    let site = Site::start().await?;
    let before = site.encrypt().await?;
    let samples = Sample::all(&site).await?;
    let kinds = samples.len();
    ensure!(site.cli("instance hsm disconnect hardware --yes --as admin")?.contains("everywhere"));
    ensure!(
        site.decrypts(before.clone())
            .await
            .is_err_and(|error| error.to_string().contains("DISCONNECTED"))
    );
    site.cluster.kill(site.cluster.nodes())?;
    site.cluster.start_all()?;

    let shims = [site.shim("a")?, site.shim("b")?];
    let foreign = site.cli(&format!("{RECONNECT} --security-domain callers/endpoint-root.pem"));
    ensure!(foreign.is_err_and(|error| error.to_string().contains("another security domain")));
    let named = site.cli(&format!("{RECONNECT} --user payments"));
    ensure!(named.is_err_and(|error| error.to_string().contains("no named users")));
    let Err(refused) = site.cli(&RECONNECT.replace("hsm/password", "cluster-id")) else {
        bail!("a wrong password was accepted")
    };
    println!("{refused}");
    ensure!(refused.to_string().contains("CKR_PIN_INCORRECT"));
    ensure!(shims.iter().map(Shim::logins).sum::<u64>() == 1);
    println!("{}", site.cli(RECONNECT)?);
    site.cluster.until_caught_up().await?;
    for sample in samples {
        ensure!(sample.holds(&site.app).await?);
    }
    site.decrypts(before).await?;

    let listed = site.pkcs11_tool("--list-objects")?;
    let keys =
        listed.matches("Secret Key Object").count() + listed.matches("Private Key Object").count();
    println!(
        "{kinds} kinds of keys work again; pkcs11-tool lists {keys} keys, with the first and the \
         probe's"
    );
    ensure!(kinds > 15 && keys >= kinds + 2 && listed.contains(&site.key_id), "{listed}");
    ensure!(
        listed.matches("sensitive, always sensitive, never extractable, local").count() == keys,
        "{listed}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_new_password_fails_no_call_though_logins_take_longer_than_callers_wait() -> Result<()>
{
    let site = Site::start().await?;
    let (admin, former) =
        (site.cluster.client("admin")?.with_deadline(WAIT_MAX), site.agents("a").await?);
    for zone in ["a", "b"] {
        site.shim(zone)?.set("C_Login 1+ delay 2500")?;
    }
    site.without_failures("new password", async {
        admin.connect_hsm(site.reconnection()?).await?;
        site.until_agents(2, &former).await
    })
    .await?;
    until(async || {
        ensure!(
            former.iter().all(|agent| test_kill_process(*agent).is_err()),
            "previous agents are still running"
        );
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_key_at_its_usage_limit_is_rotated_and_only_orphans_are_destroyed() -> Result<()> {
    let site = Site::start().await?;
    site.cli(&format!("{RECONNECT} --rotate-after 1000"))?;
    let before = site.encrypt().await?;
    let describe = v1::DescribeKeyRequest { key_id: site.key_id.clone(), ..Default::default() };
    site.without_failures(
        "rotation",
        until(async || {
            ensure!(site.app.describe_key(describe.clone()).await?.versions.len() > 1);
            Ok(())
        }),
    )
    .await?;

    let (orphan, instance) =
        ("11111111-1111-4111-8111-111111111111", site.cluster.first_instance()?);
    site.pkcs11_tool(&format!(
        "--keygen --key-type AES:32 --id {} --label twinkeep/{instance}/{}",
        orphan.replace('-', ""),
        site.key_id
    ))?;
    let first = &site.app.describe_key(describe).await?.versions[0].version_id;
    let listed = site.cli("instance hsm orphans hardware")?;
    ensure!(listed.contains(orphan) && !listed.contains(first), "{listed}");
    // A new leader deletes orphaned objects.
    let leader = site.cluster.until_mode(v1::ReplicationMode::Sync).await?;
    site.cli(&format!("zone drain {}", leader.zone))?;
    let has_told = |node| site.cluster.messages(node).contains("belong to no key");
    until(async || {
        site.cluster.data_nodes().any(has_told).then_some(()).context("no node reports the orphan")
    })
    .await?;
    let destroy =
        |object: &str| site.cli(&format!("instance hsm destroy-orphan hardware {object} --yes"));
    ensure!(destroy(first).is_err_and(|error| error.to_string().contains("does not exist")));
    destroy(orphan)?;
    ensure!(!site.cli("instance hsm orphans hardware")?.contains(orphan));
    site.decrypts(before).await
}

#[tokio::test(flavor = "multi_thread")]
async fn hsm_unseals_a_node_without_passphrase_and_gets_a_wrong_password_once() -> Result<()> {
    let site = Site::start().await?;
    let (node, before) = (site.cluster.node("b2")?, site.encrypt().await?);
    ensure!(!site.cli("cluster hsm-seal add")?.contains("previous"));
    site.cluster.until_caught_up().await?;
    ensure!(site.cli("cluster hsm-seal add")?.contains("the previous key"));
    site.cluster.kill([node])?;
    let path = site.cluster.path("b2/twinkeepd.toml");
    let config = fs::read_to_string(&path)?;
    fs::write(&path, config.split_once("[unseal]").context("no passphrase")?.0)?;
    let (shim, password_file) = (site.shim("b")?, site.cluster.path("hsm/password"));
    let password = fs::read(&password_file)?;
    fs::write(&password_file, "a wrong one")?;
    let (_process, only) = (site.cluster.spawn(node)?, site.cluster.client_at("app", node)?);
    until(async || (shim.logins() > 0).then_some(()).context("the node does not log in")).await?;
    // A sealed node tries every 3 s. Its neighbour's agent is older than the shim, and is not
    // counted.
    sleep(Duration::from_secs(7)).await;
    ensure!(shim.logins() == 1, "{} logins", shim.logins());
    ensure!(only.decrypt(before.clone()).await.is_err(), "the node is not sealed");
    fs::write(&password_file, password)?;
    until(async || Ok(only.decrypt(before.clone()).await.map(drop)?)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_imports_get_a_single_attempt() -> Result<()> {
    let site = Site::start().await?;
    let garbage = begin_import(&site).await?;
    let answers = join_all((0..16).map(|_| site.app.import_key(garbage.clone()))).await;
    let printed = format!("{answers:?}");
    ensure!(
        ["does not unwrap", "is not reserved"].map(|text| printed.matches(text).count()) == [1, 15],
        "{printed}"
    );
    until(async || {
        ensure!(
            !site.pkcs11_tool("--list-objects")?.contains("RSA"),
            "the wrapping key still exists"
        );
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn import_reports_the_death_of_its_agent() -> Result<()> {
    let site = Site::start().await?;
    for zone in ["a", "b"] {
        site.shim(zone)?.set("C_UnwrapKey 1 exit")?;
    }
    site.cli(RECONNECT)?;
    let printed = format!("{:?}", site.app.import_key(begin_import(&site).await?).await);
    ensure!(
        printed.contains("start a new import") && printed.contains("the agent has exited"),
        "{printed}"
    );
    Ok(())
}

/// Starts an import, and returns a request that completes it with invalid material.
pub(super) async fn begin_import(site: &Site) -> Result<v1::ImportKeyRequest> {
    let begun = site.app.with_deadline(WAIT_MAX).begin_import(Default::default()).await?;
    Ok(v1::ImportKeyRequest {
        import_id: begun.import_id,
        spec: v1::KeySpec::Aes256.into(),
        wrapped_transport_key: vec![1; 512].into(),
        wrapped_material: vec![2; 40].into(),
        ..Default::default()
    })
}

#[tokio::test]
async fn status_goes_from_creating_through_enabled_to_disabled() -> Result<()> {
    let site = Site::start().await?;
    let status = || site.json("instance hsm status payments");
    site.cli("instance create payments --type HARDWARE --as admin")?;
    site.cluster.until_caught_up().await?;
    assert_eq!(status()?["shown_as"], "Creating");
    let assign = "instance hsm assign payments --via a=hsm-a --via b=hsm-b --as admin";
    ensure!(site.cli(assign).is_err_and(|error| error.to_string().contains("IN_USE")));
    let assigned = site.json(&format!("{assign} --user payments"))?;
    assert_eq!(assigned["assignment"]["user"], "payments");
    site.cli(
        "instance hsm connect payments --via a=hsm-a --via b=hsm-b --user kmsuser --as admin \
         --security-domain hsm/security-domain.pem --password-file hsm/password",
    )?;
    let connected = status()?;
    assert_eq!(connected["assignment"]["user"], "kmsuser");
    assert_eq!(connected["shown_as"], "Enabled");
    assert_eq!(connected["endpoints"][0]["domain_checked"], true);
    let other = "instance hsm reconnect payments --via a=hsm-b --via b=hsm-b --as admin \
                 --password-file hsm/password";
    let refusal = "would remove the endpoint hsm-a of zone a";
    ensure!(site.cli(other).is_err_and(|error| error.to_string().contains(refusal)));
    site.cli("instance hsm disconnect payments --yes --as admin")?;
    assert_eq!(status()?["shown_as"], "Disabled");
    Ok(())
}

#[tokio::test]
async fn instance_is_found_by_its_name() -> Result<()> {
    let site = Site::start().await?;
    site.cli("instance create other --as admin")?;
    let id = site.cluster.first_instance()?;
    for command in [
        "instance describe",
        "key create --instance",
        "key list --instance",
        "access grant billing --role KEY_USER --as admin --instance",
    ] {
        let response = site.json(&format!("{command} hardware"))?.to_string();
        assert!(response.contains(&id), "{command}: {response}");
        let refusal = site.cli(&format!("{command} hardwear")).unwrap_err();
        assert!(
            format!("{refusal:#}").contains("twinkeep instance list"),
            "{command}: {refusal:#}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn empty_name_disconnects_no_instance() -> Result<()> {
    let site = Site::start().await?;
    let line = ["instance", "hsm", "disconnect", "", "--yes", "--as", "admin"];
    assert_eq!(site.cluster.try_twinkeep(&line)?.status.code(), Some(2));
    site.decrypts(site.encrypt().await?).await
}

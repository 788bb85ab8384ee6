//! What callers and operators see when HSMs fail.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use futures::future::try_join_all;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use twinkeep_hsm_shim::sys::{CKR_SESSION_CLOSED, CKR_SESSION_COUNT};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn faults_of_one_zones_hsm_fail_no_call() -> anyhow::Result<()> {
    let site = Site::start().await?;
    let shim = site.shim("a")?;
    for (what, signal) in [("agents killed", Signal::KILL), ("agents hang", Signal::STOP)] {
        site.without_failures(what, async {
            site.until_agents(2, &site.signal_agents("a", signal).await?).await
        })
        .await?;
    }
    // Reconnecting resets the backoff.
    site.cli(RECONNECT)?;
    let (tokens, away) = (site.cluster.path("hsm/a/tokens"), site.cluster.path("hsm/a/away"));
    site.without_failures("token removed", async {
        fs::rename(&tokens, &away)?;
        site.until_agents(0, &[]).await?;
        site.app.create_key(site.cluster.new_key()?).await?;
        fs::rename(&away, &tokens)?;
        site.until_agents(2, &[]).await
    })
    .await?;
    site.without_failures("session table full after three", async {
        shim.set(&format!("C_OpenSession 4+ fail {CKR_SESSION_COUNT}"))?;
        site.until_agents(2, &site.signal_agents("a", Signal::KILL).await?).await?;
        sleep(Duration::from_secs(1)).await;
        let node = site.cluster.client_at("app", site.cluster.node("a1")?)?;
        until(async || {
            let sessions = node.describe_hsm(Default::default()).await?.endpoints[0].sessions;
            ensure!((1..=2).contains(&sessions), "{sessions} sessions work");
            Ok(())
        })
        .await
    })
    .await?;
    site.without_failures("session table full", async {
        shim.set(&format!(
            "C_OpenSession 1+ fail {CKR_SESSION_COUNT}\nC_EncryptInit 1+ fail {CKR_SESSION_CLOSED}"
        ))?;
        site.until_agents(0, &[]).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_at_full_speed_opens_no_breaker_for_others() -> anyhow::Result<()> {
    let site = Site::start().await?;
    let (agents, hostile) = (site.agents("a").await?, site.cluster.client_in("app", "a")?);
    // The header is valid, so that the call reaches the token.
    let ciphertext = [&site.encrypt().await?.ciphertext[..], b"garbage"].concat().into();
    let garbage = v1::DecryptRequest { ciphertext, ..Default::default() };
    let mut of_next_version = garbage.ciphertext.to_vec();
    // The header ends with the version's number.
    of_next_version[23] += 1;
    let seen = site
        .decrypts(v1::DecryptRequest { ciphertext: of_next_version.into(), ..Default::default() })
        .await;
    ensure!(seen.is_err_and(|error| error.to_string().contains("cannot be decrypted")));
    let (began, refused) = (Instant::now(), AtomicU64::new(0));
    let is_enough =
        || began.elapsed() > Duration::from_secs(3) && refused.load(Ordering::Relaxed) > 100;
    let sender = async |_| {
        while !is_enough() && began.elapsed() < WAIT_MAX {
            let result = hostile.decrypt(garbage.clone()).await;
            if result.is_err_and(|error| error.to_string().contains("cannot be decrypted")) {
                refused.fetch_add(1, Ordering::Relaxed);
            }
        }
    };
    site.without_failures("beside garbage", async {
        join_all((0..64).map(sender)).await;
        let refused = refused.load(Ordering::Relaxed);
        println!("{refused} garbage ciphertexts were refused");
        ensure!(refused > 100);
        Ok(())
    })
    .await?;
    ensure!(site.agents("a").await? == agents, "an agent was replaced");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_pin_disconnects_and_is_tried_once_by_a_node_at_most() -> anyhow::Result<()> {
    let site = Site::start().await?;
    let (shims, before) = ([site.shim("a")?, site.shim("b")?], site.encrypt().await?);
    site.under_load("PIN changed", async {
        site.pkcs11_tool("--change-pin --new-pin another-one")?;
        // Sessions outlive a change of the PIN.
        site.signal_agents("a", Signal::KILL).await?;
        site.signal_agents("b", Signal::KILL).await?;
        until(async || {
            ensure!(
                site.app
                    .describe_hsm(Default::default())
                    .await?
                    .reason
                    .contains("CKR_PIN_INCORRECT")
            );
            Ok(())
        })
        .await?;
        sleep(Duration::from_secs(2)).await;
        Ok(())
    })
    .await?;
    let logins: u64 = shims.iter().map(Shim::logins).sum();
    println!("{logins} logins with the old PIN, by 4 nodes");
    ensure!((1..=4).contains(&logins));
    let seen = site.app.decrypt(before.clone()).await.map(drop);
    ensure!(matches!(seen, Err(twinkeep_client::Error::Precondition(_))), "{seen:?}");
    ensure!(site.doctor()?.contains("twinkeep instance hsm reconnect"));
    fs::write(site.cluster.path("hsm/password"), "another-one")?;
    site.cli(RECONNECT)?;
    site.decrypts(before).await
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_hsms_are_reported_and_stop_only_calls_that_need_them() -> anyhow::Result<()> {
    let site = Site::start().await?;
    let (cluster, app) = (&site.cluster, &site.app);
    let key_id = site.create(v1::KeySpec::EcP256.into(), 0).await?;
    let sign =
        v1::SignRequest { key_id: key_id.clone(), message: "text".into(), ..Default::default() };
    let signature = app.sign(sign.clone()).await?.signature;
    let software = software_encryption(&site).await?;
    let remove_token = async |zone| {
        fs::remove_file(cluster.path(&format!("hsm/{zone}/tokens")))?;
        site.signal_agents(zone, Signal::KILL).await.map(drop)
    };

    remove_token("a").await?;
    // Zone a keeps serving software keys, and no call for a hardware key fails.
    for _ in 0..1000 {
        app.encrypt(software.clone()).await?;
        site.encrypt().await?;
    }
    let instance = cluster.first_instance()?;
    for (node, service, expected) in
        [("a1", &*instance, false), ("a1", "", true), ("b1", &instance, true)]
    {
        until(async || {
            ensure!(is_serving(cluster, node, service).await? == expected, "{node} `{service}`");
            Ok(())
        })
        .await?;
    }
    until(async || {
        let printed = site.doctor()?;
        let is_needed =
            |zone| printed.lines().any(|line| line.starts_with(zone) && line.contains("NO HSM"));
        ensure!(
            printed.matches("through hsm-a").count() == 2
                && is_needed("zone b")
                && !is_needed("zone a"),
            "{printed}"
        );
        Ok(())
    })
    .await?;

    remove_token("b").await?;
    let Err(refused) = app.sign(sign.clone()).await else { bail!("signed without an HSM") };
    println!("both tokens removed: {refused}");
    ensure!(refused.is_retryable() && refused.to_string().contains("HSM is unavailable"));
    let verify =
        v1::VerifyRequest { key_id, message: sign.message, signature, ..Default::default() };
    ensure!(app.verify(verify).await?.valid);
    app.encrypt(software).await?;
    until(async || {
        ensure!(site.json("instance hsm status hardware")?["shown_as"] == "Degraded");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn key_that_one_zones_hsm_lacks_is_used_in_the_other() -> anyhow::Result<()> {
    let mut site = Site::start().await?;
    let [store, backup, tokens] =
        ["hsm/store", "hsm/backup", "hsm/a/tokens"].map(|name| site.cluster.path(name));
    ensure!(Command::new("cp").arg("-r").args([&store, &backup]).status()?.success());
    site.key_id = site.create(v1::KeySpec::Aes256.into(), 0).await?;
    fs::remove_file(&tokens)?;
    fs::rename(backup, tokens)?;
    site.until_agents(2, &site.signal_agents("a", Signal::KILL).await?).await?;

    let software = software_encryption(&site).await?;
    for _ in 0..1000 {
        site.app.encrypt(software.clone()).await?;
        site.encrypt().await?;
    }
    let only = site.cluster.client_at("app", site.cluster.node("a1")?)?;
    let seen = only.decrypt(site.encrypt().await?).await;
    ensure!(seen.is_err_and(|error| error.to_string().contains("cannot find the key")));

    // SIGHUP makes a node repeat its checks.
    for node in site.cluster.zone("a") {
        let pid = fs::read_to_string(site.cluster.path(&format!("{}/pid", node.name)))?;
        kill_process(Pid::from_raw(pid.trim().parse()?).context("no pid")?, Signal::HUP)?;
    }
    let expected = format!(
        "nodes 1, 2 cannot find every key in the HSM of instance hardware: material is missing for \
         {}\n",
        site.key_id
    );
    until(async || {
        let doctor = site.doctor()?;
        ensure!(doctor.contains(&expected), "{doctor}");
        Ok(())
    })
    .await
}

/// If two processes create keys at the same moment, SoftHSM hides a key from one of them
/// permanently. A hedged CreateKey can cause that.
#[tokio::test(flavor = "multi_thread")]
async fn slow_concurrently_created_keys_become_usable_on_every_node() -> anyhow::Result<()> {
    let site = Site::start().await?;
    let nodes = ["a1", "a2", "b1", "b2"]
        .iter()
        .map(|name| site.cluster.client_at("app", site.cluster.node(name)?));
    let nodes = nodes.collect::<anyhow::Result<Vec<_>>>()?;
    let make = async |node: &Client| {
        let made = node.with_deadline(WAIT_MAX).create_key(site.cluster.new_key()?).await?;
        let key_id = made.key.context("no key")?.key_id;
        anyhow::Ok(v1::EncryptRequest { key_id, plaintext: "text".into(), ..Default::default() })
    };
    site.without_failures("keys created concurrently", async {
        for _ in 0..10 {
            for request in try_join_all(nodes.iter().map(make)).await? {
                for node in &nodes {
                    until(async || Ok(node.encrypt(request.clone()).await.map(drop)?)).await?;
                }
            }
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn reconnect_goes_to_the_zone_that_has_its_hsm() -> anyhow::Result<()> {
    let site = Site::start().await?;
    let (before, admin) =
        (site.encrypt().await?, site.cluster.client("admin")?.with_deadline(WAIT_MAX));
    let leader = site.cluster.until_mode(v1::ReplicationMode::Sync).await?;
    admin.disconnect_hsm(Default::default()).await?;
    let tokens = ["a", "b"].map(|zone| site.cluster.path(&format!("hsm/{zone}/tokens")));
    tokens.iter().try_for_each(|tokens| fs::rename(tokens, tokens.with_extension("away")))?;
    let refused = admin.connect_hsm(site.reconnection()?).await;
    ensure!(refused.is_err_and(|error| error.to_string().contains("no password was tried")));

    let other = &tokens[usize::from(leader.zone == "a")];
    fs::rename(other.with_extension("away"), other)?;
    site.app.require_state_index(admin.connect_hsm(site.reconnection()?).await?.state_index);
    until(async || site.decrypts(before.clone()).await).await?;
    site.cli("cluster hsm-seal add").map(drop)
}

/// Creates a software instance with a key, and returns an Encrypt request for that key.
async fn software_encryption(site: &Site) -> anyhow::Result<v1::EncryptRequest> {
    let request = v1::CreateInstanceRequest {
        name: "main".into(),
        r#type: v1::InstanceType::Software.into(),
        ..Default::default()
    };
    let made = site.cluster.client("admin")?.create_instance(request).await?;
    site.app.require_state_index(made.state_index);
    let main = made.instance.context("no instance")?;
    let request = v1::CreateKeyRequest { instance_id: main.instance_id, ..site.cluster.new_key()? };
    let key_id = site.app.create_key(request).await?.key.context("no key")?.key_id;
    Ok(v1::EncryptRequest { key_id, plaintext: "text".into(), ..Default::default() })
}

async fn is_serving(cluster: &Cluster, node: &str, service: &str) -> anyhow::Result<bool> {
    let mut health = HealthClient::new(cluster.channel(cluster.node(node)?).await?);
    let response = health.check(HealthCheckRequest { service: service.to_owned() }).await?;
    Ok(response.into_inner().status() == ServingStatus::Serving)
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_login_outlives_a_stopped_node_for_a_limited_time() -> anyhow::Result<()> {
    let site = Site::start().await?;
    let (shim, endpoint) = (site.shim("b")?, site.cluster.path("hsm/hsm-b.toml"));
    fs::write(&endpoint, format!("hang-limit = \"2m\"\n{}", fs::read_to_string(&endpoint)?))?;
    shim.set("C_Login 1+ delay 600000")?;
    site.signal_agents("b", Signal::KILL).await?;
    until(async || (shim.delays() == 2).then_some(()).context("zone b does not log in")).await?;
    let node = site.cluster.node("b2")?;
    let parent = site.cluster.pid(node).context("the node has exited")?;
    let mut processes = fs::read_dir("/proc")?.flatten().map(|entry| entry.path());
    let agent =
        processes.find(|one| parent_of(one) == Some(parent.as_raw_pid())).context("no agent")?;

    kill_process(parent, Signal::TERM)?;
    until(async || {
        site.cluster.pid(node).is_none().then_some(()).context("the node is still running")
    })
    .await?;
    // Longer than an agent takes to notice that its node has stopped, and well within its grace
    // period.
    sleep(Duration::from_secs(2)).await;
    ensure!(parent_of(&agent).is_some(), "the agent was killed within its login");
    until(async || parent_of(&agent).is_none().then_some(()).context("the agent is still running"))
        .await
}

/// Takes a process's directory in /proc (`proc_pid_stat(5)`); returns `None` if the process has
/// exited.
fn parent_of(process: &Path) -> Option<i32> {
    let stat = fs::read_to_string(process.join("stat")).ok()?;
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    fields.next().filter(|state| *state != "Z")?;
    fields.next()?.parse().ok()
}

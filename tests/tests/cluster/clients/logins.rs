//! Logins through a zone loss, a restore and a revocation.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::ensure;
use twinkeep_client::v1::{ErrorReason, ReplicationMode};
use twinkeep_client::{Client, Error, Login};
use twinkeep_kmip::spec::Operation::Get;
use twinkeep_kmip::spec::Reason;
use twinkeep_tests::agent::Agent;
use twinkeep_tests::kmip::{Connection, add_client, certificate};
use twinkeep_tests::{Cluster, eventually, until};

use super::{assert_fails, builder, encrypt_request, monitoring, start_agent, until_metric};

fn approle(cluster: &Cluster, name: &str, role: &str, secret_id: &str) -> anyhow::Result<Login> {
    cluster.succeeds(&format!(
        "twinkeep --as admin access login-role put approle/{name} --role-id {name} --caller app \
             --cluster-wide {role}
         twinkeep --as admin access secret-id create approle/{name} {secret_id} -o {name}.secret \
             --cluster-wide --output json >{name}.json"
    ))?;
    Ok(Login::default().role_id(name).secret_id_file(cluster.path(&format!("{name}.secret"))))
}

/// Starts an agent whose own calls, sink and KMIP client all use the role `agent`.
fn agent_with_login(cluster: &Cluster) -> anyhow::Result<Agent> {
    certificate(cluster, "kmip", 2100)?;
    let entry = add_client(cluster, "ann", "main")?;
    let entry = entry.replace("token-file = 'ann.token'", "login = 'own'");
    cluster.succeeds("echo value | twinkeep secret create db")?;
    let sections = "login = 'own'
        [login.own]\nrole-id = 'agent'\nsecret-id-file = 'agent.secret'
        [[sink]]\nlogin = 'own'\npath = 'run/token'
        [secrets]\ninterval = '1h'\n[[secrets.file]]\nsecret = 'db'\npath = 'run/db'
        [kmip]\nlisten = '127.0.0.1:0'\ntls-certificate = 'kmip.pem'\ntls-key = 'kmip.key'\n";
    let agent = start_agent(cluster, &format!("{sections}{entry}"))?;
    eventually(|| {
        let response = monitoring(&agent, "/readyz")?;
        ensure!(response.contains("200 OK"), "{response}{}", agent.log());
        Ok(())
    })?;
    Ok(agent)
}

fn sink(cluster: &Cluster) -> anyhow::Result<String> {
    Ok(fs::read_to_string(cluster.path("run/token"))?)
}

async fn token_id(client: &Client) -> anyhow::Result<String> {
    Ok(client.get_caller_identity(Default::default()).await?.credential_id)
}

#[tokio::test(flavor = "multi_thread")]
async fn logins_fail_no_call_in_a_zone_loss_and_stop_at_a_revocation() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let login = approle(&cluster, "rust", "--ttl 3s", "")?;
    approle(&cluster, "agent", "--ttl 8s --max-ttl 8s", "").map(drop)?;
    let leader = cluster.until_mode(ReplicationMode::Sync).await?;
    let client = builder(&cluster).zone(&leader.zone).login(login).build()?;
    let (agent, key) = (agent_with_login(&cluster)?, cluster.first_key()?);
    let mut kmip = Connection::open(&cluster, &agent, "ann")?;
    let id = kmip.create("disk")?;
    client.encrypt(encrypt_request(&key)).await?;
    cluster.until_caught_up().await?;

    cluster.kill([leader])?;
    // Every token from before the loss has expired after two more.
    let (mut tokens, started) = (vec![sink(&cluster)?], Instant::now());
    while tokens.len() < 4 {
        ensure!(started.elapsed() < Duration::from_secs(90), "{}", agent.log());
        client.encrypt(encrypt_request(&key)).await?;
        kmip.on(&id, Get, &[])?;
        let token = sink(&cluster)?;
        builder(&cluster).token(&token).build()?.encrypt(encrypt_request(&key)).await?;
        tokens.push(token);
        tokens.dedup();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    let started = Instant::now();
    let before = (client.activity().login_failures, agent.log().matches("cannot sign in").count());
    cluster.succeeds(
        "for name in rust agent; do
             twinkeep --as admin access secret-id revoke --cluster-wide approle/$name \
                 $(jq -r .accessor $name.json)
         done",
    )?;
    for _ in 0..200 {
        let error = client.encrypt(encrypt_request(&key)).await.unwrap_err();
        assert!(matches!(error, Error::Unauthenticated(_)), "{error:?}");
        let text = error.to_string();
        assert!(text.starts_with("cannot sign in: ") && text.contains("secret ID"), "{text}");
        assert_eq!(error.reason(), Some(ErrorReason::InvalidCredential));
        assert_fails(kmip.on(&id, Get, &[]), Reason::AuthenticationNotSuccessful, "cannot sign in");
    }
    until_metric(&agent, r#"login_is_failing{login="own"} 1"#)?;
    until_metric(&agent, "run/token\"} 0")?;
    let log = agent.log();
    let of_agent = log.lines().filter(|line| line.contains("cannot sign in client=")).count();
    let of_client = client.activity().login_failures - before.0;
    // The pauses are at least 0.5 s, 1 s, 2 s and so on.
    let most = 3 + u64::from((started.elapsed().as_secs() + 1).ilog2());
    assert!((1..=most).contains(&of_client), "{of_client}");
    assert!((1..=most + before.1 as u64).contains(&(of_agent as u64)), "{log}");
    let secret_id = fs::read_to_string(cluster.path("agent.secret"))?;
    assert!(!log.contains(secret_id.trim()) && !log.contains(tokens[0].trim()));

    cluster.succeeds(&format!(
        "for name in rust agent; do
             twinkeep --as admin access secret-id create --cluster-wide approle/$name \
                 -o $name.secret
         done
         kill -HUP {}",
        agent.pid()
    ))?;
    until(async || Ok(client.encrypt(encrypt_request(&key)).await?)).await?;
    assert_eq!(client.activity().credential_problem, None);
    eventually(|| kmip.on(&id, Get, &[])).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn logins_sign_in_again_after_a_restore() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--topology", "1"]).await?;
    let client = builder(&cluster).login(approle(&cluster, "rust", "", "")?).build()?;
    approle(&cluster, "agent", "", "").map(drop)?;
    let (agent, key) = (agent_with_login(&cluster)?, cluster.first_key()?);
    let mut kmip = Connection::open(&cluster, &agent, "ann")?;
    let id = kmip.create("disk")?;
    cluster.succeeds("twinkeep --as admin backup save saved")?;
    // The client sees state that the restore loses.
    client.create_key(cluster.new_key()?).await?;
    client.encrypt(encrypt_request(&key)).await?;
    let first = token_id(&client).await?;

    cluster.succeeds(
        "twinkeep dev down; rm -r a1/data
         twinkeep backup restore saved --config a1/twinkeepd.toml --bundle \
             callers/recovery-bundle --identity operator-1.age --identity operator-2.age
         twinkeep dev up",
    )?;
    client.encrypt(encrypt_request(&key)).await?;
    assert_ne!(token_id(&client).await?, first);
    // The token had an hour left, and nobody has called the agent.
    eventually(|| cluster.succeeds("twinkeep --token-file run/token whoami"))?;
    kmip.on(&id, Get, &[]).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn used_up_secret_id_lives_on_by_renewal() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--topology", "1"]).await?;
    let login = approle(&cluster, "once", "--ttl 8s", "--uses 1")?;
    let (client, key) = (builder(&cluster).login(login).build()?, cluster.first_key()?);
    let ids = futures::future::try_join_all((0..20).map(|_| token_id(&client))).await?;
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(9) {
        client.encrypt(encrypt_request(&key)).await?;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    assert_eq!(ids, vec![token_id(&client).await?; 20]);
    Ok(())
}

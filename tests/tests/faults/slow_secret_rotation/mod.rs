//! The loss of the leader, its zone or the database at each step of a rotation, and a restore.
//!
//! Four secrets rotate together: with one and with two accounts, in PostgreSQL and in MariaDB. The
//! databases' own clients test the logins.

mod keys;
mod relay;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::future::{join_all, try_join_all};
use twinkeep_client::v1::{ReplicationMode, SecretRotationStep};
use twinkeep_testkit::database::{ADMIN, ADMIN_PASSWORD, Database, Kind};
use twinkeep_tests::backup::{Backup, FIRST_BUNDLE};
use twinkeep_tests::rotating::{FIRST_PASSWORD, Rotating, allow};
use twinkeep_tests::{Cluster, eventually, in_private_network};

use self::relay::{Relay, Step};

const WAIT_MAX: Duration = Duration::from_secs(90);
const CURRENT: &str = "ACSCurrent";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Leader,
    Zone,
    Database,
}

struct Setup {
    cluster: Cluster,
    rotating: Rotating,
    databases: Vec<Database>,
    secrets: Vec<Secret>,
}

struct Secret {
    name: String,
    two_accounts: bool,
    database: usize,
    relay: Arc<Relay>,
}

#[tokio::test(flavor = "multi_thread")]
async fn rotation_survives_the_loss_of_the_leader_at_each_step() -> Result<()> {
    at_each_step(Fault::Leader, "2+2+1").await
}

#[tokio::test(flavor = "multi_thread")]
async fn rotation_survives_the_loss_of_the_leaders_zone_at_each_step() -> Result<()> {
    at_each_step(Fault::Zone, "2+2+1").await
}

#[tokio::test(flavor = "multi_thread")]
async fn rotation_survives_a_database_crash_at_each_step() -> Result<()> {
    at_each_step(Fault::Database, "1+1+1").await
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_pauses_rotation_and_reports_the_secret_that_no_longer_logs_in() -> Result<()> {
    let Some(setup) = Setup::start("1+1+1").await? else { return Ok(()) };
    let (cluster, lost) = (&setup.cluster, &setup.secrets[0].name);
    let backup = Backup::local(cluster);
    backup.enable()?;
    // The restore replays this rotation from the log.
    setup.rotating.rotate(&setup.secrets[2].name).await?;
    backup.until_complete()?;
    cluster.succeeds("cp -r buckets/backup copy")?;
    setup.rotating.rotate(lost).await?;
    cluster.kill(cluster.nodes())?;
    cluster.succeeds(&Backup::in_folder(cluster, "copy").restore_on_a1(FIRST_BUNDLE))?;
    let a1 = cluster.node("a1")?;
    cluster.restart_after(a1, "")?;
    let twinkeep = format!("twinkeep --as admin --endpoint {}", a1.client_address);
    let doctor = || cluster.succeeds("twinkeep --as admin doctor --output json 2>&1 || true");
    let failing = format!("rotation is failing for 1 secret: {}/{lost}", cluster.first_instance()?);
    eventually(|| {
        let report = doctor()?;
        ensure!(
            report.contains("rotation is paused for 4 secrets") && report.contains(&failing),
            "{report}"
        );
        Ok(())
    })?;
    eventually(|| cluster.succeeds(&format!("{twinkeep} secret rotate {lost} --force")))?;
    until(async || setup.check_logins().await).await?;
    let report = doctor()?;
    ensure!(
        report.contains("paused for 3 secrets") && !report.contains("rotation-failing"),
        "{report}"
    );
    Ok(())
}

async fn at_each_step(fault: Fault, topology: &str) -> Result<()> {
    let Some(mut setup) = Setup::start(topology).await? else { return Ok(()) };
    // The first round also creates the second accounts, so it gets the fault among the statements.
    let steps = [
        Step::Confirmed,
        Step::Stored,
        Step::Locked,
        Step::Confirmed,
        Step::Set,
        Step::Tested,
        Step::Finished,
    ];
    for (round, step) in (1..).zip(steps) {
        let result = Box::pin(setup.round(round, step, fault)).await;
        result.with_context(|| {
            format!("round {round}, {step:?}\n{}", setup.cluster.last_messages())
        })?;
    }
    Ok(())
}

impl Setup {
    async fn start(topology: &str) -> Result<Option<Self>> {
        if !in_private_network(&[])? {
            return Ok(None);
        }
        let kinds = [Kind::Postgres, Kind::MariaDb];
        let started: Result<Option<Vec<_>>> = kinds.into_iter().map(Database::start).collect();
        let Some(databases) = started? else { return Ok(None) };
        // An unplanned election on a busy machine would move the rotation past its step.
        let cluster =
            Cluster::start_with(&["--topology", topology, "--timing-profile", "wide-area"]).await?;
        let rotating = Rotating::new(&cluster, ADMIN, ADMIN_PASSWORD).await?;
        let mut secrets = Vec::new();
        for (database, two_accounts) in [(0, false), (0, true), (1, false), (1, true)] {
            let (engine, server) = (kinds[database].name(), &databases[database]);
            let name = format!("{engine}_{}", if two_accounts { "two" } else { "one" });
            server.create_account(&name, FIRST_PASSWORD)?;
            let relay = Relay::start(server.address()).await?;
            allow(&cluster, &relay.address)?;
            rotating
                .connect(
                    &name,
                    (engine, relay.address.clone(), server.ca_pem()),
                    std::slice::from_ref(&name),
                )
                .await?;
            rotating.create(&name, &name, two_accounts).await?;
            secrets.push(Secret { name, two_accounts, database, relay });
        }
        Ok(Some(Self { cluster, rotating, databases, secrets }))
    }

    async fn round(&mut self, round: u64, step: Step, fault: Fault) -> Result<()> {
        let leader = self.cluster.until_mode(ReplicationMode::Sync).await?.clone();
        self.rotate_until(step).await?;
        match fault {
            Fault::Leader => self.cluster.kill([&leader])?,
            Fault::Zone => self.cluster.kill(self.cluster.zone(&leader.zone))?,
            Fault::Database => self.databases.iter_mut().try_for_each(Database::stop)?,
        }
        // A dead leader's session and statement stay in transit until the new leader is at work.
        if fault != Fault::Database && step == Step::Confirmed {
            until(async || self.check_failing("lock").await).await?;
        }
        self.secrets.iter().for_each(|secret| secret.relay.hold_at(None));
        if fault == Fault::Database {
            if !matches!(step, Step::Tested | Step::Finished) {
                until(async || self.check_failing("failed").await).await?;
            }
            self.databases.iter_mut().try_for_each(Database::restart)?;
        } else {
            // Neither needs the lost nodes.
            until(async || self.check_logins().await).await?;
            if fault == Fault::Leader {
                until(async || self.check_completed(round, false).await).await?;
            }
            for node in self.cluster.data_nodes().filter(|node| self.cluster.pid(node).is_none()) {
                self.cluster.restart_after(node, "")?;
                eventually(|| self.cluster.encrypt_at(node, "$KEY"))?;
            }
        }
        until(async || self.check_completed(round, true).await).await?;
        self.check_logins().await?;
        for secret in &self.secrets {
            let previous = self.log_in(secret, "ACSPrevious").await;
            ensure!(previous.is_ok() == secret.two_accounts, "{}: {previous:?}", secret.name);
        }
        Ok(())
    }

    /// Starts all rotations, and checks that the relays hold them where they should.
    async fn rotate_until(&self, step: Step) -> Result<()> {
        self.secrets.iter().for_each(|secret| secret.relay.hold_at(Some(step)));
        try_join_all(self.secrets.iter().map(|secret| self.rotating.request(&secret.name))).await?;
        let holding = join_all(self.secrets.iter().map(|secret| secret.relay.until_holding()));
        tokio::time::timeout(WAIT_MAX, holding).await.context("the step was not reached")?;
        let expected = match step {
            Step::Stored | Step::Locked => SecretRotationStep::Stored,
            Step::Confirmed | Step::Set => SecretRotationStep::Setting,
            Step::Tested | Step::Finished => return Ok(()),
        };
        for secret in &self.secrets {
            until(async || {
                let (status, _) = self.rotating.status(&secret.name).await?;
                ensure!(status.step() == expected, "{status:?}");
                Ok(())
            })
            .await?;
        }
        let is_set = self.log_in(&self.secrets[0], "ACSPending").await.is_ok();
        ensure!(is_set == (step == Step::Set), "the pending password logs in: {is_set}");
        Ok(())
    }

    async fn check_failing(&self, words: &str) -> Result<()> {
        for secret in &self.secrets {
            let (status, _) = self.rotating.status(&secret.name).await?;
            ensure!(status.last_error.contains(words), "{status:?}");
        }
        Ok(())
    }

    /// Checks that each round has added exactly one version, and made it current.
    async fn check_completed(&self, rounds: u64, is_ready_for_next: bool) -> Result<()> {
        for secret in &self.secrets {
            let (status, newest) = self.rotating.status(&secret.name).await?;
            let found = (status.step(), status.failures, status.rotations, newest);
            ensure!(found == (SecretRotationStep::Idle, 0, rounds, rounds + 1), "{status:?}");
            ensure!(!is_ready_for_next || status.waiting_reason.is_empty(), "{status:?}");
        }
        Ok(())
    }

    async fn check_logins(&self) -> Result<()> {
        for secret in &self.secrets {
            let password = self.log_in(secret, CURRENT).await.context(secret.name.clone())?;
            let mut logs = self.databases[secret.database].log()?;
            logs.extend(self.cluster.data_nodes().map(|node| self.cluster.messages(node)));
            ensure!(!logs.contains(&password), "a log has the password of {}", secret.name);
        }
        Ok(())
    }

    /// Logs in with a version, and returns its password.
    async fn log_in(&self, secret: &Secret, stage: &str) -> Result<String> {
        let (account, password) = self.rotating.login(&secret.name, stage).await?;
        self.databases[secret.database].sql_as(&account, &password, "SELECT 1")?;
        Ok(password)
    }
}

async fn until(check: impl AsyncFn() -> Result<()>) -> Result<()> {
    let started = Instant::now();
    loop {
        match check().await {
            Err(_) if started.elapsed() < WAIT_MAX => {
                tokio::time::sleep(Duration::from_millis(250)).await
            }
            result => return result,
        }
    }
}

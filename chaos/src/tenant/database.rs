//! A two-account secret of the tenant, which rotates in a real PostgreSQL throughout the run
//! (docs/guides/database-rotation.md).
//!
//! The server runs in the clients' container, and accepts logins only from there and from the data
//! nodes. One thread reads the current version at each node in turn, logs in with it, and requests
//! the next rotation as soon as it has seen the last one.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::Context;
use serde::Deserialize;
use serde_json::json;
use tokio::runtime::Handle;
use twinkeep_client::{Client, v1};
use twinkeep_tests::create_fail_closed;

use super::{HEALTHY_MAX, TENANT, Tenant};
use crate::history::{Event, Login, Recorder, SecretRotations, Workload};
use crate::plan::{Node, Plan};
use crate::testbed::poll;
use crate::wire::{output, shell};

/// Where scripts/testbed-image puts PostgreSQL, if the host has it.
const PREFIX: &str = "/opt/postgresql";
const DATA: &str = "/tmp/postgresql";
const START: &str = include_str!("postgresql.sh");
const CONNECTION: &str = "postgresql";
/// The two accounts that exist at first. Each has a secret of the same name.
const ADMIN: &str = "keeper";
const ACCOUNT: &str = "shop";
const FIRST_PASSWORD: &str = "first-password";

const PAUSE: Duration = Duration::from_millis(250);
const READ_MAX: Duration = Duration::from_millis(500);
const REQUEST_MAX: Duration = Duration::from_secs(2);
/// Longest wait for a rotation without faults. It may be in a backoff, which an earlier round's
/// fast clock extends by up to a minute.
const COMPLETE_MAX: Duration = Duration::from_secs(150);

/// The running workload.
pub(crate) struct Database {
    is_over: Arc<AtomicBool>,
    thread: JoinHandle<Application>,
}

struct Application {
    history: Arc<Recorder>,
    runtime: Handle,
    address: SocketAddr,
    /// A client of all data nodes, and one for each.
    client: Client,
    nodes: Vec<(Node, Client)>,
    /// The highest version number that any node has returned as current.
    seen: u64,
    /// The number of the last version that was requested, and whether the cluster has acknowledged
    /// the request.
    requested: u64,
    is_acknowledged: bool,
}

#[derive(Deserialize)]
struct Credential {
    username: String,
    password: String,
}

impl Database {
    /// Starts PostgreSQL and the workload. Reports a skip if the image has no PostgreSQL.
    pub(crate) fn start(plan: Plan, tenant: &Tenant) -> anyhow::Result<Option<Self>> {
        let history = Arc::clone(&tenant.shared.history);
        if !Path::new(PREFIX).exists() {
            println!("skipped: database rotation in chaos: PostgreSQL or openssl is not installed");
            history.add(&Event::Skipped(Workload::Database));
            return Ok(None);
        }
        let certificate = start_server(plan)?;
        tenant.runtime.block_on(create_secret(&tenant.client, plan.database(), certificate))?;
        history.add(&Event::Started(Workload::Database));
        let mut application = Application {
            history,
            runtime: tenant.runtime.clone(),
            address: plan.database(),
            client: tenant.client.with_deadline(REQUEST_MAX),
            nodes: tenant.nodes.clone(),
            seen: 1,
            requested: 1,
            is_acknowledged: true,
        };
        let is_over = Arc::new(AtomicBool::new(false));
        let stop = Arc::clone(&is_over);
        let thread = thread::spawn(move || {
            application.run(&stop);
            application
        });
        Ok(Some(Self { is_over, thread }))
    }

    /// Stops the workload. If the cluster is healthy, records whether rotations complete.
    pub(crate) fn finish(self, is_healthy: bool) {
        self.is_over.store(true, Ordering::Relaxed);
        let application = self.thread.join().expect("the workload does not panic");
        if is_healthy {
            application.finish();
        }
    }
}

impl Application {
    fn run(&mut self, is_over: &AtomicBool) {
        let nodes = self.nodes.clone();
        for (node, client) in nodes.iter().cycle() {
            if is_over.load(Ordering::Relaxed) {
                return;
            }
            // Faults may fail a read, but not the login that follows a read.
            let version = self.log_in_through(*node, &client.with_deadline(READ_MAX));
            self.seen = self.seen.max(version.unwrap_or(0));
            self.start_next_rotation();
            self.send_request();
            thread::sleep(PAUSE);
        }
    }

    /// Waits for the rotation in progress and for one more, and then logs in through each node.
    fn finish(mut self) {
        self.await_rotation();
        self.start_next_rotation();
        self.await_rotation();
        let mut versions = Vec::new();
        for (node, client) in &self.nodes {
            let log_in = || self.log_in_through(*node, client);
            let version = poll(HEALTHY_MAX, log_in, |version| *version >= self.seen);
            versions.push((*node, version.map_err(|error| format!("{error:#}"))));
        }
        let (at, requested, status) = (self.history.now(), self.requested, self.status());
        let rotations = SecretRotations { at, requested, versions, status };
        self.history.add(&Event::SecretRotations(rotations));
    }

    fn start_next_rotation(&mut self) {
        if self.seen == self.requested {
            (self.requested, self.is_acknowledged) = (self.requested + 1, false);
        }
    }

    /// Repeats the request only until it is acknowledged, so that the cluster has to resume an
    /// interrupted rotation by itself. The version id keeps a late copy from rotating again.
    fn send_request(&mut self) {
        if self.is_acknowledged {
            return;
        }
        let request = v1::RotateSecretRequest {
            name: ACCOUNT.to_owned(),
            instance_id: TENANT.to_owned(),
            version_id: format!("rotated-{}", self.requested),
            no_wait: true,
            ..Default::default()
        };
        self.is_acknowledged = self.runtime.block_on(self.client.rotate_secret(request)).is_ok();
    }

    fn await_rotation(&mut self) {
        let requested = self.requested;
        let read = || {
            self.send_request();
            self.read(&self.client).map(|(version, _)| version)
        };
        let version = poll(COMPLETE_MAX, read, |version| *version >= requested);
        self.seen = self.seen.max(version.unwrap_or(0));
    }

    /// Reads the current version at a node, records a login with it, and returns its number.
    fn log_in_through(&self, node: Node, client: &Client) -> anyhow::Result<u64> {
        let (version, credential) = self.read(client)?;
        let error = log_in(self.address, &credential).err().map(|error| format!("{error:#}"));
        let is_served_after_failure =
            error.is_some() && self.read(client).is_ok_and(|(again, _)| again == version);
        self.history.add(&Event::Login(Login {
            at: self.history.now(),
            node,
            version,
            requested: self.requested,
            error,
            is_served_after_failure,
        }));
        Ok(version)
    }

    fn read(&self, client: &Client) -> anyhow::Result<(u64, Credential)> {
        let request = v1::GetSecretValueRequest {
            name: ACCOUNT.to_owned(),
            instance_id: TENANT.to_owned(),
            ..Default::default()
        };
        let response = self.runtime.block_on(client.get_secret_value(request))?;
        let version = response.version.as_ref().context("the response has no version")?.number;
        Ok((version, serde_json::from_slice(&response.value)?))
    }

    /// Describes the rotation's progress and last error.
    fn status(&self) -> String {
        let (name, instance_id) = (ACCOUNT.to_owned(), TENANT.to_owned());
        let request = v1::DescribeSecretRequest { name, instance_id, ..Default::default() };
        match self.runtime.block_on(self.client.describe_secret(request)) {
            Ok(response) => format!("{:?}", response.secret.and_then(|secret| secret.rotation)),
            Err(error) => error.to_string(),
        }
    }
}

/// Returns the server's certificate. The server runs until the container is removed.
fn start_server(plan: Plan) -> anyhow::Result<String> {
    let peers = Node::DATA.into_iter().map(|node| plan.address(node)).chain([plan.clients()]);
    let peers: Vec<_> = peers.map(|peer| peer.to_string()).collect();
    shell(&format!(
        "prefix={PREFIX} data={DATA} host={} port={} peers='{}'
         admin={ADMIN} account={ACCOUNT} password={FIRST_PASSWORD}
         {START}",
        plan.database().ip(),
        plan.database().port(),
        peers.join(" ")
    ))
}

async fn create_secret(
    client: &Client,
    address: SocketAddr,
    ca_certificate_pem: String,
) -> anyhow::Result<()> {
    let secret_of = |account: &str| v1::CreateSecretRequest {
        name: account.to_owned(),
        instance_id: TENANT.to_owned(),
        value: json!({"username": account, "password": FIRST_PASSWORD}).to_string().into(),
        ..Default::default()
    };
    client.create_secret(secret_of(ADMIN)).await?;
    let connection = v1::PutDatabaseConnectionRequest {
        instance_id: TENANT.to_owned(),
        name: CONNECTION.to_owned(),
        engine: v1::DatabaseEngine::Postgresql.into(),
        address: address.to_string(),
        ca_certificate_pem,
        admin_secret: ADMIN.to_owned(),
        accounts: vec![ACCOUNT.to_owned(), format!("{ACCOUNT}_clone")],
        ..Default::default()
    };
    client.put_database_connection(connection).await?;
    // With a grace period, each replaced node would delay rotations by that period.
    let key = v1::CreateKeyRequest {
        instance_id: TENANT.to_owned(),
        spec: v1::KeySpec::Aes256.into(),
        ..Default::default()
    };
    let key_id = create_fail_closed(client, key).await?;
    let rotation = Some(v1::SecretRotationPolicy {
        connection: CONNECTION.to_owned(),
        two_accounts: true,
        min_interval_seconds: Some(0),
        ..Default::default()
    });
    let secret = v1::CreateSecretRequest { key_id, rotation, ..secret_of(ACCOUNT) };
    client.create_secret(secret).await?;
    Ok(())
}

fn log_in(address: SocketAddr, credential: &Credential) -> anyhow::Result<()> {
    let mut psql = Command::new(format!("{PREFIX}/bin/psql"));
    psql.args(["-Xqw", "-c", "SELECT 1", "postgres"]).envs([
        ("LD_LIBRARY_PATH", format!("{PREFIX}/lib")),
        ("PGHOST", address.ip().to_string()),
        ("PGPORT", address.port().to_string()),
        ("PGUSER", credential.username.clone()),
        ("PGPASSWORD", credential.password.clone()),
        ("PGSSLMODE", "require".to_owned()),
        ("PGCONNECT_TIMEOUT", HEALTHY_MAX.as_secs().to_string()),
    ]);
    output(&mut psql).map(drop)
}

//! `make bench-hsm`: keys in SoftHSM beside the token's own rate, with 16 sessions each.
//!
//! Three ways to the same token take turns: raw cryptoki; a node's backend with its agent; the
//! whole cluster through the client library. Of the rounds the median ratio counts. SoftHSM
//! computes in whoever loads it, so all is measured for two [`Placement`]s.

mod figures;
mod interval;
mod raw;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, getpid};
use twinkeep_client::{Client, v1};
use twinkeep_core::id::{InstanceId, KeyId, KeyVersionId, KeyVersionNumber};
use twinkeep_core::key::{Algorithm, KeySpec};
use twinkeep_crypto::hsm::Hsm as _;
use twinkeep_crypto::{Call, KeyBackend as _, KeyHandle, KeyTemplate, Message, SoftwareBackend};
use twinkeep_envelope::{Context, SecretBytes};
use twinkeep_pkcs11::{AGENT, Credential, Installation, Pkcs11Backend, survey};
use twinkeep_report::{Report, Target};
use twinkeep_tests::{Cluster, program};

use self::figures::Round;
use self::interval::Load;
use crate::system::cores::{self, LOAD, SERVER};
use crate::system::noise::{Noise, Reading, STEAL_MAX, TRIES};
use crate::system::process::cpu_time;

/// The node that is called.
const NODE: &str = "a2";
const SESSIONS: usize = 16;
static PLAINTEXT: [u8; 1024] = [0x5a; 1024];

/// Who runs on which cores.
struct Placement {
    name: &'static str,
    /// Of the process that has SoftHSM in it: the raw caller, or an agent.
    token: &'static [usize],
    /// Of the client and all five nodes.
    others: &'static [usize],
    /// For the ratios to raw cryptoki.
    target: Target,
}

const PLACEMENTS: [Placement; 2] = [
    // As with an HSM, which has a processor of its own.
    Placement {
        name: "token on its own core",
        token: &[SERVER],
        others: &[LOAD],
        target: Target::AtLeast(0.8),
    },
    // Here the token loses whatever client and nodes use.
    Placement {
        name: "all on two cores",
        token: &[SERVER, LOAD],
        others: &[SERVER, LOAD],
        target: Target::None,
    },
];

const OPERATIONS: [(&str, KeySpec); 2] =
    [("AES-GCM 1 KiB", KeySpec::Aes256), ("P-256 sign", KeySpec::EcP256)];

/// One operation in one placement.
struct Row {
    name: String,
    placement: &'static Placement,
    spec: KeySpec,
}

/// The ways to the token.
struct Bench {
    backend: Pkcs11Backend,
    client: Client,
    cluster: Cluster,
    load: Load,
}

/// Two keys of one spec, in the same token.
struct Keys {
    spec: KeySpec,
    /// Raw cryptoki uses it too.
    of_backend: KeyHandle,
    of_cluster: String,
}

/// How keys in SoftHSM are measured.
#[derive(Debug, clap::Args)]
pub struct HsmOptions {
    /// Length of one turn, in milliseconds.
    ///
    /// Turns of 100 ms have flattered the cluster on two machines.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..))]
    ms: u64,
    /// Rounds of one turn for each way; an interval needs 8.
    ///
    /// It takes many: a shared machine changes its speed by half from one second to the next.
    #[arg(long, default_value_t = 21, value_parser = clap::value_parser!(u16).range(8..))]
    rounds: u16,
    /// Calls in flight through backend and cluster.
    ///
    /// The target is meant for the default, which fills one stream: few calls leave the token idle
    /// while they travel. Raw cryptoki always has one for each session.
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u16).range(1..=256))]
    in_flight: u16,
    /// Measures only the rows whose name holds this, such as "AES" or "own core".
    #[arg(long)]
    only: Option<String>,
    /// Where the report goes.
    #[arg(long, default_value = "reports")]
    reports: PathBuf,
    /// Is the process that calls the library itself, whose configuration comes by environment.
    #[arg(long, hide = true)]
    raw: Option<KeySpec>,
    /// Of that process.
    #[arg(long, hide = true, default_value_t = SESSIONS)]
    sessions: usize,
}

impl HsmOptions {
    fn load(&self) -> Load {
        Load { time: Duration::from_millis(self.ms), in_flight: self.in_flight }
    }

    fn rows(&self) -> anyhow::Result<Vec<Row>> {
        let only = self.only.as_deref().unwrap_or_default();
        let all = PLACEMENTS.iter().flat_map(|placement| {
            OPERATIONS.map(|(operation, spec)| Row {
                name: format!("{operation}, {}", placement.name),
                placement,
                spec,
            })
        });
        let (wanted, others): (Vec<_>, Vec<_>) = all.partition(|row| row.name.contains(only));
        let names: Vec<_> = others.iter().map(|row| &row.name).collect();
        ensure!(
            !wanted.is_empty(),
            "--only {only:?} names no row; give a part of one of {names:?}"
        );
        Ok(wanted)
    }
}

/// Measures, prints and writes the report.
///
/// # Errors
/// Where the cluster does not start or a call fails; a missed target is printed as such.
pub fn run_hsm(options: &HsmOptions) -> anyhow::Result<()> {
    if let Some(spec) = options.raw {
        print!("{}", raw::rate(spec, options.sessions, options.load().time)?);
        return Ok(());
    }
    cores::check()?;
    let report = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(measure(options))?;
    for figure in report.figures() {
        let verdict = if figure.holds() { "" } else { "MISSED" };
        println!("{:80} {:10.2} {} {verdict}", figure.name(), figure.value(), figure.unit());
    }
    println!("written to {}", report.write(&options.reports, "bench-hsm")?.display());
    Ok(())
}

async fn measure(options: &HsmOptions) -> anyhow::Result<Report> {
    let (load, rows) = (options.load(), options.rows()?);
    let cluster = Cluster::start_with(&["--backend", "hsm"]).await?;
    let client = cluster.client_at("app", cluster.node(NODE)?)?;
    let bench = Bench { backend: connect(&cluster.path("hsm")).await?, client, cluster, load };
    let mut report = Report::new();
    report.add("calls in flight", f64::from(load.in_flight), "", Target::None);
    report.add("rounds", f64::from(options.rounds), "", Target::None);
    report.add("one turn", load.time.as_secs_f64(), "s", Target::None);
    for Row { name, placement, spec } in rows {
        println!("measuring {name}");
        bench.place(placement).await?;
        let keys = bench.keys(spec).await?;
        let mut rounds = Vec::new();
        for _ in 0..options.rounds {
            rounds.push(bench.tries(placement, &keys).await?);
        }
        figures::add(&mut report, &name, placement.target, &rounds);
    }
    Ok(report)
}

impl Bench {
    async fn place(&self, placement: &Placement) -> anyhow::Result<()> {
        let nodes = self.cluster.nodes().iter().filter_map(|node| self.cluster.pid(node));
        nodes.chain([getpid()]).try_for_each(|process| cores::pin(process, placement.others))?;
        // Waits for its first agent.
        self.backend.probe(Call::within(Call::BUDGET_MAX)).await?;
        let own = self.backend.endpoints().remove(0).serving.map_err(anyhow::Error::msg)?;
        let of_node = self.client.describe_hsm(Default::default()).await?.endpoints.remove(0);
        for (agent, sessions) in
            [(own.agent_pid, own.sessions), (of_node.agent_pid, of_node.sessions)]
        {
            ensure!(sessions as usize == SESSIONS, "an agent has {sessions} sessions");
            cores::pin(Pid::from_raw(agent as i32).context("no agent")?, placement.token)?;
        }
        Ok(())
    }

    async fn keys(&self, spec: KeySpec) -> anyhow::Result<Keys> {
        let request = v1::CreateKeyRequest { spec: spec as i32, ..Default::default() };
        let key = self.client.create_key(request).await?.key.context("the answer has no key")?;
        let (call, template) = (Call::within(Call::BUDGET_MAX), template(spec));
        let material = self.backend.generate(call, &template).await?.material;
        let of_backend = self.backend.open(call, &template, material).await?;
        Ok(Keys { spec, of_backend, of_cluster: key.key_id })
    }

    /// Takes a round, and again while the hypervisor spoils it. Steal does not cancel out of a
    /// ratio: the cluster needs both cores, and a raw caller may need one.
    async fn tries(&self, placement: &Placement, keys: &Keys) -> anyhow::Result<Vec<Round>> {
        let mut tries = Vec::<Round>::new();
        while tries.len() < TRIES && tries.iter().all(|one| one.steal > STEAL_MAX) {
            tries.push(self.round(placement, keys).await?);
        }
        Ok(tries)
    }

    /// Ways that are compared have their turns next to each other.
    async fn round(&self, placement: &Placement, keys: &Keys) -> anyhow::Result<Round> {
        let start = Reading::take(&[])?;
        let agent = self.load.rate(async || self.through_agent(keys).await).await?;
        let raw = self.raw(placement, keys.spec, SESSIONS).await?;
        let (began, used) = (Instant::now(), self.service_time()?);
        let cluster = self.load.rate(async || self.through_cluster(keys).await).await?;
        let service_cores = (self.service_time()? - used).div_duration_f64(began.elapsed());
        let raw_alone = self.raw(placement, keys.spec, 1).await?;
        let mut raw_best = raw.max(raw_alone);
        for sessions in 2..=placement.token.len() {
            raw_best = raw_best.max(self.raw(placement, keys.spec, sessions).await?);
        }
        let steal = Noise::between(&start, &Reading::take(&[])?).steal;
        Ok(Round { agent, raw, raw_alone, raw_best, cluster, service_cores, steal })
    }

    async fn raw(
        &self,
        placement: &Placement,
        spec: KeySpec,
        sessions: usize,
    ) -> anyhow::Result<f64> {
        cores::pin_self(placement.token)?;
        let rate =
            raw::rate_in_child(&self.cluster.path("hsm"), spec, sessions, self.load.time).await;
        cores::pin_self(placement.others)?;
        rate
    }

    /// Returns the processor time that this process and the node have used.
    fn service_time(&self) -> anyhow::Result<Duration> {
        let node = self.cluster.pid(self.cluster.node(NODE)?).context("the node has ended")?;
        Ok(cpu_time(getpid())? + cpu_time(node)?)
    }

    async fn through_agent(&self, keys: &Keys) -> anyhow::Result<()> {
        let (call, key) = (Call::within(Call::BUDGET_MAX), &keys.of_backend);
        if keys.spec.is_asymmetric() {
            let message = Message::Raw(&PLAINTEXT[..32]);
            self.backend.sign(call, key, Algorithm::EcdsaSha256, message).await?;
        } else {
            let algorithm = Algorithm::SymmetricDefault;
            self.backend.encrypt(call, key, algorithm, &PLAINTEXT, &Context::NONE).await?;
        }
        Ok(())
    }

    async fn through_cluster(&self, keys: &Keys) -> anyhow::Result<()> {
        let key_id = keys.of_cluster.clone();
        if keys.spec.is_asymmetric() {
            let message = PLAINTEXT[..32].into();
            self.client.sign(v1::SignRequest { key_id, message, ..Default::default() }).await?;
        } else {
            let plaintext = PLAINTEXT[..].into();
            let request = v1::EncryptRequest { key_id, plaintext, ..Default::default() };
            self.client.encrypt(request).await?;
        }
        Ok(())
    }
}

async fn connect(folder: &Path) -> anyhow::Result<Pkcs11Backend> {
    let roots =
        twinkeep_pki::pem::read_certificates(&fs::read(folder.join("security-domain.pem"))?)?;
    let target = twinkeep_pkcs11::Target {
        installation: Installation { agent: program(AGENT)?, endpoints_dir: folder.into() },
        instance: InstanceId::from_bytes([1; 16]),
        endpoints: vec!["hsm-a".parse()?],
        security_domain: roots[0].to_vec(),
    };
    let credential = Arc::new(Credential::new(
        "kmsuser",
        SecretBytes::from_vec(fs::read(folder.join("password"))?),
    ));
    let public = Arc::new(SoftwareBackend::new()?);
    let findings =
        survey(Call::within(Call::BUDGET_MAX), &target, &credential, None, Arc::clone(&public))
            .await?;
    Ok(Pkcs11Backend::connect(
        &target,
        &findings,
        &credential,
        public,
        &tokio::runtime::Handle::current(),
    ))
}

/// The key that the backend makes, and raw cryptoki uses too.
fn template(spec: KeySpec) -> KeyTemplate {
    let id = [spec as u8; 16];
    KeyTemplate {
        key_id: KeyId::from_bytes(id),
        version: KeyVersionNumber::FIRST,
        version_id: KeyVersionId::from_random(id),
        spec,
        usage: spec.usages()[0],
    }
}

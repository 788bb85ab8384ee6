//! `make bench-hsm`: keys in SoftHSM beside the token's own rate, with 16 sessions each.
//!
//! Three ways to the same token take turns: raw cryptoki; a node's backend with its agent; the whole cluster through the client
//! library. Of the rounds the median ratio counts. SoftHSM computes in whoever loads it, so all is measured for two [`Placement`]s.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use anyhow::{Context as _, ensure};
use cryptoki::context::{CInitializeArgs, CInitializeFlags, Pkcs11};
use cryptoki::mechanism::Mechanism;
use cryptoki::mechanism::aead::GcmParams;
use cryptoki::object::{Attribute, ObjectClass};
use cryptoki::session::UserType;
use futures::future::try_join_all;
use rustix::process::{Pid, getpid};
use tokio::process::Command;
use twinkeep_client::{Client, v1};
use twinkeep_core::id::{InstanceId, KeyId, KeyVersionId, KeyVersionNumber};
use twinkeep_core::key::{Algorithm, KeySpec};
use twinkeep_crypto::hsm::Hsm as _;
use twinkeep_crypto::{Call, KeyBackend as _, KeyTemplate, Message, SoftwareBackend, random};
use twinkeep_envelope::{Context, SecretBytes};
use twinkeep_pkcs11::{AGENT, Credential, Installation, Pkcs11Backend, survey};
use twinkeep_report::{Report, Target};
use twinkeep_tests::{Cluster, program};

use crate::load::sample::median;
use crate::system::cores::{self, LOAD, SERVER};

const SESSIONS: usize = 16;
/// As many as one stream holds.
const IN_FLIGHT: usize = 256;
const ROUNDS: usize = 9;
const RATIO_MIN: f64 = 0.8;
static PLAINTEXT: [u8; 1024] = [0x5a; 1024];

/// Who runs on which cores.
struct Placement {
    name: &'static str,
    /// Of the process that has SoftHSM in it: the raw caller, or an agent.
    token: &'static [usize],
    /// Of the client and all five nodes.
    others: &'static [usize],
}

const PLACEMENTS: [Placement; 2] = [
    // As with an HSM, which has a processor of its own.
    Placement { name: "token on its own core", token: &[SERVER], others: &[LOAD] },
    // Here the token loses whatever client and nodes use.
    Placement { name: "all on two cores", token: &[SERVER, LOAD], others: &[SERVER, LOAD] },
];

/// The ways to the token.
struct Bench {
    backend: Pkcs11Backend,
    client: Client,
    cluster: Cluster,
    turn: Duration,
}

/// Calls a second in one round.
struct Round {
    agent: f64,
    raw: f64,
    cluster: f64,
}

/// How keys in SoftHSM are measured.
#[derive(Debug, clap::Args)]
pub struct HsmOptions {
    /// Length of one turn, in milliseconds.
    #[arg(long, default_value_t = 1000)]
    ms: u64,
    /// Where the report goes.
    #[arg(long, default_value = "reports")]
    reports: PathBuf,
    /// Is the process that calls the library itself, whose configuration comes by environment.
    #[arg(long, hide = true)]
    raw: Option<KeySpec>,
}

/// Measures, prints and writes the report.
///
/// # Errors
/// Where the cluster does not start or a call fails; a missed target is printed as such.
pub fn run_hsm(options: &HsmOptions) -> anyhow::Result<()> {
    let time = Duration::from_millis(options.ms);
    if let Some(spec) = options.raw {
        print!("{}", raw(spec, time)?);
        return Ok(());
    }
    cores::check()?;
    let report = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(measure(time))?;
    for figure in report.figures() {
        let verdict = if figure.holds() { "" } else { "MISSED" };
        println!("{:64} {:10.2} {} {verdict}", figure.name(), figure.value(), figure.unit());
    }
    println!("written to {}", report.write(&options.reports, "bench-hsm")?.display());
    Ok(())
}

async fn measure(turn: Duration) -> anyhow::Result<Report> {
    let cluster = Cluster::start_with(&["--backend", "hsm"]).await?;
    let client = cluster.client_at("app", cluster.node("a2")?)?;
    let bench = Bench { backend: connect(&cluster.path("hsm")).await?, client, cluster, turn };
    let mut report = Report::new();
    for placement in &PLACEMENTS {
        bench.place(placement).await?;
        for (operation, spec) in
            [("AES-GCM 1 KiB", KeySpec::Aes256), ("P-256 sign", KeySpec::EcP256)]
        {
            let what = format!("{operation}, {}", placement.name);
            println!("measuring {what}");
            add(&mut report, &what, &bench.rounds(placement, spec).await?);
        }
    }
    Ok(report)
}

fn add(report: &mut Report, what: &str, rounds: &[Round]) {
    let of = |figure: fn(&Round) -> f64| median(rounds.iter().map(figure).collect());
    report.add(format!("{what}: raw cryptoki"), of(|round| round.raw), "/s", Target::None);
    for (way, ratio) in [
        ("backend and agent", of(|round| round.agent / round.raw)),
        ("whole cluster", of(|round| round.cluster / round.raw)),
    ] {
        report.add(format!("{what}: {way} to that"), ratio, "×", Target::AtLeast(RATIO_MIN));
    }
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

    async fn rounds(&self, placement: &Placement, spec: KeySpec) -> anyhow::Result<Vec<Round>> {
        let request = v1::CreateKeyRequest { spec: spec as i32, ..Default::default() };
        let key = self.client.create_key(request).await?.key.context("the answer has no key")?;
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            let agent = through_agent(&self.backend, spec, self.turn).await?;
            cores::pin_self(placement.token)?;
            let raw = raw_in_child(&self.cluster.path("hsm"), spec, self.turn).await?;
            cores::pin_self(placement.others)?;
            let cluster = through_cluster(&self.client, &key.key_id, spec, self.turn).await?;
            rounds.push(Round { agent, raw, cluster });
        }
        Ok(rounds)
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

async fn through_agent(
    backend: &Pkcs11Backend,
    spec: KeySpec,
    time: Duration,
) -> anyhow::Result<f64> {
    let (call, template) = (Call::within(Call::BUDGET_MAX), template(spec));
    let key =
        backend.open(call, &template, backend.generate(call, &template).await?.material).await?;
    rate(time, async || match spec.is_asymmetric() {
        true => backend
            .sign(call, &key, Algorithm::EcdsaSha256, Message::Raw(&PLAINTEXT[..32]))
            .await
            .map(drop),
        false => backend
            .encrypt(call, &key, Algorithm::SymmetricDefault, &PLAINTEXT, &Context::NONE)
            .await
            .map(drop),
    })
    .await
}

async fn through_cluster(
    client: &Client,
    key_id: &str,
    spec: KeySpec,
    time: Duration,
) -> anyhow::Result<f64> {
    let sign = v1::SignRequest {
        key_id: key_id.into(),
        message: PLAINTEXT[..32].into(),
        ..Default::default()
    };
    let encrypt = v1::EncryptRequest {
        key_id: key_id.into(),
        plaintext: PLAINTEXT[..].into(),
        ..Default::default()
    };
    rate(time, async || match spec.is_asymmetric() {
        true => client.sign(sign.clone()).await.map(drop),
        false => client.encrypt(encrypt.clone()).await.map(drop),
    })
    .await
}

async fn rate<E: Into<anyhow::Error>>(
    time: Duration,
    call: impl AsyncFn() -> Result<(), E>,
) -> anyhow::Result<f64> {
    let began = Instant::now();
    let caller = async |_| {
        let mut done = 0.0;
        while began.elapsed() < time {
            call().await.map_err(Into::into)?;
            done += 1.0;
        }
        anyhow::Ok(done)
    };
    Ok(try_join_all((0..IN_FLIGHT).map(caller)).await?.iter().sum::<f64>()
        / began.elapsed().as_secs_f64())
}

async fn raw_in_child(folder: &Path, spec: KeySpec, time: Duration) -> anyhow::Result<f64> {
    let ended = Command::new(env::current_exe()?)
        .args(["hsm", "--raw", spec.as_str(), "--ms", &time.as_millis().to_string()])
        .env("SOFTHSM2_CONF", folder.join("a/softhsm2.conf"))
        .current_dir(folder)
        .output()
        .await?;
    ensure!(ended.status.success(), "raw cryptoki: {}", String::from_utf8_lossy(&ended.stderr));
    Ok(String::from_utf8(ended.stdout)?.parse()?)
}

fn raw(spec: KeySpec, time: Duration) -> anyhow::Result<f64> {
    let library = Pkcs11::new(crate::servers::softhsm::MODULES[0])?;
    library.initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK))?;
    let slot = *library.get_slots_with_initialized_token()?.first().context("no token")?;
    let login = library.open_rw_session(slot)?;
    login.login(UserType::User, Some(&fs::read_to_string("password")?.into()))?;
    let class =
        if spec.is_asymmetric() { ObjectClass::PRIVATE_KEY } else { ObjectClass::SECRET_KEY };
    let wanted =
        [Attribute::Class(class), Attribute::Id(template(spec).version_id.as_bytes().to_vec())];
    let key = *login.find_objects(&wanted)?.first().context("no key")?;
    let began = Instant::now();
    let worker = || {
        let (session, mut done, mut iv) = (library.open_rw_session(slot)?, 0.0, [0; 12]);
        while began.elapsed() < time {
            if spec.is_asymmetric() {
                session.sign(&Mechanism::Ecdsa, key, &PLAINTEXT[..32])?;
            } else {
                random::fill(&mut iv)?;
                session.encrypt(
                    &Mechanism::AesGcm(GcmParams::new(&mut iv, &[], 128.into())?),
                    key,
                    &PLAINTEXT,
                )?;
            }
            done += 1.0;
        }
        anyhow::Ok(done)
    };
    let done: anyhow::Result<f64> = thread::scope(|scope| {
        let workers = [(); SESSIONS].map(|()| scope.spawn(worker));
        workers.into_iter().map(|worker| worker.join().expect("no worker panics")).sum()
    });
    Ok(done? / began.elapsed().as_secs_f64())
}

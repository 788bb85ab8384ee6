//! One token shared by several processes and threads: all eventually see a key that one creates
//! (ADR 25).
//!
//! SoftHSM lists a token's files when it starts and when a counter has changed. So it overlooks a
//! file that a test puts there, just as it does one whose count it has lost.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use futures::future::join_all;
use tokio::time::sleep;
use twinkeep_core::key::{Algorithm, KeySpec};
use twinkeep_crypto::hsm::Hsm as _;
use twinkeep_crypto::{Error, KeyBackend as _, KeyHandle, Message, Unavailable};
use twinkeep_hsm_shim::Shim;
use twinkeep_hsm_shim::sys::{CKR_DEVICE_ERROR, CKR_PIN_INCORRECT, CKR_USER_NOT_LOGGED_IN};
use twinkeep_pkcs11::Pkcs11Backend;

use crate::fixture::{Fixture, PIN, soon, template, until};

/// Longer than either of the first two pauses before a second agent.
const SECOND_LOOK: Duration = Duration::from_secs(3);

/// A key of the token, and the files that SoftHSM has it in.
struct Stored {
    key: KeyHandle,
    files: Vec<PathBuf>,
}

/// A connection through the shim whose agent started while two of three keys were away.
struct Bench {
    backend: Pkcs11Backend,
    shim: Shim,
    first_agent: u32,
    seen: Stored,
    /// Back since.
    overlooked: Stored,
    gone: Stored,
    _rig: Fixture,
}

impl Stored {
    async fn new(fixture: &Fixture, backend: &Pkcs11Backend) -> Self {
        let (before, template) = (fixture.objects(), template(KeySpec::Ed25519));
        let material = backend.generate(soon(), &template).await.unwrap().material;
        let key = backend.open(soon(), &template, material).await.unwrap();
        Self {
            key,
            files: fixture.objects().into_iter().filter(|file| !before.contains(file)).collect(),
        }
    }

    fn rename(&self, from: &str, to: &str) {
        for file in &self.files {
            fs::rename(file.with_extension(from), file.with_extension(to)).unwrap();
        }
    }
}

impl Bench {
    async fn new() -> Self {
        Self::on(Fixture::softhsm()).await
    }

    async fn on(fixture: Fixture) -> Self {
        let findings = fixture.survey(PIN, None).await.unwrap();
        let maker = fixture.connect_as(&findings);
        let make = async || Stored::new(&fixture, &maker).await;
        let (seen, overlooked, gone) = (make().await, make().await, make().await);
        overlooked.rename("object", "away");
        gone.rename("object", "away");
        let shim = Shim::insert(&fixture.endpoint_file()).unwrap();
        let backend = fixture.connect_as(&findings);
        backend.probe(soon()).await.unwrap();
        overlooked.rename("away", "object");
        Self { first_agent: agent(&backend), backend, shim, seen, overlooked, gone, _rig: fixture }
    }

    async fn sign(&self, with: &Stored) -> Result<(), Error> {
        self.backend.sign(soon(), &with.key, Algorithm::Ed25519, Message::Raw(b"m")).await.map(drop)
    }

    async fn miss(&self, key: &Stored) {
        let seen = self.sign(key).await;
        assert!(matches!(seen, Err(Error::Unavailable(Unavailable::KeyNotFound))), "{seen:?}");
    }

    /// Sets the counter, so that the agent lists the files anew.
    fn announce_a_change(&self) {
        fs::write(self.seen.files[0].with_file_name("generation"), 1000_u64.to_be_bytes()).unwrap();
    }

    fn is_replaced(&self) -> bool {
        agent(&self.backend) != self.first_agent
    }

    async fn until_second_login(&self) {
        until("a second agent logs in", || self.shim.logins() >= 2).await;
    }

    async fn until_first_agent_has_ended(&self) {
        until("the first agent ends", || {
            !fs::exists(format!("/proc/{}", self.first_agent)).unwrap()
        })
        .await;
    }
}

/// Fails the test where the endpoint is down.
fn agent(backend: &Pkcs11Backend) -> u32 {
    backend.endpoints().remove(0).serving.unwrap().agent_pid
}

#[tokio::test]
async fn overlooked_key_is_found_by_a_second_agent_though_another_is_gone() {
    let bench = Bench::new().await;
    futures::join!(bench.miss(&bench.gone), bench.miss(&bench.overlooked), bench.miss(&bench.gone));
    until("it is relieved", || bench.is_replaced()).await;
    bench.sign(&bench.overlooked).await.unwrap();
    bench.until_first_agent_has_ended().await;
}

#[tokio::test]
async fn replaced_agent_finishes_its_jobs() {
    let bench = Bench::new().await;
    bench.shim.set("C_SignInit 1 delay 10000").unwrap();
    let (signed, ()) = futures::join!(bench.sign(&bench.seen), bench.miss(&bench.overlooked));
    signed.unwrap();
    assert!(bench.is_replaced());
    bench.until_first_agent_has_ended().await;
}

#[tokio::test]
async fn caller_does_not_wait_for_the_login_of_a_replaced_agent() {
    let bench = Bench::new().await;
    bench
        .shim
        .set(&format!("C_SignInit 1 delay 10000\nC_SignInit 1+ fail {CKR_USER_NOT_LOGGED_IN}"))
        .unwrap();
    let (signed, ()) = futures::join!(bench.sign(&bench.seen), bench.miss(&bench.overlooked));
    let seen = signed.unwrap_err();
    assert!(
        matches!(seen, Error::Unavailable(_)) && seen.to_string().contains("agent was replaced"),
        "{seen}"
    );
}

#[tokio::test]
async fn closing_stops_a_replaced_agent_too() {
    let bench = Bench::new().await;
    bench.shim.set("C_SignInit 1 delay 100000").unwrap();
    let (signed, ()) = futures::join!(bench.sign(&bench.seen), async {
        bench.miss(&bench.overlooked).await;
        until("it is relieved", || bench.is_replaced()).await;
        bench.backend.close();
        bench.until_first_agent_has_ended().await;
    });
    let error = signed.unwrap_err();
    assert!(
        matches!(error, Error::Unavailable(_))
            && error.to_string().contains("the connection was closed"),
        "{error}"
    );
}

#[tokio::test]
async fn calls_for_a_key_that_is_gone_cost_few_logins_and_no_agent_until_it_is_restored() {
    let bench = Bench::new().await;
    let began = Instant::now();
    while bench.shim.logins() < 4 {
        assert!(began.elapsed() < Duration::from_secs(60), "nobody looks for the key");
        bench.miss(&bench.gone).await;
        bench.sign(&bench.seen).await.unwrap();
        sleep(Duration::from_millis(10)).await;
    }
    // Pauses of 1, 2 and 4 s, less a quarter at most.
    assert!(began.elapsed() > Duration::from_secs(5) && !bench.is_replaced());
    // The agent that logs in just now has listed the files already.
    bench.gone.rename("away", "object");
    bench.miss(&bench.gone).await;
    until("it is relieved", || bench.is_replaced()).await;
    bench.sign(&bench.gone).await.unwrap();
}

#[tokio::test]
async fn unclear_login_of_a_second_agent_leaves_the_first_one_serving_and_a_login_for_the_next() {
    let bench = Bench::on(Fixture::softhsm().with("\"softhsm\"", "\"generic\"")).await;
    bench.shim.set(&format!("C_Login 1+ fail {CKR_DEVICE_ERROR}")).unwrap();
    bench.miss(&bench.overlooked).await;
    bench.until_second_login().await;
    bench.miss(&bench.overlooked).await;
    sleep(SECOND_LOOK).await;
    bench.sign(&bench.seen).await.unwrap();
    assert_eq!((bench.is_replaced(), bench.shim.logins()), (false, 2));
}

#[tokio::test]
async fn refusal_of_a_second_agent_is_heard_though_the_first_one_ends_meanwhile() {
    let bench = Bench::new().await;
    bench
        .shim
        .set(&format!(
            "C_Login 1+ delay 1000\nC_Login 1+ fail {CKR_PIN_INCORRECT}\nC_SignInit 1 exit"
        ))
        .unwrap();
    bench.miss(&bench.overlooked).await;
    bench.until_second_login().await;
    bench.sign(&bench.seen).await.unwrap_err();
    let status = || bench.backend.endpoints().remove(0).serving;
    until("it is refused", || status().is_err_and(|why| why.contains("PIN_INCORRECT"))).await;
    assert_eq!(bench.shim.logins(), 2);
}

#[tokio::test]
async fn key_that_turns_up_by_itself_costs_no_login() {
    let bench = Bench::new().await;
    bench.miss(&bench.overlooked).await;
    bench.announce_a_change();
    sleep(SECOND_LOOK).await;
    bench.sign(&bench.overlooked).await.unwrap();
    assert_eq!(bench.shim.logins(), 1);
}

#[tokio::test]
async fn key_that_shows_twice_is_unavailable_until_it_shows_once() {
    let bench = Bench::new().await;
    let twin = |file: &PathBuf| file.with_extension("twin.object");
    for file in &bench.seen.files {
        fs::copy(file, twin(file)).unwrap();
    }
    bench.announce_a_change();
    let seen = bench.sign(&bench.seen).await.unwrap_err();
    assert!(
        matches!(seen, Error::Unavailable(_)) && seen.to_string().contains("several keys"),
        "{seen}"
    );
    bench.until_second_login().await;
    bench.seen.files.iter().for_each(|file| fs::remove_file(twin(file)).unwrap());
    bench.sign(&bench.seen).await.unwrap();
}

#[tokio::test]
async fn keys_that_one_agent_makes_and_destroys_side_by_side_do_not_spoil_each_other() {
    let fixture = Fixture::device().with("sessions = 4", "sessions = 32");
    let backend = fixture.connect().await;
    let specs = [KeySpec::Aes256, KeySpec::Ed25519].into_iter().cycle().take(8);
    join_all(specs.map(async |spec| {
        for key in (0..20).map(|_| template(spec)) {
            backend.generate(soon(), &key).await.unwrap();
            backend.destroy(soon(), &key).await.unwrap();
        }
    }))
    .await;
    assert_eq!(fixture.objects().len(), 1);
}

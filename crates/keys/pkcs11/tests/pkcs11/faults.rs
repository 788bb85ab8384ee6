//! Return codes, crashes and wrong results, injected by the shim.

use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use twinkeep_core::key::Algorithm::{HmacSha256, SymmetricDefault};
use twinkeep_core::key::KeySpec;
use twinkeep_crypto::hsm::Hsm as _;
use twinkeep_crypto::{Blocked, Call, Error, KeyBackend as _, KeyHandle, Unavailable};
use twinkeep_envelope::Context;
use twinkeep_hsm_shim::Shim;
use twinkeep_hsm_shim::sys::*;
use twinkeep_pkcs11::Pkcs11Backend;

use crate::fixture::{Fixture, PIN, soon, template, until};

/// A connection through the shim that has logged in once, with a key and a ciphertext of it.
struct Bench {
    backend: Pkcs11Backend,
    shim: Shim,
    key: KeyHandle,
    blob: Vec<u8>,
    fixture: Fixture,
}

impl Bench {
    async fn new() -> Self {
        Self::on(Fixture::device(), "").await
    }

    /// The rules hold from the agent's start on.
    async fn on(fixture: Fixture, rules: &str) -> Self {
        let findings = fixture.survey(PIN, None).await.unwrap();
        let shim = Shim::insert(&fixture.endpoint_file()).unwrap();
        shim.set(rules).unwrap();
        let (backend, template) = (fixture.connect_as(&findings), template(KeySpec::Aes256));
        let material = backend.generate(soon(), &template).await.unwrap().material;
        let key = backend.open(soon(), &template, material).await.unwrap();
        let blob =
            backend.encrypt(soon(), &key, SymmetricDefault, b"m", &Context::NONE).await.unwrap();
        Self { backend, shim, key, blob, fixture }
    }

    async fn decrypt(&self, blob: &[u8]) -> Result<(), Error> {
        self.backend
            .decrypt(soon(), &self.key, SymmetricDefault, blob, &Context::NONE)
            .await
            .map(drop)
    }

    async fn under(&self, rules: &str) -> Result<(), Error> {
        self.shim.set(rules).unwrap();
        self.decrypt(&self.blob).await
    }

    /// Returns the process that serves, or why none does.
    fn agent(&self) -> Result<u32, String> {
        self.backend.endpoints().remove(0).serving.map(|serving| serving.agent_pid)
    }
}

#[tokio::test]
async fn each_code_reaches_the_caller_as_what_it_means_and_opens_no_breaker() {
    let table: [(&[u64], &str); 7] = [
        (
            &[
                CKR_SESSION_HANDLE_INVALID,
                CKR_SESSION_CLOSED,
                CKR_OBJECT_HANDLE_INVALID,
                CKR_KEY_HANDLE_INVALID,
            ],
            "Ok",
        ),
        // Answered by a login that finds CKR_USER_ALREADY_LOGGED_IN.
        (&[CKR_USER_NOT_LOGGED_IN], "Ok"),
        // Once only, and be it SoftHSM's code for a wrong tag.
        (&[CKR_GENERAL_ERROR, CKR_DEVICE_ERROR], "Ok"),
        (&[CKR_DEVICE_MEMORY, CKR_HOST_MEMORY, CKR_SESSION_COUNT], "Throttled"),
        (&[CKR_OPERATION_ACTIVE, CKR_BUFFER_TOO_SMALL], "Internal"),
        (
            &[
                CKR_ENCRYPTED_DATA_INVALID,
                CKR_ENCRYPTED_DATA_LEN_RANGE,
                CKR_SIGNATURE_INVALID,
                CKR_SIGNATURE_LEN_RANGE,
                CKR_AEAD_DECRYPT_FAILED,
            ],
            "InvalidCiphertext",
        ),
        (
            &[
                CKR_MECHANISM_INVALID,
                CKR_MECHANISM_PARAM_INVALID,
                CKR_KEY_TYPE_INCONSISTENT,
                CKR_KEY_FUNCTION_NOT_PERMITTED,
                CKR_TEMPLATE_INCOMPLETE,
                CKR_TEMPLATE_INCONSISTENT,
            ],
            "refused by the HSM",
        ),
    ];
    for (codes, expected) in table {
        for code in codes {
            // One for each: the probe that follows a login or bad data would use up the next
            // failure.
            let bench = Bench::new().await;
            let agent = bench.agent();
            let seen = format!("{:?}", bench.under(&format!("C_Decrypt 1 fail {code}")).await);
            assert!(seen.contains(expected), "{code:#x}: {seen}");
            bench.under("").await.unwrap();
            assert_eq!(bench.agent(), agent);
        }
    }
}

#[tokio::test]
async fn broken_device_opens_the_breaker_and_never_makes_a_ciphertext_invalid() {
    let codes = [
        CKR_DEVICE_REMOVED,
        CKR_TOKEN_NOT_PRESENT,
        CKR_DEVICE_ERROR,
        CKR_GENERAL_ERROR,
        CKR_FUNCTION_FAILED,
        CKR_VENDOR_DEFINED + 1,
    ];
    join_all(codes.map(async |code| {
        let bench = Bench::new().await;
        let agent = bench.agent();
        for _ in 0..5 {
            let seen = bench.under(&format!("C_Decrypt 1+ fail {code}")).await;
            assert!(
                matches!(seen, Err(Error::Unavailable(Unavailable::Unreachable(_)))),
                "{code:#x}: {seen:?}"
            );
        }
        bench.shim.set("").unwrap();
        until("another agent serves", || bench.agent().is_ok_and(|pid| Ok(pid) != agent)).await;
        bench.under("").await.unwrap();
    }))
    .await;
}

#[tokio::test]
async fn garbage_opens_no_breaker() {
    let bench = Bench::new().await;
    let (agent, mut garbage) = (bench.agent(), bench.blob.clone());
    *garbage.last_mut().unwrap() ^= 1;
    for seen in join_all((0..500).map(|_| bench.decrypt(&garbage))).await {
        assert!(matches!(seen, Err(Error::InvalidCiphertext)), "{seen:?}");
    }
    assert_eq!(bench.agent(), agent);
}

#[tokio::test]
async fn caller_does_not_wait_behind_all_jobs_of_another() {
    let bench = Bench::new().await;
    bench.shim.set("C_DecryptInit 1+ delay 100").unwrap();
    let done = Cell::new(0);
    let flood = join_all((0..28).map(async |_| {
        bench.decrypt(&bench.blob).await.unwrap();
        done.set(done.get() + 1);
    }));
    let other = async {
        bench
            .backend
            .encrypt(soon().of(1), &bench.key, SymmetricDefault, b"m", &Context::NONE)
            .await
            .unwrap();
        done.get()
    };
    let (_, done_before) = futures::join!(flood, other);
    assert!(done_before <= 20, "{done_before}");
}

#[tokio::test]
async fn lost_login_and_closed_session_are_restored_transparently() {
    let bench = Bench::new().await;
    bench.under("C_DecryptInit 1 close").await.unwrap();
    bench.under("C_DecryptInit 1 logout").await.unwrap();
    assert_eq!(bench.shim.logins(), 2);
}

/// A disconnect once killed the agent wherever it was, and SoftHSM can lose its token that way.
#[tokio::test]
async fn closing_lets_a_login_finish_unless_it_hangs() {
    let finishes = async |(hang_limit, delay_ms)| {
        let bench =
            Bench::on(Fixture::softhsm().with("\"2m\"", &format!("{hang_limit:?}")), "").await;
        let process = format!("/proc/{}", bench.agent().unwrap());
        let before = bench.fixture.token_written_at();
        let rules = format!("C_DecryptInit 1 logout\nC_Login 1+ delay {delay_ms}");
        let close = async {
            until("the login has begun", || bench.shim.delays() > 0).await;
            bench.backend.close();
        };
        // Whether the call fails depends on who is faster.
        let _ = futures::join!(bench.under(&rules), close);
        until("the agent is gone", || !Path::new(&process).exists()).await;
        bench.fixture.token_written_at() != before
    };
    assert_eq!(join_all([("2m", 1000), ("5s", 600_000)].map(finishes)).await, [true, false]);
}

#[tokio::test]
async fn refused_password_is_not_sent_again() {
    join_all([CKR_PIN_INCORRECT, CKR_PIN_LOCKED, CKR_PIN_EXPIRED].map(async |code| {
        let bench = Bench::new().await;
        let seen = bench.under(&format!("C_DecryptInit 1 logout\nC_Login 1+ fail {code}")).await;
        assert!(matches!(seen, Err(Error::Blocked(Blocked::Credential(_)))), "{seen:?}");
        // Longer than the pause before another agent.
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(bench.shim.logins(), 2);
    }))
    .await;
}

#[tokio::test]
async fn unclear_logins_back_off_after_two_and_resume_only_if_they_cost_no_try() {
    let after_rest = async |(vendor, flags)| {
        let bench =
            Bench::on(Fixture::softhsm().with("\"softhsm\"", &format!("{vendor:?}")), "").await;
        let says = |text| bench.agent().is_err_and(|why| why.contains(text));
        bench.under("C_DecryptInit 1 exit\nC_Login 1+ exit").await.unwrap_err();
        until("it rests", || says("might lock")).await;
        assert_eq!(bench.shim.logins(), 3);
        bench.shim.set(&format!("C_GetTokenInfo 1+ flags {flags}")).unwrap();
        until("the rest is over", || bench.agent().is_ok() || says("have counted")).await;
        (bench.agent().is_ok(), bench.shim.logins())
    };
    let cases = [("softhsm", 0), ("softhsm", CKF_USER_PIN_COUNT_LOW), ("generic", 0)];
    assert_eq!(join_all(cases.map(after_rest)).await, [(true, 4), (false, 3), (false, 3)]);
}

/// A refusal would disconnect the instance in both zones.
#[tokio::test]
async fn wiped_token_is_a_lost_one_and_no_refusal_of_the_password() {
    let bench = Bench::new().await;
    let seen = bench
        .under(&format!("C_DecryptInit 1 logout\nC_Login 1+ fail {CKR_USER_PIN_NOT_INITIALIZED}"))
        .await;
    assert!(matches!(seen, Err(Error::Unavailable(Unavailable::Unreachable(_)))), "{seen:?}");
    bench.shim.set("").unwrap();
    until("it serves again", || bench.agent().is_ok()).await;
}

#[tokio::test]
async fn final_try_is_never_used() {
    let fixture = Fixture::softhsm();
    let shim = Shim::insert(&fixture.endpoint_file()).unwrap();
    shim.set(&format!("C_GetTokenInfo 1+ flags {CKF_USER_PIN_FINAL_TRY}")).unwrap();
    assert!(
        fixture.survey("wrong one", None).await.unwrap_err().to_string().contains("would lock")
    );
    assert_eq!(shim.logins(), 0);
}

#[tokio::test]
async fn flipped_tags_fail_the_probe_and_a_slow_token_the_deadline() {
    let bench = Bench::new().await;
    bench.shim.set("C_Encrypt 1+ flip").unwrap();
    bench.backend.probe(soon()).await.unwrap_err();
    bench.shim.set("C_Encrypt 1+ delay 60000").unwrap();
    let seen = bench.backend.probe(Call::within(Duration::from_millis(300))).await;
    assert!(matches!(seen, Err(Error::DeadlineExceeded)), "{seen:?}");
}

#[tokio::test]
async fn ciphertext_that_does_not_open_brings_the_probe_forward() {
    let bench = Bench::new().await;
    bench.shim.set("C_Encrypt 1+ flip").unwrap();
    let damaged =
        bench.backend.encrypt(soon(), &bench.key, SymmetricDefault, b"m", &Context::NONE).await;
    bench.decrypt(&damaged.unwrap()).await.unwrap_err();
    let before_the_regular_one = Duration::from_secs(8);
    tokio::time::timeout(before_the_regular_one, until("it is down", || bench.agent().is_err()))
        .await
        .unwrap();
}

#[tokio::test]
async fn key_whose_response_was_lost_is_created_once_and_an_unprotected_one_is_refused() {
    let bench = Bench::new().await;
    bench.shim.set(&format!("C_GenerateKey 1 lose {CKR_SESSION_CLOSED}")).unwrap();
    let made = template(KeySpec::Aes256);
    // The second call looks for the id, and would refuse two keys.
    for _ in 0..2 {
        bench.backend.generate(soon(), &made).await.unwrap();
    }
    for attribute in [CKA_SENSITIVE, CKA_ALWAYS_SENSITIVE, CKA_NEVER_EXTRACTABLE, CKA_LOCAL] {
        bench.shim.set(&format!("C_GetAttributeValue 1+ deny {attribute}")).unwrap();
        let seen = bench.backend.generate(soon(), &template(KeySpec::Aes256)).await;
        assert!(matches!(seen, Err(Error::Blocked(Blocked::Unprotected(_)))), "{seen:?}");
    }
}

#[tokio::test]
async fn destroyed_key_is_not_found() {
    let bench = Bench::new().await;
    bench.backend.destroy(soon(), bench.key.template()).await.unwrap();
    assert!(matches!(bench.under("").await, Err(Error::Unavailable(Unavailable::KeyNotFound))));
}

#[tokio::test]
async fn other_key_under_the_same_id_is_not_opened() {
    let (fixture, key) = (Fixture::softhsm(), template(KeySpec::Aes256));
    let backend = fixture.connect().await;
    let first = backend.generate(soon(), &key).await.unwrap().material;
    backend.destroy(soon(), &key).await.unwrap();
    backend.generate(soon(), &key).await.unwrap();
    let seen = backend.open(soon(), &key, first).await;
    assert!(matches!(seen, Err(Error::Unavailable(Unavailable::KeyNotFound))), "{seen:?}");
}

#[tokio::test]
async fn token_of_another_cluster_with_the_same_label_is_refused() {
    let (findings, other) =
        (Fixture::softhsm().survey(PIN, None).await.unwrap(), Fixture::softhsm());
    assert_eq!(findings.bad_tag_code, "CKR_GENERAL_ERROR");
    let refusals = [
        other.survey(PIN, Some(&findings.probe)).await.unwrap_err(),
        other.connect_as(&findings).probe(soon()).await.unwrap_err(),
    ];
    assert!(
        refusals.iter().all(|error| error.to_string().contains("another HSM cluster")),
        "{refusals:?}"
    );
}

#[tokio::test]
async fn unknown_token_label_error_lists_the_labels_found() {
    let fixture = Fixture::softhsm().with("token-label = \"test\"", "token-label = \"tset\"");
    let error = fixture.survey(PIN, None).await.unwrap_err().to_string();
    assert!(error.contains("`tset`; other labels: `test`"), "{error}");
}

#[tokio::test]
async fn agent_is_not_killed_for_a_slow_key_in_the_only_session() {
    let scarce = format!("C_OpenSession 3+ fail {CKR_SESSION_COUNT}");
    let bench = Bench::on(Fixture::softhsm().with("\"2m\"", "\"2s\""), &scarce).await;
    bench.backend.probe(soon()).await.unwrap();
    let (agent, slow) = (bench.agent(), template(KeySpec::Aes256));
    bench.shim.set(&format!("{}\nC_GenerateKey 1 delay 3500", scarce.replace("3+", "1+"))).unwrap();
    let (made, waited) =
        futures::join!(bench.backend.generate(soon(), &slow), bench.decrypt(&bench.blob));
    made.unwrap();
    assert!(matches!(waited, Err(Error::Unavailable(Unavailable::Throttled))), "{waited:?}");
    assert_eq!(bench.agent(), agent);
}

/// The node once heard of the number of sessions by probes alone, which wait behind the key like
/// any job.
#[tokio::test]
async fn sessions_that_are_lost_beside_a_slow_key_do_not_get_the_agent_killed() {
    let bench = Bench::on(Fixture::softhsm().with("\"2m\"", "\"2s\""), "").await;
    let (agent, slow) = (bench.agent(), template(KeySpec::Aes256));
    // MACs, since making a key encrypts and decrypts too.
    let (backend, hmac) = (&bench.backend, template(KeySpec::Hmac256));
    let material = backend.generate(soon(), &hmac).await.unwrap().material;
    let key = backend.open(soon(), &hmac, material).await.unwrap();
    let scarce = format!(
        "C_SignInit 1+ fail {CKR_DEVICE_MEMORY}\nC_OpenSession 1+ fail {CKR_SESSION_COUNT}"
    );
    bench.shim.set(&format!("{scarce}\nC_GenerateKey 1 delay 4000")).unwrap();
    let macs = join_all((0..4).map(|_| backend.mac(soon(), &key, HmacSha256, b"m")));
    let (made, refused) = futures::join!(backend.generate(soon(), &slow), macs);
    made.unwrap();
    for seen in refused {
        assert!(matches!(seen, Err(Error::Unavailable(Unavailable::Throttled))), "{seen:?}");
    }
    assert_eq!(bench.agent(), agent);
}

#[tokio::test]
async fn token_that_never_has_room_does_not_count_as_serving() {
    let bench = Bench::new().await;
    for _ in 0..100 {
        bench.under(&format!("C_DecryptInit 1+ fail {CKR_DEVICE_MEMORY}")).await.unwrap_err();
    }
    until("it is down", || bench.agent().is_err_and(|why| why.contains("CKR_DEVICE_MEMORY"))).await;
}

#[tokio::test]
async fn second_choice_serves_while_the_first_fails_and_when_it_is_down() {
    let bench = Bench::on(Fixture::softhsm().with_second_choice(), "").await;
    for _ in 0..20 {
        bench.under(&format!("* 1+ fail {CKR_DEVICE_REMOVED}")).await.unwrap();
    }
    until("the first is down", || bench.agent().is_err()).await;
    bench.backend.generate(soon(), &template(KeySpec::Aes256)).await.unwrap();
}

#[tokio::test]
async fn vendors_file_says_what_its_codes_mean() {
    let quirks = tempfile::NamedTempFile::new().unwrap();
    let codes = "[codes]\n0x80000001 = \"data\"\n\"C_DecryptInit 0x80000001\" = \"throttled\"";
    std::fs::write(&quirks, [include_str!("../../quirks/softhsm.toml"), codes].concat()).unwrap();
    let bench =
        Bench::on(Fixture::softhsm().with("\"softhsm\"", &format!("{:?}", quirks.path())), "")
            .await;
    for (function, expected) in [("C_DecryptInit", "Throttled"), ("C_Decrypt", "InvalidCiphertext")]
    {
        let seen = bench.under(&format!("{function} 1 fail {}", CKR_VENDOR_DEFINED + 1)).await;
        assert!(format!("{seen:?}").contains(expected), "{seen:?}");
    }
}

/// SoftHSM takes the zeros that it is given, so every message would have the same IV.
#[tokio::test]
async fn token_wrongly_configured_to_generate_the_iv_is_refused() {
    let seen = Fixture::with_quirks("draws-iv = true").survey(PIN, None).await.unwrap_err();
    assert!(seen.to_string().contains("handles the IV differently"), "{seen}");
}

#[tokio::test]
async fn user_goes_into_the_pin_where_the_vendor_wants_it() {
    let fixture = Fixture::with_quirks("user-in-pin = true");
    fixture.change_pin(&format!("kmsuser:{PIN}"));
    fixture.connect().await.probe(soon()).await.unwrap();
}

#[tokio::test]
async fn failed_survey_leaves_nothing_in_the_token_and_a_good_one_its_probe_key() {
    let fixture = Fixture::softhsm();
    let shim = Shim::insert(&fixture.endpoint_file()).unwrap();
    for function in ["C_GetAttributeValue", "C_Encrypt", "C_Sign"] {
        shim.set(&format!("{function} 1+ fail {CKR_DEVICE_ERROR}")).unwrap();
        fixture.survey(PIN, None).await.unwrap_err();
        assert_eq!(fixture.objects().len(), 0, "{function}");
    }
    shim.set("").unwrap();
    fixture.survey(PIN, None).await.unwrap();
    assert_eq!(fixture.objects().len(), 1);
}

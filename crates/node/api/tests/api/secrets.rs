//! Secrets: values, versions, stages, deletion, keys and quotas.

use serde_json::{Value, json};
use twinkeep_core::key::KeyEvent;
use twinkeep_core::lifecycle::DAY_MS;
use twinkeep_core::record::Record as _;
use twinkeep_core::secret::{self, Secret, SecretChange, SecretEdit};
use twinkeep_pipeline::ports::{ControlPlane as _, Freshness};
use twinkeep_proto::v1::KeySpec;
use twinkeep_state::command::Command;

use crate::node::{Json, MAIN, OTHER, ROLES, START_MS, base64};

/// A node on which `app` administers the secrets of `main`, where `db` is `one`.
async fn start() -> Json {
    let node = Json::start().await;
    node.template("app", "main", "secret-admin", &[]).await;
    node.ok("app", "CreateSecret", json!({"name": "db", "value": base64("one")})).await;
    node
}

fn db() -> Value {
    json!({"name": "db"})
}

async fn stages(node: &Json) -> String {
    let described = node.ok("app", "DescribeSecret", db()).await;
    let version = |version: &Value| {
        format!("{}{}", version["versionId"], version["stages"])
            .replace('"', "")
            .replace("[]", "")
            .replace("null", "")
    };
    described["versions"].as_array().unwrap().iter().map(version).collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn value_comes_back_exactly_up_to_its_limit() {
    let node = start().await;
    for value in [vec![0], b"\xef\xbb\xbf a\r\n".to_vec(), (0..=255).cycle().take(65_536).collect()]
    {
        node.ok("app", "PutSecretValue", json!({"name": "db", "value": base64(&value)})).await;
        assert_eq!(node.ok("app", "GetSecretValue", db()).await["value"], base64(&value));
    }
    node.fails(
        "app",
        "PutSecretValue",
        json!({"name": "db", "value": base64(vec![1; 65_537])}),
        "REQUEST_TOO_LARGE",
        "65536",
    )
    .await;
    node.fails("app", "PutSecretValue", db(), "INVALID_FIELD", "value").await;
    node.fails(
        "app",
        "CreateSecret",
        json!({"name": "db", "value": "eA=="}),
        "ALREADY_EXISTS",
        "secret put",
    )
    .await;
    node.fails("app", "GetSecretValue", json!({"name": "none"}), "NOT_FOUND", "secret none").await;
}

#[tokio::test]
async fn stages_move_and_the_oldest_version_without_one_makes_room() {
    let node = start().await;
    let put = async |more: Value| {
        let mut body = json!({"name": "db", "value": "eA=="});
        body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        node.reason("app", "PutSecretValue", body).await
    };
    let stage = |stage: &str, version: &str| {
        json!({
            "name": "db", "stage": stage, "versionId": version, "remove": version.is_empty(),
        })
    };
    assert_eq!(put(json!({"stages": ["next"], "versionId": "v3"})).await, "OK");
    assert_eq!(put(json!({"versionId": "v3"})).await, "ALREADY_EXISTS");
    assert_eq!(put(json!({})).await, "OK");
    assert_eq!(stages(&node).await, "v1[ACSPrevious] v3[next] v4[ACSCurrent]");
    node.ok("app", "UpdateSecretVersionStage", stage("acscurrent", "v1")).await;
    assert_eq!(stages(&node).await, "v1[ACSCurrent] v3[next] v4[ACSPrevious]");
    assert_eq!(node.ok("app", "GetSecretValue", db()).await["value"], base64("one"));
    let next = node.ok("app", "GetSecretValue", json!({"name": "db", "stage": "next"})).await;
    assert_eq!(next["version"]["versionId"], "v3");
    node.fails(
        "app",
        "UpdateSecretVersionStage",
        stage("ACSCurrent", ""),
        "INVALID_FIELD",
        "cannot be removed",
    )
    .await;
    node.fails(
        "app",
        "UpdateSecretVersionStage",
        stage("next", "v9"),
        "NOT_FOUND",
        "no version v9",
    )
    .await;
    for _ in 0..9 {
        assert_eq!(put(json!({})).await, "OK");
    }
    assert_eq!(
        stages(&node).await,
        "v3[next] v5 v6 v7 v8 v9 v10 v11 v12[ACSPrevious] v13[ACSCurrent]"
    );
    assert_eq!(
        secret::Value::list(&*node.control.view(), b"secret-value/", &[], 100).unwrap().len(),
        10
    );
    assert_eq!(put(json!({"stages": ["a", "b", "c", "d", "e", "f", "g"]})).await, "QUOTA_EXCEEDED");
    assert_eq!(put(json!({"expectedVersionId": "v12"})).await, "REVISION_MISMATCH");
    assert_eq!(put(json!({"expectedRevision": 1})).await, "REVISION_MISMATCH");
    let once = json!({"expectedVersionId": "v13", "idempotencyToken": base64([7; 16])});
    assert_eq!([put(once.clone()).await, put(once).await], ["OK", "OK"]);
    assert!(stages(&node).await.ends_with("v13[ACSPrevious] v14[ACSCurrent]"));
}

#[tokio::test]
async fn deletion_stops_reads_until_restored_and_force_leaves_no_row() {
    let node = start().await;
    node.policy(
        json!({"secretName": "db"}),
        json!([{"Effect": "Allow", "Principal": "guest", "Action": "GetSecretValue"}]),
    )
    .await;
    let deleted =
        node.ok("app", "DeleteSecret", json!({"name": "db", "recoveryWindowDays": 7})).await;
    assert_eq!(deleted["secret"]["deletionUnixMs"], (START_MS + 7 * DAY_MS).to_string());
    for (rpc, body) in [
        ("GetSecretValue", db()),
        ("PutSecretValue", json!({"name": "db", "value": "eA=="})),
        ("CreateSecret", json!({"name": "db", "value": "eA=="})),
    ] {
        node.fails("app", rpc, body, "SECRET_PENDING_DELETION", "secret restore").await;
    }
    node.ok("app", "RestoreSecret", db()).await;
    node.ok("guest", "GetSecretValue", db()).await;
    node.fails(
        "app",
        "DeleteSecret",
        json!({"name": "db", "recoveryWindowDays": 6}),
        "INVALID_FIELD",
        "7 to 30",
    )
    .await;
    let force = json!({"name": "db", "force": true, "idempotencyToken": base64([1; 16])});
    assert_eq!(
        node.ok("app", "DeleteSecret", force.clone()).await["secret"],
        node.ok("app", "DeleteSecret", force).await["secret"]
    );
    let view = node.control.view();
    for prefix in ["secret/", "secret-value/", "secret-name/", "secret-due/"] {
        assert_eq!(view.scan(Secret::TABLE, prefix.as_bytes(), &[], 10).unwrap(), [], "{prefix}");
    }
    node.ok("app", "CreateSecret", json!({"name": "db", "value": "eA=="})).await;
    assert_eq!(
        node.reason("guest", "GetSecretValue", db()).await,
        "PERMISSION_DENIED",
        "a new secret has no policy"
    );
}

#[tokio::test]
async fn no_role_reaches_a_value_and_decrypt_does_not_open_it() {
    let node = start().await;
    for role in ROLES {
        node.fails(role.as_str(), "GetSecretValue", db(), "PERMISSION_DENIED", "no role has it")
            .await;
    }
    let view = node.control.view();
    let stored = Secret::load(&*view, &(MAIN, "db".parse().unwrap())).unwrap().unwrap();
    let value = secret::Value::load(&*view, &stored.origin).unwrap().unwrap();
    for aad in [Vec::new(), secret::Value::binding(MAIN, &stored.name, value.id)] {
        let body = json!({"ciphertext": base64(value.data_key.as_bytes()), "aad": base64(aad)});
        assert_eq!(node.reason("key-user", "Decrypt", body).await, "INVALID_CIPHERTEXT");
    }
    // A value that is moved to another secret on disk does not open either.
    node.control.write(|state| Secret { name: "moved".parse().unwrap(), ..stored }.store(state));
    assert_eq!(
        node.reason("app", "GetSecretValue", json!({"name": "moved", "instanceId": "main"})).await,
        "INVALID_CIPHERTEXT"
    );
}

#[tokio::test]
async fn read_depends_on_the_key_the_lease_and_an_unchanged_secret() {
    let node = start().await;
    let key = node.ok("app", "DescribeSecret", db()).await["secret"]["keyId"]
        .as_str()
        .unwrap()
        .to_owned();
    node.ok("key-admin", "RotateKey", json!({"keyId": key})).await;
    node.control.move_key(&key, KeyEvent::Disable);
    assert_eq!(node.reason("app", "GetSecretValue", db()).await, "KEY_DISABLED");
    node.control.move_key(&key, KeyEvent::Enable);
    node.control.set_freshness(Freshness::Stale { age: None });
    assert_eq!(node.reason("app", "GetSecretValue", db()).await, "STALE_STATE");
    node.control.set_freshness(Freshness::Fresh);
    node.ok("app", "GetSecretValue", db()).await;

    // The deletion arrives after the value was decrypted.
    node.control.before_lease(|control| {
        let secret =
            Secret::load(&*control.view(), &(MAIN, "db".parse().unwrap())).unwrap().unwrap();
        let (expected, edit) = ((secret.origin, secret.revision), SecretEdit::ScheduleDeletion(7));
        control.apply(
            Some("app"),
            Command::from(SecretChange::Edit {
                instance: MAIN,
                name: secret.name,
                expected,
                precondition: Default::default(),
                edit,
            }),
        );
    });
    assert_eq!(node.reason("app", "GetSecretValue", db()).await, "SECRET_PENDING_DELETION");
}

#[tokio::test]
async fn secret_that_is_still_on_its_way_to_this_node_is_waited_for() {
    let node = start().await;
    let stored =
        Secret::load(&*node.control.view(), &(MAIN, "db".parse().unwrap())).unwrap().unwrap();
    node.control.before_lease(move |control| {
        control.write(|state| Secret { name: "new".parse().unwrap(), ..stored }.store(state))
    });
    node.ok("app", "DescribeSecret", json!({"name": "new", "instanceId": "main"})).await;
}

#[tokio::test]
async fn own_key_needs_encrypt_the_same_instance_and_an_aes_spec() {
    let node = start().await;
    let (own, signing) =
        (node.key(KeySpec::Aes256).await.key_id, node.key(KeySpec::EcP256).await.key_id);
    let foreign = node.key_in(OTHER, KeySpec::Aes256, Default::default()).await.key_id;
    let update = async |key: &str| {
        node.reason(
            "app",
            "UpdateSecret",
            json!({"name": "db", "instanceId": "main", "keyId": key}),
        )
        .await
    };
    assert_eq!(update(&own).await, "PERMISSION_DENIED");
    node.template("app", "", "encrypt-only", &[]).await;
    assert_eq!(
        [update(&foreign).await, update(&signing).await, update(&own).await],
        ["PERMISSION_DENIED", "INVALID_FIELD", "OK"]
    );
    node.ok("app", "PutSecretValue", json!({"name": "db", "instanceId": "main", "value": "eA=="}))
        .await;
    node.control.move_key(&own, KeyEvent::Disable);
    assert_eq!(node.reason("app", "GetSecretValue", db()).await, "KEY_DISABLED");
    assert_eq!(
        node.ok("app", "GetSecretValue", json!({"name": "db", "versionId": "v1"})).await["value"],
        base64("one")
    );
}

#[tokio::test]
async fn racing_creates_share_one_default_key_and_the_quota_is_exact() {
    let node = Json::start().await;
    node.template("app", "main", "secret-admin", &[]).await;
    node.ok(
        "admin",
        "UpgradeInstance",
        json!({"instanceId": "main", "specification": {"secrets": 5}}),
    )
    .await;
    let creates = (0..8).map(|n| {
        node.reason("app", "CreateSecret", json!({"name": format!("s{n}"), "value": "eA=="}))
    });
    let mut reasons = futures::future::join_all(creates).await;
    reasons.sort();
    assert_eq!(reasons, [vec!["OK"; 5], vec!["QUOTA_EXCEEDED"; 3]].concat());
    let usage = &node.ok("admin", "DescribeInstance", json!({"instanceId": "main"})).await["usage"];
    assert_eq!([&usage["keys"], &usage["secrets"]], ["1", "5"]);
    node.fails(
        "admin",
        "UpgradeInstance",
        json!({"instanceId": "main", "specification": {"secrets": 4}}),
        "BELOW_USAGE",
        "secrets",
    )
    .await;
}

#[tokio::test]
async fn names_are_per_instance_and_lists_show_only_what_is_allowed() {
    let mut node = start().await;
    node.template("neighbor", "other", "secret-admin", &[]).await;
    node.ok("neighbor", "CreateSecret", json!({"name": "db", "value": base64("theirs")})).await;
    assert_eq!(node.ok("app", "GetSecretValue", db()).await["value"], base64("one"));
    // The other instance's admin gives `victim` access there, to break its reads and be sent what
    // it writes.
    node.template("victim", "main", "secret-admin", &[]).await;
    node.template("victim", "other", "secret-admin", &["secret/new"]).await;
    node.ok("neighbor", "CreateSecret", json!({"name": "new", "value": "eA=="})).await;
    assert_eq!(node.ok("victim", "GetSecretValue", db()).await["value"], base64("one"));
    node.fails(
        "victim",
        "PutSecretValue",
        json!({"name": "new", "value": "eA=="}),
        "INVALID_FIELD",
        "--instance",
    )
    .await;
    node.fails("app", "GetSecretValue", json!({"name": "new"}), "NOT_FOUND", "new").await;
    assert_ne!(node.recorded().pop().unwrap().instance, OTHER);
    node.template("both", "", "secret-reader", &[]).await;
    node.fails("both", "GetSecretValue", db(), "AMBIGUOUS_NAME", "--instance").await;
    node.endpoint = Some(OTHER);
    assert_eq!(node.ok("both", "GetSecretValue", db()).await["value"], base64("theirs"));
    assert_eq!(
        node.reason("both", "GetSecretValue", json!({"name": "db", "instanceId": "main"})).await,
        "PERMISSION_DENIED"
    );
    node.endpoint = None;

    for name in ["a/1", "b/1", "b/2", "c/1", "d/1", "e/1"] {
        node.ok("app", "CreateSecret", json!({"name": name, "value": "eA=="})).await;
    }
    node.template("reader", "main", "secret-reader", &["secret/b/*", "secret/d/*"]).await;
    let first = node.ok("reader", "ListSecrets", json!({"pageSize": 2})).await;
    let second = node
        .ok("reader", "ListSecrets", json!({"pageSize": 2, "pageToken": first["nextPageToken"]}))
        .await;
    let names = |page: &Value| {
        page["secrets"]
            .as_array()
            .unwrap()
            .iter()
            .map(|secret| secret["name"].clone())
            .collect::<Value>()
    };
    assert_eq!(
        (names(&first), &first["nextPageToken"], names(&second)),
        (json!(["b/1", "b/2"]), &json!("b/2"), json!(["d/1"]))
    );
    assert_eq!(
        names(
            &node.ok("app", "ListSecrets", json!({"namePrefix": "b/", "pageToken": "a/1"})).await
        ),
        json!(["b/1", "b/2"])
    );
    // A hidden secret looks like a missing one.
    for (name, reason) in
        [("c/1", "PERMISSION_DENIED"), ("c/2", "PERMISSION_DENIED"), ("b/3", "NOT_FOUND")]
    {
        assert_eq!(
            node.reason("reader", "GetSecretValue", json!({"name": name})).await,
            reason,
            "{name}"
        );
    }
}

#[tokio::test]
async fn audit_record_names_the_secret_and_its_instance_but_never_the_value() {
    let node = start().await;
    node.ok("app", "PutSecretValue", json!({"name": "db", "value": base64("canary-value")})).await;
    for caller in ["app", "stranger"] {
        node.call(caller, "GetSecretValue", json!({"name": "db", "instanceId": "main"})).await;
        let record = node.recorded().pop().unwrap();
        assert!(
            record.instance == MAIN && format!("{:?}", record.resources).contains("\"db\""),
            "{record:?}"
        );
    }
    let all = format!("{:?}", node.recorded());
    assert!(
        all.contains("\"v2\"") && !all.contains("canary") && !all.contains(&base64("canary-value"))
    );
}

#[tokio::test]
async fn password_has_every_class_that_is_left_and_nothing_excluded() {
    let node = start().await;
    let mut seen = std::collections::BTreeSet::new();
    for _ in 0..200 {
        let response = node
            .ok(
                "app",
                "GetRandomPassword",
                json!({"length": 8, "excludeCharacters": "0Oo", "excludePunctuation": true}),
            )
            .await;
        let password = response["password"].as_str().unwrap();
        assert!(
            password.len() == 8
                && [char::is_numeric, char::is_lowercase, char::is_uppercase]
                    .iter()
                    .all(|class| password.chars().any(class)),
            "{password}"
        );
        seen.extend(password.chars());
    }
    assert!(
        seen.len() == 59 && seen.iter().all(|c| c.is_alphanumeric() && !"0Oo".contains(*c)),
        "{seen:?}"
    );
    let none = json!({
        "excludeLowercase": true,
        "excludeUppercase": true,
        "excludePunctuation": true,
        "excludeCharacters": "1",
    });
    node.fails("app", "GetRandomPassword", none, "INVALID_FIELD", "exclude less").await;
}

#[tokio::test]
async fn linearizable_list_is_confirmed_and_needs_a_leader() {
    let node = start().await;
    let linearizable = json!({"linearizable": true});
    let page = node.ok("app", "ListSecrets", linearizable.clone()).await;
    assert_eq!(page["linearizable"], true);
    assert_eq!(page["stateIndex"], node.control.applied_index().to_string());
    node.control.lose_leader();
    node.fails("app", "ListSecrets", linearizable, "NO_LEADER", "leader").await;
    assert_eq!(node.ok("app", "ListSecrets", json!({})).await["secrets"][0]["name"], "db");
}

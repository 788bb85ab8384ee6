//! What a login reveals and records, and what remains of it when its source is gone.

use super::*;
use crate::vault::Vault;

const SECRET_IDS: &str = "auth/approle/role/web/secret-id";

/// Starts a node whose role `approle/web` accepts the JWTs of `ann`.
async fn with_jwt_role() -> (Json, Signer) {
    let (node, signer) = (Json::start().await, Signer::new("one"));
    node.ok("admin", "PutJwtIssuer", with_keys(json!([signer.jwk()]))).await;
    let claims = json!([{"name": "sub", "patterns": ["ann"]}]);
    let jwt = json!({"issuer": "corp", "claims": claims, "maxAgeS": 600});
    node.ok("admin", "PutLoginRole", role(json!({"appRole": null, "jwt": jwt}))).await;
    (node, signer)
}

fn jwt_proof(signer: &Signer, claims: Value) -> Value {
    json!({"mount": "approle", "role": "web", "jwt": signer.bearer(claims)["Bearer ".len()..]})
}

fn last_record(node: &Json) -> String {
    format!("{:?}", node.recorded().pop().unwrap())
}

#[tokio::test]
async fn token_from_an_issuers_rule_creates_no_credential() {
    let (node, signer) = with_jwt_role().await;
    node.bind("oidc.pay.ann", &[on_instance(Role::Admin, MAIN)]);
    let jwt = signer.bearer(json!({}));
    let login = json!({"jwt": jwt["Bearer ".len()..]});
    let (_, response) = Vault::new(&node, "").send("PUT", "auth/jwt/login", login).await;
    let token = format!("Bearer {}", response["auth"]["client_token"].as_str().unwrap());
    for token in [child(&node, &token).await, token.clone()] {
        for rpc in ["CreateToken", "CreateSecretId", "PutLoginRole", "PutJwtIssuer"] {
            node.fails(&token, rpc, json!({}), DENIED, "cannot create credentials").await;
        }
    }
    node.ok(&jwt, "PutLoginRole", role(json!({}))).await;
}

#[tokio::test]
async fn key_that_is_added_again_revives_no_token() {
    let (node, old) = with_jwt_role().await;
    let new = Signer::new("new");
    let trust = |keys| node.ok("admin", "PutJwtIssuer", with_keys(keys));
    let sign_in = async |signer: &Signer| {
        let by_role = token(&node, "", "Login", jwt_proof(signer, json!({}))).await;
        [by_role, child(&node, &signer.bearer(json!({}))).await]
    };
    let states =
        async |[one, other]: &[String; 2]| [state(&node, one).await, state(&node, other).await];
    trust(json!([old.jwk(), new.jwk()])).await;
    let kept = sign_in(&new).await;
    for _ in 0..2 {
        let tokens = sign_in(&old).await;
        trust(json!([new.jwk(), Signer::new("third").jwk(), old.jwk()])).await;
        assert_eq!(states(&tokens).await, ["OK"; 2]);
        trust(json!([new.jwk()])).await;
        trust(json!([old.jwk(), new.jwk()])).await;
        assert_eq!([states(&tokens).await, states(&kept).await], [[REVOKED; 2], ["OK"; 2]]);
    }
}

#[tokio::test]
async fn refused_jwt_does_not_reveal_whether_its_role_or_instance_exists() {
    let (node, signer) = with_jwt_role().await;
    let now = START_MS / 1000;
    for (claims, reason, recorded) in [
        (json!({"aud": "other"}), INVALID, "`aud`"),
        (json!({"sub": "bob"}), INVALID, "claims do not match"),
        (json!({"iat": now - 700}), INVALID, "older"),
        (json!({"exp": null}), INVALID, "`exp`"),
        (json!({"exp": now - 1}), EXPIRED, "approle/web"),
        (json!({"nbf": now + 900}), EXPIRED, "approle/web"),
    ] {
        let proof = jwt_proof(&signer, claims);
        let error = async |more| {
            let error = node.call("", "Login", merged(proof.clone(), more)).await;
            [error["reason"].clone(), error["message"].clone()]
        };
        let existing = error(json!({})).await;
        assert_eq!(existing[0], reason);
        let record = last_record(&node);
        for missing in [json!({"role": "none"}), json!({"instanceId": "none"})] {
            assert_eq!(error(missing).await, existing);
        }
        assert!(record.contains(recorded), "{record}");
    }
}

#[tokio::test]
async fn login_to_a_deleted_role_is_in_its_instances_trail_for_32_days() {
    let (with_jwts, signer) = with_jwt_role().await;
    let with_secrets = start(json!({}), json!({})).await;
    for (node, proof) in [(with_secrets, proof()), (with_jwts, jwt_proof(&signer, json!({})))] {
        node.ok("admin", "DeleteLoginRole", json!({"role": name("main")})).await;
        for (days, is_named) in [(0, true), (31, true), (4, false)] {
            for _ in 0..days * 2 {
                node.clock.advance(Duration::from_hours(12));
                node.control.apply(None, Command::Clock { unix_ms: node.clock.unix_ms() });
            }
            assert_ne!(node.reason("", "Login", proof.clone()).await, "OK");
            let record = last_record(&node);
            assert_eq!(record.contains("approle/web"), is_named, "{record}");
            assert_eq!(node.recorded().pop().unwrap().instance == MAIN, is_named);
            assert!(record.contains("approle") && !record.contains(SECRET), "{record}");
        }
    }
}

#[tokio::test]
async fn deleted_roles_are_remembered_up_to_a_limit() {
    use twinkeep_core::record::index::{load_number, store_number};
    let row = [b"login-deleted/count/".as_slice(), MAIN.as_bytes()].concat();
    for (before, is_named) in [(7, true), (10_000, false)] {
        let node = start(json!({}), json!({})).await;
        node.control.write(|state| store_number(state, &row, before));
        node.ok("admin", "DeleteLoginRole", json!({"role": name("main")})).await;
        assert_ne!(node.reason("", "Login", proof()).await, "OK");
        assert_eq!(last_record(&node).contains("approle/web"), is_named);
        let count = || load_number(&*node.control.view(), &row).unwrap();
        assert_eq!(count() > before, is_named);
        for _ in 0..70 {
            node.clock.advance(Duration::from_hours(12));
            node.control.apply(None, Command::Clock { unix_ms: node.clock.unix_ms() });
        }
        assert_eq!(count(), before);
    }
}

#[tokio::test]
async fn vault_lists_a_used_up_secret_id_whose_token_works() {
    let node = start(json!({}), json!({"uses": 1})).await;
    node.bind("ann", &[on_instance(Role::Admin, MAIN)]);
    let (token, vault) = (login(&node).await, Vault::sign_in(&node, "ann").await);
    let (status, listed) = vault.send("LIST", SECRET_IDS, json!({})).await;
    assert_eq!(status, 200, "{listed}");
    let accessor = listed["data"]["keys"][0].as_str().unwrap();
    assert!(listed["warnings"][0].as_str().unwrap().contains("used up"), "{listed}");
    let destroy = format!("{SECRET_IDS}-accessor/destroy");
    vault.send("POST", &destroy, json!({"secret_id_accessor": accessor})).await;
    assert_eq!(state(&node, &token).await, REVOKED);
}

#[tokio::test]
async fn secret_id_with_a_ttl_below_a_second_expires() {
    let node = start(json!({}), json!({})).await;
    node.bind("ann", &[on_instance(Role::Admin, MAIN)]);
    let vault = Vault::sign_in(&node, "ann").await;
    let (_, created) = vault.send("POST", SECRET_IDS, json!({"ttl": "500ms"})).await;
    assert_eq!(created["data"]["secret_id_ttl"], 1);
}

//! Offboarding, and the revocation of one login token (ADR 129).

use std::time::Duration;

use serde_json::{Value, json};
use twinkeep_pipeline::parse::login_token::MacKey;
use twinkeep_pipeline::ports::{ControlPlane as _, KeyCustody as _};
use twinkeep_state::command::Command;

use crate::approval_rules::{approve, enable};
use crate::groups::{Company, roles};
use crate::jwt::Signer;
use crate::node::{Json, START_MS};
use crate::vault::Vault;

const REVOKED: &str = "CREDENTIAL_REVOKED";

fn who(caller: &str) -> Value {
    json!({"who": {"caller": caller}})
}

async fn bearer(node: &Json, caller: &str, rpc: &str, body: Value) -> String {
    format!("Bearer {}", node.ok(caller, rpc, body).await["token"].as_str().unwrap())
}

async fn state(node: &Json, credential: &str) -> String {
    node.reason(credential, "GetCallerIdentity", json!({})).await
}

async fn child(node: &Json, parent: &str) -> String {
    bearer(node, parent, "CreateChildToken", json!({})).await
}

/// Signs in to a role that the whole team shares, at an issuer.
async fn team_login(node: &Json, issuer: &str, jwt: &str) -> String {
    let name = json!({"instanceId": "main", "mount": "jwt", "name": issuer});
    let method = json!({"issuer": issuer, "claims": [{"name": "sub", "patterns": ["ann", "bob"]}]});
    let role = json!({"role": {"name": name, "caller": "team", "jwt": method}});
    node.ok("admin", "PutLoginRole", role).await;
    let login = json!({"instanceId": "main", "role": issuer, "jwt": jwt["Bearer ".len()..]});
    bearer(node, "", "Login", login).await
}

#[tokio::test]
async fn offboarding_blocks_every_credential_of_the_person_and_no_other() {
    let company = Company::start().await;
    let node = &company.node;
    let mut for_logins = company.issuer("sso", "");
    for_logins["issuer"]["name"] = json!("logins");
    for_logins["issuer"]["rules"] = json!([]);
    node.ok("admin", "PutJwtIssuer", for_logins).await;
    company.grant("admin", "group:sso:root", "ADMIN", "").await;
    node.template("sso.ann", "main", "secret-reader", &[]).await;
    let (ann, bob) = (company.member(&["root"]), company.with(json!({"sub": "bob"})));
    let login = team_login(node, "sso", &ann).await;
    let for_good = [
        child(node, &ann).await,
        child(node, &login).await,
        team_login(node, "logins", &ann).await,
        bearer(node, "admin", "CreateToken", json!({"caller": "sso.ann"})).await,
        login,
    ];
    let until_reinstated = [ann.clone(), "sso.ann".to_owned()];
    let others = [team_login(node, "sso", &bob).await, child(node, &bob).await, bob];
    node.ok("admin", "CreateAccessKey", json!({"caller": "sso.ann"})).await;
    for credential in for_good.iter().chain(&until_reinstated) {
        assert_eq!(state(node, credential).await, "OK");
    }

    let done = node.ok("admin", "OffboardCaller", who("sso.ann")).await;
    assert_eq!((&done["revokedOwn"], &done["effectiveEverywhere"]), (&json!("2"), &json!(true)));
    for credential in for_good.iter().chain(&until_reinstated) {
        assert_eq!(state(node, credential).await, REVOKED, "{credential}");
    }
    assert_eq!(state(node, &ann).await, REVOKED);
    assert_eq!(company.recorded("jwt-subject"), ["ann"]);
    assert_eq!(Vault::new(node, &ann["Bearer ".len()..]).mounts_of("main").await, 403);
    let again = json!({"instanceId": "main", "role": "sso", "jwt": ann["Bearer ".len()..]});
    assert_eq!(node.reason("", "Login", again).await, REVOKED);
    for rpc in ["CreateToken", "CreateAccessKey"] {
        let body = json!({"caller": "sso.ann"});
        node.fails("admin", rpc, body, "PERMISSION_DENIED", "is offboarded").await;
    }
    for credential in &others {
        assert_eq!(state(node, credential).await, "OK");
    }
    let question = json!({"instanceId": "main", "secretName": "db"});
    let callers = node.ok("admin", "ListResourceAccess", question).await.to_string();
    assert!(callers.contains("owner") && !callers.contains("sso.ann"), "{callers}");
    let question = json!({
        "caller": "sso.ann", "action": "GetSecretValue", "instanceId": "main", "secretName": "db",
    });
    let verdict = node.ok("admin", "ExplainAccess", question).await;
    assert_eq!(verdict["explanation"], "sso.ann is offboarded");
    let listed = node.ok("admin", "ListOffboardings", json!({})).await;
    assert_eq!(listed["offboardings"], json!([done["offboarding"]]));

    node.clock.advance(Duration::from_secs(1));
    node.ok("admin", "ReinstateCaller", who("sso.ann")).await;
    for credential in &for_good {
        assert_eq!(state(node, credential).await, REVOKED, "{credential}");
    }
    for credential in until_reinstated.iter().chain([&team_login(node, "sso", &ann).await]) {
        assert_eq!(state(node, credential).await, "OK");
    }
}

#[tokio::test]
async fn subject_is_offboarded_at_one_issuer() {
    let company = Company::start().await;
    let (node, ann) = (&company.node, company.member(&[]));
    let namesake = company.with(json!({"iss": "https://partner.invalid"}));
    let login = team_login(node, "sso", &ann).await;
    let subject = |issuer: &str| json!({"who": {"issuer": issuer, "subject": "ann"}});
    node.fails("admin", "OffboardCaller", subject("none"), "NOT_FOUND", "JWT issuer").await;
    node.ok("admin", "OffboardCaller", subject("sso")).await;
    let states = [state(node, &ann).await, state(node, &login).await, state(node, &namesake).await];
    assert_eq!(states, [REVOKED, REVOKED, "OK"]);
}

#[tokio::test]
async fn login_token_that_names_no_holder_ends_when_anyone_at_its_issuer_is_offboarded() {
    let company = Company::start().await;
    let node = &company.node;
    let of_previous_release = async |issuer: &str| {
        let jwt = company.with(json!({"iss": format!("https://{issuer}.invalid"), "sub": "bob"}));
        let token = team_login(node, issuer, &jwt).await;
        let id = twinkeep_core::login::mac_key_id();
        let secret = node.custody.open_access_key(&*node.control.view(), &id).unwrap().unwrap();
        let key = MacKey::new(secret.danger_expose(), twinkeep_core::id::Incarnation::FIRST, None);
        let claims = key.verify(&token["Bearer ".len()..]).unwrap().for_command();
        format!("Bearer {}", key.issue(&claims))
    };
    let (own, other) = (of_previous_release("sso").await, of_previous_release("partner").await);
    assert_eq!(state(node, &own).await, "OK");
    node.ok("admin", "OffboardCaller", json!({"who": {"caller": "sso.ann"}, "unknown": true}))
        .await;
    assert_eq!([state(node, &own).await, state(node, &other).await], [REVOKED, "OK"]);
}

#[tokio::test]
async fn issued_credentials_are_listed_and_revoked_on_request() {
    let node = &Json::start().await;
    node.ok("admin", "GrantRoles", roles("ann", "ADMIN", "")).await;
    node.ok("admin", "GrantRoles", roles("heir", "ADMIN", "")).await;
    let role = json!({"instanceId": "main", "mount": "approle", "name": "web"});
    let settings = json!({"role": {"name": role, "caller": "web", "appRole": {"roleId": "id"}}});
    node.ok("admin", "PutLoginRole", settings).await;
    let issue = async |admin: &str| {
        node.ok(admin, "CreateAccessKey", json!({"caller": "app"})).await;
        let secret = node.ok(admin, "CreateSecretId", json!({"role": role})).await;
        let proof = json!({"roleId": "id", "secretId": secret["secretId"]});
        let token = bearer(node, admin, "CreateToken", json!({"caller": "heir"})).await;
        [token, bearer(node, "", "Login", proof).await]
    };
    let (by_ann, by_admin) = (issue("ann").await, issue("admin").await);

    let listed = node.ok("admin", "OffboardCaller", who("ann")).await;
    let kinds: Vec<_> = listed["issued"].as_array().unwrap().iter().map(|it| &it["kind"]).collect();
    assert_eq!(kinds, ["token", "AccessKey", "secret id"]);
    let revoking = json!({"who": {"caller": "ann"}, "revokeIssued": true});
    let own = node.call(&by_ann[0], "OffboardCaller", revoking.clone()).await.to_string();
    assert!(own.contains("the credential of this call"), "{own}");
    for credential in &by_ann {
        assert_eq!(state(node, credential).await, "OK");
    }
    assert_eq!(node.ok("admin", "OffboardCaller", revoking).await["revokedIssued"], "3");
    for (ended, kept) in by_ann.iter().zip(&by_admin) {
        assert_eq!([state(node, ended).await, state(node, kept).await], [REVOKED, "OK"]);
    }
    let rest = node.ok("admin", "OffboardCaller", who("ann")).await;
    assert!(rest["issued"].as_array().is_none_or(Vec::is_empty), "{rest}");
}

#[tokio::test]
async fn offboarding_refuses_a_mistyped_name_and_a_lockout() {
    let company = Company::start().await;
    let node = &company.node;
    node.fails("admin", "OffboardCaller", who("nobody"), "NOT_FOUND", "--unknown").await;
    let own = node.call("admin", "OffboardCaller", who("admin")).await.to_string();
    assert!(own.contains("the credential of this call"), "{own}");
    company.grant("admin", "tenant", "ADMIN", "main").await;
    assert_eq!(node.reason("tenant", "OffboardCaller", who("owner")).await, "PERMISSION_DENIED");

    company.grant("admin", "group:sso:root", "ADMIN", "").await;
    let (root, bindings) = (company.member(&["root"]), json!({"pageSize": 1000}));
    let bindings = node.ok("admin", "ListRoleBindings", bindings).await;
    let names = bindings["bindings"].as_array().unwrap().iter().map(|it| it["caller"].as_str());
    for name in names.flatten().filter(|name| *name != "admin" && !name.starts_with("group:")) {
        node.ok(&root, "OffboardCaller", who(name)).await;
    }
    assert_eq!(node.reason(&root, "OffboardCaller", who("admin")).await, "LAST_ADMIN");
    company.grant("admin", "tenant", "ADMIN", "").await;
    assert_eq!(node.reason(&root, "RevokeRoles", roles("admin", "ADMIN", "")).await, "LAST_ADMIN");
}

#[tokio::test]
async fn signature_of_an_offboarded_approver_does_not_count() {
    let node = &Json::start().await;
    enable(node, "").await;
    let grant = roles("app", "KEY_USER", "main");
    assert_eq!(node.reason("admin", "GrantRoles", grant.clone()).await, "APPROVAL_REQUIRED");
    let pending = node.ok("admin", "ListApprovals", json!({})).await;
    approve(node, pending["approvals"][0]["approvalId"].as_str().unwrap()).await;
    node.ok("admin", "OffboardCaller", json!({"who": {"caller": "dee"}, "unknown": true})).await;
    assert_eq!(node.reason("admin", "GrantRoles", grant).await, "APPROVAL_REQUIRED");
}

#[tokio::test]
async fn admin_revokes_one_login_token_by_the_id_in_its_records() {
    let company = Company::start().await;
    let (node, ann) = (&company.node, company.member(&[]));
    let (first, second) =
        (team_login(node, "sso", &ann).await, team_login(node, "sso", &ann).await);
    let of_first = child(node, &first).await;
    assert_eq!(company.recorded("jwt-subject"), ["ann"]);
    let id = company.recorded("token").pop().unwrap();
    assert_eq!(state(node, &of_first).await, "OK");
    assert_eq!(company.recorded("jwt-subject"), ["ann"]);
    let mistyped = format!("tok-{}{}", if id.starts_with("tok-0") { 1 } else { 0 }, &id[5..]);
    assert_eq!(
        node.reason("admin", "RevokeToken", json!({"tokenId": mistyped})).await,
        "NOT_FOUND"
    );
    for _ in 0..2 {
        node.ok("admin", "RevokeToken", json!({"tokenId": id})).await;
    }
    let states =
        [state(node, &first).await, state(node, &of_first).await, state(node, &second).await];
    assert_eq!(states, [REVOKED, REVOKED, "OK"]);
}

#[tokio::test]
async fn login_token_from_before_a_rule_ends_with_the_caller_of_that_rule() {
    let company = Company::start().await;
    let (node, mut without_rules) = (&company.node, company.issuer("sso", ""));
    without_rules["issuer"]["rules"] = json!([]);
    node.ok("admin", "PutJwtIssuer", without_rules).await;
    let early = team_login(node, "sso", &company.member(&[])).await;
    node.ok("admin", "PutJwtIssuer", company.issuer("sso", "")).await;
    let later = team_login(node, "sso", &company.with(json!({"sub": "bob"}))).await;
    assert_eq!(state(node, &early).await, "OK");
    node.ok("admin", "OffboardCaller", json!({"who": {"caller": "sso.ann"}, "unknown": true}))
        .await;
    assert_eq!([state(node, &early).await, state(node, &later).await], [REVOKED, "OK"]);
}

#[tokio::test]
async fn jwt_without_the_claim_of_its_callers_name_is_blocked_and_a_namesake_is_not() {
    let company = Company::start().await;
    let (node, mut issuer) = (&company.node, company.issuer("sso", "groups"));
    let rule = |team: &str| {
        let (claims, caller) =
            (json!([{"name": "of", "pattern": team}]), format!("{team}.{{preferred_username}}"));
        json!({"claims": claims, "caller": caller, "defaultInstanceId": "main"})
    };
    issuer["issuer"]["rules"] = json!([rule("a"), rule("b")]);
    node.ok("admin", "PutJwtIssuer", issuer).await;
    let ann = company.with(json!({"of": "a", "preferred_username": "x"}));
    assert_eq!(state(node, &ann).await, "OK");
    let (ports, caches) = (node.operations.ports(), node.operations.caches());
    twinkeep_api::maintenance::record_people(ports, caches, true).await.unwrap();
    let bare = team_login(node, "sso", &company.with(json!({}))).await;
    let namesake = company.with(json!({"of": "b", "preferred_username": "x", "sub": "bob"}));
    node.ok("admin", "OffboardCaller", who("a.x")).await;
    assert_eq!([state(node, &bare).await, state(node, &namesake).await], [REVOKED, "OK"]);
    let listed = node.ok("admin", "ListOffboardings", json!({})).await;
    assert_eq!(listed["offboardings"].as_array().unwrap().len(), 1);
    node.ok("admin", "ReinstateCaller", who("a.x")).await;
    node.clock.advance(Duration::from_secs(1));
    assert_eq!(state(node, &team_login(node, "sso", &company.with(json!({}))).await).await, "OK");
}

/// Trusts the keys of these signers for the audience of the issuer's name.
async fn trust(node: &Json, name: &str, iss: &str, signers: &[&Signer], rules: Value) {
    let keys = Vec::from_iter(signers.iter().map(|signer| signer.jwk()));
    let jwks = json!({"keys": keys}).to_string();
    let issuer =
        json!({"name": name, "issuer": iss, "audiences": [name], "jwks": jwks, "rules": rules});
    node.ok("admin", "PutJwtIssuer", json!({"issuer": issuer})).await;
}

fn subject_at(issuer: &str) -> Value {
    json!({"who": {"issuer": issuer, "subject": "ann"}})
}

const PROVIDER: &str = "https://issuer.invalid";

#[tokio::test]
async fn person_is_offboarded_at_every_issuer_of_their_provider() {
    for leaver in [who("web.ann"), subject_at("web")] {
        let (node, old, new) = (&Json::start().await, Signer::new("old"), Signer::new("new"));
        trust(node, "web", PROVIDER, &[&old], json!([{"caller": "web.{sub}"}])).await;
        trust(node, "cli", PROVIDER, &[&old, &new], json!([{"caller": "cli.{sub}"}])).await;
        node.ok("admin", "GrantRoles", roles("web.ann", "KEY_USER", "main")).await;
        let ann = new.bearer(json!({"aud": "cli"}));
        let bob = new.bearer(json!({"aud": "cli", "sub": "bob"}));
        let stored = bearer(node, "admin", "CreateToken", json!({"caller": "cli.ann"})).await;
        let login = team_login(node, "cli", &ann).await;

        node.ok("admin", "OffboardCaller", leaver.clone()).await;
        for credential in [&ann, &stored, &login] {
            assert_eq!(state(node, credential).await, REVOKED, "{leaver}");
        }
        assert_eq!(state(node, &bob).await, "OK");
        node.ok("admin", "DeleteJwtIssuer", json!({"name": "web"})).await;
        assert_eq!(state(node, &ann).await, REVOKED);
        node.ok("admin", "ReinstateCaller", leaver).await;
        assert_eq!([state(node, &ann).await, state(node, &stored).await], ["OK", REVOKED]);
    }
}

/// Entra ID gives a person another `sub` for each application.
#[tokio::test]
async fn person_with_two_subjects_is_offboarded_by_the_claim_of_their_name() {
    let (node, signer) = (&Json::start().await, Signer::new("one"));
    for name in ["web", "cli"] {
        let claims = json!([{"name": "roles", "pattern": name}]);
        let rules = json!([{"claims": claims, "caller": format!("{name}.{{oid}}")}]);
        trust(node, name, PROVIDER, &[&signer], rules).await;
    }
    let jwt = signer.bearer(json!({"aud": "cli", "roles": "cli", "oid": "x"}));
    assert_eq!(state(node, &jwt).await, "OK");
    node.ok("admin", "OffboardCaller", json!({"who": {"caller": "web.x"}, "unknown": true})).await;
    assert_eq!(state(node, &jwt).await, REVOKED);
}

#[tokio::test]
async fn kubernetes_clusters_stay_separate_unless_they_share_a_key() {
    const ISS: &str = "https://kubernetes.default.svc.cluster.local";
    let (node, east, west) = (&Json::start().await, Signer::new("east"), Signer::new("west"));
    let spare = Signer::new("spare");
    trust(node, "east", ISS, &[&east], json!([{"caller": "east.{sub}"}])).await;
    trust(node, "west", ISS, &[&west], json!([{"caller": "west.{sub}"}])).await;
    node.ok("admin", "OffboardCaller", subject_at("east")).await;
    assert_eq!(state(node, &east.bearer(json!({"iss": ISS, "aud": "east"}))).await, REVOKED);
    assert_eq!(state(node, &west.bearer(json!({"iss": ISS, "aud": "west"}))).await, "OK");

    trust(node, "copy", ISS, &[&west, &spare], json!([{"caller": "copy.{sub}"}])).await;
    let refused = node.call("admin", "OffboardCaller", subject_at("west")).await.to_string();
    assert!(refused.contains("share a signing key"), "{refused}");
}

#[tokio::test]
async fn caller_whose_subject_is_unknown_is_not_reported_as_offboarded() {
    let (node, signer) = (&Json::start().await, Signer::new("one"));
    trust(node, "web", PROVIDER, &[&signer], json!([{"caller": "web.{oid}"}])).await;
    node.ok("admin", "GrantRoles", roles("web.x", "KEY_USER", "main")).await;
    let refused = node.call("admin", "OffboardCaller", who("web.x")).await.to_string();
    assert!(refused.contains("--subject"), "{refused}");
}

#[tokio::test]
async fn subject_is_offboarded_with_its_callers_and_what_they_issued() {
    let company = Company::start().await;
    let (node, mut issuer) = (&company.node, company.issuer("sso", "groups"));
    issuer["issuer"]["rules"][0]["caller"] = json!("sso.{oid}");
    node.ok("admin", "PutJwtIssuer", issuer).await;
    company.grant("admin", "sso.x", "ADMIN", "").await;
    let ann = company.with(json!({"oid": "x", "groups": []}));
    let issued = bearer(node, &ann, "CreateToken", json!({"caller": "app"})).await;
    let own = bearer(node, "admin", "CreateToken", json!({"caller": "sso.x"})).await;
    let (ports, caches) = (node.operations.ports(), node.operations.caches());
    twinkeep_api::maintenance::record_people(ports, caches, true).await.unwrap();

    let mut request = subject_at("sso");
    assert_eq!(node.ok("admin", "OffboardCaller", request.clone()).await["issuedTotal"], "1");
    assert_eq!([state(node, &own).await, state(node, &issued).await], [REVOKED, "OK"]);
    request["revokeIssued"] = json!(true);
    node.ok("admin", "OffboardCaller", request).await;
    assert_eq!(state(node, &issued).await, REVOKED);
}

#[tokio::test]
async fn subject_of_the_last_admin_is_not_offboarded() {
    let company = Company::start().await;
    let (node, root) = (&company.node, company.with(json!({"sub": "bob", "groups": ["root"]})));
    let bindings = node.ok("admin", "ListRoleBindings", json!({"pageSize": 1000})).await;
    company.grant("admin", "group:sso:root", "ADMIN", "").await;
    company.grant("admin", "sso.ann", "ADMIN", "").await;
    for binding in bindings["bindings"].as_array().unwrap() {
        node.ok(&root, "OffboardCaller", who(binding["caller"].as_str().unwrap())).await;
    }
    assert_eq!(node.reason(&root, "OffboardCaller", subject_at("sso")).await, "LAST_ADMIN");
}

#[tokio::test]
async fn caller_that_people_share_outlives_one_of_them() {
    let (node, signer) = (&Json::start().await, Signer::new("one"));
    let rule = |sub: &str| json!({"claims": [{"name": "sub", "pattern": sub}], "caller": "team"});
    trust(node, "web", PROVIDER, &[&signer], json!([rule("ann"), rule("bob")])).await;
    node.ok("admin", "OffboardCaller", subject_at("web")).await;
    assert_eq!(state(node, &signer.bearer(json!({"aud": "web"}))).await, REVOKED);
    assert_eq!(state(node, &signer.bearer(json!({"aud": "web", "sub": "bob"}))).await, "OK");
}

#[tokio::test]
async fn subject_whose_caller_is_unknown_is_not_reported_as_offboarded() {
    let (node, signer) = (&Json::start().await, Signer::new("one"));
    trust(node, "web", PROVIDER, &[&signer], json!([{"caller": "web.{oid}"}])).await;
    let mut request = subject_at("web");
    let refused = node.call("admin", "OffboardCaller", request.clone()).await.to_string();
    assert!(refused.contains("no caller of this subject"), "{refused}");
    request["unknown"] = json!(true);
    node.ok("admin", "OffboardCaller", request).await;
}

#[tokio::test]
async fn subject_of_entra_id_does_not_stand_for_the_person() {
    const ISS: &str = "https://login.microsoftonline.invalid/tenant/v2.0";
    let (node, signer) = (&Json::start().await, Signer::new("one"));
    trust(node, "web", ISS, &[&signer], json!([{"caller": "web.{sub}"}])).await;
    node.ok("admin", "GrantRoles", roles("web.ann", "KEY_USER", "main")).await;
    for leaver in [who("web.ann"), subject_at("web")] {
        let refused = node.call("admin", "OffboardCaller", leaver).await.to_string();
        assert!(refused.contains("another `sub` for each application"), "{refused}");
    }
}

#[tokio::test]
async fn reinstatement_revives_no_certificate_without_a_record() {
    let node = &Json::start().await;
    node.ok("admin", "GrantRoles", roles("ann", "ADMIN", "")).await;
    node.control.apply(None, Command::Clock { unix_ms: START_MS + 600_000 });
    assert_eq!(state(node, "ann").await, "OK");
    node.ok("admin", "OffboardCaller", who("ann")).await;
    node.ok("admin", "ReinstateCaller", who("ann")).await;
    assert_eq!(state(node, "ann").await, REVOKED);
}

//! Access by group, and the names of people (ADR 127).

use serde_json::{Value, json};
use twinkeep_audit::call::Resource;
use twinkeep_core::access::{Grant, Role, Scope};
use twinkeep_proto::v1::KeySpec;

use crate::jwt::Signer;
use crate::node::{Json, MAIN, OTHER, on_instance};
use crate::vault::Vault;

const DENIED: &str = "PERMISSION_DENIED";

/// A node that trusts two providers with groups, `sso` and `partner`. Each instance has a secret.
pub(crate) struct Company {
    pub(crate) node: Json,
    signer: Signer,
}

impl Company {
    pub(crate) async fn start() -> Self {
        let company = Self { node: Json::start().await, signer: Signer::new("one") };
        for name in ["sso", "partner"] {
            company.node.ok("admin", "PutJwtIssuer", company.issuer(name, "groups")).await;
        }
        company.node.template("owner", "", "secret-admin", &[]).await;
        for instance in ["main", "other"] {
            let secret = json!({"instanceId": instance, "name": "db", "value": "eA=="});
            company.node.ok("owner", "CreateSecret", secret).await;
        }
        company
    }

    pub(crate) fn issuer(&self, name: &str, groups_claim: &str) -> Value {
        json!({"issuer": {
            "name": name,
            "issuer": format!("https://{name}.invalid"),
            "audiences": ["twinkeep"],
            "jwks": json!({"keys": [self.signer.jwk()]}).to_string(),
            "rules": [{"caller": format!("{name}.{{sub}}"), "defaultInstanceId": "main"}],
            "groupsClaim": groups_claim,
        }})
    }

    /// Returns a JWT of `sso.ann` with more claims.
    pub(crate) fn with(&self, mut claims: Value) -> String {
        claims.as_object_mut().unwrap().entry("iss").or_insert("https://sso.invalid".into());
        self.signer.bearer(claims)
    }

    pub(crate) fn member(&self, groups: &[&str]) -> String {
        self.with(json!({"groups": groups}))
    }

    pub(crate) async fn grant(&self, admin: &str, grantee: &str, role: &str, instance: &str) {
        self.node.ok(admin, "GrantRoles", roles(grantee, role, instance)).await;
    }

    pub(crate) async fn deny(&self, grantee: &str, instance: &str, action: &str) {
        let target = json!({"caller": grantee, "name": "deny", "instanceId": instance});
        let statement = json!({"Effect": "Deny", "Action": action, "Resource": "*"});
        self.node.policy(target, json!([statement])).await;
    }

    /// Returns whether a credential reads the secret of each instance.
    async fn reads(&self, caller: &str) -> [bool; 2] {
        let reads = async |instance: &str| {
            let secret = json!({"instanceId": instance, "name": "db"});
            let reason = self.node.reason(caller, "GetSecretValue", secret).await;
            assert!(["OK", DENIED].contains(&reason.as_str()), "{reason}");
            reason == "OK"
        };
        [reads("main").await, reads("other").await]
    }

    /// Returns the details of one kind in the last audit record.
    pub(crate) fn recorded(&self, wanted: &str) -> Vec<String> {
        let last = self.node.recorded().pop().unwrap();
        let value = |resource: &Resource| match resource {
            Resource::Named { kind, name } if kind.as_str() == wanted => Some(name.as_str().into()),
            _ => None,
        };
        last.resources.listed().iter().filter_map(value).collect()
    }
}

pub(crate) fn roles(grantee: &str, role: &str, instance: &str) -> Value {
    json!({"caller": grantee, "grants": [{"role": format!("ROLE_{role}"), "instanceId": instance}]})
}

#[tokio::test]
async fn person_has_the_access_of_all_groups_in_the_token_until_it_is_revoked() {
    let company = Company::start().await;
    let (node, key) = (&company.node, company.node.key(KeySpec::Aes256).await.key_id);
    node.template("group:sso:/Eng/Pay", "main", "secret-reader", &[]).await;
    node.template("group:sso:data", "other", "secret-reader", &[]).await;
    let both = company.member(&["unused", "/Eng/Pay", "data", "*"]);
    assert_eq!(company.reads(&both).await, [true, true]);
    assert_eq!(company.recorded("group"), ["group:sso:data"]);
    assert_eq!(company.reads(&company.member(&["/Eng/Pay"])).await, [true, false]);
    assert_eq!(company.reads(&company.member(&["/eng/pay"])).await, [false, false]);
    assert_eq!(company.reads(&company.with(json!({"groups": "data"}))).await, [false, true]);
    assert_eq!(company.reads("sso.ann").await, [false, false]);
    let namesake = company.with(json!({"iss": "https://partner.invalid", "groups": ["data"]}));
    assert_eq!(company.reads(&namesake).await, [false, false]);

    let encrypt = async || node.reason(&both, "Encrypt", json!({"keyId": key})).await;
    assert_eq!(encrypt().await, DENIED);
    company.grant("admin", "group:sso:unused", "KEY_USER", "main").await;
    assert_eq!(encrypt().await, "OK");
    assert_eq!(company.recorded("group"), ["group:sso:unused"]);
    let me = node.ok(&both, "GetCallerIdentity", json!({})).await;
    assert_eq!(me["caller"], "sso.ann");
    assert_eq!(me["groups"][2], json!({"name": "group:sso:unused", "grants": me["grants"]}));
    assert_eq!(me["policies"][0]["caller"], "group:sso:/Eng/Pay");
    node.ok("admin", "RevokeRoles", roles("group:sso:unused", "KEY_USER", "main")).await;
    assert_eq!(encrypt().await, DENIED);

    let vault = Vault::new(node, &both["Bearer ".len()..]);
    assert_eq!(vault.mounts_of("other").await, 200);
    node.ok("admin", "PutJwtIssuer", company.issuer("sso", "")).await;
    assert_eq!(company.reads(&both).await, [false, false]);
}

#[tokio::test]
async fn deny_of_a_group_applies_to_every_credential_that_may_be_a_members() {
    let company = Company::start().await;
    let node = &company.node;
    for reader in ["sso.ann", "partner.ann", "app"] {
        node.template(reader, "", "secret-reader", &[]).await;
    }
    let name = json!({"clusterWide": true, "mount": "jwt", "name": "team"});
    let jwt = json!({"issuer": "sso", "claims": [{"name": "sub", "patterns": ["ann"]}]});
    node.ok("admin", "PutLoginRole", json!({"role": {"name": name, "caller": "app", "jwt": jwt}}))
        .await;
    let contractor = company.member(&["contractors"]);
    let login = json!({"role": "team", "jwt": contractor["Bearer ".len()..]});
    let bearer = |response: Value| format!("Bearer {}", response["token"].as_str().unwrap());
    let many = Vec::from_iter((0..501).map(|number| number.to_string()));
    let unknown = [
        company.with(json!({})),
        company.with(json!({"groups": many})),
        company.with(json!({"groups": false})),
        company.with(json!({"groups": [{"name": "contractors"}]})),
        company.with(json!({"groups": ["staff"], "_claim_names": {"groups": "src1"}})),
        company.with(json!({"groups": [], "hasgroups": true})),
        "sso.ann".to_owned(),
        bearer(node.ok("admin", "CreateToken", json!({"caller": "sso.ann"})).await),
        bearer(node.ok("", "Login", login).await),
    ];
    for credential in &unknown {
        assert_eq!(company.reads(credential).await, [true, true]);
    }

    company.deny("group:sso:contractors", "other", "kms:GetSecretValue").await;
    for (position, credential) in unknown.iter().chain([&contractor]).enumerate() {
        assert_eq!(company.reads(credential).await, [true, false], "credential {position}");
        assert_eq!(company.recorded("denied-group"), ["group:sso:contractors"]);
    }
    let me = node.ok("sso.ann", "GetCallerIdentity", json!({})).await;
    assert_eq!(me["issuersWithoutGroups"], json!(["sso"]));
    assert!(!me.to_string().contains("contractors"), "{me}");
    let namesake = json!({"iss": "https://partner.invalid", "groups": ["contractors"]});
    let staff = Vec::from_iter(many[..500].iter().map(String::as_str));
    for free in [company.member(&[]), company.member(&staff), company.with(namesake), "app".into()]
    {
        assert_eq!(company.reads(&free).await, [true, true]);
    }

    let target = json!({"caller": "group:sso:contractors", "name": "deny", "instanceId": "other"});
    node.ok("admin", "DeletePolicy", json!({"target": target})).await;
    assert_eq!(company.reads("sso.ann").await, [true, true]);
}

#[tokio::test]
async fn tenants_grant_to_a_group_changes_nobodys_names() {
    let company = Company::start().await;
    let (node, ann) = (&company.node, company.member(&["all"]));
    let reader = |instance: &str| {
        let target = json!({"caller": "group:sso:all", "instanceId": instance});
        json!({"target": target, "template": "secret-reader"})
    };
    node.bind("evil", &[on_instance(Role::Admin, OTHER)]);
    node.ok("evil", "PutPolicy", reader("other")).await;
    assert_eq!(node.reason("evil", "PutPolicy", reader("main")).await, DENIED);
    assert_eq!(company.reads(&ann).await, [false, true]);
    let unqualified = async || node.call(&ann, "GetSecretValue", json!({"name": "db"})).await;
    assert!(unqualified().await["value"].is_null());

    // A second tenant needs no cluster admin, as it would for a caller.
    node.bind("good", &[on_instance(Role::Admin, MAIN)]);
    node.ok("good", "PutPolicy", reader("main")).await;
    company.grant("evil", "sso.ann", "KEY_USER", "other").await;
    assert_eq!(unqualified().await["instanceId"], MAIN.to_string());
    let listed = node.ok("admin", "ListRoleBindings", json!({"caller": "group:sso:all"})).await;
    assert_eq!(listed["bindings"][0]["defaultInstanceIds"].as_array().map_or(0, Vec::len), 0);
}

#[tokio::test]
async fn admin_through_a_group_has_the_limits_of_that_role() {
    let company = Company::start().await;
    let node = &company.node;
    company.grant("admin", "group:sso:tenants", "ADMIN", "other").await;
    company.grant("admin", "group:sso:root", "ADMIN", "").await;
    company.grant("admin", "app", "KEY_USER", "main").await;
    let defaults = async || {
        let listed = node.ok("admin", "ListRoleBindings", json!({"caller": "app"})).await;
        listed["bindings"][0]["defaultInstanceIds"].as_array().unwrap().len()
    };
    company.grant(&company.member(&["tenants"]), "app", "KEY_USER", "other").await;
    assert_eq!(defaults().await, 1, "a tenant's admin has moved a caller's names");
    let root = company.member(&["root"]);
    company.grant(&root, "app", "AUDITOR", "other").await;
    assert_eq!(defaults().await, 2);

    let reason = node.reason(&root, "RevokeRoles", roles("admin", "ADMIN", "")).await;
    assert_eq!(reason, "LAST_ADMIN");
    let deny = json!({"Statement": [{"Effect": "Deny", "Action": "kms:*", "Resource": "*"}]});
    let deny = |group: &str| {
        let target = json!({"caller": group, "name": "deny"});
        json!({"target": target, "document": deny.to_string()})
    };
    let refused = node.call(&root, "PutPolicy", deny("group:sso:root")).await;
    assert!(refused["message"].as_str().unwrap().contains("would deny you"), "{refused}");
    node.bind("sso.bob", &[Grant { role: Role::Admin, scope: Scope::Cluster }]);
    let refused = node.call("sso.bob", "PutPolicy", deny("group:sso:interns")).await;
    assert!(refused["message"].as_str().unwrap().contains("would deny you"), "{refused}");
    node.ok(&root, "PutPolicy", deny("group:sso:interns")).await;
}

#[tokio::test]
async fn no_deny_of_a_group_is_escaped_by_changing_a_tag() {
    let company = Company::start().await;
    let (node, key) = (&company.node, company.node.key(KeySpec::Aes256).await.key_id);
    let tag = |value: &str| json!({"keyId": key, "tags": [{"key": "env", "value": value}]});
    node.ok("key-admin", "TagKey", tag("prod")).await;
    let condition = json!({"StringEquals": {"kms:tag/env": "prod"}});
    let deny =
        json!({"Effect": "Deny", "Action": "Decrypt", "Resource": "*", "Condition": condition});
    let target = json!({"caller": "group:sso:interns", "name": "p", "instanceId": "main"});
    node.policy(target, json!([deny])).await;
    company.grant("admin", "group:sso:keys", "KEY_ADMIN", "main").await;
    let intern = company.member(&["interns", "keys"]);
    node.fails(&intern, "TagKey", tag("dev"), DENIED, "widen your own access").await;
    company.grant("admin", "sso.ann", "KEY_ADMIN", "main").await;
    node.fails("sso.ann", "TagKey", tag("dev"), DENIED, "widen your own access").await;
    node.ok(&company.member(&["keys"]), "TagKey", tag("dev")).await;
}

#[tokio::test]
async fn questions_name_the_group_and_pages_continue_after_one() {
    let company = Company::start().await;
    let node = &company.node;
    for group in ["group:sso:A b", "group:sso:c/d"] {
        node.template(group, "main", "secret-reader", &[]).await;
    }
    let explain = async |groups: &[&str]| {
        let asked = json!({
            "caller": "sso.ann",
            "action": "GetSecretValue",
            "instanceId": "main",
            "secretName": "db",
            "groups": groups,
        });
        node.call("admin", "ExplainAccess", asked).await
    };
    assert_eq!(explain(&["group:sso:c/d"]).await["policy"]["caller"], "group:sso:c/d");
    assert!(explain(&[]).await["explanation"].as_str().unwrap().contains("--group"));
    for wrong in [&["ann"][..], &["group:sso:a", "group:partner:a"], &["group:none:a"]] {
        assert_eq!(explain(wrong).await["reason"], "INVALID_FIELD");
    }
    let secret = json!({"instanceId": "main", "secretName": "db"});
    for (rpc, field, mut request) in
        [("ListResourceAccess", "callers", secret), ("ListRoleBindings", "bindings", json!({}))]
    {
        request["pageSize"] = 1.into();
        request["pageToken"] = "group:sso:A b".into();
        assert_eq!(node.ok("admin", rpc, request).await[field][0]["caller"], "group:sso:c/d");
    }
}

#[tokio::test]
async fn group_needs_an_issuer_with_groups_and_gets_no_credential() {
    let company = Company::start().await;
    let node = &company.node;
    node.ok("admin", "PutJwtIssuer", company.issuer("ci", "")).await;
    for group in ["group:ci:a", "group:typo:a"] {
        let (grant, target) = (roles(group, "AUDITOR", ""), json!({"caller": group}));
        node.fails("admin", "GrantRoles", grant, "INVALID_FIELD", "--groups-claim").await;
        let policy = json!({"target": target, "template": "secret-reader"});
        node.fails("admin", "PutPolicy", policy, "INVALID_FIELD", "--groups-claim").await;
    }
    for rpc in ["CreateToken", "CreateAccessKey", "SetDefaultInstances"] {
        let reason = node.reason("admin", rpc, json!({"caller": "group:sso:a"})).await;
        assert_eq!(reason, "INVALID_FIELD", "{rpc}");
    }
    let mut without_default = company.issuer("sso", "groups");
    without_default["issuer"]["rules"][0]["defaultInstanceId"] = "".into();
    node.fails("admin", "PutJwtIssuer", without_default, "INVALID_FIELD", "--default-instance")
        .await;
    let mut without_claim = company.issuer("sso", "");
    without_claim["replace"] = false.into();
    node.fails("admin", "PutJwtIssuer", without_claim, "REPLACE_REQUIRED", "groups claim").await;
}

#[tokio::test]
async fn policies_of_groups_in_one_instance_are_limited_together() {
    let company = Company::start().await;
    let resources = Vec::from_iter((0..32).map(|number| format!("secret/{number:0200}")));
    let statement = json!({"Effect": "Deny", "Action": "GetSecretValue", "Resource": resources});
    let document = json!({"Statement": vec![statement; 4]}).to_string();
    let target = |number: u32| {
        let group = format!("group:sso:{number}");
        json!({"caller": group, "name": "p", "instanceId": "main"})
    };
    let put = async |number| {
        let request = json!({"target": target(number), "document": document});
        company.node.call("admin", "PutPolicy", request).await
    };
    for number in 0..9 {
        assert!(put(number).await["reason"].is_null());
    }
    let refused = put(9).await;
    assert!(refused["message"].as_str().unwrap().contains("policies of groups"), "{refused}");
    company.node.ok("admin", "DeletePolicy", json!({"target": target(0)})).await;
    assert!(put(9).await["reason"].is_null());
}

#[tokio::test]
async fn records_show_the_selected_claims_as_plain_text() {
    let company = Company::start().await;
    let (node, mut issuer) = (&company.node, company.issuer("sso", "groups"));
    issuer["issuer"]["displayClaim"] = "name".into();
    issuer["issuer"]["auditClaims"] = json!(["run_id", "/team/name", "absent"]);
    node.ok("admin", "PutJwtIssuer", issuer).await;
    node.template("sso.ann", "main", "secret-reader", &[]).await;
    let long = "长".repeat(200);
    for (name, shown) in [("Ann", "Ann"), ("a\u{1b}[2J\n", "a\\u{1b}[2J\\n"), (&long, &long[..255])]
    {
        let jwt = company.with(json!({"name": name, "run_id": 7}));
        assert_eq!(node.ok(&jwt, "GetCallerIdentity", json!({})).await["displayName"], shown);
        assert_eq!(company.reads(&jwt).await, [true, false]);
        assert_eq!(company.recorded("display-name"), [shown]);
        assert_eq!(company.recorded("jwt-claim"), ["run_id=7", "/team/name=pay"]);
    }

    let jwt = json!({"issuer": "sso", "claims": [{"name": "sub", "patterns": ["ann"]}]});
    let name = json!({"clusterWide": true, "mount": "jwt", "name": "ci"});
    let role = json!({"name": name, "caller": "ci", "jwt": jwt});
    node.ok("admin", "PutLoginRole", json!({"role": role})).await;
    let jwt = company.with(json!({"run_id": 8}));
    node.ok("", "Login", json!({"role": "ci", "jwt": jwt["Bearer ".len()..]})).await;
    assert_eq!(company.recorded("jwt-claim"), ["run_id=8", "/team/name=pay"]);
}

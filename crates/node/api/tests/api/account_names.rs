//! A name belongs to its account: equal names in two tenants, and ARNs in key policies (ADR 111).

mod credentials;

use serde_json::{Value, json};
use twinkeep_core::access::Role;
use twinkeep_core::arn::Account;
use twinkeep_core::outcome::Outcome;
use twinkeep_core::policy::{PolicyChange, PolicyLocation, Target};
use twinkeep_pipeline::parse::aws_policy;
use twinkeep_pipeline::ports::ControlPlane as _;

use crate::aws::policy_with;
use crate::aws_policies::iam;
use crate::jwt::{Signer, with_keys};
use crate::node::{Json, MAIN, OTHER, on_instance};

/// The tenants `main` and `other`, each with a key and with an admin named `INSTANCE-admin`.
pub(crate) struct Tenants {
    pub(crate) node: Json,
    signer: Signer,
    issuer: Value,
    pub(crate) key: Value,
    other_key: Value,
}

impl Tenants {
    pub(crate) async fn start() -> Self {
        let (node, signer) = (Json::start().await, Signer::new("one"));
        let mut put = with_keys(json!([signer.jwk()]));
        put["issuer"]["rules"] = json!([{"caller": "k8s.{sub}"}]);
        let issuer = put["issuer"]["name"].clone();
        node.ok("admin", "PutJwtIssuer", put).await;
        let mut keys = Vec::new();
        for (admin, id) in [("main-admin", MAIN), ("other-admin", OTHER)] {
            node.bind(admin, &[Role::Admin, Role::KeyAdmin].map(|role| on_instance(role, id)));
            let created = node.ok(admin, "CreateKey", json!({"spec": "KEY_SPEC_AES_256"})).await;
            keys.push(created["key"]["keyId"].clone());
        }
        Self { node, signer, issuer, key: keys[0].clone(), other_key: keys[1].clone() }
    }

    /// Has a tenant's admin create the role `MOUNT/CALLER`, and returns a token of it.
    pub(crate) async fn role(&self, instance: &str, role: &str, aws_name: &str) -> String {
        let (mount, caller) = role.split_once('/').unwrap();
        let mut role = json!({
            "name": {"instanceId": instance, "mount": mount, "name": caller}, "caller": caller,
            "jwt": {"issuer": self.issuer, "claims": [{"name": "sub", "patterns": ["ann"]}]},
        });
        if !aws_name.is_empty() {
            role["awsName"] = aws_name.into();
        }
        self.node.ok(&format!("{instance}-admin"), "PutLoginRole", json!({"role": role})).await;
        let jwt = self.signer.bearer(json!({})).replace("Bearer ", "");
        let proof = json!({"instanceId": instance, "mount": mount, "role": caller, "jwt": jwt});
        format!("Bearer {}", self.node.ok("", "Login", proof).await["token"].as_str().unwrap())
    }

    async fn delete_role(&self, role: &str) {
        let (mount, name) = role.split_once('/').unwrap();
        let role = json!({"instanceId": "main", "mount": mount, "name": name});
        self.node.ok("main-admin", "DeleteLoginRole", json!({"role": role})).await;
    }

    /// Has a tenant's admin call GrantRoles or RevokeRoles for KEY_USER.
    async fn change(&self, rpc: &str, instance: &str, caller: &str) -> String {
        let grants = json!([{"role": "ROLE_KEY_USER", "instanceId": instance}]);
        let request = json!({"caller": caller, "grants": grants});
        self.node.reason(&format!("{instance}-admin"), rpc, request).await
    }

    async fn grant(&self, instance: &str, caller: &str) {
        assert_eq!(self.change("GrantRoles", instance, caller).await, "OK");
    }

    /// Sets the default policy with more statements on the key of `main`. Returns the warnings.
    pub(crate) async fn put(&self, statements: &[Value]) -> String {
        let request = json!({"target": {"keyId": self.key}, "document": document(statements)});
        self.node.ok("main-admin", "PutPolicy", request).await["warnings"].to_string()
    }

    /// Stores such a policy as cluster version 25 did: it tests callers' names instead of ARNs, and
    /// accepts a role in NotPrincipal.
    fn store_old(&self, statements: &[Value]) {
        let mut accepted = statements.to_vec();
        for statement in &mut accepted {
            if let Some(excepted) = statement.get("NotPrincipal") {
                *statement =
                    deny_if("ArnNotEquals", "aws:PrincipalArn", excepted["AWS"].as_str().unwrap());
            }
        }
        let (key, account) = (self.key.as_str().unwrap().parse().unwrap(), Account::of(MAIN));
        let arn = account.key_arn("us-east-1", key);
        let (policy, _) = aws_policy::parse(&document(&accepted), account, &arn).unwrap();
        let place = PolicyLocation { scope: MAIN, target: Target::Key(key) };
        let expected = place.revision(&*self.node.control.view()).unwrap();
        let policy = Some(policy.with_source(document(statements)));
        let change = PolicyChange { place, policy, expected, origin: None };
        let done = self.node.control.apply(Some("main-admin"), change.into());
        assert!(matches!(done.outcome, Outcome::Applied(_)), "{done:?}");
    }

    pub(crate) async fn warnings(&self) -> String {
        let filter = json!({"filter": {"keyId": self.key}});
        self.node.ok("main-admin", "ListPolicies", filter).await["warnings"].to_string()
    }

    /// Tells whether a caller or token can encrypt with the key of `main`.
    pub(crate) async fn encrypts(&self, sender: &str) -> bool {
        self.encrypts_with(sender, &self.key).await
    }

    async fn encrypts_with(&self, sender: &str, key: &Value) -> bool {
        let reason = self.node.reason(sender, "Encrypt", json!({"keyId": key})).await;
        assert!(reason == "OK" || reason == "PERMISSION_DENIED", "{reason}");
        reason == "OK"
    }
}

/// Returns the default policy with more statements.
fn document(statements: &[Value]) -> String {
    let parsed = |one| serde_json::from_str::<Value>(&policy_with(one)).unwrap();
    let mut document = parsed(&statements[0]);
    let rest = statements[1..].iter().map(|one| parsed(one)["Statement"][1].take());
    document["Statement"].as_array_mut().unwrap().extend(rest);
    document.to_string()
}

fn allow(resource: &str) -> Value {
    json!({"Principal": {"AWS": iam(resource)}})
}

fn deny_if(operator: &str, key: &str, value: &str) -> Value {
    json!({"Effect": "Deny", "Principal": "*", "Condition": {operator: {key: value}}})
}

fn deny_arn(operator: &str, resource: &str) -> Value {
    deny_if(operator, "aws:PrincipalArn", &iam(resource))
}

#[tokio::test]
async fn user_of_another_account_does_not_pass_as_a_role() {
    let site = Tenants::start().await;
    site.node.bind("deployer", &[on_instance(Role::KeyUser, OTHER)]);
    let role = site.role("main", "sts/deployer", "").await;
    let user = site.role("main", "jwt/deployer", "").await;
    assert_eq!(site.put(&[allow("role/Deployer")]).await, "[]");
    assert!(site.encrypts(&role).await);
    assert!(!site.encrypts("deployer").await && !site.encrypts(&user).await);

    site.put(&[allow("user/deployer")]).await;
    assert!(site.encrypts(&user).await);
    assert!(!site.encrypts("deployer").await && !site.encrypts(&role).await);
    assert!(site.encrypts_with("deployer", &site.other_key).await);
}

#[tokio::test]
async fn account_conditions_test_the_callers_own_account() {
    let (site, main) = (Tenants::start().await, Account::of(MAIN).to_string());
    site.node.bind("ours", &[on_instance(Role::Auditor, MAIN)]);
    site.node.bind("theirs", &[on_instance(Role::Auditor, OTHER)]);
    site.node.bind("both", &[MAIN, OTHER].map(|id| on_instance(Role::Auditor, id)));
    let role = site.role("main", "jwt/web", "").await;
    let arns = ["ours", "theirs", "both", "none", "web"].map(|name| iam(&format!("user/{name}")));
    let plain = json!({"Principal": {"AWS": arns}});
    let mut limited = plain.clone();
    limited["Condition"] = json!({"StringEquals": {"kms:CallerAccount": main}});
    let other = Account::of(OTHER).to_string();
    for (statements, expected) in [
        (vec![plain.clone()], "ours theirs both none"),
        (vec![limited], "ours"),
        (vec![plain.clone(), deny_if("StringNotEquals", "aws:PrincipalAccount", &main)], "ours"),
        (vec![plain, deny_if("StringLike", "kms:CallerAccount", &other)], "ours none"),
    ] {
        site.put(&statements).await;
        assert!(site.encrypts(&role).await, "{statements:?}");
        for name in ["ours", "theirs", "both", "none"] {
            assert_eq!(site.encrypts(name).await, expected.contains(name), "{name} {statements:?}");
        }
    }
}

#[tokio::test]
async fn two_tenants_use_one_name_in_either_order() {
    for [first_grants_first, second_grants_first] in
        [[true, true], [true, false], [false, true], [false, false]]
    {
        let (site, mut tokens) = (Tenants::start().await, Vec::new());
        for (instance, grants_first) in
            [("other", first_grants_first), ("main", second_grants_first)]
        {
            if grants_first {
                site.grant(instance, "orders").await;
            }
            tokens.push(site.role(instance, "sts/orders", "").await);
            site.grant(instance, "orders").await;
        }
        assert!(site.encrypts(&tokens[1]).await && !site.encrypts(&tokens[0]).await);
        assert!(site.encrypts_with(&tokens[0], &site.other_key).await);

        // A later cluster-wide credential gets neither tenant's access.
        site.node.ok("admin", "CreateToken", json!({"caller": "orders"})).await;
        assert!(!site.encrypts("orders").await);
        assert!(!site.encrypts_with("orders", &site.other_key).await);
        assert_eq!(site.change("RevokeRoles", "other", "orders").await, "OK");
        assert!(site.encrypts(&tokens[1]).await);
    }
}

#[tokio::test]
async fn no_command_hands_a_roles_access_to_its_namesake() {
    let site = Tenants::start().await;
    site.node.bind("web", &[on_instance(Role::KeyUser, OTHER)]);
    site.grant("main", "web").await;
    assert!(site.encrypts("web").await);
    site.role("main", "sts/web", "").await;
    assert!(!site.encrypts("web").await);

    site.delete_role("sts/web").await;
    site.node.template("web", "main", "encrypt-only", &[]).await;
    let defaults = json!({"caller": "web", "instanceIds": ["main"]});
    site.node.ok("admin", "SetDefaultInstances", defaults).await;
    assert_eq!(site.change("RevokeRoles", "main", "web").await, "OK");
    assert!(!site.encrypts("web").await);

    let target = json!({"caller": "web", "instanceId": "main", "name": "encrypt-only"});
    site.node.ok("admin", "DeletePolicy", json!({"target": target})).await;
    site.grant("main", "web").await;
    assert!(site.encrypts("web").await, "the name is free once its access has ended");
}

#[tokio::test]
async fn role_does_not_take_the_access_of_a_cluster_wide_credential() {
    let site = Tenants::start().await;
    site.node.bind("web", &[on_instance(Role::KeyUser, OTHER)]);
    site.node.ok("admin", "CreateToken", json!({"caller": "web"})).await;
    site.grant("main", "web").await;
    let put = |name: &str, caller: &str| {
        let name = json!({"instanceId": "main", "mount": "approle", "name": name});
        json!({"role": {"name": name, "caller": caller, "appRole": {}}, "replace": true})
    };
    site.node.ok("main-admin", "PutLoginRole", put("old", "other")).await;
    for name in ["new", "old"] {
        site.node.fails("main-admin", "PutLoginRole", put(name, "web"), "IN_USE", "revoke").await;
    }
    assert!(site.encrypts("web").await);

    assert_eq!(site.change("RevokeRoles", "main", "web").await, "OK");
    let role = site.role("main", "sts/web", "").await;
    site.grant("main", "web").await;
    assert!(site.encrypts(&role).await && !site.encrypts("web").await);
}

#[tokio::test]
async fn instance_admin_cannot_revoke_a_mistyped_caller() {
    let site = Tenants::start().await;
    site.grant("main", "billing").await;
    site.grant("other", "theirs").await;
    // A repeat waits for the first revocation, and another tenant's caller looks like a typo.
    for _ in 0..2 {
        for (caller, reason) in
            [("biling", "NOT_FOUND"), ("theirs", "NOT_FOUND"), ("billing", "OK")]
        {
            assert_eq!(site.change("RevokeRoles", "main", caller).await, reason, "{caller}");
        }
    }
}

#[tokio::test]
async fn user_with_a_path_must_be_a_login_role() {
    let site = Tenants::start().await;
    for statement in [allow("user/ops/Web"), deny_arn("ArnNotEquals", "user/ops/Web")] {
        let request = json!({"target": {"keyId": site.key}, "document": document(&[statement])});
        site.node.fails("main-admin", "PutPolicy", request, "INVALID_FIELD", "user/web").await;
    }
    let role = site.role("main", "jwt/web", "ops/Web").await;
    site.put(&[allow("user/ops/Web")]).await;
    assert!(site.encrypts(&role).await && !site.encrypts("web").await);
}

#[tokio::test]
async fn cluster_wide_caller_keeps_its_only_instance_and_its_guard() {
    let site = Tenants::start().await;
    let jwt = site.signer.bearer(json!({"sub": "web"}));
    site.grant("main", "k8s.web").await;
    site.role("main", "jwt/k8s.web", "").await;
    assert!(site.encrypts(&jwt).await);
    assert_eq!(site.change("GrantRoles", "other", "k8s.web").await, "PERMISSION_DENIED");

    let theirs = site.role("other", "jwt/k8s.web", "").await;
    site.grant("other", "k8s.web").await;
    assert!(site.encrypts_with(&theirs, &site.other_key).await);
    assert!(site.encrypts(&jwt).await && !site.encrypts_with(&jwt, &site.other_key).await);
}

#[tokio::test]
async fn deny_tests_the_path_and_the_kind() {
    let site = Tenants::start().await;
    let import = site.role("main", "sts/billing-import", "").await;
    let export = site.role("main", "sts/billing-export", "").await;
    let user = site.role("main", "jwt/billing-x", "").await;
    let allowed = ["role/batch/billing-import", "role/billing-export", "user/billing-x"];
    let mut statements = allowed.map(allow).to_vec();
    statements.extend([allow("user/billing-y"), deny_arn("ArnNotLike", "role/billing-*")]);
    site.put(&statements).await;
    assert!(site.encrypts(&export).await);
    for sender in [&import, &user, "billing-y"] {
        assert!(!site.encrypts(sender).await, "{sender}");
    }
}

#[tokio::test]
async fn aws_name_gives_a_role_its_path() {
    let site = Tenants::start().await;
    let role = site.role("main", "sts/billing", "/apps/Billing").await;
    let request =
        json!({"target": {"keyId": site.key}, "document": document(&[allow("role/billing")])});
    site.node.fails("main-admin", "PutPolicy", request, "INVALID_FIELD", "role/apps/Billing").await;
    assert!(!site.encrypts(&role).await);
    site.put(&[allow("role/apps/Billing")]).await;
    assert!(site.encrypts(&role).await);

    site.grant("main", "billing").await;
    let mut deny = deny_arn("ArnLike", "role/app*");
    deny["Condition"]["StringEquals"] = json!({"aws:ResourceTag/env": "prod"});
    site.put(&[deny]).await;
    let tag = json!({"keyId": site.key, "tags": [{"key": "env", "value": "prod"}]});
    site.node.ok("main-admin", "TagKey", tag).await;
    assert!(!site.encrypts(&role).await);
    let grants = json!([{"role": "ROLE_KEY_ADMIN", "instanceId": "main"}]);
    site.node.ok("main-admin", "GrantRoles", json!({"caller": "billing", "grants": grants})).await;
    let untag = json!({"keyId": site.key, "tagKeys": ["env"]});
    site.node.fails(&role, "UntagKey", untag, "PERMISSION_DENIED", "widen your own").await;

    for name in ["apps/Other", "a*/billing", "a b/billing", "a//billing"] {
        let role = json!({
            "name": {"instanceId": "main", "name": "b", "mount": "approle"},
            "caller": "billing", "appRole": {}, "awsName": name,
        });
        let request = json!({"role": role});
        site.node.fails("admin", "PutLoginRole", request, "INVALID_FIELD", "aws_name").await;
    }
}

#[tokio::test]
async fn recreated_role_needs_its_policy_set_again() {
    let site = Tenants::start().await;
    site.role("main", "sts/web", "").await;
    let by_condition = json!({
        "Principal": "*", "Condition": {"ArnEquals": {"aws:PrincipalArn": iam("role/web")}},
    });
    for (statement, survives) in [(by_condition, true), (allow("role/web"), false)] {
        site.put(&[statement]).await;
        site.delete_role("sts/web").await;
        let role = site.role("main", "sts/web", "").await;
        assert_eq!(site.encrypts(&role).await, survives);
        // The Terraform provider looks for these words.
        let is_reported = site.warnings().await.contains("was replaced after the policy was set");
        assert_eq!(is_reported, !survives);
    }
    let request = json!({"keyPolicyWarnings": true});
    let listed = site.node.ok("operator", "ListAccessChanges", request.clone()).await;
    assert_eq!(listed["keyPolicyWarnings"][0]["keyId"], site.key, "{listed}");

    site.put(&[allow("role/web")]).await;
    assert!(site.encrypts(&site.role("main", "sts/web", "").await).await);
    let listed = site.node.ok("operator", "ListAccessChanges", request).await;
    assert_eq!(listed["keyPolicyWarnings"], json!([]));
}

#[tokio::test]
async fn stored_exception_for_a_role_stays_and_its_first_warning_has_the_remedy() {
    let site = Tenants::start().await;
    site.node.control.store_as_version(25);
    let role = site.role("main", "sts/web", "").await;
    let deny = json!({"Effect": "Deny", "NotPrincipal": {"AWS": iam("role/web")}});
    site.store_old(&[allow("role/web"), deny]);
    site.node.control.migrate();
    assert!(site.encrypts(&role).await);
    site.delete_role("sts/web").await;
    site.role("main", "sts/web", "").await;
    let warnings: Vec<String> = serde_json::from_str(&site.warnings().await).unwrap();
    assert!(warnings.len() > 1 && warnings[0].contains("ArnNotEquals"), "{warnings:?}");
}

#[tokio::test]
async fn deleted_role_stays_bound_when_its_policy_is_set_again() {
    let site = Tenants::start().await;
    site.node.bind("deployer", &[on_instance(Role::KeyUser, OTHER)]);
    site.role("main", "sts/deployer", "").await;
    site.put(&[allow("role/deployer")]).await;
    site.delete_role("sts/deployer").await;
    for arn in ["role/deployer", "role/ops/Deployer"] {
        let warnings = site.put(&[allow(arn)]).await;
        assert!(warnings.contains("remove the principal, or recreate"), "{warnings}");
        assert!(!warnings.contains("was replaced"), "{warnings}");
        assert!(!site.encrypts("deployer").await);
    }
    let role = site.role("main", "sts/deployer", "").await;
    assert_eq!(site.put(&[allow("role/deployer")]).await, "[]");
    assert!(site.encrypts(&role).await && !site.encrypts("deployer").await);
}

#[tokio::test]
async fn policy_names_a_role_and_a_user_of_one_name() {
    let site = Tenants::start().await;
    site.node.bind("web", &[on_instance(Role::Auditor, MAIN)]);
    let role = site.role("main", "sts/web", "").await;
    assert_eq!(site.put(&[allow("role/web"), allow("user/web")]).await, "[]");
    assert!(site.encrypts(&role).await && site.encrypts("web").await);
    for (encrypting, other) in [("role/web", "user/web"), ("user/web", "role/web")] {
        let mut signs = allow(other);
        signs["Action"] = json!("kms:Sign");
        site.put(&[signs, allow(encrypting)]).await;
        assert_eq!(site.encrypts(&role).await, encrypting == "role/web");
        assert_eq!(site.encrypts("web").await, encrypting == "user/web");
    }
}

#[tokio::test]
async fn explanations_cover_the_tokens_of_login_roles() {
    let site = Tenants::start().await;
    site.role("main", "sts/web", "").await;
    site.put(&[allow("role/web")]).await;
    let question = json!({"caller": "web", "action": "Encrypt", "keyId": site.key});
    let answer = site.node.ok("main-admin", "ExplainAccess", question).await;
    assert!(answer["allowed"] == true && answer.to_string().contains("sts/web"), "{answer}");
    let all = site.node.ok("main-admin", "ListResourceAccess", json!({"keyId": site.key})).await;
    assert!(all["callers"].as_array().unwrap().iter().any(|one| one["caller"] == "web"), "{all}");
}

/// Every stored Allow and Deny, against every kind of credential, with and without a role that
/// allows the call.
#[tokio::test]
async fn migration_gives_nobody_access() {
    let arns = ["role/web", "role/ops/Web", "user/web", "role/app", "user/ops/App"];
    let mut policies: Vec<Vec<Value>> = Vec::new();
    for arn in arns {
        let mut in_account = allow(arn);
        in_account["Condition"] =
            json!({"StringEquals": {"kms:CallerAccount": Account::of(MAIN).to_string()}});
        policies.extend([
            vec![allow(arn)],
            vec![in_account],
            vec![json!({"Effect": "Deny", "Principal": {"AWS": iam(arn)}})],
            vec![json!({"Effect": "Deny", "NotPrincipal": {"AWS": iam(arn)}})],
            vec![deny_arn("ArnEquals", arn)],
            vec![deny_arn("ArnNotEquals", arn)],
        ]);
    }
    for pattern in ["role/W*", "user/w*", "role/a*"] {
        policies.extend(["ArnLike", "ArnNotLike"].map(|test| vec![deny_arn(test, pattern)]));
    }
    let mut site = Tenants::start().await;
    site.node.control.store_as_version(25);
    let mut senders = Vec::new();
    for (name, home) in [("web", OTHER), ("app", MAIN)] {
        site.node.bind(name, &[on_instance(Role::Auditor, home)]);
        senders.push((name, name.to_owned()));
    }
    for role in ["sts/web", "jwt/web", "jwt/app"] {
        senders.push((&role[4..], site.role("main", role, "").await));
    }
    let mut keys = Vec::new();
    for statements in &policies {
        let created = json!({"spec": "KEY_SPEC_AES_256"});
        site.key = site.node.ok("main-admin", "CreateKey", created).await["key"]["keyId"].take();
        site.store_old(statements);
        for name in ["web", "app"].iter().filter(|_| statements[0]["Effect"] == "Deny") {
            let grants = json!([{"role": "ROLE_KEY_USER", "keyId": site.key}]);
            site.node
                .ok("main-admin", "GrantRoles", json!({"caller": name, "grants": grants}))
                .await;
        }
        keys.push(site.key.clone());
    }
    let access = async |key| {
        let mut allowed = Vec::new();
        for (_, sender) in &senders {
            allowed.push(site.encrypts_with(sender, key).await);
        }
        allowed
    };
    let mut before = Vec::new();
    for key in &keys {
        before.push(access(key).await);
    }
    site.node.control.migrate();

    let mut losses = 0;
    for ((key, statements), before) in keys.iter().zip(&policies).zip(before) {
        let after = access(key).await;
        for name in ["web", "app"] {
            let own = (0..senders.len()).filter(|at| senders[*at].0 == name);
            assert!(own.clone().all(|at| before[at] || !after[at]), "{name}: {statements:?}");
            let loses = own.clone().any(|at| before[at] && !after[at]);
            losses += usize::from(loses);
        }
    }
    assert!(losses > 15, "{losses}");
}

#[tokio::test]
async fn migration_frees_the_names_of_existing_roles() {
    let site = Tenants::start().await;
    site.node.control.store_as_version(25);
    let ours = site.role("main", "sts/web", "").await;
    site.role("other", "sts/web", "").await;
    site.grant("main", "web").await;
    site.node.control.migrate();
    site.grant("other", "web").await;
    site.node.ok("admin", "CreateToken", json!({"caller": "web"})).await;
    assert!(site.encrypts(&ours).await && !site.encrypts("web").await);
}

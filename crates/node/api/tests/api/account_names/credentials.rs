//! The Vault API, `explain` and `who-can` see a credential as a real call does.

use twinkeep_core::access::{Grant, Scope};

use super::*;
use crate::vault::Vault;

impl Tenants {
    /// Gives the issuer's rule a default instance, and returns a JWT of `k8s.web`.
    async fn jwt_with_default(&self, instance: &str) -> String {
        let mut put = with_keys(json!([self.signer.jwk()]));
        put["issuer"]["rules"] = json!([{"caller": "k8s.{sub}", "defaultInstanceId": instance}]);
        self.node.ok("admin", "PutJwtIssuer", put).await;
        self.signer.bearer(json!({"sub": "web"}))
    }

    /// Returns whether a caller may encrypt with the key of `main`, and why.
    async fn explain(&self, caller: &str) -> (bool, String) {
        let question = json!({"caller": caller, "action": "Encrypt", "keyId": self.key});
        let answer = self.node.ok("admin", "ExplainAccess", question).await;
        (answer["allowed"] == true, answer["explanation"].as_str().unwrap().to_owned())
    }

    async fn who_can(&self) -> Value {
        self.node.ok("main-admin", "ListResourceAccess", json!({"keyId": self.key})).await
    }

    async fn app_role(&self, name: &str, caller: &str, aws_name: &str) {
        let role = json!({
            "name": {"instanceId": "main", "mount": "approle", "name": name},
            "caller": caller, "appRole": {}, "awsName": aws_name,
        });
        self.node.ok("main-admin", "PutLoginRole", json!({"role": role})).await;
    }
}

fn in_main(resource: &str) -> Value {
    let mut statement = allow(resource);
    statement["Condition"] =
        json!({"StringEquals": {"kms:CallerAccount": Account::of(MAIN).to_string()}});
    statement
}

#[tokio::test]
async fn vault_api_knows_the_tokens_role_and_its_rules_default() {
    let mut site = Tenants::start().await;
    let key = json!({"spec": "KEY_SPEC_EC_P256", "setup": {"alias": "alias/release"}});
    site.key = site.node.ok("main-admin", "CreateKey", key).await["key"]["keyId"].take();
    let jwt = site.jwt_with_default("main").await;
    let role = site.role("main", "sts/web", "").await;
    let mut statuses = Vec::new();
    for (bearer, mut statement) in [(role, allow("role/web")), (jwt, in_main("user/k8s.web"))] {
        statement["Action"] = "kms:Sign".into();
        site.put(&[statement]).await;
        let vault = Vault::new(&site.node, bearer.replace("Bearer ", ""));
        let path = "transit/sign/release";
        let (status, _) = vault.send("POST", path, json!({"input": "eA=="})).await;
        let (_, own) = vault.send("POST", "sys/capabilities-self", json!({"paths": [path]})).await;
        statuses.push((status, own["data"][path].clone()));
    }
    assert_eq!(statuses, vec![(200, json!(["update"])); 2]);
}

#[tokio::test]
async fn explanations_cover_the_default_instance_of_a_jwt_rule() {
    let site = Tenants::start().await;
    for (instance, is_pinned, expected) in
        [("main", false, true), ("other", false, false), ("main", true, false)]
    {
        let jwt = site.jwt_with_default(instance).await;
        site.put(&[in_main("user/k8s.web")]).await;
        if is_pinned {
            let defaults = json!({"caller": "k8s.web", "instanceIds": ["other"]});
            site.node.ok("admin", "SetDefaultInstances", defaults).await;
        }
        assert_eq!(site.encrypts(&jwt).await, expected);
        let (is_allowed, why) = site.explain("k8s.web").await;
        assert_eq!((is_allowed, why.contains("JWT")), (expected, expected), "{why}");
        assert_eq!(site.who_can().await.to_string().contains("k8s.web"), expected);
    }
}

#[tokio::test]
async fn explanation_gives_a_login_role_no_cluster_wide_access() {
    let site = Tenants::start().await;
    site.node.bind("web", &[Grant { role: Role::KeyUser, scope: Scope::Cluster }]);
    let role = site.role("main", "sts/web", "").await;
    assert!(site.encrypts("web").await && !site.encrypts(&role).await);
    let (is_allowed, why) = site.explain("web").await;
    assert!(is_allowed && why.ends_with("only for cluster-wide credentials"), "{why}");
}

#[tokio::test]
async fn roles_that_a_policy_treats_alike_are_evaluated_once() {
    let site = Tenants::start().await;
    for number in 0..20 {
        site.app_role(&format!("r{number}"), "web", &format!("/p{number}x/web")).await;
    }
    site.put(&[allow("user/p19x/web")]).await;
    let (is_allowed, why) = site.explain("web").await;
    assert!(is_allowed && why.contains("approle/r19") && !why.contains("r18"), "{why}");

    let unrelated = json!({"Effect": "Allow", "Action": "Sign", "Resource": "*"});
    let target = json!({"caller": "web", "name": "p", "instanceId": "main"});
    site.node.policy(target, json!(vec![unrelated; 100])).await;
    let distinct: Vec<_> =
        (0..17).map(|number| deny_arn("ArnLike", &format!("user/p{number}x*"))).collect();
    site.put(&[&distinct[..10], &[allow("user/p19x/web"), allow("user/zoe")]].concat()).await;
    let page = site.who_can().await;
    assert_eq!(page["nextPageToken"], "web", "each group counts toward the page: {page}");

    site.put(&distinct).await;
    let question = json!({"caller": "web", "action": "Encrypt", "keyId": site.key});
    let refusal = site.node.call("admin", "ExplainAccess", question).await;
    assert!(refusal.to_string().contains("login roles differently"), "{refusal}");
}

//! Two identity providers whose groups have equal names. `dev` signs in at `sso`, and `eve` at
//! `partner`.

use serde_json::{Value, json};

use super::access::{Access, DEV, EVE};
use super::client::Client;
use crate::groups::roles;
use crate::jwt::Signer;
use crate::node::Json;

/// `dev` is in this group, and `eve` grants to it.
pub(super) const DEVS: &str = "group:sso:devs";
/// Has all access to `main`. Only its namesake has a member.
const OWNERS: &str = "group:sso:owners";

/// How the JWT of `dev` shows its groups. Only the first gives it their access.
pub(super) fn claims() -> [Value; 4] {
    let many = Vec::from_iter((0..500).map(|number| number.to_string()).chain(["owners".into()]));
    [
        json!({"groups": ["devs"]}),
        json!({}),
        json!({"groups": ["owners"], "_claim_names": {"groups": "src1"}}),
        json!({"groups": many}),
    ]
}

/// Trusts both providers, and replaces the adversaries' tokens by JWTs. Their AccessKeys and client
/// keys stay, and show no groups.
pub(super) async fn sign_in(node: &Json, client: &mut Client, of_dev: Value) {
    let of_eve = json!({"groups": ["devs", "owners"]});
    for (name, caller, instance, mut claims) in
        [("sso", DEV, "main", of_dev), ("partner", EVE, "other", of_eve)]
    {
        let (signer, url) = (Signer::new("one"), format!("https://{name}.invalid"));
        let issuer = json!({
            "name": name,
            "issuer": url,
            "audiences": ["twinkeep"],
            "jwks": json!({"keys": [signer.jwk()]}).to_string(),
            "rules": [{
                "claims": [{"name": "sub", "pattern": "ann"}],
                "caller": caller,
                "defaultInstanceId": instance,
            }],
            "groupsClaim": "groups",
        });
        node.ok("admin", "PutJwtIssuer", json!({"issuer": issuer})).await;
        claims["iss"] = url.into();
        client.set_token(caller, &signer.bearer(claims)["Bearer ".len()..]);
    }
}

/// Gives the groups their access. These statements are those of the group of `dev`.
pub(super) async fn grant(node: &Json, statements: &[Value]) {
    for (group, statements) in
        [(OWNERS, &Access::unrestricted().statements[..]), (DEVS, statements)]
    {
        let target = json!({"caller": group, "name": "access", "instanceId": "main"});
        node.policy(target, json!(statements)).await;
    }
    node.ok("admin", "GrantRoles", roles(OWNERS, "KEY_USER", "main")).await;
}

/// Turns a request that gives `dev` access into one that gives it to its group.
pub(super) fn for_group(request: &mut Value) {
    for path in ["/caller", "/target/caller"] {
        if let Some(caller) = request.pointer_mut(path).filter(|caller| **caller == DEV) {
            *caller = DEVS.into();
        }
    }
}

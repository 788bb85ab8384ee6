//! Callers that may encrypt, and their credentials.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::json;
use twinkeep_tests::{Cluster, unix_ms};

use crate::servers::vault::SECRET_ID;

/// Creates a caller with a certificate and a role.
pub(super) fn with_role(cluster: &Cluster, caller: &str) -> anyhow::Result<()> {
    cluster.succeeds(&format!(
        "twinkeep --as admin access issue-certificate {caller} --out callers
         twinkeep --as admin access grant {caller} --role KEY_USER --cluster-wide"
    ))?;
    Ok(())
}

/// Creates a caller with a certificate and a policy. Every statement is about Encrypt, and only the
/// last one matches.
pub(super) fn with_policy(cluster: &Cluster, caller: &str, count: usize) -> anyhow::Result<()> {
    let other = |number| {
        json!({
            "Effect": if number % 2 == 0 { "Allow" } else { "Deny" },
            "Action": "kms:Encrypt",
            "Resource": "key/*",
            "Condition": {"StringEquals": {"kms:tag/team": format!("team-{number}")}},
        })
    };
    let statements: Vec<_> = (0..count - 1)
        .map(other)
        .chain([json!({"Effect": "Allow", "Action": "kms:Encrypt", "Resource": "*"})])
        .collect();
    std::fs::write(cluster.path("policy.json"), json!({"Statement": statements}).to_string())?;
    cluster.succeeds(&format!(
        "twinkeep --as admin access issue-certificate {caller} --out callers
         twinkeep --as admin access put-policy --caller {caller} --instance main --file policy.json"
    ))?;
    Ok(())
}

/// Trusts a new issuer, and returns a caller's JWT that is as long as one of Kubernetes.
pub(super) fn jwt(cluster: &Cluster, caller: &str) -> anyhow::Result<String> {
    sign(cluster, caller, "", json!({"padding": "x".repeat(550)}))
}

/// As [`jwt`], for a member of some groups with ids like Entra ID's. Each group may use keys.
pub(super) fn member(cluster: &Cluster, caller: &str, count: u32) -> anyhow::Result<String> {
    let id = |n: u32| format!("{:08x}-7d1e-4b5a-9c3f-0a6e2d8b41f7", n.wrapping_mul(0x9e37_79b9));
    let groups: Vec<_> = (0..count).map(id).collect();
    let options = "--groups-claim groups --default-instance main";
    let jwt =
        sign(cluster, caller, options, json!({"padding": "x".repeat(550), "groups": groups}))?;
    let grantees = groups.iter().map(|group| format!("group:{caller}:{group}"));
    for grantee in grantees.chain((count == 0).then(|| caller.to_owned())) {
        let grant = format!("access grant {grantee} --role KEY_USER --instance main");
        cluster.succeeds(&format!("twinkeep --as admin {grant}"))?;
    }
    Ok(jwt)
}

/// As [`jwt`], about `more_bytes` longer, for a caller that may use keys.
pub(super) fn padded(cluster: &Cluster, caller: &str, more_bytes: usize) -> anyhow::Result<String> {
    with_role(cluster, caller)?;
    sign(cluster, caller, "", json!({"padding": "x".repeat(550 + more_bytes * 3 / 4)}))
}

fn sign(
    cluster: &Cluster,
    caller: &str,
    options: &str,
    mut claims: serde_json::Value,
) -> anyhow::Result<String> {
    let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING)?;
    let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
    let [x, y] = [x, y].map(|coordinate| URL_SAFE_NO_PAD.encode(coordinate));
    let keys = json!({"keys": [{"kty": "EC", "crv": "P-256", "x": x, "y": y}]});
    std::fs::write(cluster.path("jwks.json"), keys.to_string())?;
    cluster.succeeds(&format!(
        "twinkeep --as admin access put-jwt-issuer {caller} --issuer {caller} --audience twinkeep \
         --jwks-file jwks.json --claim sub=load --caller {caller} {options}"
    ))?;
    (claims["iss"], claims["aud"]) = (caller.into(), "twinkeep".into());
    (claims["sub"], claims["exp"]) = ("load".into(), (unix_ms() / 1000 + 3600).into());
    let message = [json!({"alg": "ES256"}), claims]
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    let signature = URL_SAFE_NO_PAD.encode(pair.sign(&SystemRandom::new(), message.as_bytes())?);
    Ok(format!("{message}.{signature}"))
}

/// Creates an AppRole with a caller's name, signs in, and returns the short-lived token.
pub(super) async fn login_token(cluster: &Cluster, caller: &str) -> anyhow::Result<String> {
    cluster.succeeds(&format!(
        "echo {SECRET_ID} >secret-id; admin='twinkeep --as admin access'
         $admin login-role put approle/{caller} --role-id {caller} --caller {caller} --instance main
         $admin secret-id create approle/{caller} --instance main --from-file secret-id"
    ))?;
    cluster.until_caught_up().await?;
    let token = cluster.succeeds(&format!(
        "twinkeep login --role-id {caller} --secret-id-file secret-id -o {caller}.token >&2
         cat {caller}.token"
    ))?;
    Ok(token.trim().to_owned())
}

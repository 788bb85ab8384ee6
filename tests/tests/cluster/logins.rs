//! Logins on real nodes. `continuous_backup/logins.rs` has root rotations and restores.

use twinkeep_tests::Cluster;

use super::secret_values::example;

#[tokio::test(flavor = "multi_thread")]
async fn revocation_reaches_every_node_and_a_login_needs_no_leader() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    cluster.succeeds(example(include_str!("../../../docs/guides/logins.md"))?)?;
    let (a1, own) = (cluster.node("a1")?.client_address, "twinkeep --config own.toml");
    let login = format!("{own} login --role-id $(jq -r .role_id role.json) --secret-id-file");
    let admin = |command: &str| format!("twinkeep --as admin access {command}");
    let (put, create) = (
        admin("login-role put approle/billing --caller billing --output json >role.json"),
        admin("secret-id create approle/billing --output json -o secret-id >secret.json"),
    );
    cluster.succeeds(&format!(
        "{own} context set own --endpoint {a1} --root callers/endpoint-root.pem"
    ))?;

    cluster.succeeds(&admin("login-role describe auth/approle/role/billing"))?;
    cluster.fails(&format!("{login} secret-id -o ./secret-id"), 2, "another --out")?;
    cluster.fails(
        &format!(
            "{}; twinkeep --token-file stored logout",
            admin("create-token billing -o stored")
        ),
        2,
        "revoke-token",
    )?;

    for revocation in [
        format!("{own} logout"),
        admin("secret-id revoke approle/billing $(jq -r .accessor secret.json)"),
        admin("login-role delete approle/billing"),
    ] {
        cluster.succeeds(&create)?;
        cluster.until_caught_up().await?;
        cluster
            .succeeds(&format!("{login} secret-id; {own} access create-child-token -o child"))?;
        let calls: Vec<_> = cluster
            .data_nodes()
            .map(|node| {
                format!(
                    "twinkeep --endpoint {} --token-file child crypto encrypt --key $KEY --base64 \
                     <<<text",
                    node.client_address
                )
            })
            .collect();
        cluster.succeeds(&format!("{}; {revocation}", calls.join("; ")))?;
        for call in &calls {
            cluster.fails(call, 3, "revoked")?;
        }
    }

    cluster.succeeds(&format!("{put}; {create}"))?;
    cluster.until_caught_up().await?;
    cluster.kill([cluster.node("b1")?, cluster.node("w")?])?;
    cluster.succeeds(&format!(
        r"printf '\xef\xbb\xbf%s\r\n' $(<secret-id) | {login} -
          {login} secret-id; {own} whoami | grep billing"
    ))?;
    cluster.fails(&format!("{own} access renew-token --ttl 9h"), 1, "was not extended")?;
    Ok(())
}

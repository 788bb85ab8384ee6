//! Logins on real nodes. `continuous_backup/logins.rs` has root rotations and restores.

use twinkeep_tests::Cluster;

use super::secret_values::example;

#[tokio::test(flavor = "multi_thread")]
async fn revocation_reaches_every_node_and_a_login_needs_no_leader() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    cluster.succeeds(&example(include_str!("../../../docs/guides/logins.md"))?)?;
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

#[tokio::test(flavor = "multi_thread")]
async fn parallel_updates_all_hold_and_put_drops_nothing() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let role = |verb: &str| format!("twinkeep --as admin access login-role {verb} approle/ci");
    let (put, update) = (role("put") + " --caller ci", role("update"));
    cluster.succeeds(&put)?;
    let limits = ["--cidr 10.0.0.0/8", "--no-child-tokens", "--secret-id-uses 3", "--max-ttl 2h"];
    let updates = limits.map(|limit| format!("{update} {limit} & "));
    cluster.succeeds(&format!("{}wait", updates.concat()))?;
    cluster.fails(&update, 2, "give a setting")?;
    let refusal = cluster.fails(&put, 4, "login-role put … --replace")?.err;
    for setting in ["token_cidrs", "no_child_tokens", "secret_id_uses", "max_ttl_s"] {
        assert!(refusal.contains(setting), "{refusal}");
    }
    cluster.succeeds(&format!("{put} --replace; {put}"))?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn cli_warns_when_access_is_only_for_login_roles() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let (admin, tenant) = ("twinkeep --as admin", "twinkeep --token-file tenant");
    cluster.succeeds(&format!(
        "for name in stg prd; do {admin} instance create $name; done
         {admin} access grant tenant --role ADMIN --instance prd
         {admin} access create-token tenant -o tenant
         for name in one two foreign; do
             {admin} access grant $name --role KEY_USER --instance stg
         done"
    ))?;
    cluster.until_caught_up().await?;
    let warns = |who: &str, command: &str, expected: bool| {
        let script = format!(
            "{who} access {command} --instance prd 2>stderr
             test $(grep -c 'and grant it again' stderr) = {}",
            u8::from(expected)
        );
        cluster.succeeds(&script).map(drop)
    };
    for (who, name) in [(admin, "one"), (tenant, "two")] {
        let put = format!("login-role put approle/{name} --caller {name}");
        warns(tenant, &format!("grant {name} --role KEY_USER"), false)?;
        cluster.until_caught_up().await?;
        // The name has no credential that could lose this access; otherwise the role is refused.
        warns(who, &put, false)?;
        cluster.until_caught_up().await?;
        warns(who, &format!("grant {name} --role AUDITOR"), true)?;
    }
    warns(tenant, "login-role put approle/foreign --caller foreign", false)
}

//! Access is revoked while a zone is partitioned from the other nodes, but not from clients.

use std::time::Duration;

use anyhow::{Context, ensure};
use twinkeep_client::{Client, v1};
use twinkeep_tests::network::{Fault, among_clients};
use twinkeep_tests::{Cluster, create_fail_closed, eventually, until};

const REVOCATIONS: [&str; 4] = [
    "offboard by-name",
    "revoke-certificate callers/by-certificate.pem",
    "revoke-token $(twinkeep access list-tokens by-token --output json | jq -r .credentials[0].id)",
    "put-policy --caller by-deny --cluster-wide --file deny.json",
];

/// Counts the calls that succeed: Encrypt on the client's open stream, and a read of the secret.
async fn served(clients: &[Client], key_id: &str) -> usize {
    let mut served = 0;
    for client in
        clients.iter().map(|client| client.any_state().with_deadline(Duration::from_secs(1)))
    {
        served += usize::from(
            client
                .encrypt(v1::EncryptRequest { key_id: key_id.to_owned(), ..Default::default() })
                .await
                .is_ok(),
        );
        served += usize::from(
            client
                .get_secret_value(v1::GetSecretValueRequest {
                    name: "db".to_owned(),
                    ..Default::default()
                })
                .await
                .is_ok(),
        );
    }
    served
}

/// Waits until both calls succeed for every client.
async fn until_served(clients: &[Client], key_id: &str) -> anyhow::Result<()> {
    until(async || {
        let served = served(clients, key_id).await;
        ensure!(served == 2 * clients.len(), "only {served} calls succeed");
        Ok(())
    })
    .await
}

#[test]
fn revocation_is_called_effective_only_when_no_node_honors_the_old_access() -> anyhow::Result<()> {
    among_clients(async |network| {
        let Some(network) = network else { return Ok(()) };
        let cluster = Cluster::start_with(&[
            "--topology",
            "1+1+1",
            "--freshness-lease",
            "1s",
            "--namespaces",
            network.beginning(),
        ])
        .await?;
        let key_id = create_fail_closed(&cluster.client("app")?, cluster.new_key()?).await?;
        let key_with_grace = cluster.first_key()?;
        cluster.succeeds(&format!(
            r#"twinkeep secret create db --random --key {key_id}
               twinkeep key set-grace {key_with_grace} --grace 1h
               admin='twinkeep --as admin access'
               for caller in by-certificate by-token by-deny by-name; do
                   $admin issue-certificate $caller --out callers
                   for template in encrypt-only secret-reader; do
                       $admin put-policy --caller $caller --cluster-wide --template $template
                   done
               done
               $admin create-token by-token -o token
               echo '{{"Statement": [{{"Effect": "Deny", "Action": "*", "Resource": "*"}}]}}' \
                   >deny.json"#
        ))?;
        let mut clients = Vec::new();
        for node in cluster.data_nodes() {
            let address = node.client_address.to_string();
            let with_token = Client::builder()
                .endpoint(&address)
                .root_file(cluster.path("callers/endpoint-root.pem"))
                .token_file(cluster.path("token"))
                .build()?;
            clients.extend([
                cluster.client_at("by-certificate", node)?,
                cluster.client_at("by-deny", node)?,
                cluster.client_at("by-name", node)?,
            ]);
            clients.extend(with_token.at(&address));
        }
        until_served(&clients, &key_id).await?;

        let through = cluster.node("a1")?.client_address;
        let revoke = |command: &str, filter: &str| {
            cluster.succeeds(&format!(
                "twinkeep() {{ command twinkeep --as admin --endpoint {through} --timeout 30 \
                 \"$@\"; }}; twinkeep access {command} --output json >out.json || [ $? = 7 ]; \
                 jq -e '{filter}' out.json"
            ))
        };
        network.inject(Fault::Isolated("b"))?;
        for command in REVOCATIONS {
            // The key with a long grace period may still be used there, so these are pending.
            eventually(|| {
                revoke(command, r#".effective_everywhere == false and .pending_in[0].zone == "b""#)
            })?;
        }
        ensure!(
            served(&clients, &key_id).await == 0,
            "a fail-closed key was used behind the partition"
        );

        network.heal()?;
        for command in REVOCATIONS {
            eventually(|| revoke(command, ".effective_everywhere"))?;
        }
        ensure!(
            served(&clients, &key_id).await == 0,
            "revoked access was honored after the revocation was effective everywhere"
        );
        let app = [cluster.client_at("app", cluster.node("b1")?)?];
        until_served(&app, &key_id).await.context("zone b serves no calls")
    })
}

/// It replaced the policy by what the node that was cut off had of it.
#[test]
fn revoke_all_keeps_a_deny_that_the_nearest_node_lacks() -> anyhow::Result<()> {
    among_clients(async |network| {
        let Some(network) = network else { return Ok(()) };
        let cluster = Cluster::small_with(&["--namespaces", network.beginning()]).await?;
        let [a, b] = [cluster.node("a1")?, cluster.node("b1")?].map(|node| node.client_address);
        let at_a = format!("twinkeep --as admin --endpoint {a} --timeout 5s access");
        let put = format!("{at_a} put-policy --caller ann --instance main --file");
        cluster.succeeds(&format!(
            r#"allow='{{"Effect": "Allow", "Action": "kms:*", "Resource": "*"}}'
               deny='{{"Effect": "Deny", "Action": "kms:*", "Resource": "secret/payroll"}}'
               echo "{{\"Statement\": [$allow]}}" >allow.json
               echo "{{\"Statement\": [$allow, $deny]}}" >both.json
               twinkeep --config b.toml context set b --endpoint a={a} --endpoint b={b} --zone b \
                   --root callers/endpoint-root.pem --certificate callers/admin.pem \
                   --private-key callers/admin.key
               {put} allow.json"#
        ))?;
        cluster.until_caught_up().await?;
        network.inject(Fault::Isolated("b"))?;
        eventually(|| cluster.fails(&format!("{put} both.json"), 6, "not in force"))?;

        let revoke = "twinkeep --config b.toml --context b --timeout 10s access revoke ann --all";
        cluster.shell(revoke)?;
        let left = cluster.succeeds(&format!("{at_a} get-policy --caller ann --instance main"))?;
        ensure!(left.contains("payroll") && !left.contains("Allow"), "{left}");
        Ok(())
    })
}

//! Delivery to a shared directory, and search.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use twinkeep_client::v1;
use twinkeep_tests::{Cluster, eventually};

use super::{ADMIN, encrypt, search, second_instance};

const PAGES: &str = concat!(
    include_str!("../../../../docs/operations/audit.md"),
    include_str!("../../../../docs/reference/audit-delivery.md")
);

/// Runs the shell block that follows a heading of the manual.
fn documented(cluster: &Cluster, heading: &str) -> Result<String> {
    let block = PAGES
        .split(heading)
        .nth(1)
        .and_then(|section| section.split("```sh\n").nth(1)?.split("```").next());
    cluster.succeeds(&block.context("no such block")?.replace(".dev/", ""))
}

#[tokio::test(flavor = "multi_thread")]
async fn documented_search_finds_who_decrypted_and_auditors_see_their_own_instance() -> Result<()> {
    let cluster = Cluster::start().await?;
    let (main, (other, other_key)) = (cluster.first_instance()?, second_instance(&cluster).await?);
    cluster.fails(
        &format!("{ADMIN} instance audit enable main --bucket file://$PWD/elsewhere"),
        4,
        "`directories = [",
    )?;
    cluster.fails(
        "twinkeep instance audit enable main --bucket file://$PWD/buckets/x",
        3,
        "ENABLE_AUDIT_DELIVERY",
    )?;
    ensure!(!cluster.path("elsewhere").exists());
    ensure!(documented(&cluster, "## Try it")?.ends_with("intact\n"));
    // The one call may have been hedged.
    let counted = documented(&cluster, "## Query a bucket")?;
    ensure!(
        matches!(counted.split_whitespace().collect::<Vec<_>>()[..], ["1" | "2" | "3", "app"]),
        "{counted}"
    );

    cluster.succeeds(&format!(
        "{ADMIN} instance audit enable other --bucket file://$PWD/buckets/other
         {ADMIN} access issue-certificate eve --out callers-eve; {ADMIN} access grant eve --role \
         AUDITOR --instance other
         echo moved | twinkeep crypto encrypt --key $KEY -o one; twinkeep crypto re-encrypt --to \
         {other_key} one -o two"
    ))?;
    cluster.until_caught_up().await?;
    let eve = "--certificate callers-eve/eve.pem --private-key callers-eve/eve.key";
    let seen = search(&cluster, eve)?;
    ensure!(
        seen.iter().all(|record| record["instance"] == *other)
            && seen.iter().any(|record| record["operation"] == "ReEncrypt")
    );
    ensure!(search(&cluster, &format!("{eve} --key $KEY --operation decrypt"))?.is_empty());
    for refused in ["search --instance main", "tail"] {
        cluster.fails(&format!("twinkeep {eve} audit {refused}"), 3, "permission")?;
    }
    cluster.succeeds("twinkeep alias create alias/payroll --key $KEY")?;
    cluster.until_caught_up().await?;
    cluster.fails(
        &format!("twinkeep {eve} audit search --instance other --key alias/payroll"),
        3,
        "permission",
    )?;
    let own = cluster.succeeds(&format!(
        "twinkeep {eve} audit search --operation SearchAudit --outcome PERMISSION_DENIED --output \
         json"
    ))?;
    ensure!(!own.is_empty() && !own.contains(&cluster.first_key()?), "{own}");
    cluster.fails("twinkeep audit search --operation Decrpyt", 2, "such as Decrypt")?;
    cluster.fails(
        &format!(
            "{ADMIN} instance audit enable other --replace \
             --bucket file://$PWD/buckets/main/{main}/records"
        ),
        4,
        "choose another",
    )?;
    let listed = cluster.succeeds(&format!("twinkeep {eve} audit destinations"))?;
    ensure!(listed.contains(&other) && !listed.contains(&main), "{listed}");
    ensure!(
        !search(
            &cluster,
            "--instance main --operation re-encrypt --caller app --outcome ok --since 1h"
        )?
        .is_empty()
    );
    ensure!(search(&cluster, "--until 1h")?.is_empty());
    cluster.succeeds(&format!("{ADMIN} access grant eve --role AUDITOR --key $KEY"))?;
    cluster.until_caught_up().await?;
    ensure!(!search(&cluster, &format!("{eve} --key $KEY --operation decrypt"))?.is_empty());
    let forged = cluster.shell(
        "cp -r buckets/main/kst-* buckets/main/old; \
         twinkeep audit verify --bucket file://$PWD/buckets/main --public-key audit.pem",
    )?;
    ensure!(forged.code != 0 && forged.out.contains("is in no instance's folder"), "{forged:?}");
    let times = cluster.succeeds(
        "twinkeep audit search --output json | jq -r '[.event, .duplicates[]?.event] | min | \
         .[:16]'",
    )?;
    ensure!(times.lines().is_sorted() && times.lines().count() > 20);

    cluster.succeeds(&format!("{ADMIN} instance audit disable other"))?;
    // It is listed until every node has delivered its last manifest.
    eventually(|| {
        ensure!(!cluster.succeeds("twinkeep audit destinations")?.contains(&other));
        Ok(())
    })?;
    let disabling = search(
        &cluster,
        "--bucket file://$PWD/buckets/other --operation DisableAuditDelivery --outcome OK",
    )?;
    ensure!(disabling.iter().any(|record| record["principal"]["name"] == "admin"));
    ensure!(
        cluster
            .succeeds(
                "twinkeep audit verify --bucket file://$PWD/buckets/other --public-key audit.pem"
            )?
            .contains("disabled by admin")
    );

    let dead = cluster.node("b2")?;
    cluster.kill([dead])?;
    let partial = cluster.fails(
        "twinkeep audit search --key $KEY",
        5,
        &format!("at {} was not searched", dead.client_address),
    )?;
    ensure!(partial.out.contains("CALLER"), "{partial:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn full_backlog_stops_one_instance_and_a_node_delivers_before_it_leaves() -> Result<()> {
    let mut cluster = Cluster::small().await?;
    let id = cluster.add_node("a2", "a")?;
    let (key, (_, other_key)) = (cluster.first_key()?, second_instance(&cluster).await?);
    cluster.succeeds(&format!(
        "{ADMIN} instance audit enable main --bucket file://$PWD/buckets/main --max-backlog 1MiB
         twinkeep audit public-key >audit.pem; mv buckets/main away"
    ))?;
    // The console and Terraform send only this call.
    let bucket = format!("file://{}", cluster.path("buckets/other").display());
    let enable = v1::EnableAuditDeliveryRequest {
        instance_id: "other".to_owned(),
        bucket: bucket.clone(),
        ..Default::default()
    };
    cluster
        .client("admin")?
        .with_deadline(Duration::from_secs(60))
        .enable_audit_delivery(enable)
        .await?;
    eventually(|| {
        cluster.succeeds(&format!("twinkeep audit verify --bucket {bucket} --public-key audit.pem"))
    })?;
    let node = cluster.node("a2")?;
    let client =
        cluster.client("app")?.at(&node.client_address.to_string()).context("no address")?;
    let mut served = 0;
    let refusal = loop {
        match client.encrypt(encrypt(&key, 3000)).await {
            Ok(_) => served += 1,
            Err(error) => break error,
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
        ensure!(served < 5000, "the backlog has no bound");
    };
    ensure!(refusal.reason() == Some(v1::ErrorReason::AuditBacklogFull), "{refusal}");
    client.encrypt(encrypt(&other_key, 0)).await?;
    cluster.succeeds("twinkeep instance audit flush other; twinkeep key describe $KEY")?;
    eventually(|| {
        ensure!(cluster.shell("twinkeep doctor")?.out.contains("key use is refused"));
        let metrics = twinkeep_tests::prometheus::get(node.metrics_address, "/metrics")?;
        ensure!(
            metrics.lines().any(|line| line.starts_with("twinkeep_audit_backlog_max_ratio 1")),
            "{metrics}"
        );
        Ok(())
    })?;
    cluster.fails(&format!("twinkeep cluster remove {id} --yes"), 4, "--skip-audit-flush")?;

    cluster.succeeds("mv away buckets/main")?;
    eventually(|| cluster.succeeds("twinkeep instance audit flush main"))?;
    client.encrypt(encrypt(&key, 0)).await?;
    // Without the command line's flush, the node delivers by itself.
    cluster.succeeds(&format!("twinkeep cluster remove {id} --yes --skip-audit-flush"))?;
    eventually(|| {
        ensure!(cluster.pid(node).is_none());
        Ok(())
    })?;
    cluster.succeeds(
        "twinkeep audit flush; twinkeep audit verify --bucket file://$PWD/buckets/main \
         --public-key audit.pem",
    )?;
    let delivered =
        search(&cluster, "--bucket file://$PWD/buckets/main --operation Encrypt --outcome OK")?;
    ensure!(delivered.len() == served + 1, "{} of {}", delivered.len(), served + 1);
    Ok(())
}

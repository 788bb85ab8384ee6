//! What `rotate-root --compromised` tells people is complete, and its commands work as printed.

use anyhow::ensure;
use twinkeep_tests::ceremony::Ceremony;
use twinkeep_tests::{Cluster, eventually};

const FUNCTIONS: &str = r#"
    app() { twinkeep --config app2/app.toml "$@"; }
    exposure() { twinkeep --config recovery/alice.toml cluster root-key --exposure; }
    listed() { exposure >list; grep "^secret .* $1 " list; }"#;

/// Independent scripts that must succeed after the recovery.
const CHECKS: [&str; 8] = [
    r#"grep "recovery-bundle-$LOST.*off-site" restage.err"#,
    r#"grep "root key $LOST.*off-site" confirm.err; test -s kept/recovery-bundle-$LOST"#,
    r#"grep "^key-version.*$KEY.*alias/orders" recovery/exposed.txt"#,
    "grep '^  twinkeep --config' switch.out >save.sh; bash -e save.sh; test -s FILE",
    r#"echo '{"note": "x"}' | app secret patch patched; listed patched"#,
    "printf old | app secret put repeated; listed repeated; grep '^Remedy: .*secret stage' list",
    "printf old | app secret put moved
     printf new | app secret put moved --stage ACSCurrent --stage ExposureResolved
     app secret stage moved ACSCurrent --version-id v2; listed moved",
    "listed replaced
     printf new | app secret put replaced --stage ACSCurrent --stage ExposureResolved
     exposure >list; ! grep '^secret .* replaced ' list",
];

#[tokio::test(flavor = "multi_thread")]
async fn slow_restaged_recovery_names_every_remaining_step() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    cluster.succeeds(
        "for name in patched repeated moved replaced; do printf old | twinkeep secret create \
         $name; done
         twinkeep alias create alias/orders --key $KEY
         (umask 077; echo another passphrase entirely >new-passphrase)",
    )?;
    let ceremony = Ceremony::rotate_root(&cluster, "recovery")
        .with("--compromised --admin alice --passphrase-file new-passphrase --yes");
    ceremony.prepare()?;
    let lost = ceremony.label()?;
    cluster.kill(cluster.data_nodes())?;
    cluster.data_nodes().try_for_each(|node| cluster.restart_after(node, ""))?;
    eventually(|| cluster.data_nodes().try_for_each(|node| cluster.encrypt_at(node, "$KEY")))?;
    std::fs::write(cluster.path("restage.err"), ceremony.restage()?.err)?;
    cluster.succeeds(
        "mv recovery-operator-1 kept
         twinkeep operator confirm --key operator-1.age --name operator-1 --out kept \
         recovery/root.handout 2>confirm.err",
    )?;
    ceremony.confirm()?;
    std::fs::write(cluster.path("switch.out"), ceremony.switch()?.out)?;

    let run = |script: &str| cluster.succeeds(&format!("{FUNCTIONS}\nLOST={lost}\n{script}"));
    // Every node must serve the new admin, and the replicated clock must pass the switch.
    for node in cluster.data_nodes() {
        let at = format!("--endpoint {}", node.client_address);
        eventually(|| run(&format!("twinkeep --config recovery/alice.toml {at} access whoami")))?;
    }
    run(
        "sleep 1.1; twinkeep --config recovery/alice.toml access issue-certificate app --out app2",
    )?;
    let failed: Vec<_> = CHECKS.into_iter().filter_map(|check| run(check).err()).collect();
    ensure!(failed.is_empty(), "{failed:#?}");
    Ok(())
}

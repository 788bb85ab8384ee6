//! The command line as a new user meets it: the examples in `--help`, names and errors.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use twinkeep_tests::Cluster;

/// Callers, and the commands whose examples they run, in this order.
const STORY: [(&str, &str); 5] = [
    ("admin", "status, whoami, instance create, instance describe, instance upgrade"),
    (
        "app",
        "key create, key describe, key tag, key list, key rotate, key set-rotation, key disable, \
         key enable, alias create, alias delete, encrypt, rewrap, decrypt, crypto encrypt, crypto \
         decrypt, crypto sign, crypto verify, crypto data-key, crypto mac, crypto verify-mac, \
         secret create, secret put, secret patch, secret get, secret list, secret exec, secret \
         stage, secret delete, secret restore",
    ),
    (
        "admin",
        "access grant, access put-policy, access get-policy, access issue-certificate, access \
         create-token, access who-can, access explain, access revoke",
    ),
    ("app", "audit search, backup save, key schedule-deletion, key cancel-deletion"),
    ("admin", "instance release, instance cancel-release"),
];

/// The user's files, and the issuer, that the examples mention.
const FILES: &str = r#"
mkdir photos; echo cat >photos/cat.jpg; echo report >report.pdf; printf hunter2 >password.txt
echo '{"username": "shop"}' >login.json
echo '{"Version": "1",' \
    '"Statement": [{"Effect": "Allow", "Action": "kms:Encrypt", "Resource": "*"}]}' >policy.json
echo 'path "secret/data/web/*" { capabilities = ["read"] }' >web.hcl
printf '#!/bin/sh\necho "$DB_PASSWORD" >seen\n' >server; chmod +x server
printf '{"keys":[{"kty":"OKP","crv":"Ed25519","x":"%s"}]}' \
    $(head -c32 /dev/zero | base64 | tr -d =) >jwks.json
twinkeep --as admin access put-jwt-issuer sso --issuer idp --audience kms --jwks-file jwks.json \
    --claim hd=example.com --caller staff --groups-claim groups --default-instance main
"#;

/// One node, so that each command sees the previous one's change.
async fn start() -> anyhow::Result<Cluster> {
    Cluster::start_with(&["--topology", "1"]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn main_examples_of_the_help_run_as_printed() -> anyhow::Result<()> {
    let cluster = start().await?;
    cluster.succeeds(FILES)?;
    cluster.succeeds("twinkeep context set dev --instance payments")?;
    for (caller, commands) in STORY {
        let as_caller = format!(
            r#"twinkeep() {{
                   [ "$1" = --config ] || set -- --as {caller} "$@"
                   command twinkeep "$@"
               }}"#
        );
        for command in commands.split(", ") {
            let help = cluster.succeeds(&format!("twinkeep {command} --help"))?;
            let (_, examples) = help.split_once("\nExamples:\n").context(command)?;
            cluster.succeeds(&format!("{as_caller}\n{examples}"))?;
        }
    }
    ensure!(cluster.succeeds("cat restored.pdf seen")? == "report\nhunter2\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_name_of_a_key_selects_that_key() -> anyhow::Result<()> {
    let cluster = start().await?;
    let key = |line: &str| {
        let printed = cluster.succeeds(&format!("twinkeep key {line} --output json"))?;
        anyhow::Ok(serde_json::from_str::<Value>(&printed)?["key"].take())
    };
    let in_main = key("create --alias orders")?;
    cluster.succeeds("twinkeep --as admin instance create shop | grep us-east-1")?;
    cluster.fails("twinkeep key list", 2, "`twinkeep context set dev --instance INSTANCE`")?;
    cluster.succeeds("twinkeep context set dev --instance shop")?;
    let in_shop = key("create --alias orders")?;
    ensure!(key("describe orders")?["key_id"] == in_shop["key_id"]);
    ensure!(in_shop["when_stale"] == "as its instance says");

    let [id, instance, arn] =
        ["key_id", "instance_id", "aws_arn"].map(|name| in_main[name].as_str().unwrap_or_default());
    let (account, uuid) = arn.split_once(":key/").context("no ARN")?;
    cluster.succeeds(
        "twinkeep --as admin access put-policy --caller web --instance main --template \
         encrypt-only
         twinkeep --as admin access create-token web -o web.token",
    )?;
    for name in [
        "main/alias/orders",
        arn,
        &uuid.to_uppercase(),
        &format!("{account}:alias/orders"),
        &format!("acs:kms:local:{instance}:key/{id}"),
        &format!("acs:kms:local:{instance}:alias/orders"),
    ] {
        ensure!(key(&format!("describe {name}"))?["key_id"] == id, "{name}");
        cluster.succeeds(&format!(
            "echo x | twinkeep --token-file web.token encrypt --key {name} | twinkeep decrypt \
             --key {id}"
        ))?;
    }
    let foreign = format!("twinkeep key disable arn:aws:kms:us-east-1:111122223333:key/{uuid}");
    cluster.fails(&foreign, 4, "111122223333")?;
    for command in ["key describe $KEY", "access list", "access list-policies"] {
        let table = cluster.succeeds(&format!("twinkeep {command}"))?;
        ensure!(table.contains(&format!("{instance} (main)")), "{table}");
    }
    cluster.succeeds("twinkeep context set dev --no-instance")?;
    cluster.fails("twinkeep key describe orders", 2, "several instances").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn error_has_the_request_id_of_its_audit_record() -> anyhow::Result<()> {
    let cluster = start().await?;
    let prose = cluster.fails("twinkeep key describe typo", 4, "(request req-")?.err;
    ensure!(prose.ends_with("\nsee `twinkeep key list`\n"), "{prose}");

    cluster.succeeds("twinkeep key disable $KEY")?;
    let ran = cluster.fails("echo x | twinkeep crypto encrypt --key $KEY --output json", 4, "")?;
    let error = serde_json::from_str::<Value>(&ran.err)?["error"].take();
    ensure!(ran.out.is_empty() && error["reason"] == "KEY_DISABLED", "{ran:?}");
    let search = format!("twinkeep audit search --request-id {}", error["request_id"]);
    twinkeep_tests::eventually(|| cluster.succeeds(&format!("{search} | grep Encrypt"))).map(drop)
}

//! Access writes through the CLI keep what they do not name, and stay in the context's instance.

use anyhow::ensure;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use twinkeep_testkit::tier::sized;
use twinkeep_tests::Cluster;

const TOOLS: &str = r#"
access() { twinkeep --as admin access "$@"; }
trust() {
    access put-jwt-issuer github --issuer idp --audience kms --jwks-file jwks.json \
        --claim "repository_id=$1" --caller "$2" "${@:3}"
}
"#;

const SETUP: &str = r#"
twinkeep --as admin instance create staging
twinkeep context set dev --instance staging
printf '{"keys":[{"kty":"OKP","crv":"Ed25519","x":"%s"}]}' \
    $(head -c32 /dev/zero | base64 | tr -d =) >jwks.json
policy() { echo "{\"Statement\": [{\"Action\": \"kms:*\", $1}]}"; }
policy '"Effect": "Deny", "Principal": "intern"' >deny.json
policy '"Effect": "Allow", "Principal": "ann"' >allow.json
policy '"Effect": "Deny", "Resource": "secret/payroll"' >own-deny.json
policy '"Effect": "Allow", "Resource": "*"' >own-allow.json
for instance in main staging; do
    printf value | twinkeep secret create db --instance $instance
    access put-policy --secret-name db --instance $instance --file deny.json
    access put-policy --caller ann --instance $instance --file own-deny.json
    access grant ann --role AUDITOR --instance $instance
    access login-role put approle/web --caller web --instance $instance --cidr 10.0.0.0/8
done
access grant ann --role AUDITOR --cluster-wide
access put-policy --caller ann --cluster-wide --file own-deny.json
trust 101 shop-ci --claim ref=main
"#;

/// Prints every Deny and restriction, and all access outside the instance `staging`.
const PROTECTED: &str = r#"
access list-policies --output json | jq -c --arg staging "$(<staging)" '.policies[] |
    .target as $target | .document.Statement[] |
    select(.Effect == "Deny" or $target.instance_id != $staging) | [$target, .]'
access list --output json | jq -c --arg staging "$(<staging)" '.bindings[] |
    .caller as $caller | .grants[] | select(.instance_id != $staging) | [$caller, .]'
access login-role list --instance main --output json
access login-role list --cluster-wide --output json
access login-role describe approle/web --output json | jq -c '[.caller, .cidrs]'
access list-jwt-issuers --output json | jq -c '.issuers[0].rules[0]'
"#;

/// Writes without a scope and without `--replace`, each with whether it must succeed.
const WRITES: [(&str, bool); 14] = [
    ("access grant $who --role KEY_USER", true),
    ("access grant ann --role KEY_ADMIN; access revoke ann --role KEY_ADMIN", true),
    ("access put-policy --caller $who --template secret-reader", true),
    ("access put-policy --caller ann --name default --template decrypt-only", true),
    ("access put-policy --caller ann --file own-allow.json", false),
    ("access put-policy --secret-name db --template secret-reader --principal $who", true),
    ("access put-policy --secret-name db --file allow.json", false),
    ("access put-policy --secret-name db --file allow.json --dry-run", false),
    ("access login-role put approle/web --caller web", false),
    ("access login-role put approle/web --caller $who --cidr 10.0.0.0/8", false),
    ("access login-role update approle/web --description $who", true),
    ("trust 10$RANDOM $who-ci", true),
    ("trust 101 shop-ci", false),
    ("trust 101 $who-ci --claim ref=main", false),
];

#[tokio::test(flavor = "multi_thread")]
async fn group_gets_and_loses_roles_and_policies_like_a_caller() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--topology", "1"]).await?;
    let run = |script: &str| cluster.succeeds(&format!("{TOOLS}{script}"));
    let fails = |script: &str, code, words| cluster.fails(&format!("{TOOLS}{script}"), code, words);
    let group = "'group:github:/Eng/Pay ments'";
    run(SETUP)?;
    fails(&format!("access grant {group} --role AUDITOR"), 2, "--groups-claim")?;
    let trust = "trust 101 shop-ci --claim ref=main --default-instance staging";
    run(&format!("{trust} --groups-claim groups"))?;
    fails(trust, 4, "the groups claim groups")?;
    run(&format!("access grant {group} --role AUDITOR"))?;
    run(&format!("access put-policy --caller {group} --template secret-reader"))?;
    let explain = format!("access explain shop-ci GetSecretValue --secret-name db --group {group}");
    ensure!(run(&explain)?.contains("of group:github:/Eng/Pay ments allows"));
    ensure!(run("access who-can --secret-name db")?.contains("group:github:/Eng/Pay ments"));
    run(&format!("access revoke {group} --all"))?;
    ensure!(!run("access who-can --secret-name db")?.contains("group:"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn access_writes_remove_nothing_unasked_and_stay_in_their_instance() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--topology", "1"]).await?;
    let run = |script: &str| cluster.succeeds(&format!("{TOOLS}{script}"));
    let fails = |script: &str, code, words| cluster.fails(&format!("{TOOLS}{script}"), code, words);
    fails("access grant ann --role ADMIN", 2, "access grant … --cluster-wide")?;
    run(SETUP)?;
    run("access login-role describe approle/web --output json | jq -j .instance_id >staging")?;
    let before = run(PROTECTED)?;
    for seed in 0..sized(1, 5) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut writes = WRITES.to_vec();
        while !writes.is_empty() {
            let (write, succeeds) = writes.swap_remove(random.random_range(0..writes.len()));
            let who = ["ann", "bob", "intern"][random.random_range(0..3)];
            let script = format!("who={who}; RANDOM={seed}; {write}");
            match succeeds {
                true => drop(run(&script)?),
                false => drop(fails(&script, 4, "--replace")?),
            }
            assert_eq!(run(PROTECTED)?, before, "seed {seed}: {script}");
        }
    }
    ensure!(run("access list-jwt-issuers")?.matches("-ci if").count() > 1);

    // `revoke --all` ends all access, or fails and names the policy that is left.
    run("access put-policy --secret-name db --template secret-reader --principal ann
         access put-policy --caller ann --instance main --template secret-reader
         access create-token ann -o ann.token")?;
    let read = "twinkeep --token-file ann.token secret get db --instance";
    ensure!(run(&format!("{read} main"))? == "value");
    fails("access revoke ann --all", 4, "policy of secret db")?;
    run("access put-policy --secret-name db --file deny.json --replace; access revoke ann --all")?;
    for instance in ["main", "staging"] {
        fails(&format!("{read} {instance}"), 3, "PERMISSION_DENIED")?;
    }
    ensure!(run("access get-policy --caller ann")?.contains("secret/payroll"));
    fails("access revoke anne --role AUDITOR", 4, "check the name")?;

    run("twinkeep --as admin audit enable --bucket file://$PWD/buckets/one")?;
    fails("twinkeep --as admin audit enable --bucket file://$PWD/buckets/two", 4, "buckets/one")?;
    Ok(())
}

/// Each of these reported success without the effect that the user meant.
#[tokio::test(flavor = "multi_thread")]
async fn write_that_misses_its_scope_is_refused() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    cluster.succeeds(&format!(
        r#"{TOOLS}{SETUP}
        policy '"Effect": "Deny", "Resource": "key/'$KEY'"' >key.json
        access put-policy --caller eve --instance main --file key.json
        access put-policy --caller eve --cluster-wide --file key.json
        access login-role put sts/job --caller job --source-caller leaver
        access grant leaver --role AUDITOR
        access grant eve --role KEY_USER --instance main
        access grant eve --role KEY_USER --key $KEY"#
    ))?;
    let mut missed = Vec::new();
    for (script, code, words) in [
        ("put-policy --caller eve --file key.json", 2, "would deny nothing"),
        ("revoke leaver --all", 4, "sts/job in staging"),
        ("login-role update sts/job --source-caller other", 4, "--source-caller leaver"),
        ("grant eve --role OPERATOR", 2, "--cluster-wide"),
        ("explain eve Seal", 2, "--cluster-wide"),
        ("revoke ann --role AUDITOR", 4, "through AUDITOR in the whole cluster"),
        ("revoke eve --role KEY_USER --key $KEY", 4, "through KEY_USER"),
    ] {
        missed.extend(cluster.fails(&format!("{TOOLS}access {script}"), code, words).err());
    }
    ensure!(missed.is_empty(), "{missed:#?}");
    Ok(())
}

/// The Allows were removed only after the roles' revocation was in force.
#[tokio::test(flavor = "multi_thread")]
async fn revoke_all_stores_every_removal_before_it_waits() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let run = |script: &str| cluster.succeeds(&format!("{TOOLS}{script}"));
    run("for template in encrypt-only secret-reader; do
             access put-policy --caller ann --instance main --template $template
         done")?;
    cluster.kill([cluster.node("b1")?])?;
    twinkeep_tests::eventually(|| cluster.create_key())?;
    cluster.fails(&format!("{TOOLS}access revoke ann --all --timeout 3s"), 6, "not in force")?;
    let left = run("access list-policies --caller ann")?;
    ensure!(!left.contains("encrypt-only") && !left.contains("secret-reader"), "{left}");
    Ok(())
}

/// It succeeded, and later commands ran as another caller.
#[tokio::test(flavor = "multi_thread")]
async fn login_that_the_environment_would_override_is_refused() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--topology", "1"]).await?;
    cluster.succeeds(&format!(
        "{TOOLS}access login-role put approle/web --caller web --role-id web --cluster-wide
         access secret-id create approle/web --cluster-wide -o secret-id
         access create-token app -o other.token
         twinkeep --config own.toml context set own --root callers/endpoint-root.pem --endpoint {}",
        cluster.node("a1")?.client_address
    ))?;
    let login = "TWINKEEP_TOKEN_FILE=other.token twinkeep --config own.toml login --role-id web \
                 --secret-id-file secret-id";
    cluster.succeeds("twinkeep --config own.toml context use own")?;
    cluster.fails(login, 2, "would override")?;
    // The variable does not apply to a context that is named.
    cluster.succeeds(&format!("{login} --context own")).map(drop)
}

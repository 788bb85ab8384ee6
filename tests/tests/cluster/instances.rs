//! Instances from creation to release.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use twinkeep_client::v1::{self, ErrorReason, ReplicationMode};
use twinkeep_tests::clocks::{DAY_S, set_clocks, start_with_clocks};
use twinkeep_tests::{Cluster, eventually};

const ADMIN: &str = "twinkeep --as admin";
const PLACE: &str = "--vpc vpc-dev --vswitch vsw-a --vswitch vsw-b";
const HSM: &str = "--via a=hsm-a --via b=hsm-b --security-domain hsm/security-domain.pem";

fn field(cluster: &Cluster, instance: &str, path: &str) -> anyhow::Result<String> {
    let script = format!(
        "{ADMIN} instance describe {instance} --output json | jq -cr '.instances[0] | {path}'"
    );
    Ok(cluster.succeeds(&script)?.trim().to_owned())
}

fn until_field(
    cluster: &Cluster,
    instance: &str,
    path: &str,
    expected: &str,
) -> anyhow::Result<()> {
    eventually(|| {
        let found = field(cluster, instance, path)?;
        ensure!(found == expected, "{path} of {instance} is {found}, not {expected}");
        Ok(())
    })
}

fn free_addresses(cluster: &Cluster, vswitch: &str) -> anyhow::Result<u64> {
    let filter = format!(r#".vswitches[] | select(.name == "{vswitch}") | .free_addresses"#);
    Ok(cluster
        .succeeds(&format!("twinkeep network vswitch list --output json | jq '{filter}'"))?
        .trim()
        .parse()?)
}

/// Takes an instance from creation to a cancelled release. Leaves the ciphertext `NAME.old`, and
/// returns the id.
async fn walk(
    cluster: &Cluster,
    name: &str,
    (kind, enable): (&str, &str),
    addresses: u64,
) -> anyhow::Result<String> {
    // Each command is a new process, which may ask a node that is a moment behind.
    let admin = async |line: &str| {
        cluster.succeeds(&format!("{ADMIN} instance {line}"))?;
        cluster.until_caught_up().await
    };
    let decrypt = format!("twinkeep crypto decrypt {name}.old");
    let free = free_addresses(cluster, "vsw-a")?;
    admin(&format!("create {name} --type {kind} --no-enable --keys 1 --qps 500")).await?;
    ensure!(field(cluster, name, "[.state, .status]")? == r#"["NOT_ENABLED","UNINITIALIZED"]"#);
    cluster.fails(&format!("twinkeep key create --instance {name}"), 4, "INSTANCE_NOT_ENABLED")?;
    cluster.fails(
        &format!(
            "{ADMIN} instance enable {name} --vpc vpc-dev --vswitch vsw-a --vswitch vsw-a {enable}"
        ),
        2,
        "two zones",
    )?;

    admin(&format!("enable {name} {PLACE} {enable}")).await?;
    let reserved = field(cluster, name, "[.zones[].addresses]")?;
    admin(&format!("enable {name} {PLACE}")).await?;
    ensure!(
        field(cluster, name, "[.zones[].addresses]")? == reserved
            && free_addresses(cluster, "vsw-a")? == free - addresses
    );
    until_field(
        cluster,
        name,
        "[.state, .status, .vpc, .zones[].healthy_nodes]",
        r#"["ENABLED","CONNECTED","vpc-dev",2,2]"#,
    )?;
    let id = field(cluster, name, ".instance_id")?;
    ensure!(
        field(cluster, name, ".endpoint")? == format!("https://{id}.cryptoservice.kms.internal")
    );
    ensure!(
        field(cluster, name, ".ca_certificate")?
            == std::fs::read_to_string(cluster.path("callers/endpoint-root.pem"))?.trim()
    );

    let create = format!("twinkeep key create --instance {name} --output json | jq -r .key.key_id");
    let key = cluster.succeeds(&create)?;
    eventually(|| {
        cluster.succeeds(&format!("echo kept | twinkeep crypto encrypt -o {name}.old --key {key}"))
    })?;
    cluster.fails(&create, 2, "QUOTA_EXCEEDED")?;
    admin(&format!("upgrade {name} --keys 2 --qps unlimited")).await?;
    cluster.succeeds(&create)?;
    cluster.fails(&format!("{ADMIN} instance upgrade {name} --keys 1"), 4, "BELOW_USAGE")?;

    if kind == "HARDWARE" {
        admin(&format!("hsm disconnect {name} --yes")).await?;
        ensure!(field(cluster, name, ".state")? == "DISABLED");
        cluster.fails(&decrypt, 4, "INSTANCE_STATE")?;
        admin(&format!("hsm reconnect {name} --password-file hsm/password")).await?;
        ensure!(
            field(cluster, name, ".state")? == "ENABLED"
                && field(cluster, name, "[.zones[].addresses]")? == reserved
        );
    }

    cluster.fails(&format!("{ADMIN} instance renew {name} --months 1"), 4, "no end date")?;
    eventually(|| cluster.succeeds(&format!("{ADMIN} instance upgrade {name} --expires 2s")))?;
    eventually(|| cluster.fails(&decrypt, 4, "twinkeep instance renew"))?;
    cluster.fails(&create, 4, "INSTANCE_EXPIRED")?;
    ensure!(cluster.shell("twinkeep doctor --output json")?.out.contains("instance-expired"));
    admin(&format!("renew {name} --months 12")).await?;
    ensure!(cluster.succeeds(&decrypt)? == "kept\n");

    admin(&format!("protect {name}")).await?;
    cluster.fails(&format!("{ADMIN} instance release {name} --yes"), 4, "DELETION_PROTECTED")?;
    admin(&format!("unprotect {name}")).await?;
    admin(&format!("release {name} --after 7d --yes")).await?;
    cluster.fails(&decrypt, 4, "cancel-release")?;
    admin(&format!("cancel-release {name}")).await?;
    ensure!(cluster.succeeds(&decrypt)? == "kept\n" && field(cluster, name, ".usage.keys")? == "2");
    Ok(id)
}

#[tokio::test(flavor = "multi_thread")]
async fn software_and_hardware_instances_go_through_their_whole_lifecycle() -> anyhow::Result<()> {
    let Some(cluster) = start_with_clocks(&["--backend", "hsm"]).await? else { return Ok(()) };
    let secret_keys = || {
        let script = format!(
            "SOFTHSM2_CONF=hsm/b/softhsm2.conf PIN=$(cat hsm/password) pkcs11-tool --module {} \
             --token-label twinkeep --login --pin env:PIN -O",
            twinkeep_hsm_shim::SOFTHSM
        );
        anyhow::Ok(cluster.succeeds(&script)?.matches("Secret Key Object").count())
    };
    let free = free_addresses(&cluster, "vsw-a")?;
    cluster.succeeds("echo kept | twinkeep crypto encrypt --key $KEY -o neighbor.old")?;
    let soft = walk(&cluster, "soft", ("SOFTWARE", ""), 1).await?;
    let hard =
        walk(&cluster, "hard", ("HARDWARE", &format!("{HSM} --password-file hsm/password")), 4)
            .await?;
    let before = secret_keys()?;

    cluster.succeeds(&format!(
        "{ADMIN} instance upgrade hardware --expires 10d --auto-renew 12
         {ADMIN} instance release soft --after 7d --yes
         {ADMIN} instance release hard --after 7d --yes"
    ))?;
    let end = field(&cluster, "hardware", ".expires")?;
    set_clocks(&cluster, cluster.nodes(), 8 * DAY_S)?;
    until_field(&cluster, "hardware", &format!(".expires > \"{end}\""), "true")?;
    let hold = cluster.succeeds(
        "twinkeep cluster confirm-deletions --output json | jq -e '.hold | select(.keys | length \
         == 2) | .id'",
    )?;
    ensure!(
        field(&cluster, "soft", ".state")? == "PENDING_RELEASE",
        "a clock step released the instance"
    );
    cluster.succeeds(&format!("twinkeep cluster confirm-deletions --hold {hold}"))?;
    for (name, id) in [("soft", soft), ("hard", hard)] {
        until_field(&cluster, &id, "[.state, .usage.keys]", r#"["RELEASED",0]"#)?;
        cluster.until_caught_up().await?;
        cluster.fails(&format!("twinkeep crypto decrypt {name}.old"), 4, "KEY_DESTROYED")?;
        cluster.succeeds(&format!("{ADMIN} instance create {name}"))?;
    }
    ensure!(free_addresses(&cluster, "vsw-a")? == free && secret_keys()? == before - 2);
    ensure!(cluster.succeeds("twinkeep crypto decrypt neighbor.old")? == "kept\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_racing_enables_share_no_address_even_if_the_leader_is_killed() -> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    let admin = cluster.client("admin")?.with_deadline(Duration::from_secs(20));
    for (round, kill_after_ms) in [None, Some(0), Some(4), Some(12)].into_iter().enumerate() {
        // Zone a has room for both, so a half-done enable would show there.
        let (wide, last) = (format!("wide-{round}"), format!("last-{round}"));
        cluster.succeeds(&format!(
            "{ADMIN} network vswitch create {wide} --vpc vpc-dev --zone a --cidr 127.0.{}.0/29
             {ADMIN} network vswitch create {last} --vpc vpc-dev --zone b --cidr \
             127.0.20.{round}/32
             for name in one two; do {ADMIN} instance create $name-{round} --no-enable; done",
            10 + round
        ))?;
        cluster.until_caught_up().await?;
        let leader = cluster.until_mode(ReplicationMode::Sync).await?;
        let enable = |name: &str| {
            let (instance_id, vswitches) =
                (format!("{name}-{round}"), vec![wide.clone(), last.clone()]);
            admin.enable_instance(v1::EnableInstanceRequest {
                instance_id,
                vpc: "vpc-dev".to_owned(),
                vswitches,
                ..Default::default()
            })
        };
        let kill = async {
            let Some(ms) = kill_after_ms else { return Ok(()) };
            tokio::time::sleep(Duration::from_millis(ms)).await;
            cluster.kill([leader])
        };
        let (one, two, killed) = tokio::join!(enable("one"), enable("two"), kill);
        killed?;
        cluster.start_all()?;
        cluster.until_caught_up().await?;
        let (winner, loser, refusal) = match (one, two) {
            (Ok(_), Err(refusal)) => ("one", "two", refusal),
            (Err(refusal), Ok(_)) => ("two", "one", refusal),
            both => anyhow::bail!("{both:?}"),
        };
        ensure!(refusal.reason() == Some(ErrorReason::AddressesExhausted), "{refusal}");
        ensure!(
            refusal.to_string().contains(&format!("vSwitch {last} lacks 1 of the 1")),
            "{refusal}"
        );
        let shown = |name| {
            field(
                &cluster,
                &format!("{name}-{round}"),
                "[.state, ([.zones[].addresses[]] | length)]",
            )
        };
        ensure!(shown(winner)? == r#"["ENABLED",2]"# && shown(loser)? == r#"["NOT_ENABLED",0]"#);
        ensure!((free_addresses(&cluster, &wide)?, free_addresses(&cluster, &last)?) == (5, 0));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn instance_without_a_vpc_serves_and_can_be_managed_later() -> anyhow::Result<()> {
    let cluster = Cluster::small_with(&["--backend", "hsm"]).await?;
    cluster
        .succeeds("echo kept | twinkeep crypto encrypt --key $KEY -o old; twinkeep key create")?;
    // Local callers are then outside the VPC.
    cluster.succeeds(&format!("{ADMIN} network vpc remove-cidr vpc-dev --cidr 127.0.0.0/16"))?;
    cluster.until_caught_up().await?;
    let shown =
        field(&cluster, "hardware", "[.state, .vpc, .expires, .specification.keys, .usage.keys]")?;
    ensure!(
        shown == r#"["ENABLED",null,null,null,2]"#
            && cluster.succeeds("twinkeep crypto decrypt old")? == "kept\n",
        "{shown}"
    );

    let a1 = cluster.client_at("admin", cluster.node("a1")?)?;
    let agent = async || {
        anyhow::Ok(
            a1.describe_hsm(Default::default())
                .await?
                .endpoints
                .first()
                .context("no endpoint")?
                .agent_pid,
        )
    };
    let (free, before) = (free_addresses(&cluster, "vsw-a")?, agent().await?);
    cluster.fails(&format!("{ADMIN} instance upgrade hardware --keys 1"), 4, "uses 2")?;
    cluster.succeeds(&format!(
        "{ADMIN} instance upgrade hardware --keys 2; {ADMIN} instance enable hardware {PLACE}"
    ))?;
    cluster.fails("twinkeep key create", 2, "QUOTA_EXCEEDED")?;
    cluster.fails("twinkeep crypto decrypt old", 3, "NETWORK_DENIED")?;
    cluster.succeeds(&format!("{ADMIN} network vpc add-cidr vpc-dev --cidr 127.0.0.1/32"))?;
    ensure!(eventually(|| cluster.succeeds("twinkeep crypto decrypt old"))? == "kept\n");
    ensure!(free_addresses(&cluster, "vsw-a")? == free, "it holds its addresses twice");
    ensure!(agent().await? == before, "managing the instance made nodes log in again");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn enabled_instance_serves_after_a_restore_into_another_vpc() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    cluster.succeeds(&format!(
        "echo kept | twinkeep crypto encrypt --key $KEY -o old
         {ADMIN} instance enable main {PLACE}
         {ADMIN} network vpc remove-cidr vpc-dev --cidr 127.0.0.0/16
         twinkeep backup save saved"
    ))?;
    cluster.kill(cluster.nodes())?;
    // The new site has the callers' address in its vSwitch, and another name for everything.
    let site = format!("127.0.0.9:{}", cluster.node("a1")?.client_address.port());
    cluster.succeeds(
        r#"rm -r */data
           sed -i 's/vpc-dev/vpc-dr/; s/vsw-a/vsw-dr/; s/^zone = .*/zone = "dr"/
               s/127.0.1.0/127.0.0.0/; s/127.0.1.1:/127.0.0.9:/' a1/twinkeepd.toml
           twinkeep backup restore saved --bundle callers/recovery-bundle \
               --identity operator-1.age --identity operator-2.age --config a1/twinkeepd.toml"#,
    )?;
    cluster.restart_after(cluster.node("a1")?, "")?;
    let decrypt = format!("twinkeep --endpoint {site} crypto decrypt old");
    eventually(|| cluster.fails(&decrypt, 3, "NETWORK_DENIED"))?;
    eventually(|| {
        cluster.succeeds(&format!("{ADMIN} --endpoint {site} instance associate-vpc main vpc-dr"))
    })?;
    ensure!(cluster.succeeds(&decrypt)? == "kept\n");
    Ok(())
}

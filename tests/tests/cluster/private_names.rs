//! Private DNS, certificates by SNI, and VPC checks, with dig, dnsmasq and curl.

use anyhow::{Context as _, ensure};
use twinkeep_tests::{Cluster, eventually, in_private_network};

const ADMIN: &str = "twinkeep --as admin";
const PAGE: &str = include_str!("../../../docs/reference/instances.md");

/// Enables `main` and creates a second VPC. Returns the instance's name.
async fn prepare(cluster: &Cluster) -> anyhow::Result<String> {
    cluster.succeeds(&format!(
        "{ADMIN} instance enable main --vpc vpc-dev --vswitch vsw-a --vswitch vsw-b
         {ADMIN} network vpc create partner --cidr 127.9.0.0/16"
    ))?;
    cluster.until_caught_up().await?;
    Ok(format!("{}.cryptoservice.kms.internal", cluster.first_instance()?))
}

fn dig(cluster: &Cluster, node: &str, options: &str) -> anyhow::Result<String> {
    let server = cluster.node(node)?.dns_address.context("no DNS address")?;
    cluster.succeeds(&format!("dig @{} -p {} +tries=1 {options}", server.ip(), server.port()))
}

/// Waits until `dig +short` lists addresses of these zones, given by their third octet.
fn until_zones(expected: &str, dig: impl Fn() -> anyhow::Result<String>) -> anyhow::Result<()> {
    eventually(|| {
        let listed = dig()?;
        let zones: String =
            listed.lines().filter_map(|address| address.split('.').nth(2)).collect();
        ensure!(zones == expected, "{listed}");
        Ok(())
    })
}

/// Ends a dnsmasq that a script has started.
struct Dnsmasq<'a>(&'a Cluster);

impl Drop for Dnsmasq<'_> {
    fn drop(&mut self) {
        drop(self.0.shell("kill $(cat dnsmasq.pid)"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn name_resolves_to_serving_nodes_and_a_client_needs_nothing_else() -> anyhow::Result<()> {
    if !in_private_network(&["dig", "dnsmasq", "curl"])? {
        return Ok(());
    }
    let cluster = Cluster::start().await?;
    let name = prepare(&cluster).await?;
    until_zones("1122", || dig(&cluster, "a1", &format!("+short {name}")))?;
    until_zones("2211", || dig(&cluster, "a1", &format!("+short +tcp -b 127.0.2.77 {name}")))?;
    let response = dig(&cluster, "b1", &format!("{name} AAAA"))?;
    ensure!(
        response.contains("NOERROR")
            && response.contains("flags: qr aa")
            && response.contains("SOA"),
        "{response}"
    );
    ensure!(dig(&cluster, "a1", "example.com")?.contains("REFUSED"));
    ensure!(dig(&cluster, "a1", &format!("-b 127.9.0.1 {name}"))?.contains("NXDOMAIN"));

    // The documented lines, with this cluster's addresses.
    let lines =
        PAGE.split("For dnsmasq:\n\n```text\n").nth(1).and_then(|rest| rest.split("```").next());
    let lines = lines.context("the page has no dnsmasq configuration")?;
    std::fs::write(
        cluster.path("dnsmasq.conf"),
        lines.replace("10.66.1.11", "127.0.1.1").replace("10.66.2.11", "127.0.2.1"),
    )?;
    let _dnsmasq = Dnsmasq(&cluster);
    cluster.succeeds(
        "dnsmasq --no-daemon --conf-file=dnsmasq.conf --no-resolv --no-hosts \
         --listen-address=127.0.0.1 --bind-interfaces >dnsmasq.log 2>&1 &
         echo $! >dnsmasq.pid
         echo 'nameserver 127.0.0.1' >resolv.conf
         mount --bind resolv.conf /etc/resolv.conf",
    )?;
    let forwarded =
        || cluster.succeeds(&format!("dig @127.0.0.1 +tries=1 +time=1 +short {name} | sort"));
    until_zones("1122", forwarded)?;

    let identity = "--root callers/endpoint-root.pem --certificate callers/app.pem --private-key \
                    callers/app.key";
    let round_trip = format!(
        "unset TWINKEEP_HOME; export HOME=$PWD/elsewhere
         echo kept | twinkeep {identity} --endpoint {name}:7100 crypto encrypt --key $KEY |
             twinkeep {identity} --endpoint {name}:7100 crypto decrypt
         curl -sS --fail --noproxy '*' --cacert callers/endpoint-root.pem \
             --cert callers/app.pem --key callers/app.key \
             --json '{{\"keyId\": \"'$KEY'\", \"plaintext\": \"aGk=\"}}' \
             https://{name}:7103/v1/Encrypt | jq -r .keyId"
    );
    let expected = format!("kept\n{}\n", cluster.first_key()?);
    ensure!(cluster.succeeds(&round_trip)? == expected);

    cluster.kill(cluster.zone("a"))?;
    until_zones("22", || dig(&cluster, "b1", &format!("+short {name}")))?;
    until_zones("22", forwarded)?;
    ensure!(cluster.succeeds(&round_trip)? == expected);
    cluster.start_all()?;
    until_zones("2211", || dig(&cluster, "b1", &format!("+short {name}")))?;

    cluster.succeeds("twinkeep seal 127.0.1.2:7100")?;
    until_zones("221", || dig(&cluster, "b1", &format!("+short {name}")))
}

#[tokio::test(flavor = "multi_thread")]
async fn name_reaches_one_instance_and_only_from_its_vpcs() -> anyhow::Result<()> {
    if !in_private_network(&["dig", "curl"])? {
        return Ok(());
    }
    let cluster = Cluster::small().await?;
    let other = cluster.succeeds(&format!(
        "{ADMIN} instance create other >/dev/null; twinkeep key create --instance other --output \
         json | jq -j .key.key_id"
    ))?;
    let name = prepare(&cluster).await?;
    let call = |host: &str, source: &str, rpc: &str, body: &str| {
        let printed = cluster.succeeds(&format!(
            "curl -sS --noproxy '*' --cacert callers/endpoint-root.pem \
                 --cert callers/app.pem --key callers/app.key \
                 --interface {source} --connect-to ::127.0.1.1: --json '{body}' \
                 https://{host}:7103/v1/{rpc} | jq -j '.reason // \"OK\"'"
        ))?;
        anyhow::Ok(printed)
    };
    let encrypt = |host: &str, source: &str, key: &str| {
        call(host, source, "Encrypt", &format!(r#"{{"keyId": "{key}", "plaintext": "aGk="}}"#))
    };
    let (key, inside, outside) = (cluster.first_key()?, "127.0.0.1", "127.9.0.1");
    ensure!(encrypt(&name, inside, &key)? == "OK" && encrypt("127.0.1.1", inside, &other)? == "OK");
    ensure!(
        encrypt(&name, inside, &other)? == "PERMISSION_DENIED"
            && call(&name, inside, "GetStatus", "{}")? == "PERMISSION_DENIED"
    );
    ensure!(call(&name, inside, "ListKeys", "{}")? == "OK", "the name selects the instance");
    let described = cluster.succeeds("twinkeep instance describe main")?;
    ensure!(described.contains(&format!("endpoint     https://{name}:7103\n")), "{described}");
    let unknown = format!("kst-{}.cryptoservice.kms.internal", "1".repeat(32));
    ensure!(
        encrypt(&unknown, inside, &key).is_err(),
        "a certificate was issued for an instance that does not exist"
    );

    for host in [&name, "127.0.1.1"] {
        ensure!(encrypt(host, outside, &key)? == "NETWORK_DENIED");
    }
    ensure!(
        call(&name, outside, "DescribeInstance", r#"{"instanceId": "main"}"#)? == "OK",
        "administration is reachable from anywhere"
    );
    let record = eventually(|| {
        cluster.succeeds(
            "twinkeep audit tail --node 127.0.1.1:7100 --output json | grep Encrypt | grep \
             127.9.0.1",
        )
    })?;
    ensure!(
        record.contains("\"deny\"")
            && record.contains("PERMISSION_DENIED")
            && record.contains(&key),
        "{record}"
    );

    cluster.succeeds(&format!("{ADMIN} instance associate-vpc main partner"))?;
    cluster.until_caught_up().await?;
    ensure!(
        encrypt(&name, outside, &key)? == "OK"
            && dig(&cluster, "a1", &format!("-b {outside} {name}"))?.contains("NOERROR")
    );
    cluster.fails(&format!("{ADMIN} network vpc delete partner"), 4, "in use by instance main")?;
    for (revoke, restore) in [
        (
            "network vpc remove-cidr partner --cidr 127.9.0.0/16",
            "network vpc add-cidr partner --cidr 127.9.0.0/16",
        ),
        ("instance dissociate-vpc main partner", "network vpc delete partner"),
    ] {
        ensure!(
            cluster.succeeds(&format!("{ADMIN} {revoke}"))?.contains("effective    everywhere")
        );
        ensure!(encrypt(&name, outside, &key)? == "NETWORK_DENIED", "after {revoke}");
        cluster.succeeds(&format!("{ADMIN} {restore}"))?;
    }
    Ok(())
}

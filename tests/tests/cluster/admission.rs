//! Admitting a node takes the cluster's threshold of operator approvals.

use std::time::Duration;

use anyhow::ensure;
use twinkeep_tests::{Cluster, program, refused_start};

/// The whole admission of a new node, as in docs/reference/manual-setup.md.
#[tokio::test(flavor = "multi_thread")]
async fn node_is_admitted_by_two_operators_and_not_by_one() -> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    signing_request(&cluster)?;
    let order =
        ["--as", "admin", "cluster", "order", "--csr", "b3.csr", "--zone", "b", "-o", "b3.order"];
    cluster.twinkeep(&order)?;
    let shown = std::fs::read_to_string(cluster.path("b3.order"))?;
    for field in ["cluster = \"clu-", "spki-sha256 = ", "role = \"data\"", "zone = \"b\""] {
        ensure!(shown.contains(field), "the order does not show `{field}`:\n{shown}");
    }
    for name in ["operator-1", "operator-2"] {
        let key = format!("{name}.age");
        let approval = cluster
            .twinkeep(&["operator", "approve", "--key", &key, "--name", name, "b3.order"])?;
        ensure!(approval.lines().count() == 1, "an approval is one line: {approval}");
        std::fs::write(cluster.path(&format!("{name}.approval")), approval)?;
    }
    let admit = |approvals: &[&str]| {
        let mut arguments = vec!["--as", "admin", "cluster", "admit", "b3.order", "-o", "b3.pass"];
        arguments.extend(approvals.iter().flat_map(|approval| ["--approval", approval]));
        cluster.try_twinkeep(&arguments)
    };
    let (one, two) = ("operator-1.approval", "operator-2.approval");

    expect_refusal(&admit(&[one])?, 4, "1 of 2 required approvals")?;
    expect_refusal(&admit(&[one, one])?, 2, "operator operator-1 approved twice")?;
    let forged = std::fs::read_to_string(cluster.path(one))?.replace("operator-1", "operator-2");
    expect_refusal(&admit(&[one, forged.trim()])?, 2, "operator operator-2 is invalid")?;
    std::fs::write(cluster.path("b3.order"), shown.replace("\"b\"", "\"a\""))?;
    expect_refusal(&admit(&[one, two])?, 2, "operator operator-1 is invalid")?;
    std::fs::write(cluster.path("b3.order"), &shown)?;
    ensure!(!cluster.path("b3.pass").exists(), "a refused admission left a pass");

    let admitted = admit(&[one, two])?;
    ensure!(admitted.status.success(), "{}", String::from_utf8_lossy(&admitted.stderr));
    let pass = std::fs::read_to_string(cluster.path("b3.pass"))?;
    ensure!(pass.contains("node-root"), "this is not a pass:\n{pass}");
    Ok(())
}

/// A node joins only once, so no later start could learn the profile.
#[tokio::test(flavor = "multi_thread")]
async fn node_that_fails_right_after_its_join_keeps_the_timing_profile() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--timing-profile", "wide-area"]).await?;
    cluster.succeeds(
        "mkdir b3; sed 's,/b2/,/b3/,; s/127.0.2.2:/127.0.2.3:/; /^.metrics/,+1d' \
         b2/twinkeepd.toml >b3/twinkeepd.toml
         twinkeepd identity --config b3/twinkeepd.toml >b3.csr
         twinkeep --as admin cluster order --csr b3.csr --zone b -o b3.order
         for n in 1 2; do twinkeep operator approve --key operator-$n.age --name operator-$n \
         b3.order >$n.approval; done
         twinkeep --as admin cluster admit b3.order --approval 1.approval --approval 2.approval -o \
         b3/pass.toml
         touch b3/data/snapshots",
    )?;
    let printed = refused_start(&cluster.path("b3/twinkeepd.toml"), Duration::from_secs(60))?;
    ensure!(printed.contains("the snapshots cannot be opened"), "{printed}");
    cluster.succeeds(
        "test -e b3/data/identity.toml && grep -qx wide-area b3/data/first-timing-profile",
    )?;
    Ok(())
}

/// Configures a node in the zone of b2, and writes its signing request, `b3.csr`.
fn signing_request(cluster: &Cluster) -> anyhow::Result<()> {
    let config = std::fs::read_to_string(cluster.path("b2").join("twinkeepd.toml"))?;
    let data = cluster.data(cluster.node("b2")?);
    let fresh = cluster.path("b3-data");
    let config = config.replace(&data.display().to_string(), &fresh.display().to_string());
    std::fs::write(cluster.path("b3.toml"), config)?;
    let identity = std::process::Command::new(program("twinkeepd")?)
        .args(["identity", "--config"])
        .arg(cluster.path("b3.toml"))
        .output()?;
    ensure!(identity.status.success(), "{}", String::from_utf8_lossy(&identity.stderr));
    std::fs::write(cluster.path("b3.csr"), identity.stdout)?;
    Ok(())
}

fn expect_refusal(output: &std::process::Output, code: i32, part: &str) -> anyhow::Result<()> {
    let stderr = String::from_utf8_lossy(&output.stderr);
    // The problem, and an optional hint.
    let first = stderr.lines().next().unwrap_or_default();
    ensure!(
        output.status.code() == Some(code) && stderr.lines().count() <= 2 && first.contains(part),
        "expected {code} and one line with `{part}` and a hint at most, got {:?}:\n{stderr}",
        output.status.code()
    );
    Ok(())
}

//! CA rotations: a node that misses one, and a cluster whose first CAs have expired.

use anyhow::{Context as _, ensure};
use twinkeep_pki::Credential;
use twinkeep_tests::clocks::{DAY_S, restart_with_clocks, set_clocks};
use twinkeep_tests::{Cluster, Node, eventually, faketime};

/// The phases of a cluster's first CA rotation. Each updates the files in `callers/`.
pub(crate) struct CaRotation<'a> {
    cluster: &'a Cluster,
    /// Shell lines that set the command line's clock.
    clock: String,
}

impl<'a> CaRotation<'a> {
    pub(crate) fn new(cluster: &'a Cluster) -> Self {
        Self { cluster, clock: String::new() }
    }

    pub(crate) fn start(&self) -> anyhow::Result<()> {
        self.publish("start")
    }

    /// Switches, and waits until every running node has certificates of the new CAs.
    pub(crate) fn switch(&self) -> anyhow::Result<()> {
        self.run("twinkeep --as admin cluster rotate-ca switch")?;
        let mut running =
            self.cluster.nodes().iter().filter(|node| self.cluster.pid(node).is_some());
        running.try_for_each(|node| until_reissued(self.cluster, node))
    }

    pub(crate) fn renew(&self, callers: &[&str]) -> anyhow::Result<()> {
        callers.iter().try_for_each(|caller| {
            self.run(&format!("twinkeep --as {caller} access renew-certificate"))
        })
    }

    pub(crate) fn retire(&self, options: &str) -> anyhow::Result<()> {
        self.publish(&format!("retire {options}"))
    }

    fn publish(&self, step: &str) -> anyhow::Result<()> {
        self.run(&format!(
            "twinkeep --as admin cluster rotate-ca {step} --out callers/endpoint-root.pem"
        ))
    }

    fn run(&self, script: &str) -> anyhow::Result<()> {
        self.cluster.succeeds(&format!("{}\n{script}", self.clock)).map(drop)
    }
}

fn until_reissued(cluster: &Cluster, node: &Node) -> anyhow::Result<()> {
    let names: &[&str] = if node.witness { &["node"] } else { &["node", "endpoint"] };
    let reissued = eventually(|| {
        for name in names {
            let file = |ending| cluster.data(node).join(format!("{name}.{ending}"));
            let facts = Credential::from_files_at_any_time(file("pem"), file("key"))?.facts();
            ensure!(facts.generation == 1, "the {name} certificate is {facts:?}");
        }
        Ok(())
    });
    reissued.with_context(|| format!("{}:\n{}", node.name, cluster.messages(node)))
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_step_that_was_retried_reports_its_change() -> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    cluster.kill(cluster.zone("b"))?;
    eventually(|| cluster.create_key())?;
    let rotate = "twinkeep --as admin cluster rotate-ca";
    // While the witness is paused, the client sends the step to both nodes. Either may respond
    // first.
    let pause = "kill -STOP $(<w/pid); (sleep 1; kill -CONT $(<w/pid)) &";
    for step in ["start --out both.pem", "cancel --force"].repeat(6) {
        let first = cluster.succeeds(&format!("{pause} {rotate} {step}"))?;
        ensure!(!first.contains("(unchanged)"), "{step}: {first}");
        let second = cluster.succeeds(&format!("{rotate} {step}"))?;
        ensure!(second.contains("(unchanged)"), "{step}: {second}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_status_asks_for_renewals_only_while_a_caller_needs_one() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let rotation = CaRotation::new(&cluster);
    let status = || cluster.succeeds("twinkeep --as admin cluster rotate-ca status");
    rotation.start()?;
    rotation.switch()?;
    ensure!(status()?.contains("renew every caller"));
    rotation.renew(&["admin", "app"])?;
    let printed = eventually(|| {
        Some(status()?).filter(|text| !text.contains("CALLER")).context("callers are listed")
    })?;
    ensure!(!printed.contains("renew") && printed.contains("rotate-ca retire"), "{printed}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_node_that_missed_a_ca_rotation_rejoins() -> anyhow::Result<()> {
    let cluster = Cluster::start().await?;
    let absent = [cluster.node("b2")?, cluster.node("w")?];
    cluster.until_caught_up().await?;
    cluster.kill(absent)?;
    eventually(|| cluster.create_key())?;
    let rotation = CaRotation::new(&cluster);
    rotation.start()?;
    rotation.switch()?;
    rotation.renew(&["admin", "app"])?;
    cluster.fails("twinkeep --as admin cluster rotate-ca retire", 4, "is unreachable")?;
    rotation.retire("--force")?;

    // After a restart, no connection from before the retirement is left.
    cluster.nodes().iter().try_for_each(|node| cluster.restart_after(node, ""))?;
    absent.iter().try_for_each(|node| until_reissued(&cluster, node))?;
    // The only quorum now includes both nodes.
    cluster.kill([cluster.node("a2")?, cluster.node("b1")?])?;
    let key = eventually(|| cluster.create_key())?;
    eventually(|| cluster.encrypt_at(absent[0], &key))
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_cluster_outlives_its_first_cas() -> anyhow::Result<()> {
    let Some(library) = faketime() else {
        println!("skipped: wrong clocks need libfaketime");
        return Ok(());
    };
    let cluster = Cluster::small_with(&["--ca-ttl", "400d"]).await?;
    cluster.succeeds("echo kept | twinkeep crypto encrypt --key $KEY -o sample")?;
    let (late, later) = (200, 410);
    let is_valid_later =
        format!("openssl x509 -checkend {} <callers/endpoint-root.pem", later * DAY_S);
    ensure!(cluster.shell(&is_valid_later)?.out.contains("will expire"), "the CA lasts too long");
    set_clocks(&cluster, cluster.nodes(), 0)?;
    restart_with_clocks(&cluster, cluster.nodes())?;
    eventually(|| cluster.create_key())?;

    // The application's certificate has expired on both days, so the admin issues a new one.
    let serves_on = |day: u64| {
        set_clocks(&cluster, cluster.nodes(), day * DAY_S)?;
        let clock = format!(
            "export LD_PRELOAD={} FAKETIME=+{day}d FAKETIME_DONT_FAKE_MONOTONIC=1",
            library.display()
        );
        for node in cluster.data_nodes() {
            let twinkeep = format!("twinkeep --endpoint {}", node.client_address);
            let script = format!(
                "{clock}
                 rm -rf issued; twinkeep --as admin access issue-certificate app --out issued
                 cp issued/app.pem issued/app.key callers/
                 twinkeep key create
                 {twinkeep} crypto decrypt sample | grep kept"
            );
            let served = eventually(|| cluster.succeeds(&script));
            served.with_context(|| format!("day {day}:\n{}", cluster.messages(node)))?;
        }
        anyhow::Ok(clock)
    };
    let rotation = CaRotation { cluster: &cluster, clock: serves_on(late)? };
    rotation.start()?;
    rotation.switch()?;
    rotation.renew(&["admin"])?;
    rotation.retire("--force")?;

    serves_on(later)?;
    restart_with_clocks(&cluster, cluster.nodes())?;
    serves_on(later).context("after a restart").map(drop)
}

//! Another program deletes files in the data folder of a running node.

use anyhow::ensure;
use rustix::process::Signal;
use twinkeep_tests::{Cluster, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn node_survives_a_cleanup_of_log_files_and_exits_without_other_files() -> anyhow::Result<()>
{
    let cluster = Cluster::start_with(&["--topology", "1"]).await?;
    let node = cluster.node("a1")?;
    let until_logged = |text: &str, count: usize| {
        eventually(|| {
            let messages = cluster.messages(node);
            ensure!(messages.matches(text).count() >= count, "{messages}");
            Ok(())
        })
    };
    eventually(|| cluster.succeeds("twinkeep backup save saved"))?;
    cluster.succeeds("cd a1/data; find log state snapshots -name '*.log' -delete")?;
    let key = eventually(|| cluster.create_key())?;
    until_logged("its contents were saved from memory", 2)?;
    cluster.succeeds("rm -f a1/data/snapshots/*/CURRENT")?;
    until_logged("discarding a snapshot", 1)?;
    eventually(|| cluster.succeeds("ls a1/data/snapshots/[0-9]*/CURRENT"))?;
    cluster.kill([node])?;
    cluster.start_all()?;
    eventually(|| cluster.encrypt_at(node, &key))?;

    cluster.succeeds("rm a1/data/log/db/CURRENT")?;
    until_logged("log/db/CURRENT was deleted", 1)?;
    eventually(|| {
        ensure!(cluster.pid(node).is_none(), "the node still runs");
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_that_loses_a_file_around_a_stop_is_replaced() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(&["--topology", "1", "--snapshot-every", "10"]).await?;
    let node = cluster.node("a1")?;
    let key = eventually(|| cluster.create_key())?;
    // Enough writes that the first entries are purged from the log.
    for _ in 0..30 {
        cluster.create_key()?;
    }
    eventually(|| {
        ensure!(cluster.messages(node).contains("a new snapshot was stored"), "no snapshot yet");
        Ok(())
    })?;
    cluster.succeeds("twinkeep backup save saved; rm a1/data/snapshots/[0-9]*/CURRENT")?;
    cluster.signal("a", Signal::TERM)?;
    eventually(|| {
        ensure!(cluster.pid(node).is_none(), "the node still runs");
        Ok(())
    })?;
    // This fails unless the node has replaced the snapshot before it exited.
    cluster.succeeds("rm a1/data/snapshots/[0-9]*/CURRENT")?;
    cluster.start_all()?;
    eventually(|| cluster.encrypt_at(node, &key))?;
    let only_intact = "for it in a1/data/snapshots/[0-9]*; do test -e $it/CURRENT || exit 1; done";
    eventually(|| cluster.succeeds(only_intact)).map(drop)
}

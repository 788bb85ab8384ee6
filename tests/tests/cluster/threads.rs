//! The scheduling priorities of a node's threads (docs/internals/architecture.md, "Threads").

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use anyhow::Context;
use twinkeep_client::v1;
use twinkeep_sysmem::time_slice;
use twinkeep_tests::Cluster;

/// The niceness of the worker threads.
const NICENESS: i32 = 15;
/// The niceness of the threads that run lists.
const SCAN_NICENESS: i32 = 10;

/// A thread's scheduling parameters, from /proc.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Thread {
    niceness: i32,
    /// The time slice. `None` before Linux 6.12, which has no per-thread slices.
    slice: Option<Duration>,
}

#[tokio::test]
async fn heartbeat_and_log_threads_preempt_callers_and_workers_yield() -> anyhow::Result<()> {
    let cluster = Cluster::small().await?;
    let node = cluster.node("a1")?;
    // RSA runs on the workers, whose low priority makes them slow on a busy machine.
    let client = cluster.client_at("app", node)?.with_deadline(Duration::from_secs(60));
    let spec = v1::KeySpec::Rsa2048.into();
    let usage = v1::KeyUsage::SignVerify.into();
    let request = v1::CreateKeyRequest { spec, usage, ..cluster.new_key()? };
    let key = client.create_key(request).await?.key.context("the response has no key")?;
    // Workers start with the first operation.
    let request = v1::SignRequest {
        key_id: key.key_id,
        message: "a message".into(),
        algorithm: v1::Algorithm::RsassaPkcs1V15Sha256.into(),
        ..Default::default()
    };
    client.sign(request).await?;

    let threads = threads(&cluster, node)?;
    let callers = threads["callers-0"];
    for (name, slice) in [
        ("callers-0", time_slice::CALLS),
        ("twinkeepd", time_slice::SHORTEST),
        ("audit-sync", time_slice::SHORTEST),
        ("log-writer", time_slice::SHORTEST),
    ] {
        let slice = callers.slice.map(|_| slice);
        let expected = Thread { slice, ..callers };
        assert_eq!(threads.get(name), Some(&expected), "{name} of {threads:?}");
    }
    let slice = callers.slice.map(|_| time_slice::OPERATIONS);
    let expected = Thread { niceness: (callers.niceness + NICENESS).min(19), slice };
    assert_eq!(threads.get("crypto-0"), Some(&expected), "crypto-0 of {threads:?}");
    let expected = Thread { niceness: (callers.niceness + SCAN_NICENESS).min(19), slice };
    assert_eq!(threads.get("scans-0"), Some(&expected), "scans-0 of {threads:?}");
    Ok(())
}

/// Reads a node's threads by name.
fn threads(
    cluster: &Cluster,
    node: &twinkeep_tests::Node,
) -> anyhow::Result<BTreeMap<String, Thread>> {
    let pid = cluster.pid(node).context("the node has exited")?.as_raw_nonzero();
    let mut threads = BTreeMap::new();
    for folder in fs::read_dir(format!("/proc/{pid}/task"))? {
        let folder = folder?.path();
        // The runtime's threads come and go.
        let Ok(printed) = fs::read_to_string(folder.join("sched")) else { continue };
        let Ok(name) = fs::read_to_string(folder.join("comm")) else { continue };
        let figure = |name: &str| {
            let line = printed.lines().find(|line| line.split_whitespace().next() == Some(name))?;
            line.rsplit(' ').next()?.parse::<u64>().ok()
        };
        // Priority 120 is niceness 0.
        let prio = figure("prio").context("the kernel reports no thread priority")?;
        let niceness = i32::try_from(prio)? - 120;
        let slice = figure("se.slice").map(Duration::from_nanos);
        threads.insert(name.trim_end().to_owned(), Thread { niceness, slice });
    }
    Ok(threads)
}

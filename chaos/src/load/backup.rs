//! Continuous backup to a directory of the volume (docs/operations/backups.md). The run ends with
//! the loss of all nodes, and a restore from that directory.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context;
use tokio::runtime::Handle;
use twinkeep_client::{Client, v1};

use super::{agent, final_read};
use crate::experiment::Experiment;
use crate::history::{Backup, Chain, Event, Restored, Workload};
use crate::machine::{DATA, PASS, Request};
use crate::plan::Node;
use crate::tenant::{BUCKETS, TENANT};
use crate::testbed::{self, BUNDLE, main_instance, poll, until};
use crate::wire::shell;

/// The machine on which the backup is restored.
const RESTORED: Node = Node::A1;
/// Longest wait for a call to a healthy cluster, and for the restored node to serve.
const HEALTHY_MAX: Duration = Duration::from_secs(30);
/// A change is uploaded within seconds, but other log entries only every two minutes.
const UPLOAD_MAX: Duration = Duration::from_secs(150);

/// Turns continuous backup on. Only root rotations and gaps cause further snapshots, so that a
/// restore has to replay the log.
pub(crate) fn enable(experiment: &Experiment) -> anyhow::Result<()> {
    let set = format!("twinkeep backup schedule set {} --interval 30d --continuous", bucket());
    until(HEALTHY_MAX, || shell(&set))?;
    experiment.history.add(&Event::Started(Workload::Backup));
    Ok(())
}

/// Verifies the backup, destroys the cluster, restores it, and records the results. Call it last.
pub(crate) fn verify_and_restore(experiment: &Experiment, runtime: &Handle) -> anyhow::Result<()> {
    let _entered = runtime.enter();
    let client = experiment.app.everywhere().build()?.with_deadline(HEALTHY_MAX);
    // The last write. The listings that follow reflect every earlier one.
    runtime.block_on(client.create_key(v1::CreateKeyRequest {
        instance_id: main_instance(),
        spec: v1::KeySpec::Aes256.into(),
        ..Default::default()
    }))?;
    let acknowledged_index = client.state_index();
    let keys = runtime.block_on(revisions(&client))?;
    until(HEALTHY_MAX, || shell("twinkeep audit public-key --all >backup.pem"))?;
    let chain = poll(UPLOAD_MAX, verify, |chain| {
        chain.findings.is_empty() && chain.last_index >= acknowledged_index
    })?;
    let restored = restore(experiment, runtime).map_err(|error| format!("{error:#}"));
    let backup = Backup { at: experiment.now(), acknowledged_index, keys, chain, restored };
    experiment.history.add(&Event::Backup(Box::new(backup)));
    Ok(())
}

fn bucket() -> String {
    format!("--bucket file://{}/backup", testbed::path(BUCKETS).display())
}

/// Returns the report of `verify --bucket`, which exits with 1 if it has findings.
fn verify() -> anyhow::Result<Chain> {
    let report = shell(&format!(
        "twinkeep --output json backup verify {} --all --public-key backup.pem \
         >backup.json || test -s backup.json
         cat backup.json",
        bucket()
    ))?;
    serde_json::from_str::<Chain>(&report).context(report)
}

fn restore(experiment: &Experiment, runtime: &Handle) -> anyhow::Result<Restored> {
    for node in Node::ALL {
        testbed::ask::<()>(node, &Request::Disable)?;
    }
    let script = format!(
        "rm -rf {DATA}/* {PASS}
         twinkeep backup restore {} --bundle {BUNDLE} --identity ann.age --identity \
         bob.age",
        bucket()
    );
    testbed::shell_on(RESTORED, &script)?;
    testbed::ask::<()>(RESTORED, &Request::Start)?;
    let client = experiment.app.at(RESTORED)?.with_deadline(HEALTHY_MAX);
    let keys = until(HEALTHY_MAX, || runtime.block_on(revisions(&client)))?;
    // The node may list keys before it is unsealed and has a freshness lease.
    let shared = &experiment.load.shared;
    let decrypt = || runtime.block_on(final_read::decrypt_one_per_key(&client, shared));
    let opened = poll(HEALTHY_MAX, decrypt, |opened| opened.wrong.is_empty())?;
    Ok(Restored { keys, opened })
}

/// Returns the revision of each key of the admins, the tenant and the agents' applications.
async fn revisions(client: &Client) -> anyhow::Result<BTreeMap<String, u64>> {
    let (main, mut revisions) = (main_instance(), BTreeMap::new());
    for instance in [main.as_str(), TENANT, agent::INSTANCE] {
        let keys = final_read::list(client, instance).await?;
        revisions.extend(keys.into_iter().map(|key| (key.id, key.revision)));
    }
    Ok(revisions)
}

//! The cost of deletions, list pages and refused calls at one node, before and after the cluster
//! grows.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use twinkeep_client::v1;
use twinkeep_pki::{pem, tls};
use twinkeep_report::{Report, Target};
use twinkeep_tests::Node;

use super::{deletion, erasure, new_instance, new_secret};
use crate::cells::{alibaba_openapi, key_count};
use crate::load::closed::Call;
use crate::load::sample::median;
use crate::load::wire::{CallError, frame};
use crate::servers::Server;
use crate::servers::cluster::{APP, Nodes};
use crate::system::cores;

const LIST_KEYS: &str = "/twinkeep.v1.KeyService/ListKeys";
const LIST_SECRETS: &str = "/twinkeep.v1.SecretService/ListSecrets";
const LIST_INSTANCES: &str = "/twinkeep.v1.InstanceService/ListInstances";
/// The gRPC codes that the calls must return.
const OK: u32 = 0;
const NOT_FOUND: u32 = 5;
const UNAUTHENTICATED: u32 = 16;

/// The smaller number of instances.
const FEW_INSTANCES: u32 = 10;
/// The keys, and the secrets, beside the instances: enough for a full page after the deletions.
const FEW_RECORDS: u32 = 200;
/// Deletions at each size.
const DELETIONS: u32 = 21;
/// The cost that has no target, because it grows with the load.
const AFTER_LOAD: &str = "rewritten by the first erasure after loading";
const KEYS_PAGE: &str = "ListKeys page";
/// How long each call is repeated.
const SAMPLING: Duration = Duration::from_secs(1);
pub(super) const LOADING_IN_FLIGHT: usize = 128;
pub(super) const LOADING_CALL_MAX: Duration = Duration::from_secs(60);

/// A name, a value and its unit.
type Cost = (&'static str, f64, &'static str);

pub(super) async fn by_records(
    nodes: &Nodes,
    many: u32,
    report: &mut Report,
) -> anyhow::Result<()> {
    let sizes = [many / 10, many];
    let add = async |numbers: Range<u32>| add_records(nodes, numbers).await;
    compare(nodes, ("keys and secrets", sizes), add, report).await
}

pub(super) async fn by_instances(
    nodes: &Nodes,
    many: u32,
    report: &mut Report,
) -> anyhow::Result<()> {
    add_records(nodes, 0..FEW_RECORDS).await?;
    let add = async |numbers: Range<u32>| add_instances(nodes, numbers).await;
    compare(nodes, ("instances", [FEW_INSTANCES, many]), add, report).await
}

async fn compare(
    nodes: &Nodes,
    (what, [few, many]): (&str, [u32; 2]),
    add: impl AsyncFn(Range<u32>) -> anyhow::Result<()>,
    report: &mut Report,
) -> anyhow::Result<()> {
    // The same node both times, since the leader and a follower differ in cost.
    let (_, node) = nodes.leader_and_follower().await?;
    let mut costs: [Vec<Cost>; 2] = Default::default();
    for (costs, (numbers, step)) in costs.iter_mut().zip([(0..few, 0), (few..many, 1)]) {
        let (size, began) = (numbers.end, Instant::now());
        add(numbers).await?;
        println!("{size} {what} after {} s", began.elapsed().as_secs());
        nodes.pin(&[cores::LOAD])?;
        cores::pin(nodes.server(&node, APP)?.process, &[cores::SERVER])?;
        costs.extend(read_costs(nodes, &node).await?);
        costs.extend(deletion_costs(nodes, &node, step).await?);
    }
    let [before, after] = costs;
    for ((name, small, unit), (_, large, _)) in before.into_iter().zip(after) {
        let target = match name {
            AFTER_LOAD => Target::None,
            KEYS_PAGE => Target::AtMost(1.3),
            _ => Target::AtMost(1.5),
        };
        report.add(format!("{name}, {few} {what}"), small, unit, Target::None);
        let name = format!("{name}, {many} {what}");
        report.add(name.clone(), large, unit, Target::None);
        report.add(format!("{name}, to {few}"), large / small, "×", target);
    }
    Ok(())
}

fn secret_name(number: u32) -> String {
    format!("app/{number}")
}

/// Creates a secret and a key in the first instance for each number.
async fn add_records(nodes: &Nodes, numbers: Range<u32>) -> anyhow::Result<()> {
    add_secrets(nodes, numbers.clone()).await?;
    key_count::create(nodes, numbers.len()).await.map(drop)
}

pub(super) async fn add_secrets(nodes: &Nodes, numbers: Range<u32>) -> anyhow::Result<()> {
    nodes.pin(&[cores::SERVER, cores::LOAD])?;
    let cluster = nodes.cluster();
    let client = cluster.client(APP)?.with_deadline(LOADING_CALL_MAX);
    let instance = cluster.first_instance()?;
    let create = |number| client.create_secret(new_secret(&instance, secret_name(number)));
    // The first secret creates the default key.
    create(numbers.start).await?;
    let created = stream::iter(numbers.skip(1)).map(create).buffer_unordered(LOADING_IN_FLIGHT);
    Ok(created.try_for_each(async |_| Ok(())).await?)
}

/// Creates an instance for each number but 0, which stands for the cluster's first instance.
async fn add_instances(nodes: &Nodes, numbers: Range<u32>) -> anyhow::Result<()> {
    nodes.pin(&[cores::SERVER, cores::LOAD])?;
    let admin = nodes.cluster().client("admin")?.with_deadline(LOADING_CALL_MAX);
    let created = stream::iter(numbers.start.max(1)..numbers.end)
        .map(|number| admin.create_instance(new_instance(format!("tenant-{number}"))))
        .buffer_unordered(LOADING_IN_FLIGHT);
    created.try_for_each(async |_| Ok(())).await?;
    nodes.cluster().until_caught_up().await
}

async fn read_costs(nodes: &Nodes, node: &Node) -> anyhow::Result<Vec<Cost>> {
    let (cluster, app) = (nodes.cluster(), nodes.server(node, APP)?);
    let roots = pem::read_certificates(&std::fs::read(cluster.path("callers/endpoint-root.pem"))?)?;
    let anonymous = Server { tls: Some(tls::caller(None, &roots)?), ..app.clone() };
    let address = node.https_address.context("the node has no HTTPS listener")?;
    let https = Server { address, ..app.clone() };

    let first = cluster.first_instance()?;
    let keys = |instance: &str, tags: &[v1::Tag]| {
        let (instance_id, tags) = (instance.to_owned(), tags.to_vec());
        Call::same(
            LIST_KEYS,
            frame(&v1::ListKeysRequest { instance_id, tags, ..Default::default() }),
        )
    };
    let secrets = |tags: &[v1::Tag]| {
        let (instance_id, tags) = (first.clone(), tags.to_vec());
        let request = v1::ListSecretsRequest { instance_id, tags, ..Default::default() };
        Call::same(LIST_SECRETS, frame(&request))
    };
    let instances = v1::ListInstancesRequest { page_size: FEW_INSTANCES, ..Default::default() };
    let unmatched = [v1::Tag { key: "unused".to_owned(), value: String::new() }];
    let alibaba = alibaba_openapi::signed(cluster, address, "ListKeys", "PageSize=100").await?;
    let calls = [
        (KEYS_PAGE, &app, keys(&first, &[]), OK),
        ("ListKeys page without matches", &app, keys(&first, &unmatched), OK),
        ("ListSecrets page", &app, secrets(&[]), OK),
        ("ListSecrets page without matches", &app, secrets(&unmatched), OK),
        ("ListInstances page", &app, Call::same(LIST_INSTANCES, frame(&instances)), OK),
        ("Alibaba's ListKeys page", &https, alibaba, OK),
        ("refusal of an unknown instance", &app, keys("unknown", &[]), NOT_FOUND),
        ("refusal without a credential", &anonymous, keys("unknown", &[]), UNAUTHENTICATED),
    ];
    let mut costs = Vec::new();
    for (name, server, call, code) in calls {
        costs.push((name, median_ms(server, &call, code).await.context(name)?, "ms"));
    }
    Ok(costs)
}

/// Returns the median latency of sequential calls.
async fn median_ms(server: &Server, call: &Call, expected: u32) -> anyhow::Result<f64> {
    let mut prepared = server.connect(1).await?[0].prepare(call.method)?;
    let (began, mut times_ms) = (Instant::now(), Vec::new());
    while began.elapsed() < SAMPLING {
        if let Some(heads) = &call.heads {
            prepared = prepared.with_head(heads.next()?);
        }
        let sent = Instant::now();
        match prepared.call(call.frames[0].clone()).await {
            Ok(_) if expected == OK => {}
            Err(CallError::Refused { code, .. }) if code == expected => {}
            other => bail!("expected gRPC status {expected}, got {:?}", other.map(drop)),
        }
        times_ms.push(sent.elapsed().as_secs_f64() * 1e3);
    }
    Ok(median(times_ms))
}

/// Deletes some of the oldest secrets. Their erasure also compacts what was just loaded, so one
/// more deletion is then erased alone.
async fn deletion_costs(nodes: &Nodes, node: &Node, step: u32) -> anyhow::Result<[Cost; 3]> {
    let (client, instance) = (nodes.client(node)?, nodes.cluster().first_instance()?);
    let (first, before) = (step * DELETIONS, erasure::rewritten_kib(node)?);
    let (mut times_ms, mut index) = (Vec::new(), 0);
    for number in first + 1..first + DELETIONS {
        let sent = Instant::now();
        index = client.delete_secret(deletion(&instance, secret_name(number))).await?.state_index;
        times_ms.push(sent.elapsed().as_secs_f64() * 1e3);
    }
    let after_load = erasure::finish(nodes, node, index).await? - before;

    let (client, before) = (nodes.client(node)?, erasure::rewritten_kib(node)?);
    let index = client.delete_secret(deletion(&instance, secret_name(first))).await?.state_index;
    let for_one = erasure::finish(nodes, node, index).await? - before;
    Ok([
        ("DeleteSecret", median(times_ms), "ms"),
        (AFTER_LOAD, after_load, "KiB"),
        ("rewritten for one deletion", for_one, "KiB"),
    ])
}

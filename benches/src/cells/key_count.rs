//! Encrypt spread over many keys beside few, and a node's memory and restart time with a million
//! keys.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use twinkeep_report::Target;

use super::footprint::restart;
use super::requests::{self, ENCRYPT};
use crate::bench::{Bench, Effort};
use crate::load::closed::Call;
use crate::load::wire::frame;
use crate::series::Series;
use crate::servers::Server;
use crate::servers::cluster::{APP, Nodes};
use crate::subject::{Load, Subject};
use crate::system::cores;
use crate::system::process::resident_bytes;

/// After a bulk load, a follower may have to install a snapshot.
const CATCH_UP_MAX: Duration = Duration::from_secs(300);

pub(super) async fn spread(bench: &mut Bench) -> anyhow::Result<()> {
    let [few, many] = if bench.is_quick() { [20, 200] } else { [1000, 100_000] };
    let nodes = bench.start_second_cluster()?;
    let keys = create(&nodes, many).await?;
    let server = nodes.server(&nodes.leader_and_follower().await?.1, APP)?;
    use_each(&server, &keys).await?;
    let subjects = [few, many].map(|count| {
        let frames = keys[..count].iter().map(|key| frame(&requests::encrypt(key, 1024))).collect();
        let call = Call { method: ENCRYPT, frames, refusal: None, heads: None };
        Subject::alone(server.clone(), call, Load::Unary(64))
    });
    let title = format!("Encrypt, {few} and {many} keys");
    let [over_few, over_many] = bench.compare(&title, Effort::Gate, subjects.each_ref()).await?;
    bench.report.add(
        format!("processor time of Encrypt over {many} keys, to {few}"),
        over_many.server_us / over_few.server_us,
        "×",
        Target::AtMost(1.1),
    );
    bench.show(format!("memory of a node that uses {many} keys"), resident_mib(&server)?, "MiB");
    Ok(())
}

pub(super) async fn million(bench: &mut Bench) -> anyhow::Result<()> {
    let count = if bench.is_quick() { 200 } else { 1_000_000 };
    let nodes = bench.start_second_cluster()?;
    let keys = create(&nodes, count).await?;
    let (_, follower) = nodes.leader_and_follower().await?;
    let server = nodes.server(&follower, APP)?;
    let began = Instant::now();
    use_each(&server, &keys).await?;
    let rate = count as f64 / began.elapsed().as_secs_f64();
    bench.show(format!("first Encrypt with each of {count} keys"), rate, "/s");
    let memory = resident_mib(&server)?;
    bench.report.add(
        format!("memory after using each of {count} keys"),
        memory,
        "MiB",
        Target::AtMost(1024.0),
    );
    let mut seconds = Vec::new();
    for _ in 0..bench.rounds(Effort::Glance) {
        seconds.push(restart(&nodes, &follower, &[]).await?.as_secs_f64());
    }
    let seconds = Series::from_iter(seconds);
    bench.report.add(format!("restart with {count} keys"), seconds, "s", Target::AtMost(2.0));
    Ok(())
}

fn resident_mib(server: &Server) -> anyhow::Result<f64> {
    Ok(resident_bytes(server.process)? as f64 / f64::from(1 << 20))
}

/// Creates keys, with the nodes on both cores, and returns their IDs.
pub(crate) async fn create(nodes: &Nodes, count: usize) -> anyhow::Result<Vec<String>> {
    let cluster = nodes.cluster();
    let (client, request) =
        (cluster.client(APP)?.with_deadline(Duration::from_secs(60)), cluster.new_key()?);
    nodes.pin(&[cores::SERVER, cores::LOAD])?;
    let began = Instant::now();
    let progress = |number: &usize| {
        if (number + 1).is_multiple_of(100_000) {
            println!("{} keys after {} s", number + 1, began.elapsed().as_secs());
        }
    };
    let created = stream::iter(0..count)
        .inspect(progress)
        .map(|_| client.create_key(request.clone()))
        .buffer_unordered(128);
    let ids = created
        .map(|response| anyhow::Ok(response?.key.context("the response has no key")?.key_id));
    let ids = ids.try_collect().await?;
    let loaded = Instant::now();
    while let Err(error) = cluster.until_caught_up().await {
        if loaded.elapsed() > CATCH_UP_MAX {
            return Err(error);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    nodes.pin(&[cores::LOAD])?;
    Ok(ids)
}

/// Encrypts once with each key, so that what follows sees a node in its steady state.
async fn use_each(server: &Server, keys: &[String]) -> anyhow::Result<()> {
    cores::pin(server.process, &[cores::SERVER])?;
    let encrypt = server.connect(1).await?[0].prepare(ENCRYPT)?;
    // Sorted, the keys are not in the order of the measured calls, and neither are their cache
    // entries in memory.
    let mut keys: Vec<_> = keys.iter().collect();
    keys.sort_unstable();
    let calls = stream::iter(keys).map(|key| encrypt.call(frame(&requests::encrypt(key, 32))));
    Ok(calls.buffer_unordered(64).try_for_each(async |_| Ok(())).await?)
}

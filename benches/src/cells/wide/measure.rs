//! Measures the columns of one row in alternating slices.
//!
//! A slice counts from its first request to its last response. A fixed window would misjudge slow
//! calls, which end in bunches.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};

use super::rows::{Column, Operation, Row};
use super::site::Site;
use super::{grpc, http, programs};
use crate::bench::{Bench, Effort};
use crate::load::sample::count;
use crate::load::tally::Tally;
use crate::load::window::{Window, deferred_time};
use crate::series::Series;
use crate::servers::Server;
use crate::servers::cluster::APP;
use crate::subject::{Load, OnServerCore, Subject};

const WARM_UP: Duration = Duration::from_millis(50);
const SLICE: Duration = Duration::from_millis(400);
const QUICK_SLICE: Duration = Duration::from_millis(20);

/// Calls per second in each column of a row.
pub(super) type Rates = BTreeMap<Column, Series>;

pub(super) async fn row(
    bench: &Bench,
    site: &Site,
    row: Row,
    columns: &[Column],
) -> anyhow::Result<Rates> {
    let rounds = bench.rounds(Effort::Glance);
    let times = match bench.is_quick() {
        true => vec![QUICK_SLICE],
        false => [vec![WARM_UP], vec![SLICE; rounds]].concat(),
    };
    let deferred = || deferred_time(site.https.process).as_secs_f64();
    let (deferred_before, mut our_calls) = (deferred(), 0);
    let mut seconds_per_call = BTreeMap::<_, Vec<_>>::new();
    for time in times {
        for &column in columns {
            let before = deferred();
            let sliced = slice(bench, site, row, column, time).await;
            let (calls, mut seconds) =
                sliced.with_context(|| format!("{} by {}", row.name, column.name()))?;
            if !column.is_vault() {
                our_calls += calls;
            }
            // Only a busy core delays calls by the time of the deferred work.
            if column.is_api() && !row.operation.is_write() {
                seconds -= deferred() - before;
            }
            if time != WARM_UP {
                seconds_per_call.entry(column).or_default().push(seconds / count(calls));
            }
        }
    }
    if let Some(vault) = &site.vault {
        vault.check_leader().await?;
    }
    // As in `compare`, every call is charged an equal share of the node's deferred work.
    let share = (deferred() - deferred_before) / count(our_calls);
    let rates = |(column, seconds): (Column, Vec<f64>)| {
        let share = if column.is_vault() { 0.0 } else { share };
        (column, seconds.into_iter().map(|seconds| (seconds + share).recip()).collect())
    };
    Ok(seconds_per_call.into_iter().map(rates).collect())
}

async fn slice(
    bench: &Bench,
    site: &Site,
    row: Row,
    column: Column,
    time: Duration,
) -> anyhow::Result<programs::Timed> {
    let subject = subject(site, row, column).await?;
    let stage = OnServerCore::set(bench, &subject)?;
    let connections = match column {
        Column::Cli => return programs::cli(site, row.operation, time),
        Column::VaultCli => return programs::vault(site, row.operation, time),
        Column::Python => return programs::python(site, row.operation, time),
        Column::Rust => None,
        _ => Some(subject.open().await?),
    };
    let (window, started) = (Window::new(), Instant::now());
    let tally = Tally::new(&window);
    let load = async {
        match connections {
            Some(connections) => subject.drive(connections, &tally).await?,
            None => grpc::through_client(site, &subject.call, row.callers, &tally).await?,
        }
        anyhow::Ok(started.elapsed())
    };
    let timer = async {
        tokio::time::sleep(time).await;
        window.end();
        Ok(())
    };
    let (elapsed, ()) = tokio::try_join!(load, timer)?;
    drop(stage);
    if let Some(refusal) = tally.first_refusal() {
        bail!("a call was refused: {refusal}");
    }
    Ok((tally.all_responses(), elapsed.as_secs_f64()))
}

/// Returns a column's server and load. The clients and programs use only parts of it.
pub(super) async fn subject(site: &Site, row: Row, column: Column) -> anyhow::Result<Subject> {
    let Row { operation, callers, .. } = row;
    let (https, http1) = (site.https.clone(), Load::Http1(callers));
    let (server, call, load) = match column {
        Column::Vault | Column::VaultCli => {
            let vault = site.vault()?.active();
            (vault.plain(), http::vault(&vault.server, operation).await?, http1)
        }
        Column::VaultApi => (https, http::vault(&site.https, operation).await?, http1),
        Column::Agent => {
            let agent = Server { address: site.agent.address("proxy.listen")?, tls: None, ..https };
            (agent, http::vault(&site.https, operation).await?, http1)
        }
        Column::Aws => (https, http::aws(site, operation).await?, http1),
        Column::AwsHttp2 => (https, http::aws(site, operation).await?, Load::Unary(callers)),
        Column::Alibaba => (https, http::alibaba(site, operation).await?, http1),
        Column::Grpc | Column::GrpcOneCaller | Column::Rust | Column::Cli | Column::Python => {
            let server = match operation {
                Operation::LookUpToken => Server { address: site.leader.client_address, ..https },
                _ => site.nodes.server(&site.leader, APP)?,
            };
            let callers = if column == Column::GrpcOneCaller { 1 } else { callers };
            (server, grpc::call(site, operation).await?, Load::Unary(callers))
        }
    };
    let spread = match operation.is_write() {
        false => Vec::new(),
        true if column.is_vault() => site.vault()?.processes(),
        true => site.nodes.processes()?,
    };
    Ok(Subject { server, call, load, spread })
}

//! `make bench-scale`: the rates of everyday writes, their cost in a large cluster, their effect on
//! another tenant, the re-wrap of a root rotation, and continuous backup.
//!
//! Each part gets a fresh cluster, and reports ratios of two measurements on that cluster.

mod backup;
mod costs;
mod erasure;
mod kmip;
mod neighbor;
mod rates;
mod rewrap;
mod rotation;
mod size;
mod skipped;

use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use tokio::runtime;
use twinkeep_client::v1;
use twinkeep_report::{Report, Target};

use crate::run::stop_signal;
use crate::servers::cluster::Nodes;
use crate::system::cores;

/// What is measured, and at which size.
#[derive(Debug, clap::Args)]
pub struct ScaleOptions {
    /// The parts to run, separated by commas.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "rates,records,instances,neighbor,rewrap,backup,idle,rotation,skipped,kmip"
    )]
    only: Vec<Part>,
    /// Rounds of two seconds for each kind of write in `rates`, and for CreateKey in `backup`.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// The number of keys, and also of secrets, that `records` compares with a tenth as many.
    /// `skipped` and `kmip` compare it with 1,000.
    #[arg(
        long,
        default_value_t = 100_000,
        value_parser = clap::value_parser!(u32).range(1000..=250_000)
    )]
    records: u32,
    /// The number of instances that `instances` compares with 10.
    #[arg(long, default_value_t = 4096, value_parser = clap::value_parser!(u32).range(11..=4096))]
    instances: u32,
    /// Seconds without the neighbor, and then with it, in `neighbor`; also the baseline of
    /// `rewrap`, and the time for which `backup` measures its lag.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// The neighbor's writes per second; by default an instance's limit in a new cluster.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(2..=2000))]
    write_rate: u32,
    /// The number of keys that `rewrap` re-wraps.
    #[arg(
        long,
        default_value_t = 100_000,
        value_parser = clap::value_parser!(u32).range(100..=1_000_000)
    )]
    rewrap_keys: u32,
    /// The number of keys that `size` compares with a tenth as many.
    #[arg(
        long,
        default_value_t = 1_000_000,
        value_parser = clap::value_parser!(u32).range(1000..=1_000_000)
    )]
    keys: u32,
    /// The number of changes that the restore of `backup` replays.
    #[arg(
        long,
        default_value_t = 100_000,
        value_parser = clap::value_parser!(u32).range(100..=1_000_000)
    )]
    changes: u32,
    /// The number of secrets that are due together in `rotation`.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(20..=10_000))]
    rotating_secrets: u32,
    /// The nodes of each cluster, as for `twinkeep dev up`. 1+1+1 fills up sooner.
    #[arg(long, default_value = "2+2+1")]
    topology: String,
    /// Folder for bench-scale.json.
    #[arg(long, value_name = "FOLDER", default_value = "reports")]
    reports: PathBuf,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Part {
    /// PutSecretValue, TagKey and CreateAlias beside CreateKey
    Rates,
    /// Deletions, list pages and refused calls, by the number of keys and secrets
    Records,
    /// The same, by the number of instances
    Instances,
    /// Encrypt beside a tenant that lists, stops reading, or writes and deletes at its rate limit
    Neighbor,
    /// A root rotation's re-wrap, and Encrypt meanwhile
    Rewrap,
    /// Continuous backup's lag and cost, and a restore
    Backup,
    /// Continuous backup's uploads on an idle cluster; takes over two minutes
    Idle,
    /// The rotation of database passwords; needs PostgreSQL
    Rotation,
    /// List pages and CreateToken beside destroyed keys, revoked tokens and full subfolders; needs
    /// libfaketime
    Skipped,
    /// KMIP Locate and Get through an agent, by the number of objects; at most 125,000
    Kmip,
    /// Lists, backup, restore, root rotation, catch-up and restart on 1+1+1, by the number of keys;
    /// runs only on request
    Size,
}

/// Runs the chosen parts, and saves the report after each.
///
/// # Errors
/// When a part fails; the other parts still run. A missed target is only printed.
pub fn run_scale(options: &ScaleOptions) -> anyhow::Result<()> {
    twinkeep_tests::restart_in_private_network()?;
    cores::check()?;
    cores::pin_self(&[cores::LOAD])?;
    runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        // Dropping the measurement stops its cluster.
        tokio::select! {
            measured = measure(options) => measured,
            () = stop_signal() => bail!("interrupted"),
        }
    })
}

async fn measure(options: &ScaleOptions) -> anyhow::Result<()> {
    let (mut report, mut failed) = (Report::new(), Vec::new());
    for &part in &options.only {
        let (name, began) = (format!("{part:?}").to_lowercase(), Instant::now());
        println!("== {name}");
        if let Err(error) = Box::pin(run_part(part, options, &mut report)).await {
            eprintln!("{name} FAILED: {error:#}");
            report.add(format!("part {name} failed"), 1.0, "", Target::AtMost(0.0));
            failed.push(name);
        }
        let path = report.write(&options.reports, "bench-scale");
        let path = path.context("cannot write the report")?;
        println!("took {} s; written to {}", began.elapsed().as_secs(), path.display());
    }
    println!("\n{} at {}\n{report}", report.machine(), report.commit());
    ensure!(failed.is_empty(), "failed parts: {}", failed.join(", "));
    Ok(())
}

async fn run_part(part: Part, options: &ScaleOptions, report: &mut Report) -> anyhow::Result<()> {
    let topology = if matches!(part, Part::Size) { "1+1+1" } else { &options.topology };
    let mut arguments = vec!["--topology", topology];
    if matches!(part, Part::Skipped | Part::Kmip) {
        // With the default timeouts, loading fails on a busy machine.
        arguments.extend(["--timing-profile", "wide-area"]);
    }
    let nodes = Nodes::start_with(&arguments).await?;
    match part {
        Part::Rates => rates::run(&nodes, options.rounds, report).await,
        Part::Records => costs::by_records(&nodes, options.records, report).await,
        Part::Instances => costs::by_instances(&nodes, options.instances, report).await,
        Part::Neighbor => neighbor::run(&nodes, options, report).await,
        Part::Rewrap => rewrap::run(&nodes, options, report).await,
        Part::Backup => backup::run(&nodes, options, report).await,
        Part::Rotation => rotation::run(&nodes, options.rotating_secrets, report).await,
        Part::Skipped => skipped::run(&nodes, options.records, report).await,
        Part::Kmip => kmip::run(&nodes, options.records, report).await,
        Part::Size => size::run(nodes, options.keys, report).await,
        Part::Idle => backup::idle(&nodes, report).await,
    }
}

pub(crate) fn new_instance(name: String) -> v1::CreateInstanceRequest {
    let r#type = v1::InstanceType::Software.into();
    v1::CreateInstanceRequest { name, r#type, ..Default::default() }
}

fn new_secret(instance: &str, name: String) -> v1::CreateSecretRequest {
    let (instance_id, value) = (instance.to_owned(), Bytes::from_static(&[7; 32]));
    v1::CreateSecretRequest { name, instance_id, value, ..Default::default() }
}

/// Returns a request that deletes a secret at once, which starts an erasure.
fn deletion(instance: &str, name: String) -> v1::DeleteSecretRequest {
    let instance_id = instance.to_owned();
    v1::DeleteSecretRequest { name, instance_id, force: true, ..Default::default() }
}

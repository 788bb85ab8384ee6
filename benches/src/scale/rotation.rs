//! The time of one rotation, and of many that are due together while another database hangs.
//!
//! All secrets have two accounts in PostgreSQL. One in ten is in the database that hangs, and those
//! are requested first. The nodes, the databases and this program share two cores.

use std::time::{Duration, Instant};

use anyhow::ensure;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use twinkeep_core::secret::DatabaseConnection;
use twinkeep_report::{Report, Target};
use twinkeep_testkit::database::{ADMIN, ADMIN_PASSWORD, Database, Kind};
use twinkeep_tests::rotating::{FIRST_PASSWORD, Rotating, allow};

use crate::servers::cluster::Nodes;
use crate::system::cores;

const CONCURRENT_CALLS: usize = 8;
const SINGLE_ROTATIONS: usize = 11;
const WAIT_MAX: Duration = Duration::from_secs(600);

pub(super) async fn run(nodes: &Nodes, secrets: u32, report: &mut Report) -> anyhow::Result<()> {
    let both = [cores::LOAD, cores::SERVER];
    nodes.pin(&both)?;
    cores::pin_self(&both)?;
    let started = (Database::start(Kind::Postgres), Database::start(Kind::Postgres));
    cores::pin_self(&[cores::LOAD])?;
    let (Some(healthy), Some(hanging)) = (started.0?, started.1?) else { return Ok(()) };
    allow(nodes.cluster(), &healthy.address())?;
    allow(nodes.cluster(), &hanging.address())?;
    let rotating = Rotating::new(nodes.cluster(), ADMIN, ADMIN_PASSWORD).await?;
    let names: Vec<_> = (0..secrets).map(|number| format!("app{number}")).collect();
    let (stuck, others) = names.split_at(names.len() / 10);
    create(&rotating, &hanging, stuck).await?;
    create(&rotating, &healthy, others).await?;

    hanging.pause()?;
    let began = Instant::now();
    for_each(&names, |name| rotating.request(name)).await?;
    for name in others {
        while let (status, _) = rotating.status(name).await?
            && status.rotations == 0
        {
            ensure!(began.elapsed() < WAIT_MAX, "{name} was not rotated: {status:?}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    let name = format!(
        "rotation of {} secrets, beside {} whose database hangs",
        others.len(),
        stuck.len()
    );
    report.add(name, began.elapsed().as_secs_f64(), "s", Target::AtMost(120.0));
    ensure!(rotating.status(&stuck[0]).await?.0.rotations == 0, "the database did not hang");

    let mut times = Vec::new();
    for name in &others[..SINGLE_ROTATIONS] {
        let began = Instant::now();
        rotating.rotate(name).await?;
        times.push(began.elapsed());
    }
    times.sort();
    for (which, time) in
        [("median", times[SINGLE_ROTATIONS / 2]), ("maximum", times[SINGLE_ROTATIONS - 1])]
    {
        report.add(
            format!("RotateSecret, {which} of {SINGLE_ROTATIONS}"),
            time.as_secs_f64(),
            "s",
            Target::AtMost(1.0),
        );
    }
    Ok(())
}

/// Creates the accounts and their secrets, with as few connections as the limit allows.
async fn create(rotating: &Rotating, database: &Database, names: &[String]) -> anyhow::Result<()> {
    for names in names.chunks(DatabaseConnection::ACCOUNTS_MAX / 2) {
        let accounts: Vec<_> = names.iter().map(|name| (name.as_str(), FIRST_PASSWORD)).collect();
        database.create_accounts(&accounts)?;
        let server = (Kind::Postgres.name(), database.address(), database.ca_pem());
        rotating.connect(&names[0], server, names).await?;
        for_each(names, |name| rotating.create(&names[0], name, true)).await?;
    }
    Ok(())
}

async fn for_each<'a, F: Future<Output = anyhow::Result<()>>>(
    names: &'a [String],
    call: impl Fn(&'a String) -> F,
) -> anyhow::Result<()> {
    stream::iter(names).map(call).buffered(CONCURRENT_CALLS).try_collect().await
}

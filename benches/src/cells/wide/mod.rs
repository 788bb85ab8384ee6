//! The wide table: every frequent operation through every interface, beside Vault on Raft storage.
//!
//! [`rows`] defines the table, and [`site`] starts its servers. [`grpc`], [`http`] and [`programs`]
//! turn an operation into calls, which [`measure`] times and [`table`] reports.

mod grpc;
mod http;
mod measure;
mod programs;
mod rows;
mod site;
mod table;

use std::path::PathBuf;
use std::process::Command;

use anyhow::ensure;
use clap::ValueEnum as _;

use self::rows::{Column, ROWS, Row};
use self::site::Site;
use crate::bench::Bench;

/// Which part of the table is measured.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Selection {
    /// Runs only the rows of `wide` with this in their names. Separate several with commas.
    #[arg(long, value_name = "PATTERN", value_delimiter = ',')]
    rows: Vec<String>,
    /// Runs only these columns of `wide`, and their baselines. Separate several with commas.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    interfaces: Vec<Column>,
    /// A Python that has the `twinkeep` package, for `wide`: its name or absolute path.
    #[arg(long, value_name = "PROGRAM", default_value = "python3")]
    python: PathBuf,
}

impl Selection {
    fn has(&self, row: &Row) -> bool {
        let name = row.name.to_lowercase();
        self.rows.is_empty() || self.rows.iter().any(|part| name.contains(&part.to_lowercase()))
    }

    /// Returns the chosen interfaces that can run here.
    fn interfaces(&self) -> Vec<Column> {
        let mut chosen = match self.interfaces.is_empty() {
            true => Column::value_variants().to_vec(),
            false => self.interfaces.clone(),
        };
        let import =
            || programs::succeed(Command::new(&self.python).args(["-c", "import twinkeep"]));
        if chosen.contains(&Column::Python) && import().is_err() {
            let python = self.python.display();
            println!("no Python column: {python} cannot import twinkeep; see --python");
            chosen.retain(|column| *column != Column::Python);
        }
        chosen
    }
}

/// Adds the baselines that can run to some interfaces, in the table's order.
fn with_baselines(interfaces: impl Iterator<Item = Column>, has_vault: bool) -> Vec<Column> {
    let pairs = interfaces.flat_map(|column| [Some(column), column.baseline()]);
    let mut columns: Vec<_> = pairs.flatten().filter(|one| has_vault || !one.is_vault()).collect();
    columns.sort_unstable();
    columns.dedup();
    columns
}

pub(super) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let interfaces = bench.wide.interfaces();
    let of_row = |row: Row| interfaces.iter().copied().filter(move |one| one.has(row.operation));
    let is_chosen = |row: &Row| bench.wide.has(row) && of_row(*row).next().is_some();
    let rows: Vec<_> = ROWS.iter().copied().filter(is_chosen).collect();
    ensure!(!rows.is_empty(), "--rows and --interfaces select nothing in the table");
    let site = Site::start(bench, super::vault::program()?).await?;

    let has_vault = site.vault.is_some();
    let all_columns = with_baselines(interfaces.iter().copied(), has_vault);
    println!("Each ratio is to the nearest rate on its left.\n{}", table::heading(&all_columns));
    let mut measured = Vec::new();
    for row in rows {
        let columns = with_baselines(of_row(row), has_vault);
        let rates = measure::row(bench, &site, row, &columns).await?;
        println!("{}", table::row(row, &all_columns, &rates));
        table::add_row(&mut bench.report, row, &rates);
        measured.push((row, rates));
        profile(bench, &site, row, &columns).await?;
    }
    table::add_summary(&mut bench.report, &measured);
    Ok(())
}

/// Profiles the node under each API. Only rows that `--rows` names are profiled, as there are many.
async fn profile(bench: &Bench, site: &Site, row: Row, columns: &[Column]) -> anyhow::Result<()> {
    let Some(folder) = bench.profiles().filter(|_| !bench.wide.rows.is_empty()) else {
        return Ok(());
    };
    for &column in columns.iter().filter(|column| column.is_api()) {
        let title = format!("{} {}", row.name, column.name());
        bench.profile(&measure::subject(site, row, column).await?, folder, &title).await?;
    }
    Ok(())
}

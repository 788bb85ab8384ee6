//! Prints the table, and adds its figures to the report.

use std::fmt::Write as _;

use twinkeep_report::{Report, Target};

use super::measure::Rates;
use super::rows::{Column, Operation, Row, SMALL};
use crate::load::sample::median;
use crate::series::Series;

/// How many of the lowest ratios are named.
const LOWEST: usize = 5;
const NAME_WIDTH: usize = 28;

fn width(column: Column) -> usize {
    column.name().len().max(7) + 2
}

/// Returns a column's rate divided by its baseline's.
fn ratio(rates: &Rates, column: Column) -> Option<Series> {
    Some(*rates.get(&column)? / *rates.get(&column.baseline()?)?)
}

pub(super) fn heading(columns: &[Column]) -> String {
    line("", columns, |column| column.name().to_owned())
}

/// Returns a row of the table: ratios, and rates where there is nothing to divide by.
pub(super) fn row(row: Row, columns: &[Column], rates: &Rates) -> String {
    line(row.name, columns, |column| match (ratio(rates, column), rates.get(&column)) {
        (Some(ratio), _) => format!("{:.2}", ratio.median()),
        (None, Some(rate)) => format!("{:.0}/s", rate.median()),
        (None, None) => "-".to_owned(),
    })
}

fn line(name: &str, columns: &[Column], cell: impl Fn(Column) -> String) -> String {
    let mut line = format!("{name:NAME_WIDTH$}");
    for &column in columns {
        let _ = write!(line, "{:>1$}", cell(column), width(column));
    }
    line
}

/// Adds every rate and ratio. Their unit keeps the ratios out of the chart, which they would fill.
pub(super) fn add_row(report: &mut Report, row: Row, rates: &Rates) {
    for (&column, &rate) in rates {
        let name = format!("wide: {}, {}", row.name, column.name());
        report.add(&name, rate, "/s", Target::None);
        let Some((ratio, baseline)) = ratio(rates, column).zip(column.baseline()) else { continue };
        let target = match column {
            Column::VaultApi => Target::AtLeast(if row.callers == 1 { 2.0 } else { 3.0 }),
            _ => Target::None,
        };
        report.add(format!("{name}, to {}", baseline.name()), ratio, "times", target);
    }
}

/// Adds the Vault API's median of the reads and its lowest ratios, and the AWS API's share of gRPC.
pub(super) fn add_summary(report: &mut Report, table: &[(Row, Rates)]) {
    let of_vault_api = |(row, rates): &(Row, Rates)| Some((*row, ratio(rates, Column::VaultApi)?));
    let mut ratios: Vec<_> = table.iter().filter_map(of_vault_api).collect();
    ratios.sort_by(|one, other| one.1.median().total_cmp(&other.1.median()));
    let reads = ratios.iter().filter(|(row, _)| !row.operation.is_write());
    let reads: Vec<_> = reads.map(|(_, ratio)| ratio.median()).collect();
    if !reads.is_empty() {
        let name = format!("median of {} reads by the Vault API, to Vault", reads.len());
        report.add(name, median(reads), "×", Target::AtLeast(10.0));
    }
    for (row, ratio) in ratios.into_iter().take(LOWEST) {
        report.add(format!("lowest by the Vault API: {}", row.name), ratio, "×", Target::None);
    }
    let encrypt = table.iter().find(|(row, _)| row.operation == Operation::Encrypt(SMALL));
    let rate = |column| encrypt?.1.get(&column).copied();
    for (column, protocol, target) in [
        (Column::Aws, "HTTP/1.1", Target::None),
        (Column::AwsHttp2, "HTTP/2", Target::AtLeast(0.6)),
    ] {
        if let Some((aws, grpc)) = rate(column).zip(rate(Column::Grpc)) {
            let name = format!("encrypt 1 KiB by the AWS API over {protocol}, to gRPC");
            report.add(name, aws / grpc, "×", target);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::rows::ROWS;
    use super::*;

    #[test]
    fn writes_are_among_the_lowest_ratios_but_not_in_the_median() {
        let rates = |ours| {
            let pairs = [(Column::Vault, 10.0), (Column::VaultApi, ours)];
            pairs.into_iter().map(|(column, rate)| (column, Series::from_iter([rate]))).collect()
        };
        let write = *ROWS.last().unwrap();
        let mut report = Report::new();
        let table = [(ROWS[0], rates(90.0)), (ROWS[1], rates(70.0)), (write, rates(20.0))];
        add_summary(&mut report, &table);
        let values: Vec<_> = report.figures().iter().map(|figure| figure.value()).collect();
        assert_eq!(values, [8.0, 2.0, 7.0, 9.0]);
    }
}

//! The report as a self-contained HTML page: the chart, plus tables with the details.

use std::fmt::Write as _;

use twinkeep_report::Report;

use super::{clock, escaped, replay};
use crate::checks::Verdict;
use crate::history::{History, SECOND};

/// How many violations of one rule are listed; the history has all.
const LISTED_MAX: usize = 100;
const STYLE: &str = "body{font:14px \
                     system-ui,sans-serif;color:#1b1f24;max-width:1400px;margin:auto;padding:\
                     1em}svg{width:100%;height:auto}td,th{text-align:left;vertical-align:top;\
                     padding:.15em 1.2em .15em 0}table{border-collapse:collapse}tr{border-top:1px \
                     solid #d8dee4}";

pub(super) fn write(
    history: &History,
    verdicts: &[Verdict],
    report: &Report,
    chart: &str,
) -> String {
    let mut page = format!(
        "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\"><title>Twinkeep: chaos, seed \
         {}</title><style>{STYLE}</style>\n{chart}<p>Commit {} on {}. The same faults again: \
         <code>{}</code></p>\n",
        history.begun.seed,
        escaped(report.commit()),
        escaped(report.machine()),
        escaped(&replay(&history.begun))
    );
    let violations = verdicts.iter().flat_map(|verdict| {
        verdict
            .violations
            .iter()
            .take(LISTED_MAX)
            .map(|one| [clock(one.at), verdict.name.to_owned(), one.what.clone()])
    });
    table(&mut page, "Violations", ["at", "rule", "what"], violations);
    let figures = report
        .figures()
        .iter()
        .map(|figure| [figure.name().to_owned(), format!("{} {}", figure.value(), figure.unit())]);
    table(&mut page, "Figures", ["what", "value"], figures);
    let ends =
        history.ends.iter().map(|end| [clock(end.at), end.node.to_string(), end.said.clone()]);
    table(&mut page, "Unrequested node exits", ["noticed at", "node", "last log line"], ends);
    let promises = history.promises.iter().map(|one| {
        [clock(one.at), one.what.clone(), one.broken.clone().unwrap_or_else(|| "kept".to_owned())]
    });
    table(&mut page, "Scenario assertions", ["at", "promise", "outcome"], promises);
    let faults = history.faults.iter().map(|fault| {
        let lasted = format!("{:.1} s", (fault.ended - fault.began) as f64 / SECOND as f64);
        [
            clock(fault.began),
            lasted,
            fault.what.clone(),
            fault.scenario.clone(),
            fault.packets.to_string(),
        ]
    });
    table(&mut page, "Faults", ["at", "for", "what", "scenario", "packets affected"], faults);
    page
}

fn table<const N: usize>(
    page: &mut String,
    title: &str,
    head: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) {
    let rows: Vec<_> = rows
        .map(|row| format!("<tr><td>{}", row.map(|cell| escaped(&cell)).join("<td>")))
        .collect();
    let _ = match rows.is_empty() {
        true => writeln!(page, "<h2>{title}</h2><p>None.</p>"),
        false => writeln!(
            page,
            "<h2>{title}</h2><table><tr><th>{}\n{}</table>",
            head.join("<th>"),
            rows.join("\n")
        ),
    };
}

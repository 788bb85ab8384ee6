//! A search as a file.

use std::ops::ControlFlow;

use twinkeep_client::audit::Group;
use twinkeep_client::v1;

use super::{operation, query, scan};
use crate::problem::{Problem, Result};
use crate::request::{Reply, Request};
use crate::view::time;

const EXPORT_BYTES_MAX: usize = 8 << 20;
/// The BOM tells Excel that the file is UTF-8.
const HEADER: &str =
    "\u{feff}time,node,caller,operation,outcome,instance,resources,request_id,record\r\n";

/// Quotes a cell, and puts `'` before whatever a spreadsheet could take for a formula. Some split
/// at `;` and at tabs, even in quotes, so the text after those counts as the start of a cell too.
fn cell(text: &str) -> String {
    let (mut quoted, mut may_start) = (String::from('"'), true);
    for c in text.chars() {
        if may_start && "=+-@＝＋－＠".contains(c) {
            quoted.push('\'');
        }
        may_start = ",;\t\r\n".contains(c)
            || (may_start && (c.is_whitespace() || c.is_control() || c == '"'));
        quoted.extend(std::iter::repeat_n(c, if c == '"' { 2 } else { 1 }));
    }
    quoted + "\""
}

fn csv(record: &v1::AuditRecord) -> String {
    let (at, node, resources) = (
        time(record.time_unix_ns / 1_000_000),
        record.node_id.to_string(),
        record.resources.join(" "),
    );
    let cells = [
        &at,
        &node,
        &record.caller,
        operation(record),
        &record.outcome,
        &record.instance_id,
        &resources,
        &record.request_id,
        &record.json,
    ];
    cells.map(cell).join(",") + "\r\n"
}

pub(crate) async fn export(r: &Request<'_>) -> Result<Reply> {
    let is_csv = r.query.raw("format") == "csv";
    let mut text = if is_csv { HEADER.to_owned() } else { String::new() };
    let mut take = |group: Group| {
        for record in [group.record].into_iter().chain(group.duplicates) {
            text += &if is_csv { csv(&record) } else { record.json + "\n" };
        }
        if text.len() > EXPORT_BYTES_MAX {
            return Err(Problem::field("", t!("audit-export-too-large")));
        }
        Ok(ControlFlow::Continue(()))
    };
    let gaps = scan(r, query(r)?, &mut take).await?;
    let stem = if gaps.0.is_empty() { "audit" } else { "audit-incomplete" };
    let (extension, media_type) =
        if is_csv { ("csv", "text/csv; charset=utf-8") } else { ("jsonl", "application/jsonl") };
    Ok(Reply::File { name: format!("{stem}.{extension}"), media_type, content: text.into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_cell_can_become_a_formula() {
        for (text, written) in [
            ("=1+1", "'=1+1"),
            ("+A1", "'+A1"),
            (" \t-2", " \t'-2"),
            ("@SUM(A1)", "'@SUM(A1)"),
            ("a;=1", "a;'=1"),
            ("a\",\"=1", "a\"\",\"\"'=1"),
            ("a\r\n＝1", "a\r\n'＝1"),
            ("key-01 a=b", "key-01 a=b"),
        ] {
            assert_eq!(cell(text), format!("\"{written}\""));
        }
    }
}

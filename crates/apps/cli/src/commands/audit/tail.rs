//! `twinkeep audit tail`.

use anyhow::Context as _;
use twinkeep_client::v1;

use crate::context::Context;
use crate::ui::output::{Format, line, plain, safe_json, time};
use crate::ui::yaml;

/// The filters of `audit tail`.
#[derive(Debug, clap::Args)]
pub(crate) struct Tail {
    /// The node, as `address:port`. Default: the first configured node.
    #[arg(long, value_name = "ADDRESS:PORT")]
    node: Option<String>,
    /// Start after the record with this sequence number.
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    after: u64,
    /// Exit after this many records.
    #[arg(long, value_name = "RECORDS", default_value_t = 0, hide_default_value = true)]
    count: u64,
    /// Keep printing new records as they are written.
    #[arg(long, short)]
    follow: bool,
}

impl Tail {
    pub(super) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let (client, configured) = context.connect()?;
        let address = self.node.or_else(|| configured.into_iter().next());
        let address = address.context("no node is configured")?;
        let node =
            client.at(&address).with_context(|| format!("`{address}` is not a valid address"))?;
        let request = v1::TailAuditRequest {
            after_sequence: self.after,
            record_count_max: self.count,
            follow: self.follow,
            ..Default::default()
        };
        let mut responses = node.any_state().tail_audit(request).await?;
        while let Some(response) = responses.next().await? {
            let record = response.record.context("the response has no record")?;
            match context.format() {
                Format::Json => line(&safe_json(&record.json))?,
                Format::Yaml => line(format!("---\n{}", yaml(&record)?).trim_end())?,
                Format::Table => line(&row(&record))?,
            }
        }
        Ok(())
    }
}

/// Returns a field of the record as it was written, if that is a text.
fn written(record: &v1::AuditRecord, field: &str) -> Option<String> {
    let json: serde_json::Value = serde_json::from_str(&record.json).ok()?;
    json.get(field)?.as_str().map(str::to_owned)
}

/// Returns the status that the caller received. A caller that disconnected first received none, and
/// no status code represents that.
fn outcome(record: &v1::AuditRecord) -> String {
    match written(record, "outcome").as_deref() {
        Some("UNANSWERED") => "Unanswered".to_owned(),
        _ => format!("{:?}", tonic::Code::from_i32(record.code)),
    }
}

fn yaml(record: &v1::AuditRecord) -> anyhow::Result<String> {
    let json = serde_json::from_str(&record.json).context("the record is not JSON")?;
    Ok(yaml::document(&json))
}

fn row(record: &v1::AuditRecord) -> String {
    // What the log says of itself, such as that it was closed or may have lost records.
    if let Some(mark) = written(record, "mark") {
        let when = time(record.time_unix_ns / 1_000_000);
        return plain(&format!("{:>8}  {when}  -- {mark} --", record.sequence));
    }
    let caller = if record.caller.is_empty() { "(unknown)" } else { &record.caller };
    let operation = record.operation.rsplit('/').next().unwrap_or_default();
    let text = format!(
        "{:>8}  {}  {caller:12}  {operation:16}  {:18}  {}",
        record.sequence,
        time(record.time_unix_ns / 1_000_000),
        outcome(record),
        record.resources.join(" ")
    );
    plain(text.trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_is_one_line_whatever_it_holds() {
        let record = v1::AuditRecord {
            sequence: 7,
            time_unix_ns: 1_800_000_000_123_456_789,
            caller: String::new(),
            operation: "/twinkeep.v1.CryptoService/Encrypt".to_owned(),
            code: 7,
            resources: vec!["key-00\n\u{1b}[2J".to_owned()],
            ..Default::default()
        };
        let row = row(&record);
        assert!(row.contains("2027-01-15T08:00:00.123Z  (unknown)"), "{row}");
        assert!(row.contains("Encrypt") && row.contains("PermissionDenied"), "{row}");
        assert!(!row.contains(['\n', '\u{1b}']), "{row:?}");
    }

    #[test]
    fn abandoned_call_is_shown_as_unanswered() {
        let json = r#"{"outcome":"UNANSWERED"}"#.to_owned();
        let shown = row(&v1::AuditRecord { code: 2, json, ..Default::default() });
        assert!(shown.contains("Unanswered") && !shown.contains("Unknown"), "{shown}");
    }

    #[test]
    fn mark_is_not_shown_as_a_call() {
        let json = r#"{"sequence":74,"mark":"loss-possible","window_ms":50}"#.to_owned();
        let shown = row(&v1::AuditRecord { sequence: 74, json, ..Default::default() });
        assert!(shown.ends_with("-- loss-possible --") && !shown.contains("unknown"), "{shown}");
    }
}

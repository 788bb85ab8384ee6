//! Numbers, times and links as text.

use time::OffsetDateTime;
use twinkeep_client::v1;

pub(crate) const DAY_MS: u64 = 86_400_000;

pub(crate) fn now_ms() -> u64 {
    u64::try_from(OffsetDateTime::now_utc().unix_timestamp_nanos() / 1_000_000).unwrap_or(0)
}

fn utc(unix_ms: u64) -> Option<OffsetDateTime> {
    OffsetDateTime::from_unix_timestamp((unix_ms / 1000).cast_signed()).ok().filter(|_| unix_ms > 0)
}

/// Empty for 0.
pub(crate) fn date(unix_ms: u64) -> String {
    utc(unix_ms).map(|time| time.date().to_string()).unwrap_or_default()
}

/// Empty for 0.
pub(crate) fn time(unix_ms: u64) -> String {
    let show = |at: OffsetDateTime| {
        format!("{} {:02}:{:02}:{:02} UTC", at.date(), at.hour(), at.minute(), at.second())
    };
    utc(unix_ms).map(show).unwrap_or_default()
}

/// Writes `1,234`.
pub(crate) fn number(value: u64) -> String {
    if value < 1000 {
        value.to_string()
    } else {
        format!("{},{:03}", number(value / 1000), value % 1000)
    }
}

/// Writes a period in the largest unit that divides it.
pub(crate) fn duration(seconds: u64) -> String {
    match [86_400, 3600, 60].into_iter().find(|unit| seconds > 0 && seconds.is_multiple_of(*unit)) {
        Some(unit @ 86_400) => t!("days", count = seconds / unit),
        Some(unit @ 3600) => t!("hours", count = seconds / unit),
        Some(unit) => t!("minutes", count = seconds / unit),
        None => t!("seconds", count = seconds),
    }
}

/// Returns a node's name, or its id if it has none.
pub(crate) fn node_label(id: u64, name: &str) -> String {
    if name.is_empty() { id.to_string() } else { name.to_owned() }
}

fn capitalized(text: &str) -> String {
    let mut chars = text.chars();
    chars.next().into_iter().flat_map(char::to_uppercase).chain(chars).collect()
}

/// Gives a message of the service a capital and a full stop.
pub(crate) fn sentence(text: &str) -> String {
    if text.ends_with(['。', '？']) {
        return text.to_owned();
    }
    let starts_with_word =
        text.split(' ').next().is_some_and(|word| word.chars().all(char::is_alphabetic));
    let start = if starts_with_word { capitalized(text) } else { text.to_owned() };
    start + if text.is_empty() || text.ends_with(['.', '?']) { "" } else { "." }
}

/// Returns the message named after a protobuf constant, or else the constant's words after
/// `prefix`.
pub(crate) fn words(constant: &str, prefix: &str) -> String {
    let spelled =
        || capitalized(&constant.trim_start_matches(prefix).replace('_', " ").to_lowercase());
    crate::i18n::find(constant).map_or_else(spelled, str::to_owned)
}

/// Cuts a description to fit a table.
pub(crate) fn shortened(text: &str) -> String {
    text.char_indices()
        .nth(80)
        .map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

pub(crate) fn pretty(json: &str) -> String {
    json.parse::<serde_json::Value>().map_or_else(|_| json.to_owned(), |value| format!("{value:#}"))
}

pub(crate) fn tag_texts(tags: &[v1::Tag]) -> Vec<String> {
    let text = |v1::Tag { key, value }: &v1::Tag| {
        if value.is_empty() { key.clone() } else { format!("{key}={value}") }
    };
    tags.iter().map(text).collect()
}

/// Returns a link relative to the context, without empty fields. Names go in the query, where `/`
/// and `..` mean nothing.
pub(crate) fn url(path: &str, fields: &[(&str, &str)]) -> String {
    let given = fields.iter().filter(|(_, value)| !value.is_empty());
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(given).finish();
    if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") }
}

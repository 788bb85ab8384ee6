//! Compares a host's `twinkeepd.toml` with the one that the cluster file describes.

use std::collections::{BTreeMap, BTreeSet};

use toml::{Table, Value};
use twinkeep_files::text::{TomlError, from_toml, plain};

/// Keys whose text is shown, besides addresses. Any other may hold a secret that was pasted by
/// mistake.
const SHOWN: [&str; 4] =
    ["api.dns-names", "api.trusted-proxies", "outbound.allow", "outbound.directories"];

/// The values of a configuration, by `section.key`.
pub(super) type Settings = BTreeMap<String, Value>;

pub(super) fn parse(config: &str) -> Result<Settings, TomlError> {
    let mut settings = Settings::new();
    for (name, value) in from_toml::<Table>(config)? {
        if let Value::Table(section) = value {
            let values = section.into_iter().map(|(key, value)| (format!("{name}.{key}"), value));
            settings.extend(values);
        } else {
            settings.insert(name, value);
        }
    }
    Ok(settings)
}

/// Lists the keys whose value on the host is neither the original nor the wanted one. Each entry
/// starts a new line.
pub(super) fn edits(on_host: &Settings, original: &Settings, wanted: &Settings) -> String {
    let mut lines = String::new();
    for key in on_host.keys().chain(wanted.keys()).collect::<BTreeSet<_>>() {
        let (found, new) = (on_host.get(key), wanted.get(key));
        if found != original.get(key) && found != new {
            let (found, new) = (shown(key, found), shown(key, new));
            lines += "\n  ";
            lines += &plain(&format!("{key}: {found} on the host, {new} in the cluster file"));
        }
    }
    lines
}

fn shown(key: &str, value: Option<&Value>) -> String {
    match value {
        None => "not set".to_owned(),
        Some(value @ (Value::Boolean(_) | Value::Integer(_))) => value.to_string(),
        Some(value) if key.ends_with("address") || SHOWN.contains(&key) => value.to_string(),
        Some(_) => "a value (not shown)".to_owned(),
    }
}

/// Applies to a host's settings what has changed from `original` to `wanted`, and keeps its other
/// edits.
pub(super) fn merge(on_host: &Settings, original: &Settings, wanted: &Settings) -> Settings {
    let mut merged = on_host.clone();
    for key in differing(original, wanted) {
        match wanted.get(key) {
            Some(value) => merged.insert(key.to_owned(), value.clone()),
            None => merged.remove(key),
        };
    }
    merged
}

/// Returns the keys whose values differ.
pub(super) fn differing<'a>(one: &'a Settings, other: &'a Settings) -> BTreeSet<&'a str> {
    let keys = one.keys().chain(other.keys()).map(String::as_str);
    keys.filter(|key| one.get(*key) != other.get(*key)).collect()
}

/// The reverse of [`parse`], for a valid configuration: all its keys are in sections.
pub(super) fn to_toml(settings: &Settings) -> Result<String, toml::ser::Error> {
    let mut sections = BTreeMap::<&str, Table>::new();
    for (name, value) in settings {
        let (section, key) = name.split_once('.').unwrap_or(("", name));
        sections.entry(section).or_default().insert(key.to_owned(), value.clone());
    }
    toml::to_string(&sections)
}

//! Shows the display names of people beside their callers in tables.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use twinkeep_client::Client;
use twinkeep_core::name::CallerName;

use crate::ui::output::{self, Format, Show, plain};

/// The callers that [`label`] was asked for, each with its display name once that is known. A
/// process runs one command against one cluster, so all its tables share them.
static NAMES: Mutex<BTreeMap<String, Option<String>>> = Mutex::new(BTreeMap::new());

fn names() -> MutexGuard<'static, BTreeMap<String, Option<String>>> {
    NAMES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Prints a result whose table calls [`label`].
pub(crate) async fn show(client: &Client, format: Format, result: impl Show) -> anyhow::Result<()> {
    if format == Format::Table {
        load(client, &result).await;
    }
    output::show(format, &result)
}

/// Fetches the names of the callers in a result's table. After a failure, it shows only callers.
pub(crate) async fn load(client: &Client, result: &impl Show) {
    // Writing the table once tells which callers it has.
    result.table(&mut io::sink()).unwrap_or_default();
    let unknown: BTreeSet<_> = {
        let all = names();
        all.iter().filter(|(_, name)| name.is_none()).map(|(caller, _)| caller.clone()).collect()
    };
    let found = client.display_names(unknown).await;
    names().extend(found.into_iter().map(|(caller, name)| (caller, Some(name))));
}

/// Returns `sso.4f… ("Ann Lee")` for a caller with a known name, and any other text unchanged. The
/// name is quoted and comes second, because a person may be able to choose it.
pub(crate) fn label(caller: &str) -> String {
    if CallerName::parse(caller).is_err() {
        return caller.to_owned();
    }
    match names().entry(caller.to_owned()).or_default() {
        Some(name) => format!("{caller} (\"{}\")", plain(name).replace('"', "\\\"")),
        None => caller.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_follows_its_caller_as_quoted_plain_text() {
        assert_eq!([label("sso.eve"), label("group:sso:a")], ["sso.eve", "group:sso:a"]);
        let hostile = "a\u{1b}[2J\n\u{202e}\") admin";
        names().insert("sso.eve".to_owned(), Some(hostile.to_owned()));
        assert_eq!(label("sso.eve"), r#"sso.eve ("a\u{1b}[2J\n\u{202e}\") admin")"#);
    }
}

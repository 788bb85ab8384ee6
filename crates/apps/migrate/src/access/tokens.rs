//! Names Vault's static tokens and token roles in a dry run. Neither can be copied.

use serde::Deserialize;
use serde_json::json;

use crate::Migration;
use crate::report::{Report, Status};
use crate::vault::Unavailable;

const TOKENS: &str = "auth/token/";
/// Most tokens that are looked up. Vault lists those of logins too.
const LOOKUPS_MAX: usize = 2000;
const REMEDY: &str = "needs a login role, or a token from `twinkeep access create-token`, which \
                      cannot be renewed";

#[derive(Deserialize)]
struct Token {
    path: String,
    display_name: String,
    policies: Option<Vec<String>>,
    expire_time: Option<String>,
}

pub(super) async fn report(migration: &Migration, report: &mut Report) -> anyhow::Result<()> {
    let mut notes = Vec::new();
    let roles = roles(migration, report).await;
    for (what, result) in
        [("token roles", roles), ("static tokens", tokens(migration, &mut notes).await)]
    {
        match result {
            Err(error) if error.is::<Unavailable>() => return Err(error),
            Err(error) => notes.push(format!("{what} are not listed: {error}")),
            Ok(()) => {}
        }
    }
    if !notes.is_empty() {
        report.add(TOKENS.to_owned(), Status::OtherEngine.with(notes));
    }
    Ok(())
}

async fn roles(migration: &Migration, report: &mut Report) -> anyhow::Result<()> {
    for name in migration.vault.list(&format!("{TOKENS}roles")).await? {
        let note = format!("Twinkeep has no token roles; each holder of its tokens {REMEDY}");
        report.add(format!("{TOKENS}roles/{name}"), Status::OtherEngine.because(note));
    }
    Ok(())
}

/// Describes the tokens that no login has issued. An accessor can revoke its token, so only its
/// start is shown.
async fn tokens(migration: &Migration, notes: &mut Vec<String>) -> anyhow::Result<()> {
    let accessors = migration.vault.list(&format!("{TOKENS}accessors")).await?;
    let (lookup, mut failure) = (format!("{TOKENS}lookup-accessor"), None);
    let mut unread = accessors.len().saturating_sub(LOOKUPS_MAX);
    for accessor in accessors.iter().take(LOOKUPS_MAX) {
        let found = migration.vault.post(&lookup, &json!({ "accessor": accessor })).await;
        match found.and_then(|found| Ok(serde_json::from_value::<Token>(found)?)) {
            Ok(token) if token.path.starts_with("auth/token/create") => notes.push(format!(
                "the holder of {} (accessor {accessor:.8}, policies {}, expires {}) {REMEDY}",
                token.display_name,
                token.policies.unwrap_or_default().join(" "),
                token.expire_time.as_deref().unwrap_or("never"),
            )),
            Ok(_) => {}
            Err(error) if error.is::<Unavailable>() => return Err(error),
            // The token may have expired since it was listed.
            Err(error) => (unread, failure) = (unread + 1, Some(error.to_string())),
        }
    }
    if unread > 0 {
        let cause = failure.unwrap_or_else(|| format!("at most {LOOKUPS_MAX} are"));
        notes.push(format!("{unread} tokens were not looked up: {cause}"));
    }
    Ok(())
}

//! Findings about key deletions that are paused, or that secrets hold up.

use twinkeep_cli_base::ui::output::time;
use twinkeep_client::v1;

use super::{Facts, Finding, Remedy, warning};

pub(super) fn deletions_held(facts: &Facts) -> Option<Finding> {
    let mut current =
        facts.nodes.iter().filter_map(|node| node.own.as_ref()).filter(|own| own.is_fresh);
    let cause = current.find_map(|own| own.deletions_held.as_ref())?;
    let text = format!("scheduled key deletions are paused after a {cause}");
    Some(warning("deletions-held", text, "review them with `twinkeep cluster confirm-deletions`"))
}

pub(super) fn secret_keys(facts: &Facts) -> Vec<Finding> {
    let own =
        facts.nodes.iter().filter_map(|node| node.own.as_ref()).max_by_key(|own| own.is_fresh);
    let finding = |key: &v1::HeldKey| {
        let (id, due) = (&key.key_id, time(key.due_unix_ms));
        if key.expiry {
            let text = format!("secrets use {id}, whose material expires at {due}");
            let hint = format!(
                "import it again with `twinkeep key import FILE --into {id}`, or move them with \
                 `twinkeep secret re-encrypt`"
            );
            return warning("secret-key-expires", text, hint);
        }
        let text = format!("{id} was due for destruction at {due}, but secrets still use it");
        let hint = Remedy::from(format!("`twinkeep key describe {id}` names them"))
            .see("runbook.md", "key-held-by-secrets");
        warning("key-held-by-secrets", text, hint)
    };
    own.iter().flat_map(|own| &own.secret_keys_due).map(finding).collect()
}

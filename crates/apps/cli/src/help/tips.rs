//! Tips for common guesses, where the most similar spelling is not the command that was meant.

use clap::error::{ContextKind, ContextValue};

/// A command, the unknown words that people type after it, and the command that they want.
const GUESSES: &[(&str, &[&str], &str)] = &[
    ("key", &["delete", "destroy", "remove", "rm"], "key schedule-deletion KEY"),
    ("key", &["get", "show"], "key describe KEY"),
    ("instance", &["delete", "destroy", "remove", "rm"], "instance release INSTANCE"),
    ("access list", &["--key"], "access who-can --key KEY"),
    ("access list", &["--secret-name"], "access who-can --secret-name NAME"),
];

/// Replaces clap's suggestion if the error is about a known guess.
pub(crate) fn add(error: &mut clap::Error) {
    let text = |kind| error.get(kind).map(ToString::to_string);
    let usage = text(ContextKind::Usage).unwrap_or_default();
    let typed = text(ContextKind::InvalidSubcommand).or_else(|| text(ContextKind::InvalidArg));
    // The usage line reads `Usage: twinkeep key [OPTIONS] <COMMAND>`.
    let path = usage.split(' ').skip(2).take_while(|word| word.starts_with(char::is_lowercase));
    let path = path.collect::<Vec<_>>().join(" ");
    let found = GUESSES.iter().find(|(command, words, _)| {
        *command == path && typed.as_deref().is_some_and(|typed| words.contains(&typed))
    });
    if let Some((.., meant)) = found {
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        let tip = format!("use `twinkeep {meant}`");
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
}

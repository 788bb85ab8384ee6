//! The terminal interface: argument parsers, prompts, output formats and error reports.

pub(crate) mod exit;
pub(crate) mod listing;
pub(crate) mod long_list;
pub(crate) mod parse;
pub(crate) mod prompt;
pub(crate) mod screen;
pub(crate) mod stale;

pub(crate) use twinkeep_cli_base::ui::{duration, effect, failure, names, outcome, output, yaml};

//! Checks that `tests/vectors/file-options.toml` lists every option that takes a path.

use std::collections::{BTreeMap, BTreeSet};

use clap::{Arg, Command};
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Table {
    bytes: Vec<String>,
    other: Vec<String>,
    not_run: Vec<String>,
    text: Vec<Row>,
}

#[derive(Deserialize)]
struct Row {
    options: Vec<String>,
}

fn takes_path(argument: &Arg) -> bool {
    let mut names = argument.get_value_names().unwrap_or_default().iter();
    argument.get_value_parser().type_id() == clap::builder::ValueParser::path_buf().type_id()
        || names.any(|name| name.contains("FILE") && !name.contains("PROFILE") || name == "DIR")
}

/// Collects the name and the help of each option that takes a path.
fn collect(path: &str, command: &Command, found: &mut BTreeMap<String, String>) {
    for argument in command.get_arguments().filter(|argument| takes_path(argument)) {
        let name = match argument.get_long() {
            Some(long) => format!("{path}--{long}"),
            None => format!("{path}<{}>", argument.get_value_names().unwrap()[0]),
        };
        found.insert(name, argument.get_help().map(ToString::to_string).unwrap_or_default());
    }
    for subcommand in command.get_subcommands() {
        collect(&format!("{path}{} ", subcommand.get_name()), subcommand, found);
    }
}

#[test]
fn every_option_that_takes_a_path_is_in_the_table() {
    let table = include_str!("../../../../tests/vectors/file-options.toml");
    let table: Table = twinkeep_files::text::from_toml(table).unwrap();
    let mut found = BTreeMap::new();
    collect("", &crate::help::command(), &mut found);

    let text = table.text.iter().flat_map(|row| &row.options);
    let listed: BTreeSet<_> =
        text.chain(&table.bytes).chain(&table.other).chain(&table.not_run).collect();
    let missing: Vec<_> = found.keys().filter(|name| !listed.contains(name)).collect();
    let unknown: Vec<_> = listed.iter().filter(|name| !found.contains_key(**name)).collect();
    assert!(missing.is_empty() && unknown.is_empty(), "add {missing:?}, and remove {unknown:?}");
    for Row { options } in &table.text {
        let helps: BTreeSet<_> = options.iter().map(|name| &found[name]).collect();
        assert!(helps.len() <= 1, "{options:?} are declared apart; give each its own row");
    }
}

//! Parses the command line, and applies the rules that all commands share.
//!
//! The rules find their arguments by value name: `KEY`, `ALIAS`, `INSTANCE` and `WHEN`. A new
//! command follows them by using those names.

mod hints;
mod resolve;
mod scope;

use std::ffi::OsString;

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, CommandFactory as _, FromArgMatches as _, ValueEnum as _};

use crate::context::Context;
use crate::ui::duration;
use crate::ui::output::Format;
use crate::{Arguments, help};

/// A valid command line.
pub(crate) struct Invocation {
    pub(crate) context: Context,
    words: Vec<OsString>,
    matches: ArgMatches,
    /// The names of the subcommands, such as `key` and `list`.
    path: Vec<String>,
    /// The last subcommand's arguments, each with the values that were typed for it.
    arguments: Vec<(Arg, Vec<String>)>,
}

impl Invocation {
    /// Parses the program's name and arguments. As in clap, a request for help is an error.
    pub(crate) fn parse(words: Vec<OsString>) -> Result<Self, clap::Error> {
        let mut root = Arguments::command();
        // A command that runs does not pay for assembling the help.
        let matches = root.try_get_matches_from_mut(&words).map_err(|plain| {
            let mut error = help::command().try_get_matches_from(&words).err().unwrap_or(plain);
            help::tips::add(&mut error);
            error
        })?;
        let (mut command, mut leaf, mut path) = (&mut root, &matches, Vec::new());
        while let Some((name, below)) = leaf.subcommand() {
            command = command.find_subcommand_mut(name).expect("clap matched this subcommand");
            leaf = below;
            path.push(name.to_owned());
        }
        let arguments = command.get_arguments().filter(|one| {
            one.get_action().takes_values() || matches!(one.get_action(), ArgAction::SetTrue)
        });
        let arguments = arguments.map(|one| (one.clone(), typed_values(one, leaf))).collect();
        let context = Context::from_arg_matches(&matches)?.with_environment();
        let mut invocation = Self { context, words, matches, path, arguments };
        invocation.context.wait_for_approval |= invocation.differs_on_each_run();
        Ok(invocation)
    }

    /// Returns the first subcommand, such as `key`.
    pub(crate) fn group(&self) -> &str {
        self.path.first().map_or("", String::as_str)
    }

    /// Returns whether the command sends random bytes or a time that counts from now. An approval
    /// of one run would never fit the next, so such a command waits for it.
    fn differs_on_each_run(&self) -> bool {
        match &*self.path.join(" ") {
            "key import" | "migrate vault" => true,
            // Another run writes a new order, which the operators would have to sign again.
            "heal" => true,
            "access-point create-client-key" if !self.has("password_file") => true,
            // Two changes: another run would repeat the first, and never reach the second.
            "secret set-rotation" if self.has("interval") || self.has("min_interval") => {
                self.words.iter().any(|word| word == "--resume")
            }
            _ => {
                self.words.iter().any(|word| word == "--random")
                    || self.values("WHEN").any(|(_, when)| duration::parse(when).is_ok())
            }
        }
    }

    /// Returns whether a value was typed for the argument with this id.
    fn has(&self, id: &str) -> bool {
        self.arguments.iter().any(|(one, values)| one.get_id() == id && !values.is_empty())
    }

    /// Returns the typed values of the arguments with this value name.
    fn values(&self, name: &'static str) -> impl Iterator<Item = (&Arg, &str)> {
        let named = self.arguments.iter().filter(move |(one, _)| has_value_name(one, name));
        named.flat_map(|(one, values)| values.iter().map(move |value| (one, value.as_str())))
    }
}

/// Returns the output format of a command line that may be invalid.
pub(crate) fn requested_format(words: &[OsString]) -> Format {
    let format = flag_value(words, "output").and_then(|name| Format::from_str(name, false).ok());
    format.unwrap_or_default()
}

/// Finds `--flag VALUE` or `--flag=VALUE`.
fn flag_value<'a>(words: &'a [OsString], flag: &str) -> Option<&'a str> {
    let mut own = words.iter().take_while(|word| *word != "--").enumerate();
    own.find_map(|(index, word)| match word.to_str()?.strip_prefix("--")?.strip_prefix(flag)? {
        "" => words.get(index + 1)?.to_str(),
        rest => rest.strip_prefix('='),
    })
}

fn has_value_name(argument: &Arg, name: &str) -> bool {
    matches!(argument.get_value_names(), Some([only]) if only == name)
}

fn typed_values(argument: &Arg, matches: &ArgMatches) -> Vec<String> {
    let id = argument.get_id().as_str();
    let is_typed = matches.value_source(id) == Some(ValueSource::CommandLine);
    let values = matches.get_raw(id).filter(|_| is_typed).into_iter().flatten();
    values.map(|value| value.to_string_lossy().into_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heal_waits_for_approval() {
        let invocation = Invocation::parse(vec!["twinkeep".into(), "heal".into()]).unwrap();
        assert!(invocation.context.wait_for_approval);
    }

    #[test]
    fn resuming_with_a_new_interval_waits_for_approval() {
        for (flags, waits) in
            [("--resume --interval 1d", true), ("--resume", false), ("--interval 1d", false)]
        {
            let line = format!("twinkeep secret set-rotation db {flags}");
            let invocation =
                Invocation::parse(line.split(' ').map(OsString::from).collect()).unwrap();
            assert_eq!(invocation.context.wait_for_approval, waits, "{line}");
        }
    }
}

//! Adds examples and command groups to clap's help, and tips to its errors.

mod examples;
mod groups;
pub(crate) mod tips;

use clap::{Command, CommandFactory as _};

use self::examples::Example;

/// Returns the command tree with its complete help.
pub(crate) fn command() -> Command {
    complete(crate::Arguments::command(), "twinkeep", &examples::all())
}

/// Completes the help of a command and its subcommands. `path` is the command as it is typed.
fn complete(mut command: Command, path: &str, examples: &[Example]) -> Command {
    if let Some(template) = groups::template(&command, path) {
        command = command.help_template(template);
    }
    let sections =
        [command.get_after_help().map(ToString::to_string), examples::section(examples, path)];
    let after_help = sections.into_iter().flatten().collect::<Vec<_>>().join("\n\n");
    command.after_help(after_help).mut_subcommands(|subcommand| {
        let path = format!("{path} {}", subcommand.get_name());
        complete(subcommand, &path, examples)
    })
}

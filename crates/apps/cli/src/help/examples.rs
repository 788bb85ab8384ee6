//! The examples in `--help`, from the files in `crates/apps/cli/help`.
//!
//! An example is a `# comment` followed by shell commands, and ends at a blank line. It appears in
//! the help of its first `twinkeep` command, and of the groups above that command.

const FILES: [&str; 8] = [
    include_str!("../../help/start.txt"),
    include_str!("../../help/keys.txt"),
    include_str!("../../help/secrets.txt"),
    include_str!("../../help/access.txt"),
    include_str!("../../help/instances.txt"),
    include_str!("../../help/cluster.txt"),
    include_str!("../../help/backup_audit.txt"),
    include_str!("../../help/tools.txt"),
];

/// The most examples on one help page. Those that come first in the files are shown.
const SHOWN_MAX: usize = 4;

/// One block of a file.
pub(super) struct Example {
    text: &'static str,
    /// The first command, from `twinkeep` to the end of its line.
    command: &'static str,
}

pub(super) fn all() -> Vec<Example> {
    let blocks = FILES.iter().flat_map(|file| file.trim().split("\n\n"));
    blocks.map(|text| Example { text, command: commands(text).next().unwrap_or("") }).collect()
}

fn commands(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    lines.flat_map(|line| line.split(" | ")).filter(|part| part.starts_with("twinkeep "))
}

/// Returns the help section of the command `path`, if it has examples.
pub(super) fn section(examples: &[Example], path: &str) -> Option<String> {
    let is_shown = |example: &&Example| {
        let rest = example.command.strip_prefix(path);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    };
    let indent = |example: &Example| format!("  {}", example.text.replace('\n', "\n  "));
    let shown: Vec<_> = examples.iter().filter(is_shown).take(SHOWN_MAX).map(indent).collect();
    (!shown.is_empty()).then(|| format!("Examples:\n{}", shown.join("\n\n")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invocation::Invocation;

    const OPERATOR_KEY: &str = "age142u9cxj2dvcrc2ca2gwpneac0hznj94df2wucetf9qjmyvmkfpps00uk6f:\
                                49a6f810faa3334e87541b299845fe758b322f1cdeb81ee3dc676fac2ed2b47b";

    /// Splits a command as a shell does, up to its first redirection.
    fn words(command: &str) -> Vec<std::ffi::OsString> {
        let mut words = Vec::new();
        for (index, part) in command.split('\'').enumerate() {
            if index % 2 == 1 {
                words.push(part);
            } else {
                assert!(!part.contains(['*', '?', '&', ';', '"']), "use single quotes: {command}");
                words.extend(part.split_whitespace());
            }
        }
        words.into_iter().take_while(|word| !matches!(*word, "<" | ">")).map(Into::into).collect()
    }

    #[test]
    fn every_example_parses() {
        let mut errors = Vec::new();
        for Example { text, command } in all() {
            assert!(text.starts_with("# ") && !command.is_empty(), "{text}");
            let text = text.replace("\\\n", "").replace("$DEE_PUBLIC_KEY", OPERATOR_KEY);
            for command in commands(&text) {
                let error = Invocation::parse(words(command)).err();
                errors.extend(error.map(|error| format!("{command}\n{error}")));
            }
        }
        assert!(errors.is_empty(), "{}", errors.join("\n"));
    }

    #[test]
    fn every_command_has_an_example() {
        fn without(command: &clap::Command, path: &str) -> Vec<String> {
            let help = command.get_after_long_help().or(command.get_after_help());
            let own = (!help.unwrap().to_string().contains("Examples:")).then(|| path.to_owned());
            let below = command.get_subcommands().filter(|one| !one.is_hide_set());
            let below = below.flat_map(|one| without(one, &format!("{path} {}", one.get_name())));
            below.chain(own).collect()
        }
        let missing = without(&crate::help::command(), "twinkeep");
        assert!(missing.is_empty(), "add examples to crates/apps/cli/help for {missing:?}");
    }
}

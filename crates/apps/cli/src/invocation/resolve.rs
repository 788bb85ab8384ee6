//! Applies the context's default instance, and converts key names to the form that RPCs accept.
//!
//! Both depend on the context, which the command line selects. So if a value changes, the command
//! line is parsed a second time, and commands see only the final values.

use std::collections::BTreeMap;

use clap::builder::{StringValueParser, TypedValueParser as _};
use clap::{Arg, CommandFactory as _, FromArgMatches as _};

use super::Invocation;
use crate::service::key_names;
use crate::{Arguments, Command};

/// For each argument, the typed values and their replacements.
type Replacements = BTreeMap<clap::Id, BTreeMap<String, String>>;

impl Invocation {
    /// Returns the command to run.
    pub(crate) async fn resolve(&self) -> anyhow::Result<Command> {
        let instance = self.default_instance();
        self.check_scope(instance.as_deref())?;
        let replacements = self.replacements(instance.as_deref()).await?;
        // clap needs a static default value.
        let instance = instance.filter(|_| self.takes_default()).map(|name| &*name.leak());
        if instance.is_none() && replacements.is_empty() {
            return Ok(Command::from_arg_matches(&self.matches)?);
        }
        let change = |argument: Arg| match (replacements.get(argument.get_id()).cloned(), instance)
        {
            (Some(values), _) => argument.value_parser(
                StringValueParser::new()
                    .map(move |typed| values.get(&typed).cloned().unwrap_or(typed)),
            ),
            (None, Some(name)) if argument.get_id() == "instance" => argument.default_value(name),
            (None, _) => argument,
        };
        let root = change_arguments(Arguments::command(), &self.path, &change);
        Ok(Command::from_arg_matches(&root.try_get_matches_from(&self.words)?)?)
    }

    /// Returns the context's default instance, if this command line has a use for it.
    pub(super) fn default_instance(&self) -> Option<String> {
        let has_alias = self.values("KEY").any(|(_, key)| key_names::needs_instance(key));
        let is_needed = self.takes_default() || has_alias || self.path == ["alias", "delete"];
        if is_needed && !self.has("instance") { self.context.instance() } else { None }
    }

    /// Returns whether `--instance` gives a scope or says where a resource is. In a list of
    /// policies or an audit search it is a filter, and a default must not hide results.
    fn takes_default(&self) -> bool {
        let has_flag = self.arguments.iter().any(|(one, _)| one.get_long() == Some("instance"));
        has_flag
            && match self.group() {
                "secret" | "database" => true,
                "key" | "alias" => self.values("KEY").next().is_none(),
                "access" if self.path[1] == "list-policies" => self.has("secret_name"),
                "access" if self.has("secret_name") => true,
                _ => self.omits_scope(),
            }
    }

    async fn replacements(&self, instance: Option<&str>) -> anyhow::Result<Replacements> {
        let mut replacements = Replacements::new();
        let mut replace = |argument: &Arg, typed: &str, new: String| {
            if new != typed {
                let values = replacements.entry(argument.get_id().clone()).or_default();
                values.insert(typed.to_owned(), new);
            }
        };
        // A search of a bucket has no cluster to ask.
        for (argument, key) in self.values("KEY").filter(|_| !self.has("bucket")) {
            replace(argument, key, key_names::resolve(&self.context, key, instance).await?);
        }
        // In the other commands, an alias is in the instance of its key.
        let instance = instance.filter(|_| self.path == ["alias", "delete"]);
        for (argument, alias) in self.values("ALIAS") {
            replace(argument, alias, key_names::alias(alias, instance));
        }
        Ok(replacements)
    }
}

fn change_arguments(
    command: clap::Command,
    path: &[String],
    change: &dyn Fn(Arg) -> Arg,
) -> clap::Command {
    match path {
        [] => command.mut_args(change),
        [name, rest @ ..] => {
            command.mut_subcommand(name, |one| change_arguments(one, rest, change))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second parse would panic for an argument of another type.
    #[test]
    fn key_and_alias_arguments_are_strings() {
        fn walk(command: &clap::Command) {
            for argument in command.get_arguments() {
                if ["KEY", "ALIAS"].iter().any(|name| super::super::has_value_name(argument, name))
                {
                    let is_string =
                        argument.get_value_parser().type_id() == std::any::TypeId::of::<String>();
                    assert!(is_string, "{} {}", command.get_name(), argument.get_id());
                }
            }
            command.get_subcommands().for_each(walk);
        }
        walk(&Arguments::command());
    }

    /// A key from `age-keygen` looks like an alias.
    #[tokio::test]
    async fn recovery_public_key_is_not_taken_for_an_alias() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "endpoints = []\n").unwrap();
        for line in ["cluster bootstrap prod.toml", "setup"] {
            let words = ["twinkeep", "--config", file.path().to_str().unwrap()];
            let words = words.into_iter().chain(line.split(' '));
            let words = words.chain(["--recovery-public-key", "age1qq"]).map(Into::into).collect();
            let command = Invocation::parse(words).unwrap().resolve().await.unwrap();
            assert!(format!("{command:?}").contains(r#"Some("age1qq")"#), "{line}: {command:?}");
        }
    }

    #[tokio::test]
    async fn default_instance_locates_resources_and_is_the_omitted_scope() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "endpoints = []\ninstance = 'shop'\n").unwrap();
        for (line, expected) in [
            ("key list", r#"instance: "shop""#),
            ("key list --instance other", r#"instance: "other""#),
            ("key create --alias a", r#"alias: Some("alias/a")"#),
            ("key disable other/alias/a", r#"key: "other/alias/a""#),
            ("alias delete a", r#""shop/alias/a""#),
            ("alias create a --key a", r#"alias: "alias/a", key: "shop/alias/a""#),
            ("alias list --key other/alias/a", r#"instance: """#),
            ("crypto public-key a other/alias/b", r#"["shop/alias/a", "other/alias/b"]"#),
            ("secret get db", r#"instance: Some("shop")"#),
            ("secret update db --untag team", r#"["team"]"#),
            ("secret create db --instance other --key a", r#"key: Some("alias/a")"#),
            ("access who-can --secret-name db", r#"instance: Some("shop")"#),
            ("access grant ann --role KEY_USER --key a", r#"key: Some("shop/alias/a")"#),
            ("access grant ann --role KEY_USER --key a", "instance: None"),
            ("access grant ann --role ADMIN", r#"instance: Some("shop")"#),
            ("access grant ann --role ADMIN --cluster-wide", "instance: None"),
            ("access revoke ann --all", "instance: None"),
            ("access delete-policy --caller ann", r#"instance: Some("shop")"#),
            ("access login-role list --cluster-wide", "instance: None"),
            ("access list-policies", "instance: None"),
            ("approval delete-rule", r#"instance: Some("shop")"#),
            ("audit search --secret-name db", "instance: None"),
        ] {
            let words = ["twinkeep", "--config", file.path().to_str().unwrap()];
            let words = words.into_iter().chain(line.split(' ')).map(Into::into).collect();
            let command = Invocation::parse(words).unwrap().resolve().await.unwrap();
            assert!(format!("{command:?}").contains(expected), "{line}: {command:?}");
        }
    }
}

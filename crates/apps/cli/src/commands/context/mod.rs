//! `twinkeep context …`: manages named clusters and callers.

pub(super) mod edit;

use std::io::{self, Write};
use std::path::PathBuf;

use anyhow::bail;
use serde::Serialize;

use self::edit::Edit;
use crate::context::file::{Config, DEV, File, check_name};
use crate::context::{Context, Source, instance};
use crate::ui::output::{Show, columns, plain, said, show};

/// Names clusters and switches between them.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Contexts {
    /// List contexts. `*` marks the current context.
    List,
    /// Switch the current context. `dev` is the development cluster.
    Use {
        /// The context.
        name: String,
    },
    /// Show a context, by default the current one.
    Show {
        /// The context.
        name: Option<String>,
    },
    /// Create or update a context from --endpoint, --root, --certificate and --private-key or
    /// --token-file. The first context becomes the current one.
    Set {
        /// The context name: 1 to 64 characters from a-z, 0-9, `-`, `_` and `.`.
        name: String,
        /// This machine's zone. Nodes in this zone are tried first.
        #[arg(long)]
        zone: Option<String>,
        /// The default instance for keys, aliases, secrets, databases, grants, policies and
        /// approval rules, by name or id. It does not filter audit searches. The context `dev` can
        /// have one too.
        #[arg(long, value_parser = instance::parse)]
        instance: Option<String>,
        /// Remove the default instance.
        #[arg(long, conflicts_with = "instance")]
        no_instance: bool,
    },
    /// Remove a context. The files that it refers to are kept.
    Remove {
        /// The context.
        name: String,
    },
}

impl Contexts {
    /// Runs the command.
    pub(crate) fn run(self, context: &Context) -> anyhow::Result<()> {
        let format = context.format();
        let message = match self {
            Self::List => return show(format, &list(context)?),
            Self::Show { name } => {
                let (source, config) = context.load(name.as_deref())?;
                return show(format, &Shown::of(source, config));
            }
            Self::Use { name } => select(context, &name)?,
            Self::Set { name, zone, instance, no_instance } => {
                set(context, &name, &Config { zone, instance, ..context.given() }, no_instance)?
            }
            Self::Remove { name } => remove(context, &name)?,
        };
        said(format, message)
    }
}

fn list(context: &Context) -> anyhow::Result<Rows> {
    let current = match context.selected()? {
        Some(Source::Named(name)) => Some(name),
        Some(Source::Dev(_)) => Some(DEV.to_owned()),
        None => None,
    };
    let row = |name: String, config: &Config| Row {
        current: current.as_deref() == Some(&name),
        endpoints: config.endpoints.iter().map(|endpoint| endpoint.address.clone()).collect(),
        caller: config.token_file.clone().or(config.certificate.clone()),
        name,
    };
    let mut contexts: Vec<_> =
        context.file()?.contexts.iter().map(|(name, config)| row(name.clone(), config)).collect();
    if let Some(layout) = context.dev_layout()? {
        contexts.push(row(DEV.to_owned(), &context.dev(&layout)?));
    }
    Ok(Rows { contexts })
}

fn select(context: &Context, name: &str) -> anyhow::Result<String> {
    if name != DEV {
        context.load(Some(name))?;
    } else if context.dev_layout()?.is_none() {
        bail!("there is no development cluster here; create one with `twinkeep dev up`");
    }
    change(context, |edit| {
        edit.make_current(name);
        Ok(format!("switched to context {name}"))
    })
}

fn set(context: &Context, name: &str, given: &Config, no_instance: bool) -> anyhow::Result<String> {
    if name == DEV
        && (given.instance.is_some() || no_instance)
        && (Config { instance: None, ..given.clone() }) == Config::default()
        && let (Some(Source::Dev(layout)), _) = context.load(Some(DEV))?
    {
        instance::set_dev(&layout, given.instance.as_deref())?;
        return Ok(format!("context {DEV} is saved"));
    }
    check_name(name)?;
    let known = File::read_if_there(&context.file_path()?)?.contexts.contains_key(name);
    if !known && given.endpoints.is_empty() {
        bail!("a new context needs an endpoint: add `--endpoint ADDRESS:PORT`");
    }
    change(context, |edit| {
        edit.set(name, given)?;
        if no_instance {
            edit.remove_instance(name)?;
        }
        if edit.current().is_none() {
            edit.make_current(name);
            return Ok(format!("context {name} is saved and is now the current context"));
        }
        Ok(match edit.current() == Some(name) {
            true => format!("context {name} is saved and remains the current context"),
            false => {
                format!("context {name} is saved; switch to it with `twinkeep context use {name}`")
            }
        })
    })
}

fn remove(context: &Context, name: &str) -> anyhow::Result<String> {
    change(context, |edit| {
        let was_current = edit.current() == Some(name);
        edit.remove(name)?;
        Ok(match was_current {
            true => format!(
                "context {name} is removed and there is no current context; select one with \
                 `twinkeep context use`"
            ),
            false => format!("context {name} is removed"),
        })
    })
}

/// Changes the file; says so if a cluster in it has got a name by that.
fn change(
    context: &Context,
    change: impl FnOnce(&mut Edit) -> anyhow::Result<String>,
) -> anyhow::Result<String> {
    let path = context.file_path()?;
    let mut edit = Edit::open(&path)?;
    let message = change(&mut edit)?;
    let named = edit.named;
    edit.save()?;
    if named {
        eprintln!("the unnamed cluster in {} is now context default", path.display());
    }
    Ok(message)
}

#[derive(Debug, Serialize)]
struct Rows {
    contexts: Vec<Row>,
}

#[derive(Debug, Serialize)]
struct Row {
    current: bool,
    name: String,
    endpoints: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    caller: Option<PathBuf>,
}

impl Show for Rows {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let row = |row: &Row| {
            let more = row.endpoints.len().saturating_sub(1);
            let first = row.endpoints.first().map_or("none", String::as_str);
            [
                if row.current { "*" } else { "" }.to_owned(),
                row.name.clone(),
                plain(&if more > 0 {
                    format!("{first} and {more} more")
                } else {
                    first.to_owned()
                }),
                row.caller.as_ref().map_or("none".to_owned(), |path| path.display().to_string()),
            ]
        };
        let rows: Vec<_> = self.contexts.iter().map(row).collect();
        columns(out, ["", "NAME", "ENDPOINTS", "CERTIFICATE"], &rows)
    }
}

#[derive(Debug, Serialize)]
struct Shown {
    name: String,
    #[serde(flatten)]
    config: Config,
}

impl Shown {
    fn of(source: Option<Source>, config: Config) -> Self {
        let name = match source {
            Some(Source::Named(name)) => name,
            Some(Source::Dev(_)) => DEV.to_owned(),
            None => "none".to_owned(),
        };
        Self { name, config }
    }
}

impl Show for Shown {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let Config { endpoints, zone, root, certificate, private_key, token_file, instance } =
            &self.config;
        writeln!(out, "context      {}", self.name)?;
        for endpoint in endpoints {
            let zone = endpoint.zone.as_ref().map(|zone| format!(" in zone {zone}"));
            writeln!(out, "endpoint     {}{}", endpoint.address, zone.unwrap_or_default())?;
        }
        if let Some(zone) = zone {
            writeln!(out, "own zone     {zone}")?;
        }
        if let Some(instance) = instance {
            writeln!(out, "instance     {instance}")?;
        }
        for (what, path) in [
            ("root        ", root),
            ("certificate ", certificate),
            ("private key ", private_key),
            ("token file  ", token_file),
        ] {
            if let Some(path) = path {
                writeln!(out, "{what} {}", path.display())?;
            }
        }
        Ok(())
    }
}

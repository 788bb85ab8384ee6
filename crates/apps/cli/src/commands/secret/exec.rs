//! `twinkeep secret exec`.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::Context as _;
use bytes::Bytes;
use futures::future::{join, try_join_all};
use twinkeep_client::{Client, Error, v1};
use twinkeep_core::secret::{SecretName, Stage};
use twinkeep_files::json_members;
use twinkeep_sysmem::signal::inherit_ignored_sigpipe;

use crate::ui::exit::{NotStarted, Usage};
use crate::ui::output::plain;
use crate::ui::parse::not_empty;

/// Most variables of one command.
const VARIABLES_MAX: usize = 256;

#[derive(Debug, clap::Args)]
pub(crate) struct Exec {
    /// Set the variable VAR to the value of the secret NAME, or of its version with STAGE. FIELD
    /// selects a member of a JSON value. Can be repeated. A name may contain `:`, so if both
    /// readings exist, write NAME^STAGE.
    #[arg(
        long = "env",
        required = true,
        value_name = "VAR=NAME[:STAGE][#FIELD]",
        value_parser = variable
    )]
    variables: Vec<Variable>,
    /// The secrets' instance, by id or name; needed if that is ambiguous.
    #[arg(long, value_parser = not_empty)]
    instance: Option<String>,
    /// The command and its arguments. It replaces this process, and starts only if every secret was
    /// read.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

#[derive(Clone, Debug)]
struct Variable {
    variable: String,
    /// The secret's name, perhaps with a stage.
    source: String,
    field: Option<String>,
}

fn variable(text: &str) -> Result<Variable, &'static str> {
    let is_name = |name: &str| {
        name.starts_with(|c: char| !c.is_ascii_digit())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    let (text, field) =
        text.split_once('#').map_or((text, None), |(text, field)| (text, Some(field.to_owned())));
    let parts = text.split_once('=').filter(|(variable, source)| {
        is_name(variable) && !source.is_empty() && !source.ends_with('^')
    });
    let (variable, source) = parts
        .ok_or("write VAR=NAME, as in DB_PASSWORD=db/password; VAR has letters, digits and `_`")?;
    Ok(Variable { variable: variable.to_owned(), source: source.to_owned(), field })
}

/// Reads the secret that a text means. No name contains `^`, but a `:` may belong to the name.
async fn read(client: &Client, instance: &str, source: &str) -> anyhow::Result<Bytes> {
    let get = async |name: &str, stage: &str| {
        let request = v1::GetSecretValueRequest {
            name: name.to_owned(),
            instance_id: instance.to_owned(),
            stage: stage.to_owned(),
            ..Default::default()
        };
        client.get_secret_value(request).await.map(|response| response.value)
    };
    let is_name = |text: &str| text.parse::<SecretName>().is_ok();
    let staged = source.rsplit_once(':');
    let staged = staged.filter(|(name, stage)| is_name(name) && stage.parse::<Stage>().is_ok());
    let Some((name, stage)) = staged.filter(|_| is_name(source)) else {
        let (name, stage) = source.split_once('^').or(staged).unwrap_or((source, ""));
        return Ok(get(name, stage).await?);
    };
    // A caller that may not list secrets is denied those that do not exist.
    let is_absent = |error: &Error| matches!(error, Error::NotFound(_) | Error::Denied(_));
    match join(get(source, ""), get(name, stage)).await {
        (Ok(_), Ok(_)) => Err(Usage(format!(
            "`{source}` is both a secret and a stage of the secret `{name}`; write \
             `{source}^ACSCurrent` or `{name}^{stage}`"
        ))
        .into()),
        (Err(error), other) | (other, Err(error)) if is_absent(&error) => Ok(other?),
        (Err(error), _) | (_, Err(error)) => Err(error.into()),
    }
}

impl Variable {
    fn value(&self, secret: &Bytes) -> Result<Bytes, Usage> {
        let problem = |text: &str| Usage(format!("the secret for {} {text}", self.variable));
        let value = match &self.field {
            Some(field) => member(secret, field).ok_or_else(|| {
                problem(&format!("is not a JSON object with the member {field:?}"))
            })?,
            None => secret.clone(),
        };
        if value.contains(&0) {
            return Err(problem(
                "has a NUL byte, which no variable can hold; use `twinkeep secret get -o FILE`",
            ));
        }
        Ok(value)
    }
}

/// Returns a string's text, or any other member as JSON.
fn member(json: &[u8], name: &str) -> Option<Bytes> {
    json_members::text(json_members::parse(json)?.get(name)?).map(Bytes::from)
}

impl Exec {
    pub(super) async fn run(self, client: &Client) -> anyhow::Result<()> {
        let variables = &self.variables;
        if variables.len() > VARIABLES_MAX {
            return Err(Usage(format!("--env: at most {VARIABLES_MAX} variables")).into());
        }
        if let Some(twice) = variables
            .iter()
            .find(|one| variables.iter().filter(|other| other.variable == one.variable).count() > 1)
        {
            return Err(Usage(format!("--env: {} is given twice", twice.variable)).into());
        }
        let instance = self.instance.as_deref().unwrap_or_default();
        let read = async |Variable { variable, source, .. }: &Variable| {
            let value = Box::pin(read(client, instance, source)).await;
            value.with_context(|| format!("cannot read the secret for {variable}"))
        };
        // Each secret is read once, so that a user name and its password come from the same
        // version.
        let mut seen = BTreeSet::new();
        let distinct: Vec<_> = variables.iter().filter(|one| seen.insert(&one.source)).collect();
        let secrets = try_join_all(distinct.iter().copied().map(read)).await?;
        let secrets: BTreeMap<_, _> = distinct.iter().map(|one| &one.source).zip(secrets).collect();
        let values = variables
            .iter()
            .map(|one| one.value(&secrets[&one.source]))
            .collect::<Result<Vec<_>, _>>()?;
        let (program, arguments) = self.command.split_first().context("no command was given")?;
        let environment = variables
            .iter()
            .zip(&values)
            .map(|(one, value)| (&one.variable, OsStr::from_bytes(value)));
        let mut command = Command::new(program);
        inherit_ignored_sigpipe(&mut command);
        let error = command.args(arguments).envs(environment).exec();
        Err(NotStarted(error))
            .with_context(|| format!("cannot run {}", plain(&program.to_string_lossy())))
    }
}

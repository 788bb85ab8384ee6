//! `twinkeep secret exec`.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::Context as _;
use bytes::Bytes;
use futures::future::try_join_all;
use twinkeep_client::{Client, v1};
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
    /// selects a member of a JSON value. Can be repeated.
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
    name: String,
    stage: String,
    field: Option<String>,
}

fn variable(text: &str) -> Result<Variable, &'static str> {
    let is_name = |name: &str| {
        name.starts_with(|c: char| !c.is_ascii_digit())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    let (text, field) =
        text.split_once('#').map_or((text, None), |(text, field)| (text, Some(field.to_owned())));
    let parts = text
        .split_once('=')
        .filter(|(variable, name)| is_name(variable) && !name.is_empty() && !name.ends_with(':'));
    let (variable, name) = parts
        .ok_or("write VAR=NAME, as in DB_PASSWORD=db/password; VAR has letters, digits and `_`")?;
    let (name, stage) = name.split_once(':').unwrap_or((name, ""));
    Ok(Variable {
        variable: variable.to_owned(),
        name: name.to_owned(),
        stage: stage.to_owned(),
        field,
    })
}

impl Variable {
    fn source(&self) -> (&str, &str) {
        (&self.name, &self.stage)
    }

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
        let read = async |Variable { variable, name, stage, .. }: &Variable| {
            let request = v1::GetSecretValueRequest {
                name: name.clone(),
                instance_id: self.instance.clone().unwrap_or_default(),
                stage: stage.clone(),
                ..Default::default()
            };
            let value = client
                .get_secret_value(request)
                .await
                .with_context(|| format!("cannot read the secret for {variable}"))?
                .value;
            anyhow::Ok(value)
        };
        // Each secret is read once, so that a user name and its password come from the same
        // version.
        let mut seen = BTreeSet::new();
        let distinct: Vec<_> = variables.iter().filter(|one| seen.insert(one.source())).collect();
        let secrets = try_join_all(distinct.iter().copied().map(read)).await?;
        let secrets: BTreeMap<_, _> =
            distinct.iter().map(|one| one.source()).zip(secrets).collect();
        let values = variables
            .iter()
            .map(|one| one.value(&secrets[&one.source()]))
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

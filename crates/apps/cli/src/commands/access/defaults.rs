//! A caller's default instances.

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::{Client, v1};

use super::not_empty;
use super::outcome::outcome;
use crate::service::instance_names;
use crate::ui::output::{Format, Show, show};

#[derive(Debug, clap::Args)]
pub(crate) struct Set {
    /// The caller's name.
    caller: String,
    /// A default instance, by id or name. Can be repeated. Later grants do not change these
    /// defaults.
    #[arg(
        long = "instance",
        value_name = "INSTANCE",
        value_parser = not_empty,
        required_unless_present = "none"
    )]
    instances: Vec<String>,
    /// Remove the defaults. They then follow later grants by cluster admins again.
    #[arg(long, conflicts_with = "instances")]
    none: bool,
}

impl Set {
    pub(super) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        let request = v1::SetDefaultInstancesRequest {
            caller: self.caller.clone(),
            instance_ids: self.instances,
            ..Default::default()
        };
        let response = client.set_default_instances(request).await?;
        let defaults = Defaults::of(response.binding.unwrap_or_default().default_instance_ids);
        instance_names::load(client, format).await;
        show(format, outcome!(response, Changed { caller: self.caller, defaults }))
    }
}

/// The default instances in a command's output.
#[derive(Debug, Default, Serialize)]
pub(super) struct Defaults {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) default_instance_ids: Vec<String>,
}

impl Defaults {
    pub(super) const fn of(default_instance_ids: Vec<String>) -> Self {
        Self { default_instance_ids }
    }

    /// As [`Self::of`], and looks up the instances' names.
    pub(super) async fn named(client: &Client, format: Format, ids: Vec<String>) -> Self {
        if !ids.is_empty() {
            instance_names::load(client, format).await;
        }
        Self::of(ids)
    }
}

impl Show for Defaults {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        self.default_instance_ids.iter().try_for_each(|id| {
            let id = instance_names::label(id);
            writeln!(out, "default      {id}: unqualified names resolve in this instance")
        })
    }
}

#[derive(Serialize)]
struct Changed {
    caller: String,
    #[serde(flatten)]
    defaults: Defaults,
}

impl Show for Changed {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "caller       {}", self.caller)?;
        match self.defaults.default_instance_ids.is_empty() {
            true => writeln!(out, "default      none"),
            false => self.defaults.table(out),
        }
    }
}

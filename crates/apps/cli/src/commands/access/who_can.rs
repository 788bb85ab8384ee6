//! `twinkeep access who-can`.

use std::io::{self, Write};

use serde::Serialize;
use serde_json::Value;
use twinkeep_client::{Client, v1};

use super::Grant;
use super::policies::Holder;
use crate::service::caller_names;
use crate::ui::output::{Format, Show, plain};
use crate::ui::parse::not_empty;

/// The key or secret whose callers are listed.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("resource").required(true))]
pub(crate) struct WhoCan {
    /// The key, by id or alias.
    #[arg(long, group = "resource", value_parser = not_empty)]
    key: Option<String>,
    /// The secret.
    #[arg(long, group = "resource", value_name = "NAME", value_parser = not_empty)]
    secret_name: Option<String>,
    /// The secret's instance, by id or name.
    #[arg(long, value_parser = not_empty, conflicts_with = "key")]
    instance: Option<String>,
}

impl WhoCan {
    pub(super) async fn run(self, client: &Client, format: Format) -> anyhow::Result<()> {
        let mut request = v1::ListResourceAccessRequest {
            key_id: self.key.unwrap_or_default(),
            secret_name: self.secret_name.unwrap_or_default(),
            instance_id: self.instance.unwrap_or_default(),
            ..Default::default()
        };
        let mut callers = Vec::new();
        loop {
            let page = client.list_resource_access(request.clone()).await?;
            callers.extend(page.callers.into_iter().map(|one| Caller {
                caller: one.caller,
                entries: one.entries.into_iter().map(Entry::of).collect(),
            }));
            if page.next_page_token.is_empty() {
                return caller_names::show(client, format, Listed { callers }).await;
            }
            request.page_token = page.next_page_token;
        }
    }
}

#[derive(Serialize)]
struct Listed {
    callers: Vec<Caller>,
}

#[derive(Serialize)]
struct Caller {
    caller: String,
    entries: Vec<Entry>,
}

#[derive(Serialize)]
struct Entry {
    kind: &'static str,
    actions: Vec<String>,
    conditional: bool,
    allowed_by: Source,
    limited_by: Option<Source>,
}

impl Entry {
    fn of(entry: v1::AccessEntry) -> Self {
        Self {
            kind: entry.kind().as_str_name().trim_start_matches("ACCESS_KIND_"),
            actions: entry.actions,
            conditional: entry.conditional,
            allowed_by: Source::of(entry.allowed_by.unwrap_or_default()),
            limited_by: entry.limited_by.map(Source::of),
        }
    }
}

#[derive(Serialize)]
struct Source {
    description: String,
    role: Option<Grant>,
    policy: Option<Holder>,
    statement_number: Option<u32>,
    statement: Option<Value>,
}

impl Source {
    fn of(source: v1::AccessSource) -> Self {
        Self {
            description: source.description,
            role: source.role.as_ref().map(Grant::of),
            policy: source.policy.map(Holder::of),
            statement_number: Some(source.statement_number).filter(|number| *number != 0),
            statement: serde_json::from_str(&source.statement).ok(),
        }
    }

    fn describe(&self) -> String {
        match self.statement.as_ref().and_then(|statement| statement.get("Condition")) {
            Some(condition) => format!("{}, if {condition}", self.description),
            None => self.description.clone(),
        }
    }
}

impl Show for Listed {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        const ACTIONS_PER_LINE: usize = 5;
        for Caller { caller, entries } in &self.callers {
            writeln!(out, "{}", plain(&caller_names::label(caller)))?;
            let mut line = |kind: &str, text: String| writeln!(out, "  {kind:7} {}", plain(&text));
            for entry in entries {
                let mark = if entry.conditional { "(conditional) " } else { "" };
                line(entry.kind, format!("{mark}by {}", entry.allowed_by.describe()))?;
                if let Some(deny) = &entry.limited_by {
                    line("", format!("limited by {}", deny.describe()))?;
                }
                for actions in entry.actions.chunks(ACTIONS_PER_LINE) {
                    line("", actions.join(" "))?;
                }
            }
        }
        Ok(())
    }
}

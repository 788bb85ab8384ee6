//! `twinkeep access list-usable`.

use std::io::{self, Write};

use serde::Serialize;
use twinkeep_client::{Client, v1};

use crate::ui::output::{Format, Show, columns, show};

pub(super) async fn run(client: &Client, format: Format) -> anyhow::Result<()> {
    let (keys, secrets) = (all(client, false).await?, all(client, true).await?);
    show(format, &Listed { keys, secrets })
}

async fn all(client: &Client, secrets: bool) -> anyhow::Result<Vec<Resource>> {
    let request = v1::ListUsableResourcesRequest { secrets, page_size: 1000, ..Default::default() };
    let view = |v1::UsableResource { instance_id, instance_name, id, alias, description }| {
        Resource { instance_id, instance_name, id, alias, description }
    };
    Ok(client.all_usable_resources(request).await?.into_iter().map(view).collect())
}

#[derive(Serialize)]
struct Listed {
    keys: Vec<Resource>,
    secrets: Vec<Resource>,
}

#[derive(Serialize)]
struct Resource {
    instance_id: String,
    instance_name: String,
    id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    alias: String,
    description: String,
}

impl Show for Listed {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut rows = Vec::new();
        for (kind, all) in [("key", &self.keys), ("secret", &self.secrets)] {
            for Resource { instance_name, id, alias, description, .. } in all {
                let name = if alias.is_empty() { id } else { alias };
                rows.push([kind, instance_name, name, description].map(str::to_owned));
            }
        }
        columns(out, ["KIND", "INSTANCE", "NAME", "DESCRIPTION"], &rows)
    }
}

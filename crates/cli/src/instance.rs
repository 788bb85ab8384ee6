//! `twinkeep instance …`.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde::Serialize;
use twinkeep_client::{Client, Error, v1};
use twinkeep_core::id::InstanceId;

use crate::context::Context;
use crate::effect::durable;
use crate::names::Named;
use crate::output::{Show, columns, show, time};
use crate::stale::{self, WhenStale};

/// How long a name is looked for: the line before in a script may have made the instance through another node.
const NEWS_MAX: Duration = Duration::from_secs(1);
/// The pause before a node is asked again about an instance that has just changed.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Makes and lists instances.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Instance {
    /// Create an instance with its own key hierarchy.
    Create {
        /// The instance name: 1 to 64 characters from a-z, 0-9, `-`, `.` and `_`.
        name: String,
        /// Key storage: SOFTWARE, or HARDWARE for an HSM connected with `instance hsm connect`.
        #[arg(long = "type", value_parser = v1::InstanceType::parse, default_value = "SOFTWARE")]
        kind: v1::InstanceType,
        #[command(flatten)]
        when_stale: WhenStale,
    },
    /// Show an instance.
    Describe {
        /// The instance's id or name.
        instance: String,
    },
    /// List instances.
    List,
    /// Manage a hardware instance's connection to its HSM cluster.
    #[command(subcommand)]
    Hsm(crate::hsm::Hsm),
}

impl Instance {
    /// Does what was asked.
    pub(crate) async fn run(self, context: &Context) -> anyhow::Result<()> {
        let client = context.client()?;
        let mut durability = None;
        let instances = match self {
            Self::Create { name, kind, when_stale } => {
                let (r#type, when_stale) = (kind.into(), when_stale.chosen());
                let request =
                    v1::CreateInstanceRequest { name, r#type, when_stale, ..Default::default() };
                let answer = client.create_instance(request).await?;
                durability = Some(v1::Durability::name(answer.durability));
                vec![answer.instance.context(NO_INSTANCE)?]
            }
            Self::Describe { instance } => {
                let instance_id = id(&client, &instance).await?;
                let request = v1::DescribeInstanceRequest { instance_id, ..Default::default() };
                vec![client.describe_instance(request).await?.instance.context(NO_INSTANCE)?]
            }
            Self::List => all(&client).await?,
            Self::Hsm(hsm) => return hsm.run(context, &client).await,
        };
        let instances = instances.iter().map(View::of).collect();
        show(context.format(), &Instances { instances, durability })
    }
}

const NO_INSTANCE: &str = "the response has no instance";

/// Returns the id of an instance that is given by id or by name; empty for none.
pub(crate) async fn id(client: &Client, instance: &str) -> anyhow::Result<String> {
    if instance.is_empty() || instance.parse::<InstanceId>().is_ok() {
        return Ok(instance.to_owned());
    }
    let began = Instant::now();
    loop {
        let all = all(client).await.with_context(|| {
            format!("cannot look up the instance `{instance}`; its id needs no lookup")
        })?;
        if let Some(named) = all.into_iter().find(|one| one.name == instance) {
            return Ok(named.instance_id);
        }
        ensure!(
            began.elapsed() < NEWS_MAX,
            Error::NotFound(format!("no instance visible to you has the name or id `{instance}`"))
        );
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

pub(crate) async fn all(client: &Client) -> anyhow::Result<Vec<v1::Instance>> {
    let mut request = v1::ListInstancesRequest::default();
    let mut instances = Vec::new();
    loop {
        let page = client.list_instances(request.clone()).await?;
        instances.extend(page.instances);
        if page.next_page_token.is_empty() {
            return Ok(instances);
        }
        request.page_token = page.next_page_token;
    }
}

#[derive(Debug, Serialize)]
struct Instances {
    instances: Vec<View>,
    /// Where a new one was on disk when it was acknowledged.
    #[serde(skip_serializing_if = "Option::is_none")]
    durability: Option<&'static str>,
}

#[derive(Debug, Serialize)]
struct View {
    instance_id: String,
    name: String,
    r#type: &'static str,
    status: &'static str,
    created: String,
    revision: u64,
    when_stale: String,
}

impl View {
    fn of(instance: &v1::Instance) -> Self {
        Self {
            instance_id: instance.instance_id.clone(),
            name: instance.name.clone(),
            r#type: v1::InstanceType::name(instance.r#type),
            status: v1::InstanceStatus::name(instance.status),
            created: time(instance.created_unix_ms),
            revision: instance.revision,
            when_stale: stale::words(instance.when_stale.as_ref(), "used for 3600 s"),
        }
    }

    fn row(&self) -> [String; 6] {
        let Self { instance_id, name, r#type, status, created, when_stale, .. } = self;
        [
            instance_id.clone(),
            name.clone(),
            (*r#type).to_owned(),
            (*status).to_owned(),
            created.clone(),
            when_stale.clone(),
        ]
    }
}

impl Show for Instances {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let rows: Vec<_> = self.instances.iter().map(View::row).collect();
        columns(out, ["INSTANCE", "NAME", "TYPE", "STATUS", "CREATED", "WHEN STALE"], &rows)?;
        durable(out, self.durability)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_instance_is_shown_with_where_it_is_on_disk_and_a_list_without() {
        let shown = |durability| {
            let instances = Instances { instances: Vec::new(), durability };
            let mut out = Vec::new();
            instances.table(&mut out).unwrap();
            (String::from_utf8(out).unwrap(), serde_json::to_value(&instances).unwrap())
        };
        let (table, document) = shown(Some("SINGLE_ZONE"));
        assert!(table.ends_with("\ndurable      SINGLE_ZONE\n"), "{table}");
        assert_eq!(document["durability"], "SINGLE_ZONE");
        let (table, document) = shown(None);
        assert!(!table.contains("durable") && document.get("durability").is_none(), "{table}");
    }
}

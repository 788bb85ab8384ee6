//! `twinkeep dev up --quick-start`, which `make run` calls: a cluster for a person to try.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::Serialize;
use twinkeep_cli_base::ui::output::{Format, Show, replace, show};
use twinkeep_client::{Client, v1};

use super::up::{ADMIN, VPC, progress, setup_client};
use super::view::Ready;
use super::{Up, alibaba, console, env_file};
use crate::layout::Layout;

/// Puts `twinkeep` on a shell's PATH, and points it at this cluster.
const SHELL_FILE: &str = "env";
/// Exists until a new cluster's instance is enabled, so that the next run finishes that.
const UNFINISHED_FILE: &str = "quick-start";

#[derive(Serialize)]
struct Started {
    #[serde(flatten)]
    ready: Ready,
    console_url: String,
    shell_file: PathBuf,
    #[serde(skip)]
    zones: Vec<String>,
    /// The name of the instance that this run has enabled.
    #[serde(skip)]
    enabled: Option<String>,
}

pub(super) async fn run(home: &Path, up: Up, format: Format) -> anyhow::Result<()> {
    let first_instance = || std::fs::read_to_string(home.join("first-instance"));
    let (unfinished, before) = (home.join(UNFINISHED_FILE), first_instance().ok());
    let is_new = unfinished.exists() || !home.join("ready").exists();
    if is_new {
        std::fs::create_dir_all(home)
            .and_then(|()| std::fs::write(&unfinished, ""))
            .with_context(|| format!("cannot write to {}", home.display()))?;
    }
    let has_credentials = up.sdk_credentials;
    let (layout, took) = up.start(home).await?;
    let (admin, instance_id) = (setup_client(&layout, ADMIN)?, first_instance()?);
    let data_nodes = layout.nodes().iter().filter(|node| !node.witness);
    let mut zones: Vec<_> = data_nodes.map(|node| node.zone.clone()).collect();
    zones.sort();
    zones.dedup();
    // What an earlier run created may have been changed on purpose since.
    let mut enabled = None;
    if is_new || before.as_ref() != Some(&instance_id) {
        enabled = Some(enable(&admin, instance_id, &zones).await?);
    }
    if is_new {
        name_nodes(&layout, &admin).await?;
        std::fs::remove_file(unfinished)?;
    }
    if has_credentials && let Err(error) = alibaba::write_admin_credentials(&layout).await {
        progress(&format!("no AccessKey of the admin: {error:#}"));
    }
    let started = Started {
        ready: Ready::of(&layout, took),
        console_url: console::start(&layout).await?.url,
        shell_file: write_shell_file(home)?,
        zones,
        enabled,
    };
    show(format, &started)
}

/// Enables an instance in the nodes' vSwitches, and returns its name.
async fn enable(admin: &Client, instance_id: String, zones: &[String]) -> anyhow::Result<String> {
    let request = v1::EnableInstanceRequest {
        instance_id,
        vpc: VPC.to_owned(),
        vswitches: zones.iter().map(|zone| format!("vsw-{zone}")).collect(),
        ..Default::default()
    };
    let enabled =
        admin.enable_instance(request).await.context("cannot enable the first instance")?;
    Ok(enabled.instance.unwrap_or_default().name)
}

/// Gives the members the names that the `dev` commands use.
async fn name_nodes(layout: &Layout, admin: &Client) -> anyhow::Result<()> {
    for member in admin.get_status(v1::GetStatusRequest::default()).await?.members {
        let address = member.placement.unwrap_or_default().peer_address;
        let node = layout.nodes().iter().find(|node| node.peer_address.to_string() == address);
        let Some(name) = node.map(|node| node.name.clone()) else { continue };
        let request = v1::RenameNodeRequest { node_id: member.node_id, name, ..Default::default() };
        admin.rename_node(request).await.context("cannot name a node")?;
    }
    Ok(())
}

/// Returns the file's path, relative to the working directory if it is below that.
fn write_shell_file(home: &Path) -> anyhow::Result<PathBuf> {
    let quoted = |path: &Path| env_file::quoted(&path.display().to_string());
    let (program, path) = (std::env::current_exe()?, home.join(SHELL_FILE));
    let text = format!(
        "export PATH={}:\"$PATH\"\nexport TWINKEEP_HOME={}\n\
         unset TWINKEEP_CONFIG TWINKEEP_CONTEXT TWINKEEP_TOKEN_FILE\n",
        quoted(program.parent().context("this program is in no directory")?),
        quoted(home),
    );
    replace(&path, text.as_bytes(), 0o644)?;
    // A shell would search its PATH for a name without a directory.
    let relative = path.strip_prefix(std::env::current_dir()?).ok();
    Ok(relative.filter(|short| short.components().count() > 1).unwrap_or(&path).to_owned())
}

impl Show for Started {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let Self { ready, console_url, shell_file, zones, enabled } = self;
        let has_two_zones = zones.len() > 1;
        let place = format!("zone{} {}", if has_two_zones { "s" } else { "" }, zones.join(" and "));
        write!(out, "\nTwinkeep is running in {place}")?;
        match enabled {
            Some(name) => {
                writeln!(out, ", where the instance {name} is enabled in the VPC {VPC}.")?
            }
            None => writeln!(out, ".")?,
        }
        writeln!(out, "\nOpen the console. The link works once, within ten minutes:\n")?;
        writeln!(out, "  {console_url}\n\nOr paste these lines into this shell:\n")?;
        let file = shell_file.display().to_string();
        let is_plain = file.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
        writeln!(out, "  . {}", if is_plain { file } else { env_file::quoted(&file) })?;
        let key = &ready.first_key;
        writeln!(out, "  echo hello | twinkeep encrypt --key {key} -o message.enc --force")?;
        let commands = match has_two_zones {
            true => &["dev kill-zone a", "decrypt message.enc", "dev start-zone a"][..],
            false => &["decrypt message.enc"],
        };
        commands.iter().try_for_each(|command| writeln!(out, "  twinkeep {command}"))
    }
}

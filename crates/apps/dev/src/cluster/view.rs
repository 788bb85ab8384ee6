//! The output of the `twinkeep dev` commands.

use std::env;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use serde::Serialize;
use twinkeep_cli_base::ui::output::Show;

use super::process;
use crate::layout::{EXTERNAL_KEY_FILE, Layout};

/// The processes of a cluster.
#[derive(Debug, Serialize)]
pub(super) struct Processes {
    nodes: Vec<Process>,
}

#[derive(Debug, Serialize)]
struct Process {
    node: String,
    zone: String,
    /// None of a witness, which serves no callers.
    client_address: Option<String>,
    /// The JSON API.
    https_url: Option<String>,
    dns_address: Option<String>,
    /// The process id while it runs.
    process: Option<i32>,
}

/// A cluster that is up.
#[derive(Debug, Serialize)]
pub(super) struct Ready {
    home: PathBuf,
    pub(super) first_key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    hardware_instance: Option<String>,
    /// The key at the proxy that the external instance uses.
    #[serde(skip_serializing_if = "Option::is_none")]
    external_key: Option<String>,
    seconds: f64,
    #[serde(flatten)]
    processes: Processes,
}

impl Processes {
    pub(super) fn of(layout: &Layout) -> Self {
        let process = |node| Process {
            process: process::running(layout, node).map(|pid| pid.as_raw_nonzero().get()),
            node: node.name.clone(),
            zone: node.zone.clone(),
            client_address: (!node.witness).then(|| node.client_address.to_string()),
            dns_address: node
                .dns_address
                .filter(|_| !node.witness)
                .map(|address| address.to_string()),
            https_url: node
                .https_address
                .filter(|_| !node.witness)
                .map(|address| format!("https://{address}")),
        };
        Self { nodes: layout.nodes().iter().map(process).collect() }
    }
}

impl Ready {
    pub(super) fn of(layout: &Layout, took: Duration) -> Self {
        let first_key = std::fs::read_to_string(layout.path("first-key")).unwrap_or_default();
        let home = layout.path("");
        let hardware_instance = layout.hardware_instance().ok();
        Self {
            home,
            first_key,
            hardware_instance,
            external_key: std::fs::read_to_string(layout.path(EXTERNAL_KEY_FILE)).ok(),
            seconds: took.as_secs_f64(),
            processes: Processes::of(layout),
        }
    }
}

impl Show for Processes {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        for Process { node, zone, client_address, process, .. } in &self.nodes {
            let state = process.map_or_else(|| "stopped".to_owned(), |id| format!("process {id}"));
            let address = client_address.as_deref().unwrap_or("serves no callers");
            writeln!(out, "zone {zone}  {node:3}  {address:22}  {state}")?;
        }
        Ok(())
    }
}

impl Show for Ready {
    /// Prints commands that work as they are printed, from the folder that this one was called in.
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let Self { home, first_key, hardware_instance, external_key, seconds, processes } = self;
        let has_witness = processes.nodes.iter().any(|node| node.client_address.is_none());
        let size = match &processes.nodes[..] {
            [_] => "one node",
            all if all.iter().all(|node| node.zone == all[0].zone) => "one zone",
            _ if has_witness => "two zones and a witness",
            _ => "two zones without a third site",
        };
        let own = env::current_exe().unwrap_or_else(|_| PathBuf::from("twinkeep"));
        let own = own.display();
        writeln!(out, "A cluster of {size} is running, with a first key, after {seconds:.2} s:\n")?;
        processes.table(out)?;
        writeln!(
            out,
            "\nNext steps (if you also use another cluster, first run `unset TWINKEEP_CONFIG; \
             export TWINKEEP_CONTEXT=dev`):\n"
        )?;
        // What is set for this command alone is not set for those.
        let here = env::current_dir()?.join(".dev");
        if !home.components().eq(here.components()) {
            writeln!(out, "  export TWINKEEP_HOME='{}'", home.display())?;
        }
        writeln!(out, "  {own} cluster status")?;
        if let Some(url) = processes.nodes.iter().find_map(|node| node.https_url.as_ref()) {
            let root = home.join("callers/endpoint-root.pem");
            writeln!(out, "  curl --cacert '{}' {url}/readyz", root.display())?;
        }
        let mut within = String::new();
        if external_key.is_some() {
            writeln!(out, "  {own} instance external status {}", super::external::INSTANCE)?;
            within = format!(" --instance {}", super::external::KEY_MANAGER);
        }
        if let Some(instance) = hardware_instance {
            writeln!(out, "  {own} instance hsm status {}", super::hsm::INSTANCE)?;
            within = format!(" --instance {instance}");
        }
        writeln!(
            out,
            "  echo 'attack at dawn' | {own} encrypt --key {first_key} -o message.enc --force"
        )?;
        writeln!(out, "  {own} decrypt message.enc")?;
        writeln!(out, "  {own} key create --spec EC_P256 --usage SIGN_VERIFY{within}")?;
        let has_two_zones = processes.nodes.iter().any(|node| node.zone == "b");
        if has_two_zones {
            writeln!(
                out,
                "  {own} dev kill-zone a && {own} decrypt message.enc && {own} dev start-zone a"
            )?;
        }
        let sdk_env = home.join(super::alibaba::ENV_FILE);
        if sdk_env.exists() {
            writeln!(out, "\nCredentials for the programs in examples/: {}", sdk_env.display())?;
        }
        for (clients, file) in [
            ("AWS's SDKs and tools", super::aws::ENV_FILE),
            ("Vault's clients", super::vault::ENV_FILE),
        ] {
            let path = home.join(file);
            if path.exists() {
                writeln!(out, "Credentials for {clients}: {}", path.display())?;
            }
        }
        let demo = if has_two_zones { "`make demo` measures the loss of a zone; " } else { "" };
        writeln!(out, "\n{demo}`{own} dev down` stops the cluster.")
    }
}

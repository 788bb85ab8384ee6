//! Writes the nodes' configuration files.

use std::path::PathBuf;

use anyhow::Context;
use twinkeep_cli_base::system::backup::keep_copy;
use twinkeep_cli_base::ui::output::replace;

use super::{Backend, DevNode, Layout};

impl Layout {
    /// Writes the configuration of a node, and keeps a copy of one that was edited.
    pub(crate) fn write_config(&self, node: &DevNode) -> anyhow::Result<()> {
        let folder = self.folder(node);
        std::fs::create_dir_all(&folder)?;
        std::fs::create_dir_all(self.path("buckets"))?;
        let (path, text) = (folder.join("twinkeepd.toml"), self.config(node));
        let old = std::fs::read(&path).unwrap_or_default();
        if old == text.as_bytes() {
            return Ok(());
        }
        // The generated text only gains lines during a cluster's life.
        if String::from_utf8_lossy(&old).lines().any(|old| !text.lines().any(|new| new == old)) {
            keep_copy(&path)?;
        }
        // Atomically, because a node that is starting may be reading it.
        replace(&path, text.as_bytes(), 0o644).context("cannot write a configuration")
    }

    pub(super) fn config(&self, node: &DevNode) -> String {
        let folder = std::path::absolute(self.folder(node)).unwrap_or_else(|_| self.folder(node));
        let quoted = |path: PathBuf| toml::Value::String(path.display().to_string()).to_string();
        let role = if node.witness { "witness" } else { "data" };
        let zone = &node.zone;
        let [first, second, third, _] = match node.client_address.ip() {
            std::net::IpAddr::V4(ip) => ip.octets(),
            std::net::IpAddr::V6(_) => [0; 4],
        };
        // Known once the cluster is initialized.
        let cluster = std::fs::read_to_string(self.path("cluster-id"))
            .map_or_else(|_| String::new(), |id| format!("cluster-id = \"{id}\"\n"));
        let names = self.dns_names().iter().map(|name| format!(", \"{name}\""));
        let names = names.collect::<Vec<_>>().concat();
        let mut text = format!(
            "[node]\ndata-dir = {data}\nrole = \"{role}\"\nzone = \"{zone}\"\nvpc = \
             \"vpc-dev\"\nvswitch = \"vsw-{zone}\"\ncidr = \
             \"{first}.{second}.{third}.0/24\"\nclient-address = \"{client}\"\npeer-address = \
             \"{peer}\"\n{cluster}\n[join]\npass-file = {pass}\n\n[api]\ndns-names = \
             [\"localhost\"{names}]\nreflection = true\n\n[audit]\nreserve-mib = \
             8\n\n[snapshot]\nevery-entries = {every}\nkept-entries = \
             {kept}\n\n[leadership]\nfail-back-after = \"{fail_back}ms\"\n",
            fail_back = self.settings.fail_back_after_ms,
            every = self.settings.snapshot_every,
            kept = self.settings.snapshot_every / 2,
            data = quoted(folder.join("data")),
            client = node.client_address,
            peer = node.peer_address,
            pass = quoted(folder.join("pass.toml")),
        );
        text += &format!("\n[metrics]\naddress = \"{}\"\n", node.metrics_address);
        if let Some(address) = node.https_address.filter(|_| !node.witness) {
            text += &format!("\n[https]\naddress = \"{address}\"\n");
        }
        if let Some(address) = node.dns_address.filter(|_| !node.witness) {
            text += &format!("\n[dns]\naddress = \"{address}\"\n");
        }
        if let Some(filter) = &self.settings.log_filter {
            text += &format!("\n[log]\nfilter = {}\n", toml::Value::String(filter.clone()));
        }
        if let Some(endpoint) = &self.settings.otlp_endpoint {
            let endpoint = toml::Value::String(endpoint.clone());
            text += &format!("\n[tracing]\notlp-endpoint = {endpoint}\nsample-ratio = 1.0\n");
        }
        if !node.witness {
            let hsm = std::path::absolute(self.path("hsm")).unwrap_or_default();
            let (password, hsm) = (quoted(hsm.join("password")), quoted(hsm));
            text += &format!("\n[hsm]\nendpoints-dir = {hsm}\n");
            if self.settings.backend == Backend::Hsm || self.has_hsm() {
                text +=
                    &format!("seal-endpoint = \"hsm-{zone}\"\nseal-password-file = {password}\n");
            }
            let file = std::path::absolute(self.path("passphrase")).unwrap_or_default();
            let buckets = quoted(std::path::absolute(self.path("buckets")).unwrap_or_default());
            text += &format!("\n[outbound]\ndirectories = [{buckets}]\n");
            if let Some(https) = node
                .https_address
                .filter(|_| self.settings.backend == Backend::External || self.has_external())
            {
                text += &format!("allow = [\"{}:{}\"]\n", self.vpc_cidr(), https.port());
            }
            text += &format!("\n[unseal]\npassphrase-file = {}\n", quoted(file));
        }
        text
    }
}

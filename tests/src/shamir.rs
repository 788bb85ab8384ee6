//! Clusters that are unsealed with shares. `twinkeep dev up` creates only passphrase seals.

use anyhow::{Context as _, bail};
use twinkeep_client::v1::ReplicationMode;

use crate::{Cluster, Node, eventually, prometheus};

/// A threshold of the shares that [`Cluster::with_shares`] creates.
pub const FIRST_SHARES: [&str; 2] = ["shares/share-1.txt", "shares/share-2.txt"];

impl Cluster {
    /// Replaces the passphrase with shares: restores a snapshot on a1, and admits the other nodes
    /// again. Keys, callers and the recovery bundle stay, and node ids change.
    ///
    /// `twinkeep dev` cannot start these nodes. Use [`Cluster::restart_after`].
    pub async fn with_shares(self) -> anyhow::Result<Self> {
        eventually(|| self.succeeds("twinkeep backup save dev.snapshot"))?;
        self.kill(self.nodes())?;
        self.succeeds(
            "rm -r */data passphrase
             sed -i '/^passphrase-file/d' */twinkeepd.toml
             twinkeep backup restore dev.snapshot --bundle callers/recovery-bundle \
             --identity operator-1.age --identity operator-2.age --config a1/twinkeepd.toml \
             --new-shares 2/3 --out shares",
        )?;
        let a1 = self.node("a1")?;
        self.restart_after(a1, "")?;
        eventually(|| self.unseal(a1, &FIRST_SHARES))?;
        let admin = format!("twinkeep --as admin --endpoint {}", a1.client_address);
        let others = self.nodes().iter().filter(|node| node.name != a1.name);
        let ids = others.map(|node| self.admit(&admin, node));
        let ids = ids.collect::<anyhow::Result<Vec<_>>>()?.join(" ");
        eventually(|| self.succeeds(&format!("{admin} cluster promote {ids}")))?;
        self.until_mode(ReplicationMode::Sync).await?;
        self.data_nodes().try_for_each(|node| eventually(|| self.encrypt_at(node, "$KEY")))?;
        Ok(self)
    }

    /// Admits and starts a node with an empty data directory, and returns its id.
    fn admit(&self, admin: &str, node: &Node) -> anyhow::Result<String> {
        let (name, zone) = (&node.name, &node.zone);
        let role = if node.witness { "witness" } else { "data" };
        let admitted = eventually(|| {
            self.succeeds(&format!(
                "rm -f {name}/order.toml {name}/pass.toml
                 twinkeepd identity --config {name}/twinkeepd.toml >{name}/csr
                 {admin} cluster order --csr {name}/csr --zone {zone} --role {role} -o \
                 {name}/order.toml >&2
                 for who in operator-1 operator-2; do
                     twinkeep operator approve --key $who.age --name $who {name}/order.toml
                 done >{name}/approvals
                 {admin} cluster admit {name}/order.toml --approval {name}/approvals -o \
                 {name}/pass.toml --output json"
            ))
        })?;
        self.restart_after(node, "")?;
        eventually(|| self.succeeds(&format!("test -e {name}/data/identity.toml")))
            .with_context(|| format!("{name} has not joined:\n{}", self.messages(node)))?;
        Ok(serde_json::from_str::<serde_json::Value>(&admitted)?["node_id"].to_string())
    }

    /// Submits share files over a node's socket until it is unsealed. The error has every response.
    pub fn unseal(&self, node: &Node, shares: &[impl AsRef<str>]) -> anyhow::Result<()> {
        let mut responses = String::new();
        for share in shares {
            let (name, share) = (&node.name, share.as_ref());
            let ran = self.shell(&format!(
                "twinkeep unseal --socket {name}/data/admin.sock --from {share}"
            ))?;
            if ran.code == 0 && ran.out.contains("unsealed") {
                return Ok(());
            }
            responses += &format!("{}{}", ran.out, ran.err);
        }
        bail!("{} stays sealed:\n{responses}", node.name)
    }

    /// Tells whether a running data node is sealed.
    pub fn is_sealed(&self, node: &Node) -> anyhow::Result<bool> {
        let page = prometheus::get(node.metrics_address, "/metrics")?;
        let value = page.lines().find_map(|line| line.strip_prefix("twinkeep_server_is_sealed "));
        Ok(value.with_context(|| format!("{} is still starting", node.name))? == "1")
    }

    /// Encrypts once with a key on one node.
    pub fn encrypt_at(&self, node: &Node, key: &str) -> anyhow::Result<()> {
        let twinkeep = format!("twinkeep --endpoint {} --timeout 2", node.client_address);
        self.succeeds(&format!("{twinkeep} crypto encrypt --key {key} --base64 <<<text")).map(drop)
    }
}

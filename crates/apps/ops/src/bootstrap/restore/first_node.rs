//! Restores the backup on the first node's host, and checks that the old nodes stay off.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::ensure;
use futures::future::join_all;
use tokio::net::TcpStream;
use tokio::time::timeout;
use twinkeep_cli_base::ui::output::plain_lines;
use twinkeep_delivery::Access;
use zeroize::Zeroizing;

use super::super::host::Host;
use super::super::output_dir::OutputDir;
use super::super::prepare::Prepared;
use super::super::{ADMIN, OPS};
use super::{Keys, RestoreFlags, TEMPORARY_ADMIN, later_writes};
use crate::context::CallerFiles;

/// Time limit for downloading and replaying a backup.
const RESTORE_MAX: Duration = Duration::from_secs(24 * 3600);
const CONNECT_MAX: Duration = Duration::from_secs(3);
/// The addresses of the nodes in the backup, one per line.
const FORMER_NODES: &str = "former-nodes";

/// Saves the restore's report, and its new admin in the folder `admin`.
pub(in super::super) async fn save(
    host: Host<'_>,
    out: &OutputDir,
    admin: &str,
) -> anyhow::Result<()> {
    let (results, files) = (host.run("restored", &[]).await?, out.caller(admin));
    let report = results.get("report").unwrap_or_default();
    plain_lines(report).lines().for_each(|line| say!("{line}"));
    for (path, text) in [
        (files.path("key"), results.require("admin.key")?),
        (files.path("pem"), results.require("admin.pem")?),
        (files.folder.join(CallerFiles::ROOT), results.require(CallerFiles::ROOT)?),
        (out.path(FORMER_NODES), results.get(FORMER_NODES).unwrap_or_default()),
        (out.path(OutputDir::RESTORE_REPORT), report),
        (out.path(OutputDir::RESTORE_OPTIONS), results.require("options")?),
        (out.path(OutputDir::CLUSTER_ID), results.require(OutputDir::CLUSTER_ID)?),
    ] {
        out.write(&path, text)?;
    }
    Ok(())
}

pub(in super::super) async fn restore(
    host: Host<'_>,
    out: &OutputDir,
    flags: &RestoreFlags,
    keys: &Keys,
    source: &Access,
) -> anyhow::Result<()> {
    // These are left if the user has deleted the node of an earlier attempt.
    let id = out.path(OutputDir::CLUSTER_ID);
    if id.exists() {
        fs::remove_file(&id)?;
    }
    let folders = [ADMIN, OPS, TEMPORARY_ADMIN].map(|caller| out.path(caller));
    folders.iter().filter(|folder| folder.exists()).try_for_each(fs::remove_dir_all)?;

    Box::pin(later_writes::record(out, flags, source, keys.bundles[0].cluster)).await?;
    let mut access = Zeroizing::new(Vec::with_capacity(64 << 10));
    source.danger_write_json(&mut *access)?;
    let mut options = flags.selection();
    options.push(format!("--cluster-id={}", keys.bundles[0].cluster));
    options.extend(flags.reused_addresses.iter().map(|ip| format!("--reused-address={ip}")));
    options.extend(keys.bundles.iter().map(|bundle| format!("--bundle={}", bundle.to_text())));
    let identities = keys.identities.iter().map(|identity| identity.danger_to_text());
    let identities: Vec<_> =
        identities.map(|text| Zeroizing::new(["--identity=", text.as_str()].concat())).collect();

    let record = flags.record(&source.url);
    let mut arguments = vec![str::from_utf8(&access)?, &record];
    arguments.extend(options.iter().map(String::as_str));
    arguments.extend(identities.iter().map(|option| option.as_str()));
    say!("{host}: restoring the backup");
    host.run_for(RESTORE_MAX, "restore", &arguments).await.map(drop)
}

/// Fails if an old node responds. The restore itself checks this too, but the remaining steps can
/// follow hours later.
pub(in super::super) async fn check_old_nodes(
    nodes: &[Prepared<'_>],
    out: &OutputDir,
    reused: &[IpAddr],
) -> anyhow::Result<()> {
    let is_new = |address: &SocketAddr| {
        let has_port = |node: &Prepared<'_>| {
            node.host.node.ports().iter().any(|(_, port)| *port == address.port())
        };
        reused.contains(&address.ip())
            || nodes.iter().any(|node| node.ip == address.ip() && has_port(node))
    };
    let text = out.read(FORMER_NODES)?.unwrap_or_default();
    let old = text.lines().filter_map(|line| line.parse().ok()).filter(|one| !is_new(one));
    let open = responding(old).await;
    ensure!(
        open.is_empty(),
        "an old node responds at {}. Stop it permanently. The restored cluster lacks any writes \
         that it has acknowledged since the restore; to include them, also stop the restored nodes \
         and move their data directories away. If another service now has that address, pass \
         --reused-address IP",
        open.join(", ")
    );
    Ok(())
}

/// Returns the addresses that accept a connection.
pub(in super::super) async fn responding(
    addresses: impl Iterator<Item = SocketAddr>,
) -> Vec<String> {
    let probe = async |address: SocketAddr| {
        timeout(CONNECT_MAX, TcpStream::connect(address)).await.ok()?.ok()?;
        Some(address.to_string())
    };
    join_all(addresses.map(probe)).await.into_iter().flatten().collect()
}

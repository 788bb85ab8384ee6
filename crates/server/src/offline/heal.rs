//! `twinkeepd heal-prepare` and `heal-switch`: the file operations of `twinkeep heal` on a damaged
//! node.
//!
//! `heal-prepare` adds `successor/node.key` to the data folder and changes nothing else.
//! `heal-switch` moves all of the node's files, including its audit log, into `damaged-<n>/`, where
//! they stay for inspection. Both can be interrupted and run again.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context, bail, ensure};
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_gid, set_thread_groups, set_thread_uid};
use serde_json::json;
use twinkeep_core::id::NodeId;
use twinkeep_files::input;
use twinkeep_files::text::from_toml;
use twinkeep_pki::pem;

use crate::admin::seal_files::delete_enrollment;
use crate::config::{Config, Role};
use crate::identity::{DataDir, JoinPass};
use crate::incarnations::RECOVERY_PASS;
use crate::node::node_key;

/// The folder with the key of the replacement node.
const SUCCESSOR: &str = "successor";
/// The name prefix of folders with files that were moved aside.
const DAMAGED_PREFIX: &str = "damaged-";

/// Arguments of `heal-prepare` and `heal-switch`.
#[derive(Debug, clap::Args)]
pub(crate) struct HealArgs {
    /// The node's configuration file.
    #[arg(long, default_value = "/etc/twinkeep/twinkeepd.toml")]
    config: PathBuf,
}

impl HealArgs {
    /// Prints the node's placement and the replacement's certificate signing request as JSON. The
    /// request is omitted while a node runs in this folder.
    pub(crate) fn prepare(self) -> anyhow::Result<()> {
        let (config, data) = self.open()?;
        config.resolve()?;
        let csr_pem = match data.try_lock()? {
            Some(_lock) => {
                let key = node_key(&DataDir::open(&data.path(SUCCESSOR))?)?;
                Some(pem::certificate_request(&key.certificate_request()?))
            }
            None => None,
        };
        // The identity file itself may be damaged.
        let identity = data.identity().ok().flatten();
        let cluster = identity.and_then(|own| own.cluster().ok()).or(config.cluster_id()?);
        let pass = JoinPass::load(&data.path(RECOVERY_PASS)).ok();
        let facts = json!({
            "cluster_id": cluster.map(|cluster| cluster.to_string()),
            "is_witness": config.node.role == Role::Witness,
            "zone": config.placement()?.zone.to_string(),
            "peer_address": config.node.peer_address.socket().to_string(),
            "peer_host": config.node.peer_address.host().map(ToString::to_string),
            "csr_pem": csr_pem,
            "successor_id": pass.and_then(|pass| pass.identity.node().ok()).map(NodeId::get),
        });
        println!("{facts}");
        Ok(())
    }

    /// Hands the folder to the replacement node, whose pass is read from standard input, and prints
    /// where the old files were moved.
    pub(crate) fn switch(self) -> anyhow::Result<()> {
        let (_, data) = self.open()?;
        let text = input::text_from(io::stdin()).context("cannot read the pass")?;
        let pass = from_toml(&text).context("standard input contains no pass")?;
        println!("{}", switch(&data, &pass)?.display());
        Ok(())
    }

    fn open(self) -> anyhow::Result<(Config, DataDir)> {
        let config = Config::load(&self.config)?;
        act_as_owner_of(&config.node.data_dir)?;
        let data = DataDir::open(&config.node.data_dir)?;
        Ok((config, data))
    }
}

fn switch(data: &DataDir, pass: &JoinPass) -> anyhow::Result<PathBuf> {
    let _lock = data.lock()?;
    let key = data.path(SUCCESSOR).join("node.key");
    ensure!(key.exists(), "{} is missing: run `twinkeep heal` again", key.display());
    // Sealing the successor would not delete copies that were set aside.
    delete_enrollment(data)?;
    let aside = set_aside(data)?;
    twinkeep_sysmem::file::rename(&key, &data.path("node.key"))
        .context("cannot install the new key")?;
    fs::remove_dir_all(data.path(SUCCESSOR)).context("cannot remove the new key's folder")?;
    data.write(RECOVERY_PASS, pass.to_toml()?.as_bytes())?;
    Ok(aside)
}

/// Moves the node's files into a new folder, which it returns.
fn set_aside(data: &DataDir) -> anyhow::Result<PathBuf> {
    let mut folders = (1..).map(|number: u32| data.path(&format!("{DAMAGED_PREFIX}{number}")));
    let aside =
        folders.find(|folder| !folder.exists()).context("no unused directory name is left")?;
    let aside_data = DataDir::open(&aside)?;
    let entries = fs::read_dir(data.path("")).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries = entries.context("cannot list the data folder")?;
    let mut names: Vec<_> = entries.iter().map(fs::DirEntry::file_name).collect();
    names.retain(|name| {
        // The data folder may be a mount point, whose `lost+found` belongs to root.
        name != SUCCESSOR
            && name != "lost+found"
            && !name.to_string_lossy().starts_with(DAMAGED_PREFIX)
    });
    // Move the identity first: with its identity but without its databases, the node would start
    // under its old id with an empty log.
    names.sort_by_key(|name| name != "identity.toml");
    for name in names {
        let from = data.path("").join(&name);
        let moved = fs::rename(&from, aside.join(&name));
        moved.with_context(|| format!("cannot move {}", from.display()))?;
        aside_data.sync()?;
        data.sync()?;
    }
    Ok(aside)
}

/// Switches to the folder's owner when run as root, because the node could not read files that root
/// writes. The command may run as root so that it can start the node afterwards. The process has
/// only one thread here, so the thread's ids are the process's ids.
fn act_as_owner_of(folder: &Path) -> anyhow::Result<()> {
    let shown = folder.display();
    let owner = match fs::metadata(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            bail!(
                "{shown} does not exist: on a new disk, run `install -d -m 0700 -o twinkeep \
                 {shown}` first"
            )
        }
        found => found.with_context(|| format!("cannot inspect {shown}"))?,
    };
    if geteuid().is_root() && owner.uid() != 0 {
        set_thread_groups(&[])
            .and_then(|()| set_thread_gid(Gid::from_raw(owner.gid())))
            .and_then(|()| set_thread_uid(Uid::from_raw(owner.uid())))
            .with_context(|| format!("cannot act as the owner of {shown}"))?;
        // Changing the user id resets the dumpable flag to the system default.
        twinkeep_sysmem::process::harden().context("cannot protect the process")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_folder_is_reported_as_a_new_disk() {
        let home = tempfile::tempdir().unwrap();
        let message = |name| format!("{:#}", act_as_owner_of(&home.path().join(name)).unwrap_err());
        assert!(message("data").contains("on a new disk, run"));
        fs::write(home.path().join("file"), "").unwrap();
        assert!(message("file/data").starts_with("cannot inspect"));
    }

    #[test]
    fn files_are_moved_aside_without_overwriting_an_earlier_heal() {
        let home = tempfile::tempdir().unwrap();
        let data = DataDir::open(&home.path().join("data")).unwrap();
        DataDir::open(&data.path(SUCCESSOR)).unwrap();
        for (number, text) in [(1, "first"), (2, "second")] {
            data.write("identity.toml", text.as_bytes()).unwrap();
            fs::create_dir(data.path("log")).unwrap();
            assert_eq!(set_aside(&data).unwrap(), data.path(&format!("damaged-{number}")));
            assert_eq!(data.identity().unwrap(), None, "the folder is that of a fresh node");
        }
        assert_eq!(fs::read(data.path("damaged-1/identity.toml")).unwrap(), b"first");
        assert!(data.path("damaged-2/log").exists() && data.path(SUCCESSOR).exists());
    }
}

//! `twinkeep setup --restore`: adapts the saved cluster file to this host, and runs bootstrap's
//! restore on it. The rest of setup then treats the host like any that it has set up.

use std::fs::File;
use std::path::{Path, PathBuf, absolute};

use anyhow::{Context as _, ensure};
use ipnet::IpNet;
use toml_edit::{Array, DocumentMut, Item, Table, value};
use twinkeep_cli_base::ui::error::Usage;
use twinkeep_cli_base::ui::output::shown;
use twinkeep_delivery::{Access, BucketUrl};
use twinkeep_files::input;
use twinkeep_sysmem::draft::open_folder;

use super::super::cluster_file::ClusterFile;
use super::super::local;
use super::super::output_dir::OutputDir;
use super::super::perform::Run;
use super::super::plan::{Goal, Start};
use super::super::restore::{
    Keys, Outcome, RestoreFlags, Restored, check_not_outdated, later_writes, responding,
};
use super::address::Address;
use super::layout::Layout;
use super::{
    CLUSTER_FILE, COMPLETE, NODE, OUTPUT, Setup, backup, endpoints, first_use, goal, means,
    own_node, recovery, replaced,
};
use crate::context::Context;
use crate::work_dir::{WorkDir, signature_files};

impl Setup {
    /// Restores this host from the `saved` recovery files, or returns for whom it has to wait.
    pub(super) async fn restore(
        &self,
        context: &dyn Context,
        layout: &Layout,
        saved: &Path,
    ) -> anyhow::Result<Result<Restored, Outcome>> {
        let has = |name: &str| layout.setup.join(OUTPUT).join(name).exists();
        let is_restoring = has(OutputDir::RESTORING);
        // A container keeps its command, but perhaps not the mounts with the keys.
        if self.foreground && layout.has_node() && has(OutputDir::RESTORE_OPTIONS) && !is_restoring
        {
            let used = input::text(layout.setup.join(OUTPUT).join(OutputDir::RESTORE_OPTIONS))?;
            self.restore_flags.check_selection(&used)?;
            let out = OutputDir::open(layout.setup.join(OUTPUT))?;
            let source = || backup::without_asking(self.bucket.clone(), self.credential.clone());
            Box::pin(later_writes::check(&out, source)).await?;
            say!("the node is already restored; starting it with its saved settings");
            return Err(layout.exec_node());
        }
        layout.check(false)?;
        first_use::check_context(context, &layout.setup.join(OUTPUT))?;
        let source = backup::source(self.bucket.clone(), self.credential.clone())?;
        let dir = layout.open()?;
        if layout.has_node() && !is_restoring {
            let out = OutputDir::open(dir.path(OUTPUT))?;
            let files = out.files()?;
            ensure!(
                files.is_restored(),
                "this host already has a node; to replace it with the backup, stop it and move its \
                 data directory away"
            );
            self.restore_flags.check_unchanged(&files, &source.url)?;
            check_not_outdated(&out, &source, true).await?;
            return Restored::read(&out, true).map(Ok);
        }
        let saved = Saved::find(saved)?;
        let flags = saved.add_to(self.restore_flags.clone())?;
        let mut adopted = None;
        if !layout.has_node() {
            ensure!(
                !flags.bundles.is_empty(),
                Usage(format!(
                    "--restore: {} has no {}; give your copy of /etc/twinkeep/setup, or add \
                     --bundle",
                    shown(&saved.recovery),
                    OutputDir::BUNDLE
                ))
            );
            self.check_credential_is_protected(layout)?;
            let keys = match flags.keys()? {
                Ok(keys) => keys,
                Err(waiting) => return Ok(Err(Outcome::Waiting(waiting))),
            };
            let prepared = self.prepare_host(layout, &dir, &saved, &flags, &keys, &source);
            adopted = Box::pin(prepared).await?;
        }
        let path = dir.path(CLUSTER_FILE);
        let cluster = ClusterFile::parse(&dir.read(CLUSTER_FILE)?.unwrap_or_default())
            .with_context(|| format!("{} is not valid", shown(&path)))?;
        let out = OutputDir::open(dir.path(OUTPUT))?;
        let goal = Goal { start: Start::Restore(&flags, &source), ..goal(&cluster, &path, &out) };
        let outcome = Box::pin(Run::new(goal, means(context, &out)).restore()).await;
        drop(adopted);
        Ok(match outcome? {
            Outcome::Bootstrapped { restore: Some(restored), .. } => {
                first_use::save_context(context, &out, endpoints(&cluster), false)?;
                Ok(restored)
            }
            waiting => Err(waiting),
        })
    }

    /// Writes the cluster file, and sets the files of an earlier node aside.
    async fn prepare_host<'a>(
        &self,
        layout: &'a Layout,
        dir: &WorkDir,
        saved: &Saved,
        flags: &RestoreFlags,
        keys: &Keys,
        source: &Access,
    ) -> anyhow::Result<Option<Adopted<'a>>> {
        if let BucketUrl::Directory(path) = &source.url {
            let cluster = keys.bundles[0].cluster.to_string();
            ensure!(
                path.join("snapshots").join(&cluster).is_dir(),
                "--backup: {} has no snapshots of cluster {cluster}; copy or mount it there",
                shown(path)
            );
        }
        // A node that was started without its data is waiting for `init`, and has the ports.
        if layout.socket().exists()
            && let Some(Ok(own)) = dir.read(CLUSTER_FILE)?.as_deref().map(ClusterFile::parse)
        {
            layout.stop(&own)?;
        }
        // The saved copy lacks the settings that were changed since it was made.
        let is_usable = |text: &String| {
            ClusterFile::parse(text)
                .is_ok_and(|file| file.nodes.len() == 1 && own_node(&file).is_ok())
        };
        let current =
            replaced::own_file(dir, &keys.bundles[0].cluster.to_string())?.filter(is_usable);
        let saved_text = saved.read(CLUSTER_FILE)?;
        let text = self.cluster_file(
            layout,
            saved,
            current.as_ref().or(saved_text.as_ref()),
            keys,
            flags,
        )?;
        let adopted = Adopted::take(layout, source, saved, flags).await?;
        let text = backup::allow(&text, source, layout).await.context("--backup")?;
        ClusterFile::parse(&text).context("the saved cluster file does not suit this host")?;

        let out = dir.path(OUTPUT);
        let has_earlier =
            out.join(OutputDir::CLUSTER_ID).exists() && !out.join(OutputDir::RESTORING).exists();
        let copy = has_earlier.then(|| replaced::set_aside(layout, dir)).transpose()?;
        let out = OutputDir::open(out)?;
        out.write(&out.path(OutputDir::RESTORING), "")?;
        if current.is_some() && saved_text.is_some() && current != saved_text {
            let item = format!(
                "The restore has used this host's cluster file, which differs from the saved one, \
                 {}.",
                shown(&saved.setup.join(CLUSTER_FILE))
            );
            Restored::note(&out, &item)?;
        } else if let Some((copy, own)) = copy.zip(dir.read(CLUSTER_FILE)?)
            && current.is_none()
            && own != text
            && Some(own) != saved_text
        {
            let item = format!(
                "This host's earlier cluster file, {}, differs from the saved one. Copy the \
                 settings that you need, such as outbound.allow, to {}, and run setup again.",
                shown(&copy),
                shown(&dir.path(CLUSTER_FILE))
            );
            Restored::note(&out, &item)?;
        }
        for name in replaced::PORTABLE {
            if let Some(text) = saved.read(name)? {
                dir.write(&dir.path(name), &text)?;
            }
        }
        dir.write(&dir.path(CLUSTER_FILE), &text)?;
        // No later run may create the first key, or grant the admin's first roles again.
        dir.write(&dir.path(COMPLETE), "")?;
        Ok(adopted)
    }

    /// Returns the cluster file `text` with this host's address, paths and way to run the node.
    fn cluster_file(
        &self,
        layout: &Layout,
        saved: &Saved,
        text: Option<&String>,
        keys: &Keys,
        flags: &RestoreFlags,
    ) -> anyhow::Result<String> {
        let name = shown(&saved.setup.join(CLUSTER_FILE));
        let old = text.map(|text| ClusterFile::parse(text)).transpose();
        let old = old.with_context(|| format!("{name} is not valid"))?;
        ensure!(
            old.as_ref().is_none_or(|old| old.nodes.len() == 1),
            "{name} has several nodes; restore them with `twinkeep cluster bootstrap --restore`"
        );
        let address = self.new_address(old.as_ref())?;
        let fresh =
            layout.cluster_file(&address, &Default::default(), self.allow_credential_on_disk);
        let fresh: DocumentMut = fresh.parse()?;
        let mut file = match text {
            // The parser's error would quote the file.
            Some(text) => text.replace("\r\n", "\n").parse().ok().context("it is not TOML")?,
            None => with_operators(fresh.clone(), keys),
        };
        file.remove("hosts");
        if let Some(hosts) = fresh.get("hosts") {
            file["hosts"] = hosts.clone();
        }
        for key in ["credential", "create-credential", "allow-credential-on-disk"] {
            if let Some(setting) = fresh["unseal"].get(key) {
                file["unseal"][key] = setting.clone();
            } else if let Some(unseal) = file["unseal"].as_table_like_mut() {
                unseal.remove(key);
            }
        }
        let zone = file["nodes"][NODE]["zone"].as_str().unwrap_or_default().to_owned();
        file["zones"][&zone]["cidr"] = value(address.cidr.to_string());
        // The restored network has the old name with the old range, and would ignore the new range.
        let is_apart = |old: IpNet| !old.contains(&address.cidr) && !address.cidr.contains(&old);
        if old.is_some_and(|old| is_apart(old.cidr(&zone))) {
            let range = address.cidr.trunc().to_string().replace(['.', ':', '/'], "-");
            file["zones"][&zone]["vswitch"] = value(format!("vsw-{range}"));
        }
        let node = &mut file["nodes"][NODE];
        (node["address"], node["local"]) = (value(&address.host), value(true));
        let files = flags.identities.iter().map(absolute).collect::<Result<Vec<_>, _>>()?;
        let files: Array = files.iter().map(|path| path.to_string_lossy().into_owned()).collect();
        node["config"]["doctor"]["operator-key-files"] = value(files);
        // These depend on whether the address is public, and on its IP version.
        for (table, section, port) in [("config", "metrics", 7102), ("data-config", "https", 7103)]
        {
            let current =
                file.get(table).and_then(|one| one.get(section)?.get("address")?.as_str());
            let generated = [format!("{{address}}:{port}"), format!("[{{address}}]:{port}")];
            if generated.iter().any(|text| current == Some(text)) {
                file[table][section]["address"] = fresh[table][section]["address"].clone();
            }
        }
        Ok(file.to_string())
    }

    /// Keeps the saved address and range where they fit this host.
    fn new_address(&self, old: Option<&ClusterFile>) -> anyhow::Result<Address> {
        let Some(old) = old else { return Address::choose(self.address.clone(), self.cidr) };
        let node = own_node(old)?;
        let (kept, range) = (local::is_own(&node.address)?, old.cidr(&node.zone));
        let host = self.address.clone().or_else(|| kept.then(|| node.address.clone()));
        let is_same = host.as_ref() == Some(&node.address) && node.host_name().is_none();
        let mut address = Address::choose(host, self.cidr.or(is_same.then_some(range)))?;
        if self.cidr.is_none() && range.contains(&address.ip) {
            address.cidr = range;
        }
        Ok(address)
    }
}

/// A backup directory that was given to the node's user, who must be able to read it for the
/// restore. Its owner gets it back unless a node has been restored.
struct Adopted<'a> {
    layout: &'a Layout,
    /// Opened once, because its owner may be able to replace its path with a link.
    directory: File,
    owner: String,
}

impl<'a> Adopted<'a> {
    /// Refuses while the old host runs: on a shared mount, a new owner would stop its backup.
    async fn take(
        layout: &'a Layout,
        source: &Access,
        saved: &Saved,
        flags: &RestoreFlags,
    ) -> anyhow::Result<Option<Self>> {
        let BucketUrl::Directory(path) = &source.url else { return Ok(None) };
        // Later checks name a directory that is missing, or behind another user's link.
        let Ok(directory) = open_folder(path).map(File::from) else { return Ok(None) };
        let Some(owner) = layout.foreign_owner(&directory) else { return Ok(None) };
        if let Some(text) = saved.read(CLUSTER_FILE)? {
            let address = own_node(&ClusterFile::parse(&text)?)?.client_address();
            let found = tokio::net::lookup_host(address).await.into_iter().flatten();
            let open = responding(found.filter(|one| !flags.reused_addresses.contains(&one.ip())));
            let open = open.await;
            ensure!(
                open.is_empty(),
                "nothing was restored: an old node still responds at {}. Stop it permanently. If \
                 another service now has that address, pass --reused-address IP",
                open.join(", ")
            );
        }
        layout.give_backup(&directory, None);
        Ok(Some(Self { layout, directory, owner }))
    }
}

impl Drop for Adopted<'_> {
    fn drop(&mut self) {
        if !self.layout.has_node() {
            self.layout.give_backup(&self.directory, Some(&self.owner));
        }
    }
}

/// Takes the operators from the recovery bundle and their keys, if no cluster file was saved.
fn with_operators(mut file: DocumentMut, keys: &Keys) -> DocumentMut {
    let operators = keys.bundles[0].shares.iter().filter_map(|share| {
        let identity = keys.identities.iter().find(|one| one.recipient() == share.recipient)?;
        Some((share.operator.to_string(), identity.public_key().to_string()))
    });
    file["operators"] = Item::Table(operators.collect::<Table>());
    file
}

/// A copy of setup's directory, or of only its `recovery` directory.
struct Saved {
    setup: PathBuf,
    recovery: PathBuf,
}

impl Saved {
    fn find(given: &Path) -> anyhow::Result<Self> {
        let given = absolute(given)?;
        ensure!(given.is_dir(), Usage(format!("--restore: {} is not a directory", shown(&given))));
        let (inner, parent) = (given.join(recovery::FOLDER), given.parent().unwrap_or(&given));
        let is_inner = given.ends_with(recovery::FOLDER) && !given.join(CLUSTER_FILE).exists();
        Ok(match inner.is_dir() {
            true => Self { setup: given, recovery: inner },
            false if is_inner => Self { setup: parent.to_owned(), recovery: given },
            false => Self { setup: given.clone(), recovery: given },
        })
    }

    fn read(&self, name: &str) -> anyhow::Result<Option<String>> {
        let path = self.setup.join(name);
        let text = path.exists().then(|| input::text(&path)).transpose();
        text.with_context(|| format!("cannot read {}", shown(&path)))
    }

    /// Adds the bundles, operator keys and shares in the directory to those of the flags.
    fn add_to(&self, mut flags: RestoreFlags) -> anyhow::Result<RestoreFlags> {
        flags.bundles.extend(recovery::bundles(&self.recovery)?);
        let is_key = |path: &PathBuf| path.extension().is_some_and(|end| end == "age");
        flags.identities.extend(signature_files(&self.recovery)?.into_iter().filter(is_key));
        let shares = self.recovery.join(OutputDir::SHARES);
        if shares.is_dir() {
            flags.shares.extend(signature_files(&shares)?);
        }
        Ok(flags)
    }
}

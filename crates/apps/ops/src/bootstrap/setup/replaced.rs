//! Keeps the files of a host's earlier node, so that a restore on that host can be cancelled.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use twinkeep_cli_base::ui::output::{replace, shown};
use twinkeep_files::input;

use super::super::output_dir::OutputDir;
use super::layout::Layout;
use super::{CLUSTER_FILE, OUTPUT};
use crate::work_dir::WorkDir;

/// The files of setup's directory that stay valid on another host.
pub(super) const PORTABLE: [&str; 2] = ["audit.pem", "aws-region"];
/// The folder in the earlier output directory that has the files that the restore overwrites.
const FOLDER: &str = "replaced";
/// The node's configuration, and bootstrap's record of it.
const NODE_FILES: [&str; 2] = ["twinkeepd.toml", "twinkeepd.toml.generated"];

/// Renames the output directory, with copies of those files in it. Returns the cluster file's copy.
pub(super) fn set_aside(layout: &Layout, dir: &WorkDir) -> anyhow::Result<PathBuf> {
    // After a cancel, the earlier copies may still be the host's only own files.
    put_back(dir)?;
    let out = dir.path(OUTPUT);
    for name in NODE_FILES {
        let (path, copy) = (layout.config_file(name), out.join(FOLDER).join(name));
        if layout.volume().is_some() && path.exists() && !copy.exists() {
            dir.write(&copy, &input::text(&path)?)?;
        }
    }
    for name in PORTABLE.into_iter().chain([CLUSTER_FILE]) {
        if let Some(text) = dir.read(name)? {
            dir.write(&out.join(FOLDER).join(name), &text)?;
        }
    }
    let aside = free_name(dir, OUTPUT)?;
    fs::rename(&out, &aside)?;
    Ok(aside.join(FOLDER).join(CLUSTER_FILE))
}

/// Returns the cluster file that this host last had as a node of `cluster`. An attempt to restore
/// may have set it aside.
pub(super) fn own_file(dir: &WorkDir, cluster: &str) -> anyhow::Result<Option<String>> {
    let aside = (1..).map(|number| format!("{OUTPUT}.~{number}~"));
    let mut outputs: Vec<_> = aside.take_while(|name| dir.path(name).exists()).collect();
    outputs.push(OUTPUT.to_owned());
    for out in outputs.iter().rev() {
        let id = dir.read(&format!("{out}/{}", OutputDir::CLUSTER_ID))?;
        if id.is_some_and(|id| id.trim() == cluster)
            && !dir.path(out).join(OutputDir::RESTORING).exists()
        {
            return match dir.read(&format!("{out}/{FOLDER}/{CLUSTER_FILE}"))? {
                None if out == OUTPUT => dir.read(CLUSTER_FILE),
                copy => Ok(copy),
            };
        }
    }
    Ok(None)
}

/// Tells whether the user has returned to the earlier output directory, and the node does not have
/// its earlier settings yet.
pub(super) fn is_cancelled(setup: &Path) -> bool {
    setup.join(OUTPUT).join(FOLDER).exists()
}

/// Puts the copies back after a cancel. Keeps what they replace, which the user may have edited.
pub(super) fn put_back(dir: &WorkDir) -> anyhow::Result<()> {
    for name in PORTABLE.into_iter().chain([CLUSTER_FILE]) {
        let (copy, path) = (format!("{OUTPUT}/{FOLDER}/{name}"), dir.path(name));
        let Some(earlier) = dir.read(&copy)? else { continue };
        say!("putting back {} from before the cancelled restore", shown(&path));
        if let Some(current) = dir.read(name)?.filter(|current| *current != earlier) {
            let kept = free_name(dir, name)?;
            dir.write(&kept, &current)?;
            say!("the file that it replaces is now {}", shown(&kept));
        }
        fs::rename(dir.path(&copy), &path)
            .with_context(|| format!("cannot write {}", shown(&path)))?;
    }
    Ok(())
}

/// Completes a cancel for a volume whose node is stopped. Nothing then has to be applied, so
/// nothing can keep a container from starting.
pub(super) fn put_back_node(layout: &Layout) -> anyhow::Result<()> {
    let dir = layout.open()?;
    let copy = |name: &str| dir.read(&format!("{OUTPUT}/{FOLDER}/{name}"));
    if copy(NODE_FILES[0])?.is_none() {
        return Ok(());
    }
    put_back(&dir)?;
    for name in NODE_FILES {
        if let Some(text) = copy(name)? {
            replace(&layout.config_file(name), text.as_bytes(), 0o644)?;
        }
    }
    finish_cancel(&dir)
}

/// Records that the node has its earlier settings again.
pub(super) fn finish_cancel(dir: &WorkDir) -> anyhow::Result<()> {
    let folder = dir.path(OUTPUT).join(FOLDER);
    fs::remove_dir_all(&folder).with_context(|| format!("cannot remove {}", shown(&folder)))
}

fn free_name(dir: &WorkDir, name: &str) -> anyhow::Result<PathBuf> {
    let mut names = (1..).map(|number| dir.path(&format!("{name}.~{number}~")));
    names.find(|path| !path.exists()).context("no name is free")
}

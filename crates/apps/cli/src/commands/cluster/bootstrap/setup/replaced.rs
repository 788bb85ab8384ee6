//! Keeps the files of a host's earlier node, so that a restore on that host can be cancelled.

use std::fs;
use std::path::PathBuf;

use anyhow::Context as _;

use super::{CLUSTER_FILE, OUTPUT};
use crate::system::work_dir::WorkDir;
use crate::ui::output::shown;

/// The files of setup's directory that stay valid on another host.
pub(super) const PORTABLE: [&str; 2] = ["audit.pem", "aws-region"];
/// The folder in the earlier output directory that has the files that the restore overwrites.
const FOLDER: &str = "replaced";

/// Renames the output directory, with copies of those files in it. Returns the cluster file's copy.
pub(super) fn set_aside(dir: &WorkDir) -> anyhow::Result<PathBuf> {
    let out = dir.path(OUTPUT);
    for name in PORTABLE.into_iter().chain([CLUSTER_FILE]) {
        if let Some(text) = dir.read(name)? {
            dir.write(&out.join(FOLDER).join(name), &text)?;
        }
    }
    let mut names = (1..).map(|number| dir.path(&format!("{OUTPUT}.~{number}~")));
    let aside = names.find(|path| !path.exists()).context("no name is free")?;
    fs::rename(&out, &aside)?;
    Ok(aside.join(FOLDER).join(CLUSTER_FILE))
}

/// Puts the copies back if the user has returned to the earlier output directory, and tells whether
/// that is the case.
pub(super) fn put_back(dir: &WorkDir) -> anyhow::Result<bool> {
    let folder = dir.path(OUTPUT).join(FOLDER);
    for name in PORTABLE.into_iter().chain([CLUSTER_FILE]) {
        if folder.join(name).exists() {
            let path = dir.path(name);
            eprintln!("putting back {} from before the cancelled restore", shown(&path));
            fs::rename(folder.join(name), &path)
                .with_context(|| format!("cannot write {}", shown(&path)))?;
        }
    }
    Ok(fs::remove_dir(folder).is_ok())
}

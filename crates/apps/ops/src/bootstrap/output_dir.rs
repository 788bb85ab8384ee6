//! The directory on the workstation that receives the cluster's shares, credentials, order and
//! approvals.

use std::fmt;
use std::ops::Deref;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use twinkeep_cli_base::system::private::private_folder;
use twinkeep_cli_base::ui::output::shown;
use twinkeep_files::input;

use super::{ADMIN, OPS};
use crate::context::CallerFiles;
use crate::work_dir::WorkDir;

pub(super) struct OutputDir(WorkDir);

/// What the directory says about earlier runs.
#[derive(Clone, Default)]
pub(super) struct Files {
    pub(super) cluster_id: Option<String>,
    pub(super) is_initializing: bool,
    pub(super) init_options: Option<String>,
    pub(super) is_restoring: bool,
    pub(super) restore_options: Option<String>,
    pub(super) backup: Option<String>,
    pub(super) has_admin: bool,
    pub(super) has_ops: bool,
}

impl Files {
    /// Tells whether a restore into this directory is complete.
    pub(super) fn is_restored(&self) -> bool {
        !self.is_restoring && self.restore_options.is_some()
    }
}

impl OutputDir {
    /// Written once all output of `init` is saved.
    pub(super) const CLUSTER_ID: &'static str = "cluster-id";
    /// Exists while the first host may have a copy of that output.
    pub(super) const INITIALIZING: &'static str = "initializing";
    /// The options that `init` was given, or that the cluster file had at the end of a restore.
    pub(super) const INIT_OPTIONS: &'static str = "init-options";
    /// Exists from the first to the last step of a restore.
    pub(super) const RESTORING: &'static str = "restoring";
    /// The location and the options that the backup was restored with.
    pub(super) const RESTORE_OPTIONS: &'static str = "restore-options";
    /// What the restore printed.
    pub(super) const RESTORE_REPORT: &'static str = "restore-report.txt";
    /// The cluster file's `backup`, once it has been applied.
    pub(super) const BACKUP: &'static str = "backup-location";
    pub(super) const BUNDLE: &'static str = "recovery-bundle";
    pub(super) const SHARES: &'static str = "shares";
    pub(super) const ORDER: &'static str = "nodes.order";
    pub(super) const APPROVALS: &'static str = "approvals";

    pub(super) fn open(path: PathBuf) -> anyhow::Result<Self> {
        private_folder(&path).context("choose another directory with --out")?;
        let out = WorkDir::open(path, "bootstrap")?;
        ensure!(
            out.is_empty_or_has(&[Self::APPROVALS, Self::CLUSTER_ID])?,
            "{out} contains other files; choose a new or empty directory with --out"
        );
        private_folder(&out.path(Self::APPROVALS))?;
        Ok(Self(out))
    }

    pub(super) fn files(&self) -> anyhow::Result<Files> {
        Ok(Files {
            cluster_id: self.read(Self::CLUSTER_ID)?.map(|id| id.trim().to_owned()),
            is_initializing: self.path(Self::INITIALIZING).exists(),
            init_options: self.read(Self::INIT_OPTIONS)?,
            is_restoring: self.path(Self::RESTORING).exists(),
            restore_options: self.read(Self::RESTORE_OPTIONS)?,
            backup: self.read(Self::BACKUP)?,
            has_admin: self.caller(ADMIN).path("pem").exists(),
            has_ops: self.caller(OPS).path("pem").exists(),
        })
    }

    pub(super) fn caller<'a>(&self, caller: &'a str) -> CallerFiles<'a> {
        CallerFiles { folder: self.path(caller), caller }
    }

    /// As [`WorkDir::write`], for a file that cannot be generated again: different content is never
    /// replaced.
    pub(super) fn write_once(&self, path: &Path, text: &str) -> anyhow::Result<()> {
        ensure!(
            !path.exists() || input::secret(path).is_ok_and(|old| *old == text),
            "{} is from another cluster; move it away",
            shown(path)
        );
        self.write(path, text)
    }
}

impl Deref for OutputDir {
    type Target = WorkDir;

    fn deref(&self) -> &WorkDir {
        &self.0
    }
}

impl fmt::Display for OutputDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

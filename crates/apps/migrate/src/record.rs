//! The file on this machine that records what earlier runs have copied into an instance.
//!
//! An erased secret, a destroyed key and a deleted role leave no trace in the instance, so only
//! this record tells them from new ones. Each line is the digest of a name.

use std::collections::BTreeSet;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use twinkeep_cli_base::ui::output::shown;
use twinkeep_core::id::InstanceId;
use twinkeep_files::input;

use super::contents::Contents;
use super::digest;

/// The line that marks a record that lacks a run, such as one on another machine.
const INCOMPLETE: &str = "incomplete";

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Key,
    Secret,
    Role,
}

pub(super) struct Record {
    path: PathBuf,
    /// `None` in a dry run.
    file: Option<File>,
    /// The lines from before this run.
    earlier: BTreeSet<String>,
}

impl Record {
    /// Reads the instance's record. `has_roles` tells whether the instance has copied roles.
    pub(super) fn open(
        instance: InstanceId,
        contents: &Contents,
        has_roles: bool,
        dry_run: bool,
    ) -> anyhow::Result<Self> {
        let path = folder()?.join(instance.to_string());
        let cannot = || format!("cannot use {}, the record of earlier runs", shown(&path));
        let earlier = read(&path).with_context(cannot)?;
        let file = (!dry_run).then(|| append_to(&path)).transpose().with_context(cannot)?;
        let mut record = Self { path, file, earlier };
        // A key can get further aliases, so those show only whether there was any earlier run.
        let has_keys = contents.keys.as_ref().is_some_and(|keys| !keys.copies.is_empty());
        let mut secrets = contents.secrets.iter().flat_map(|secrets| &secrets.copies);
        let lacks_a_run = secrets.any(|name| !record.has(Kind::Secret, name))
            || (record.earlier.is_empty() && (has_keys || has_roles));
        if lacks_a_run && record.earlier.insert(INCOMPLETE.to_owned()) {
            record.append(INCOMPLETE)?;
        }
        Ok(record)
    }

    /// Tells whether an earlier run on this machine has copied an item.
    pub(super) fn has(&self, kind: Kind, name: &str) -> bool {
        self.earlier.contains(&line(kind, name))
    }

    /// Tells whether every earlier run is in the record, as far as the instance shows.
    pub(super) fn is_complete(&self) -> bool {
        !self.earlier.contains(INCOMPLETE)
    }

    /// Records an item that the instance now has.
    pub(super) fn add(&self, kind: Kind, name: &str) -> anyhow::Result<()> {
        if self.has(kind, name) { Ok(()) } else { self.append(&line(kind, name)) }
    }

    fn append(&self, line: &str) -> anyhow::Result<()> {
        let Some(mut file) = self.file.as_ref() else { return Ok(()) };
        let written =
            file.write_all(format!("{line}\n").as_bytes()).and_then(|()| file.sync_data());
        written.with_context(|| format!("cannot write {}", shown(&self.path)))
    }
}

fn line(kind: Kind, name: &str) -> String {
    let kind = match kind {
        Kind::Key => "key",
        Kind::Secret => "secret",
        Kind::Role => "role",
    };
    digest(&format!("{kind}\n{name}"))
}

fn folder() -> anyhow::Result<PathBuf> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|one| one.is_absolute());
    let state = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")));
    let state = state.context("set HOME or XDG_STATE_HOME, for the record of what is copied")?;
    Ok(state.join("twinkeep/migrations"))
}

/// The file can be longer than [`input::TEXT_BYTES_MAX`].
fn read(path: &Path) -> io::Result<BTreeSet<String>> {
    match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
        bytes => Ok(input::decode_lossy(&bytes?).lines().map(str::to_owned).collect()),
    }
}

fn append_to(path: &Path) -> io::Result<File> {
    DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(path))?;
    OpenOptions::new().create(true).append(true).mode(0o600).open(path)
}

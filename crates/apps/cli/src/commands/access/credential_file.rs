//! Files that hold one token, JWT or secret id.

use std::path::Path;

use anyhow::{Context as _, ensure};
use twinkeep_files::input;

use crate::ui::exit::Usage;
use crate::ui::output::{is_stream, named_file, replace, shown};

/// Reads a credential from a file, or for `-` from standard input. Without a path it is empty.
pub(super) fn read_secret(path: Option<&Path>) -> anyhow::Result<String> {
    let Some(path) = path else { return Ok(String::new()) };
    let read = match named_file(Some(path)) {
        Some(path) => input::text(path),
        None => input::text_from(std::io::stdin().lock()),
    };
    // The path is not shown, because a secret id that was given in its place looks like one.
    let text = read
        .context("cannot read the credential's file; give its path, or `-` for standard input")?;
    ensure!(!text.trim().is_empty(), Usage(format!("{} is empty", shown(path))));
    Ok(text.trim().to_owned())
}

/// Tests a file's directory before the call, because a credential cannot be fetched again.
pub(super) fn check_writable(path: &Path) -> anyhow::Result<()> {
    ensure!(!path.is_dir(), "cannot write {}: it is a directory", shown(path));
    if !is_stream(path) {
        let folder = path.parent().filter(|folder| *folder != Path::new(""));
        tempfile::tempfile_in(folder.unwrap_or(Path::new(".")))
            .with_context(|| format!("cannot write {}", shown(path)))?;
    }
    Ok(())
}

pub(super) fn write_secret(path: &Path, secret: &str) -> anyhow::Result<()> {
    replace(path, format!("{secret}\n").as_bytes(), 0o600)
}

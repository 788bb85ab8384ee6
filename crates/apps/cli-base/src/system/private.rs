//! Files and directories that only their owner can read.

use std::path::Path;

use anyhow::Context as _;
use twinkeep_sysmem::{draft, file};

/// Durably creates a directory and its missing parents, with mode 0700.
pub fn private_folder(path: &Path) -> anyhow::Result<()> {
    draft::create_folder(path, 0o700).with_context(|| format!("cannot create {}", path.display()))
}

/// Writes a file that its owner alone can read, durably; an existing one is not touched.
pub fn write_private(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    file::create_new(path, 0o600, bytes).with_context(|| format!("cannot write {}", path.display()))
}

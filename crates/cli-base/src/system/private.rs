//! Files and directories that only their owner can read.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use anyhow::Context as _;
use twinkeep_sysmem::file;

/// Makes a folder that its owner alone can read.
pub fn private_folder(path: &Path) -> anyhow::Result<()> {
    let mut builder = std::fs::DirBuilder::new();
    builder
        .recursive(true)
        .mode(0o700)
        .create(path)
        .with_context(|| format!("cannot create {}", path.display()))
}

/// Writes a file that its owner alone can read, durably; an existing one is not touched.
pub fn write_private(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    file::create_new(path, 0o600, bytes).with_context(|| format!("cannot write {}", path.display()))
}

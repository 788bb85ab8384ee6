//! Copies of files that a command is about to replace.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use twinkeep_sysmem::file::sync_parent_if_possible;

use crate::ui::output::shown;

const COPIES_MAX: u32 = 1000;

/// Copies a file to the first unused name `FILE.~N~`, and says so. Skips a missing or empty file, a
/// device and a pipe.
pub fn keep_copy(path: &Path) -> anyhow::Result<()> {
    if !path.metadata().is_ok_and(|found| found.is_file() && found.len() > 0) {
        return Ok(());
    }
    let name = shown(path);
    let mut copies = (1..=COPIES_MAX).map(|number| {
        let mut copy = path.as_os_str().to_owned();
        copy.push(format!(".~{number}~"));
        PathBuf::from(copy)
    });
    let copy = copies.find(|copy| copy.symlink_metadata().is_err());
    let copy = copy.with_context(|| format!("{name} has {COPIES_MAX} copies; delete some"))?;
    // The copy must be durable before the original is replaced.
    fs::copy(path, &copy)
        .and_then(|_| fs::File::open(&copy)?.sync_all())
        .and_then(|()| sync_parent_if_possible(&copy))
        .with_context(|| format!("cannot copy {name}"))?;
    eprintln!("twinkeep: replacing {name}; the old file is kept as {}", shown(&copy));
    Ok(())
}

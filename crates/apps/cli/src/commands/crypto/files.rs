//! Commands that write several files for one call.

use std::collections::HashSet;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use serde::Serialize;

use super::data_key::resolved;
use super::output::check_absent;
use crate::ui::exit::Usage;
use crate::ui::output::{Show, shown};

/// Refuses output files that exist or coincide, before the call is made.
pub(super) fn check(files: &[&Path], force: bool) -> anyhow::Result<()> {
    if files.iter().any(|file| file.as_os_str() == "-") {
        return Err(Usage("this command writes files; give file names, not `-`".to_owned()).into());
    }
    if files.iter().map(|file| resolved(file)).collect::<HashSet<_>>().len() < files.len() {
        return Err(Usage("two outputs name the same file; give each its own".to_owned()).into());
    }
    if force {
        Ok(())
    } else {
        check_absent(&files.iter().map(|file| file.to_path_buf()).collect::<Vec<_>>())
    }
}

/// The key that was used, and the files that were written.
#[derive(Debug, Serialize)]
pub(super) struct Written {
    pub(super) key_id: String,
    pub(super) key_version_id: String,
    pub(super) files: Vec<PathBuf>,
}

impl Show for Written {
    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "key      {}, version {}", self.key_id, self.key_version_id)?;
        self.files.iter().try_for_each(|file| writeln!(out, "written  {}", shown(file)))
    }
}

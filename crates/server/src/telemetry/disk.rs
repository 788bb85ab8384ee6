//! Size and free space of the data disk.

use std::path::PathBuf;

/// The file system that holds a folder.
#[derive(Clone, Debug)]
pub(crate) struct Disk(pub(crate) PathBuf);

impl Disk {
    /// Returns the total size and the space available to the process, in bytes.
    pub(crate) fn size_and_free(&self) -> Option<(u64, u64)> {
        let stat = rustix::fs::statvfs(&self.0).ok()?;
        Some((stat.f_blocks.checked_mul(stat.f_frsize)?, stat.f_bavail.checked_mul(stat.f_frsize)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_space_is_within_the_size() {
        let (size, free) = Disk("/".into()).size_and_free().unwrap();
        assert!(size >= free && size > 0);
    }
}

//! The remedy for a directory that the node cannot write to because it is read-only.

use std::error::Error;
use std::io;

/// Returns the text to append to an error's message; empty unless a read-only file system caused
/// the error.
pub(crate) fn hint(error: &(dyn Error + 'static)) -> &'static str {
    let causes = std::iter::successors(Some(error), |cause| (*cause).source());
    let mut failures = causes.filter_map(|cause| cause.downcast_ref::<io::Error>());
    if failures.any(|failure| failure.kind() == io::ErrorKind::ReadOnlyFilesystem) {
        "; check the mount. Under systemd, list the directory in the drop-in \
         outbound-directories.conf (ReadWritePaths=) and restart the node; see \
         docs/reference/installation.md"
    } else {
        ""
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use crate::bucket::explain;

    #[test]
    fn only_a_read_only_directory_names_the_drop_in() {
        let names_drop_in = |kind: io::ErrorKind| {
            let source = Box::new(io::Error::from(kind));
            let error = explain(object_store::Error::Generic { store: "LocalFileSystem", source });
            error.to_string().contains("outbound-directories.conf")
        };
        assert!(names_drop_in(io::ErrorKind::ReadOnlyFilesystem));
        assert!(!names_drop_in(io::ErrorKind::StorageFull));
    }
}

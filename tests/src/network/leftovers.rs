//! Cleans up the namespaces of killed runs. Each name contains the pid of its creator.

use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};

use super::namespace::{FOLDER, Namespace};

/// The prefix of all our namespaces.
const PREFIX: &str = "tkfo-";

/// Returns the name prefix for the namespaces of a new network of this process.
pub(super) fn beginning() -> String {
    static MADE: AtomicU32 = AtomicU32::new(0);
    format!("{PREFIX}{}-{}", std::process::id(), MADE.fetch_add(1, Ordering::Relaxed))
}

/// Removes the namespaces of dead processes, and kills the nodes that still run in them.
pub(super) fn remove() -> anyhow::Result<()> {
    // The directory does not exist until the first namespace is created.
    let Ok(entries) = std::fs::read_dir(FOLDER) else { return Ok(()) };
    for entry in entries {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if owner(&name).is_some_and(|id| !Path::new(&format!("/proc/{id}")).exists()) {
            // A concurrent run may be removing it too, or it belongs to another user. A leftover
            // does no harm.
            if Namespace::left_behind(name.clone()).remove().is_ok() {
                println!("removed the network namespace {name}, which a killed run has left");
            }
        }
    }
    Ok(())
}

/// Returns the pid that created a namespace, if the namespace is one of ours.
fn owner(name: &str) -> Option<u32> {
    name.strip_prefix(PREFIX)?.split('-').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_ours_have_an_owner() {
        assert_eq!(owner("tkfo-4711-a"), Some(4711));
        assert_eq!(owner(&format!("{}-router", beginning())), Some(std::process::id()));
        for foreign in ["cni-4711-a", "tkfo-", "tkfo-x-a", "4711"] {
            assert_eq!(owner(foreign), None, "{foreign}");
        }
    }
}

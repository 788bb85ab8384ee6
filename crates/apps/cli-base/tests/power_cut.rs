//! Files that a command has reported as written survive a power cut.

use std::fs;
use std::path::Path;

use twinkeep_cli_base::system::backup::keep_copy;
use twinkeep_cli_base::system::private::{private_folder, write_private};
use twinkeep_cli_base::ui::output::replace;
use twinkeep_testkit::crashfs::CrashFs;

/// Each seed keeps another subset of the changes that were not synced.
const SEEDS: u64 = 8;

/// Runs `write` on a new disk, cuts the power, and expects these files with their contents.
fn assert_survive(write: impl Fn(&Path) -> anyhow::Result<()>, files: &[(&str, &str)]) {
    for seed in 0..SEEDS {
        let mut disk = match CrashFs::mount() {
            Ok(disk) => disk,
            Err(error) => {
                println!(
                    "skipped: power cuts need FUSE (install fuse3 and allow /dev/fuse): {error}"
                );
                return;
            }
        };
        write(disk.path()).expect("the disk works");
        disk.crash(seed).expect("the disk can be mounted again");
        for (name, contents) in files {
            let found = fs::read_to_string(disk.path().join(name)).ok();
            assert_eq!(found.as_deref(), Some(*contents), "{name}, seed {seed}");
        }
    }
}

#[test]
fn output_file_survives_a_power_cut() {
    assert_survive(|root| replace(&root.join("token"), b"new", 0o600), &[("token", "new")]);
}

#[test]
fn replaced_file_and_its_copy_survive_a_power_cut() {
    let write = |root: &Path| {
        let path = root.join("order");
        write_private(&path, b"old")?;
        keep_copy(&path)?;
        replace(&path, b"new", 0o600)
    };
    assert_survive(write, &[("order", "new"), ("order.~1~", "old")]);
}

#[test]
fn share_in_a_new_directory_survives_a_power_cut() {
    let write = |root: &Path| {
        private_folder(&root.join("a/b"))?;
        write_private(&root.join("a/b/share"), b"share")
    };
    assert_survive(write, &[("a/b/share", "share")]);
}

//! Every log that a release stored replays to the state and the outcomes that release 0.5.0
//! computed.
//!
//! A node compares no state after a replay. If `apply` treated an old entry differently, later
//! commands would find other revisions, and acknowledged writes would be lost without an error.
//! `tests/release/README.md` describes the files.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod logs;
mod transcript;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use self::logs::Log;
use self::transcript::Transcript;

const NODES: [&str; 5] = ["a1/data", "b1/data", "w/data", "restored/data", "host/kms/data"];

fn release_file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/release").join(name)
}

fn unpack(archive: &str) -> TempDir {
    let folder = TempDir::new().unwrap();
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(release_file(archive)).arg("-C").arg(folder.path());
    assert!(tar.status().unwrap().success(), "cannot unpack {archive}");
    folder
}

/// Replays the logs, and compares the result with a file. `TWINKEEP_BLESS=1` writes a missing file,
/// and never replaces one.
fn check(logs: Vec<(String, Log)>, file: &str) -> Transcript {
    let mut transcript = Transcript::default();
    for (name, log) in logs {
        transcript.replay(&name, log);
    }
    let path = release_file(file);
    if std::env::var_os("TWINKEEP_BLESS").is_some() && !path.exists() {
        fs::write(&path, transcript.text()).unwrap();
    }
    transcript.compare(&fs::read_to_string(path).unwrap(), file);
    transcript
}

fn check_release(version: &str, commands_min: usize) {
    let folder = unpack(&format!("{version}/cluster.tar.gz"));
    let home = folder.path();
    let mut logs = Vec::new();
    for node in NODES.into_iter().filter(|node| home.join(node).exists()) {
        logs.push((node.to_owned(), Log::of_node(&home.join(node))));
    }
    let host_recovery = "host/kms/setup/recovery";
    for (bucket, bundle, operators) in [
        ("buckets/backups", "callers/recovery-bundle".to_owned(), "."),
        ("host/kms/backup", format!("{host_recovery}/recovery-bundle"), host_recovery),
    ] {
        if home.join(bucket).join("snapshot-log").exists() {
            let log = Log::of_backup(&home.join(bucket), &home.join(bundle), &home.join(operators));
            logs.push((bucket.to_owned(), log));
        }
    }
    let transcript = check(logs, &format!("{version}/replay.txt"));
    let (applied, _) = transcript.counts.values().fold((0, 0), |a, b| (a.0 + b.0, a.1 + b.1));
    assert!(applied >= commands_min, "only {applied} commands were applied");
}

#[test]
fn logs_of_release_0_1_0_replay_unchanged() {
    check_release("0.1.0", 60);
}

#[test]
fn logs_of_release_0_2_0_replay_unchanged() {
    check_release("0.2.0", 45);
}

#[test]
fn logs_of_release_0_3_0_replay_unchanged() {
    check_release("0.3.0", 35);
}

#[test]
fn logs_of_release_0_4_0_replay_unchanged() {
    check_release("0.4.0", 100);
}

#[test]
fn logs_of_release_0_5_0_replay_unchanged() {
    check_release("0.5.0", 100);
}

#[test]
fn log_that_crosses_every_raise_replays_unchanged() {
    let folder = unpack("0.5.0/raises.tar.gz");
    let log = Log::of_node(&folder.path().join("a1/data"));
    let transcript = check(vec![("a1/data".to_owned(), log)], "0.5.0/raises.txt");
    for version in [7, 14, 21, 25, 26] {
        let (applied, refused) = transcript.counts[&version];
        assert!(applied > 40 && refused > 2, "{applied} and {refused} at version {version}");
    }
}

//! The dependencies between the folders of `crates/` are those that their READMEs state.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// What each folder may use besides itself. A name is a folder or the path of a crate.
/// Dev-dependencies are not restricted.
const MAY_USE: [(&str, &[&str]); 8] = [
    ("base", &[]),
    ("keys", &["base"]),
    ("node", &["base", "keys"]),
    ("frontends", &["base", "keys", "node/api", "node/pipeline"]),
    ("server", &["base", "keys", "node", "frontends"]),
    ("client", &["base"]),
    ("apps", &["base", "keys", "client", "node/audit", "node/delivery"]),
    ("testing", &["base"]),
];

/// A crate, and one that it must not use, even indirectly.
const NEVER_REACHES: [(&str, &str); 4] = [
    ("client", "base/state"),
    ("node/raft", "base/proto"),
    ("node/api", "node/raft"),
    ("node/api", "node/storage"),
];

/// The path of each crate below `crates/`, with those of the workspace members that it uses.
type Graph = BTreeMap<String, Vec<String>>;

fn crates_folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn manifest(folder: &Path) -> toml::Table {
    fs::read_to_string(folder.join("Cargo.toml")).unwrap().parse().unwrap()
}

/// Returns the paths of the crates in or below a folder.
fn crates_in(path: &Path) -> Vec<String> {
    let folder = crates_folder().join(path);
    if folder.join("Cargo.toml").exists() {
        return vec![path.to_str().unwrap().to_owned()];
    }
    let entries = fs::read_dir(folder).unwrap().map(Result::unwrap);
    let folders = entries.filter(|entry| entry.path().is_dir());
    folders.flat_map(|entry| crates_in(&path.join(entry.file_name()))).collect()
}

fn graph() -> Graph {
    let workspace = manifest(&crates_folder().join(".."));
    let path_of = |name: &String| {
        let path = workspace["workspace"]["dependencies"][name]["path"].as_str().unwrap();
        path.trim_start_matches("crates/").to_owned()
    };
    let uses = |path: &str| {
        let manifest = manifest(&crates_folder().join(path));
        let sections = ["dependencies", "build-dependencies"].map(|name| manifest.get(name));
        let names = sections.into_iter().flatten().flat_map(|all| all.as_table().unwrap().keys());
        names.filter(|name| name.starts_with("twinkeep-")).map(path_of).collect()
    };
    crates_in(Path::new("")).into_iter().map(|path| (path.clone(), uses(&path))).collect()
}

fn is_in(path: &str, name: &str) -> bool {
    Path::new(path).starts_with(name)
}

fn reaches(graph: &Graph, from: &str, to: &str) -> bool {
    graph[from].iter().any(|used| used == to || reaches(graph, used, to))
}

#[test]
fn crates_use_only_what_their_folder_allows() {
    for (path, uses) in graph() {
        let rules = MAY_USE.iter().filter(|(user, _)| is_in(&path, user));
        let allowed: Vec<_> = rules.flat_map(|(user, more)| more.iter().chain([user])).collect();
        assert!(!allowed.is_empty(), "crates/{path} is in none of the folders");
        for used in uses {
            assert!(allowed.iter().any(|name| is_in(&used, name)), "{path} may not use {used}");
        }
    }
}

#[test]
fn folders_use_only_those_listed_before_them() {
    for (at, (folder, uses)) in MAY_USE.iter().enumerate() {
        for used in *uses {
            let is_lower = MAY_USE[..at].iter().any(|(lower, _)| is_in(used, lower));
            assert!(is_lower, "{folder} would import {used} upward");
        }
    }
}

#[test]
fn separate_crates_stay_separate() {
    let graph = graph();
    for (from, to) in NEVER_REACHES {
        assert!(reaches(&graph, "server", to), "{to} is not a crate of the server");
        assert!(!reaches(&graph, from, to), "{from} may not depend on {to}");
    }
}

#[test]
fn each_readme_lists_the_crates_of_its_folder() {
    for (folder, name) in graph().keys().filter_map(|path| path.split_once('/')) {
        let readme = fs::read_to_string(crates_folder().join(folder).join("README.md")).unwrap();
        let row = format!("| [`{name}`]({name}) |");
        assert!(readme.contains(&row), "add {name} to crates/{folder}/README.md");
    }
}

//! Every command of `twinkeep`, as its own `--help` lists them: the help, JSON, YAML and an error.
//!
//! The table in `cases.rs` is compared with the commands that `--help` names, so that none is left
//! out.

mod cases;
mod fixture;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use anyhow::{Context, bail, ensure};
use cases::{CASES, Case, Prints};
use fixture::Fixture;
use serde_json::Value;
use twinkeep_tests::program;

/// The most lines of an error: the problem, and the hint.
const ERROR_LINES_MAX: usize = 3;

#[tokio::test(flavor = "multi_thread")]
async fn every_command_has_help_documents_and_a_clear_error() -> anyhow::Result<()> {
    let walked = walk(&[])?;
    let listed: Vec<_> = CASES.iter().map(|case| case.path).collect();
    let missing: Vec<_> = walked.iter().filter(|path| !listed.contains(&path.as_str())).collect();
    ensure!(missing.is_empty(), "cases.rs has no line for {missing:?}");
    for path in listed {
        ensure!(walked.iter().any(|known| known == path), "there is no command `{path}`");
    }

    let fixture = Fixture::start().await?;
    let mut yaml = Vec::new();
    let mut json = BTreeMap::new();
    for case in CASES {
        refused(&fixture, case).with_context(|| format!("the error of `{}`", case.path))?;
    }
    for format in ["json", "yaml"] {
        for case in CASES.iter().filter(|case| case.prints != Prints::Otherwise) {
            // Nodes may be down before a `dev` command.
            if !case.path.starts_with("dev ") {
                fixture.until_caught_up().await?;
            }
            let output = fixture.run(case, format)?;
            let text = String::from_utf8(output.stdout)?;
            let printed = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.success(), "`{}` as {format}: {printed}{text}", case.path);
            ensure!(!text.trim().is_empty(), "`{}` printed nothing as {format}", case.path);
            if format == "json" {
                json.insert(case.path, documents(case, &text)?);
            } else {
                let path = fixture.folder().join(format!("{}.yaml", case.path.replace(' ', "-")));
                std::fs::write(&path, text)?;
                yaml.push((case.path, path));
            }
        }
    }
    compare(&json, &yaml)?;
    println!(
        "{} commands: help and an error of each, {} of them as JSON and as YAML",
        CASES.len(),
        json.len()
    );
    fixture.removed_member_does_not_stop_the_cluster()
}

/// Checks the help of each command, and returns the commands without subcommands.
fn walk(path: &[String]) -> anyhow::Result<Vec<String>> {
    let output = Command::new(program("twinkeep")?).args(path).arg("--help").output()?;
    let help = String::from_utf8(output.stdout)?;
    let name = path.join(" ");
    ensure!(output.status.code() == Some(0), "`{name} --help` failed");
    let summary = help.lines().next().unwrap_or_default();
    ensure!(summary.split(' ').count() >= 2, "`{name} --help` opens with `{summary}`");
    ensure!(help.contains("Usage: twinkeep"), "`{name} --help` shows no usage");
    let below = subcommands(&help);
    if below.is_empty() {
        return Ok(vec![name]);
    }
    let mut all = Vec::new();
    for command in below {
        all.extend(walk(&[path, &[command]].concat())?);
    }
    Ok(all)
}

/// Reads the names under `Commands:`, or under headings such as `Basic commands:`.
fn subcommands(help: &str) -> Vec<String> {
    let sections = help.split("\n\n").filter_map(|section| section.split_once(":\n"));
    let lists = sections.filter(|(heading, _)| heading.to_lowercase().ends_with("commands"));
    let names = lists.flat_map(|(_, list)| list.lines());
    // The continuation line of a summary is indented further.
    let names = names.filter(|line| line.starts_with("  ") && !line.starts_with("   "));
    let names = names.filter_map(|line| line.split_whitespace().next());
    names.filter(|name| *name != "help").map(str::to_owned).collect()
}

/// With invalid arguments, a command exits with the expected code, and prints a one-line error and
/// a hint.
fn refused(fixture: &Fixture, case: &Case) -> anyhow::Result<()> {
    const OUTCOME_UNKNOWN: i32 = 6;
    let run = || fixture.twinkeep(&fixture.arguments(case.path, case.wrong));
    let mut output = run()?;
    // If a node is slow, a refusal may follow an attempt whose outcome is unknown.
    for _ in 0..3 {
        if output.status.code() == Some(OUTCOME_UNKNOWN) && case.code != OUTCOME_UNKNOWN {
            output = run()?;
        }
    }
    let (out, err) = (text(&output.stdout), text(&output.stderr));
    ensure!(output.status.code() == Some(case.code), "code {:?}: {err}", output.status.code());
    ensure!(out.is_empty(), "it printed {out}");
    ensure!(err.contains(case.hint), "`{}` is not in: {err}", case.hint);
    let first = err.lines().next().unwrap_or_default();
    if first.starts_with("error: ") {
        ensure!(err.contains("--help"), "{err}");
        return Ok(());
    }
    ensure!(first.starts_with("twinkeep"), "the first line is {first}");
    ensure!(err.lines().count() <= ERROR_LINES_MAX, "the error is too long:\n{err}");
    ensure!(!err.contains("panicked"), "{err}");
    Ok(())
}

fn documents(case: &Case, text: &str) -> anyhow::Result<Vec<Value>> {
    let values = match case.prints {
        Prints::Stream => text.lines().map(serde_json::from_str).collect::<Result<_, _>>(),
        _ => serde_json::from_str(text).map(|value| vec![value]),
    };
    values.with_context(|| format!("`{}` printed no JSON: {text}", case.path))
}

/// Checks that the YAML, parsed by an independent library, has the same shape as the JSON.
fn compare(json: &BTreeMap<&str, Vec<Value>>, yaml: &[(&str, PathBuf)]) -> anyhow::Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let output = Command::new(python()?)
        .arg(root.join("python/yaml_to_json.py"))
        .args(yaml.iter().map(|(_, path)| path))
        .output()?;
    ensure!(output.status.success(), "{}", text(&output.stderr));
    let read: Vec<Vec<Value>> = serde_json::from_slice(&output.stdout)?;
    for ((path, _), documents) in yaml.iter().zip(read) {
        let expected = json.get(path).context("no JSON")?;
        let (expected, found) = (keys(expected), keys(&documents));
        ensure!(expected == found, "`{path}` has {found:?} as YAML, {expected:?} as JSON");
    }
    Ok(())
}

/// The names of the first document's fields.
fn keys(documents: &[Value]) -> Vec<String> {
    let fields = documents.first().and_then(Value::as_object);
    let mut keys: Vec<_> = fields.into_iter().flat_map(|fields| fields.keys().cloned()).collect();
    keys.sort();
    keys
}

fn python() -> anyhow::Result<PathBuf> {
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    let home = std::env::var_os("HOME").map(|home| Path::new(&home).join(".cache"));
    let cache = cache.or(home).context("neither XDG_CACHE_HOME nor HOME is set")?;
    let python = cache.join("twinkeep/venv/bin/python");
    ensure!(python.exists(), "{} is missing: run `scripts/setup test`", python.display());
    Ok(python)
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Runs a program in a directory, with no Twinkeep variable in its environment except the
/// cluster's.
fn run(program: &Path, home: &Path, folder: &Path, arguments: &[String]) -> anyhow::Result<Output> {
    let mut command = Command::new(program);
    command.args(arguments).current_dir(folder).stdin(Stdio::null());
    command.env("TWINKEEP_HOME", home).env("HOME", folder);
    for name in ["TWINKEEP_CONFIG", "TWINKEEP_CONTEXT", "TWINKEEP_LOG", "XDG_CONFIG_HOME"] {
        command.env_remove(name);
    }
    let output = command.output()?;
    if output.status.code().is_none() {
        bail!("`{}` was killed", arguments.join(" "));
    }
    Ok(output)
}

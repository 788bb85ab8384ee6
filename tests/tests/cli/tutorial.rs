//! Runs docs/guides/tutorial.md against a development cluster.
//!
//! The `sh` blocks run in one shell, and a block marked `file=NAME` is saved under that name. A
//! `text` block is the whole output of the block before it, where `…` matches any text.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context as _, ensure};
use twinkeep_tests::{in_private_network, program};

const PAGE: &str = include_str!("../../../docs/guides/tutorial.md");
const END_OF_STEP: &str = "=== end of step ===";

/// Creates a checkout with the Python client's sources, and a `make` that does not compile.
const PROLOGUE: &str = r#"
set -euo pipefail
exec 2>&1
mkdir -p .cache/twinkeep/target checkout
ln -s "$PROGRAMS" .cache/twinkeep/target/debug
(cd "$REPOSITORY" && cp -rL --parents \
    clients/python/{LICENSE,README.md,pyproject.toml,.gitignore,codegen,src} proto ~/checkout)
cd checkout
make() {
    [ . -ef ~/checkout ]
    case $1 in
    run) "$PROGRAMS/twinkeep" dev up --quick-start --sdk-credentials ;;
    down) "$PROGRAMS/twinkeep" dev down ;;
    *) false ;;
    esac
}
trap '"$PROGRAMS/twinkeep" dev --home ~/checkout/.dev down' EXIT
"#;

struct Step {
    commands: String,
    shown_output: Option<&'static str>,
}

/// Returns the info string and the text of each code block.
pub(crate) fn blocks(page: &str) -> impl Iterator<Item = (&str, &str)> {
    page.split("```").skip(1).step_by(2).map(|block| block.split_once('\n').unwrap_or((block, "")))
}

/// Returns the commands of an `sh` block, or those that save a block marked `file=NAME`.
pub(crate) fn commands(info: &str, text: &str) -> Option<String> {
    match info.split_once(" file=") {
        Some((_, name)) => Some(format!("cat >{name} <<'END_OF_FILE'\n{text}END_OF_FILE\n")),
        None => (info == "sh").then(|| text.to_owned()),
    }
}

fn steps(page: &'static str) -> anyhow::Result<Vec<Step>> {
    let mut steps: Vec<Step> = Vec::new();
    for (info, text) in blocks(page) {
        if info == "text" {
            steps.last_mut().context("output without a command")?.shown_output = Some(text);
        } else {
            let commands = commands(info, text)
                .with_context(|| format!("a block of the kind {info:?} would not be tested"))?;
            steps.push(Step { commands, shown_output: None });
        }
    }
    Ok(steps)
}

/// Compares output with what the page shows, ignoring white space.
fn is_shown_as(output: &str, shown: &str) -> bool {
    // The delimiters anchor the first part at the start and the last part at the end.
    let normalize = |text: &str| format!("\x02{}\x03", text.split_whitespace().collect::<String>());
    let output = normalize(output);
    let rest = normalize(shown)
        .split('…')
        .try_fold(output.as_str(), |rest, part| Some(rest.split_once(part)?.1));
    rest.is_some()
}

/// Returns the wheels that `scripts/setup test` has downloaded.
fn wheels() -> anyhow::Result<PathBuf> {
    let cache = env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    let cache = cache.or_else(|| Some(env::home_dir()?.join(".cache"))).context("no home")?;
    let wheels = cache.join("twinkeep/wheels");
    ensure!(wheels.is_dir(), "{} is missing: run scripts/setup test", wheels.display());
    Ok(wheels)
}

#[test]
fn commands_print_what_the_page_shows() -> anyhow::Result<()> {
    check_page(PAGE, Command::new("bash").env_clear().env("PATH", env::var("PATH")?))
}

/// Runs a page's blocks with the given shell.
pub(crate) fn check_page(page: &'static str, bash: &mut Command) -> anyhow::Result<()> {
    let cli = program("twinkeep")?;
    if !in_private_network(&["python3"])? {
        return Ok(());
    }
    let steps = steps(page)?;
    let home = tempfile::tempdir()?;
    let mut script = PROLOGUE.to_owned();
    script.extend(steps.iter().map(|step| format!("{}echo '{END_OF_STEP}'\n", step.commands)));
    fs::write(home.path().join("tutorial.sh"), script)?;

    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let output = bash
        .arg("tutorial.sh")
        .current_dir(&home)
        .env("HOME", home.path())
        .env("PROGRAMS", cli.parent().context("no directory")?)
        .env("PIP_FIND_LINKS", wheels()?)
        .env("PIP_CONSTRAINT", repository.join("clients/python/tests/requirements.txt"))
        .envs([("PIP_NO_INDEX", "1"), ("PIP_COMPILE", "0")])
        .env("REPOSITORY", repository)
        .output()?;
    let printed = String::from_utf8(output.stdout)?;
    let outputs: Vec<_> = printed.split(END_OF_STEP).collect();
    let failed = steps.get(outputs.len() - 1).map_or("dev down", |step| &step.commands);
    ensure!(output.status.success(), "{printed}\nthis step failed:\n{failed}");
    for (Step { commands, shown_output }, output) in steps.iter().zip(outputs) {
        let Some(shown) = shown_output else { continue };
        ensure!(
            is_shown_as(output, shown),
            "{commands}\nprinted:{output}\nthe page shows:\n{shown}"
        );
    }
    Ok(())
}

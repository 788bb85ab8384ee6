//! Finds the programs under test, and rebuilds them first so that no test runs a stale binary.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context, ensure};

/// The packages of the shipped programs, of the client examples, and of the tool that delays syncs.
const PACKAGES: [&str; 8] = [
    "twinkeep-cli",
    "twinkeep-server",
    "twinkeep-pkcs11",
    "twinkeep-pkcs11-module",
    "twinkeep-terraform",
    "twinkeep-client",
    "twinkeep-sync-delay",
    "twinkeep-workspace-hack",
];

/// Returns the path of one of our programs.
///
/// `TWINKEEP_TEST_PROGRAMS` names a directory of programs that are built already. Otherwise they
/// are in the directory of this executable's profile, and under cargo they are brought up to date
/// first: `cargo test -p X` does not build the binaries of other packages.
pub fn program(name: &str) -> anyhow::Result<PathBuf> {
    let folder = match std::env::var_os("TWINKEEP_TEST_PROGRAMS") {
        Some(folder) => PathBuf::from(folder),
        None => up_to_date()?,
    };
    let path = folder.join(name);
    ensure!(path.exists(), "{} is missing: run `make test` or `make build`", path.display());
    Ok(path)
}

/// Returns the path of the PKCS#11 module that applications load.
pub fn pkcs11_module() -> anyhow::Result<PathBuf> {
    program("libtwinkeep_pkcs11_module.so")
}

fn up_to_date() -> anyhow::Result<PathBuf> {
    static BUILT: OnceLock<Result<(), String>> = OnceLock::new();
    let own = std::env::current_exe()?;
    // A test is in `PROFILE/build/PACKAGE/HASH/out`, and a benchmark in `PROFILE`.
    let is_test = own.parent().is_some_and(|folder| folder.ends_with("out"));
    let folder = own.ancestors().nth(if is_test { 5 } else { 1 });
    let folder = folder.context("this program is in no directory")?;
    let built = BUILT.get_or_init(|| build(folder).map_err(|error| format!("{error:#}")));
    built.clone().map_err(anyhow::Error::msg)?;
    Ok(folder.to_owned())
}

fn build(folder: &Path) -> anyhow::Result<()> {
    let Some(cargo) = std::env::var_os("CARGO") else { return Ok(()) };
    let mut command = Command::new(cargo);
    command.current_dir(env!("CARGO_MANIFEST_DIR"));
    command.args(["build", "--quiet", "--locked", "--offline", "--lib", "--bins", "--examples"]);
    command.args(PACKAGES.iter().flat_map(|package| ["--package", package]));
    command.arg("--target-dir").arg(folder.parent().context("no target directory")?);
    if folder.ends_with("release") {
        command.arg("--release");
    }
    // Cargo sets these for the test. Build scripts watch them, so passing them on would recompile
    // dependencies.
    for (name, _) in std::env::vars_os() {
        let prefixes = ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"];
        if prefixes.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    let built = command.output().context("cannot run cargo")?;
    ensure!(built.status.success(), "cargo build: {}", String::from_utf8_lossy(&built.stderr));
    Ok(())
}

/// Returns the folder into which `scripts/setup` installs other projects' programs.
pub fn tools() -> anyhow::Result<PathBuf> {
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    let cache = cache.or_else(|| Some(std::env::home_dir()?.join(".cache")));
    Ok(cache.context("neither XDG_CACHE_HOME nor HOME is set")?.join("twinkeep"))
}

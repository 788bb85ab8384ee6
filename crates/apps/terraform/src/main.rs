//! `terraform-provider-twinkeep`: serves Terraform, or installs itself where Terraform finds it.

use std::path::PathBuf;
use std::process::ExitCode;
use std::{env, fs};

use anyhow::Context as _;
use clap::Parser;

const SOURCE: &str = "twinkeep.internal/twinkeep/twinkeep";
/// Omits a suffix such as `-dev`: Terraform selects a prerelease only by an exact constraint.
const VERSION: &str = concat!(
    env!("CARGO_PKG_VERSION_MAJOR"),
    ".",
    env!("CARGO_PKG_VERSION_MINOR"),
    ".",
    env!("CARGO_PKG_VERSION_PATCH")
);

/// The Twinkeep provider. Terraform or OpenTofu starts it after it is installed.
#[derive(Parser)]
#[command(name = env!("CARGO_BIN_NAME"), version)]
enum Command {
    /// Copy this program into a plugin directory
    Install {
        /// The directory for `init -plugin-dir` [default: ~/.terraform.d/plugins]
        directory: Option<PathBuf>,
    },
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let result = if twinkeep_terraform::is_launched_by_terraform() {
        twinkeep_terraform::serve().await
    } else {
        let Command::Install { directory } = Command::parse();
        install(directory)
    };
    if let Err(error) = result {
        eprintln!("error: {error:#}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn install(directory: Option<PathBuf>) -> anyhow::Result<()> {
    let architecture = match env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    let directory = directory
        .or_else(|| Some(env::home_dir()?.join(".terraform.d/plugins")))
        .context("there is no home directory; give a plugin directory")?
        .join(SOURCE)
        .join(VERSION)
        .join(format!("{}_{architecture}", env::consts::OS));
    // A rename also replaces a copy that is running.
    let (partial, target) = (directory.join(".partial"), directory.join(env!("CARGO_BIN_NAME")));
    fs::create_dir_all(&directory)
        .and_then(|()| fs::copy(env::current_exe()?, &partial))
        .and_then(|_| fs::rename(&partial, &target))
        .with_context(|| format!("cannot write {}", target.display()))?;
    println!("installed {}", target.display());
    Ok(())
}

//! The web console in Chromium. The steps are in `tests/python/console`, and start their own cluster.

use std::process::Command;

use anyhow::ensure;
use twinkeep_tests::{in_private_network, program};

const RUN: &str =
    r#"exec "${XDG_CACHE_HOME:-$HOME/.cache}/twinkeep/browser/bin/python" -B "$0" "$@""#;

#[test]
fn browser_manages_a_cluster_through_a_zone_loss() -> anyhow::Result<()> {
    browse(&[])
}

#[test]
fn slow_browser_shows_outages_and_every_page_in_both_languages() -> anyhow::Result<()> {
    browse(&["--slow"])
}

fn browse(flags: &[&str]) -> anyhow::Result<()> {
    let cli = program("twinkeep")?;
    if !in_private_network(&["chromium", "openssl", "pkcs11-tool"])? {
        return Ok(());
    }
    let steps = concat!(env!("CARGO_MANIFEST_DIR"), "/python/console");
    let status = Command::new("sh").args(["-c", RUN, steps]).arg(cli).args(flags).status()?;
    ensure!(status.success(), "the browser test failed: {status}");
    Ok(())
}

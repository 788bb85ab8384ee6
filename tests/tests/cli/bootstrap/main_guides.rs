//! Runs the five most used guides as written, after docs/guides/before-you-start.md.
//!
//! A guide's `sh` blocks run in one shell and an empty directory, except those marked `not-run`.

use anyhow::{Context as _, ensure};
use twinkeep_tests::in_private_network;

use super::Workstation;
use super::setup::{Nodes, SETUP};
use crate::tutorial::{blocks, commands};

macro_rules! guide {
    ($name:literal) => {
        ($name, include_str!(concat!("../../../../docs/guides/", $name, ".md")))
    };
}

const PREPARATION: &str = include_str!("../../../../docs/guides/before-you-start.md");
const GUIDES: [(&str, &str); 5] =
    [guide!("keys"), guide!("secrets"), guide!("access"), guide!("logins"), guide!("instances")];

fn script(page: &str) -> String {
    blocks(page).filter_map(|(info, text)| commands(info, text)).collect()
}

fn preparation(heading: &str) -> anyhow::Result<String> {
    let section = PREPARATION.split("\n## ").find(|section| section.starts_with(heading));
    section.map(script).with_context(|| format!("no section {heading:?}"))
}

/// Runs each guide in a new shell that starts with `profile`.
fn follow_guides(shell: &Workstation, profile: &str) -> anyhow::Result<()> {
    let variables = preparation("Address and CA file")?;
    for (name, page) in GUIDES {
        let commands = script(page);
        ensure!(commands.contains("twinkeep "), "the guide {name} has no commands");
        shell.succeeds(&format!(
            "set -o pipefail\n{profile}\nmkdir {name}; cd {name}\n{variables}{commands}"
        ))?;
    }
    Ok(())
}

#[test]
fn commands_run_from_the_page_on_a_host_from_setup() -> anyhow::Result<()> {
    // The ports are fixed.
    if !in_private_network(&["jq", "openssl"])? {
        return Ok(());
    }
    let shell = Workstation::new()?;
    let _nodes = Nodes(&shell);
    shell.succeeds(&format!(
        "umask 077; printf %064d 7 >twinkeep-unseal; {SETUP} --address 127.0.1.1 \
         --backup none --recovery-public-key $(twinkeep operator key --out owner.age)"
    ))?;
    let denied = shell.succeeds(
        "twinkeep access issue-certificate nobody --out . >&2
         twinkeep --certificate nobody.pem --private-key nobody.key access list 2>&1 || true",
    )?;
    ensure!(denied.contains("access grant") && !denied.contains("--as"), "{denied}");
    follow_guides(&shell, "")
}

struct DevCluster<'a>(&'a Workstation);

impl Drop for DevCluster<'_> {
    fn drop(&mut self) {
        let _ = self.0.run("twinkeep dev down");
    }
}

#[test]
fn slow_commands_run_from_the_page_on_the_development_cluster() -> anyhow::Result<()> {
    if !in_private_network(&["jq", "openssl"])? {
        return Ok(());
    }
    let shell = Workstation::new()?;
    let _cluster = DevCluster(&shell);
    // One node, so that each command sees the previous one's change.
    shell.succeeds("twinkeep dev up --quick-start --topology 1")?;
    shell.succeeds(&preparation("On the development cluster")?)?;
    follow_guides(&shell, ". .dev/env")
}

//! Continuous backup, and restores from its bucket.

mod audit_trail;
mod branches;
mod cancelled_move;
mod chain;
mod clean_stop;
mod completeness;
mod damage;
mod history;
mod incident;
mod logins;
mod partial_history;
mod point;
mod region_loss;
mod rehearsal;
mod review;
mod undone_rotation;
mod withdrawn_access;

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use twinkeep_client::v1;
use twinkeep_tests::backup::log_objects;
use twinkeep_tests::{Cluster, eventually};

/// Starts a1 after a restore and waits until it serves. Returns a `twinkeep` that calls only a1.
fn start_restored(cluster: &Cluster) -> anyhow::Result<String> {
    let a1 = cluster.node("a1")?;
    cluster.restart_after(a1, "")?;
    eventually(|| cluster.encrypt_at(a1, "$KEY")).with_context(|| cluster.messages(a1))?;
    Ok(format!("twinkeep --endpoint {}", a1.client_address))
}

fn check_secret(cluster: &Cluster, twinkeep: &str, name: &str, value: &str) -> anyhow::Result<()> {
    let found = cluster.succeeds(&format!("{twinkeep} secret get {name}"))?;
    ensure!(found == value, "secret {name} is `{found}`, not `{value}`");
    Ok(())
}

/// Returns a time in RFC 3339 that is after every earlier call and before every later one.
fn now(cluster: &Cluster) -> anyhow::Result<String> {
    Ok(cluster.succeeds("sleep 0.01; date -u +%FT%T.%3NZ; sleep 0.01")?.trim().to_owned())
}

/// Writes a token of `app` to a file, and returns its id.
async fn create_token(cluster: &Cluster, file: &str) -> anyhow::Result<String> {
    let request =
        v1::CreateTokenRequest { caller: "app".to_owned(), lifetime_s: 3600, ..Default::default() };
    let created = cluster.client("admin")?.create_token(request).await?;
    std::fs::write(cluster.path(file), &created.token)?;
    Ok(created.credential.as_ref().context("the response has no credential")?.id.clone())
}

/// Returns the log objects that hold an entry. After a leader change, there can be several.
fn objects_with(cluster: &Cluster, folder: &str, index: u64) -> anyhow::Result<Vec<PathBuf>> {
    let objects = log_objects(&cluster.path(folder))?;
    let holding = objects.iter().filter(|object| object.after < index && index <= object.last);
    let paths: Vec<_> = holding.map(|object| object.path.clone()).collect();
    ensure!(!paths.is_empty(), "no object has entry {index}: {objects:#?}");
    Ok(paths)
}

//! What has an effect in the HSM is in the audit log first: the record is there while the token's function has not begun.

use aho_corasick::AhoCorasick;

use super::life::begin_import;
use super::*;

/// Returns how often the audit logs of all nodes name an operation.
fn records(site: &Site, operation: &str) -> anyhow::Result<usize> {
    let (search, mut count) = (AhoCorasick::new([operation])?, 0);
    for node in site.cluster.data_nodes() {
        for entry in fs::read_dir(site.cluster.data(node).join("audit"))? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with("segment-") {
                count += search.find_iter(&fs::read(entry.path())?).count();
            }
        }
    }
    Ok(count)
}

/// Holds a function up for longer than the test waits, makes a call that leads to it, and looks once when it is entered.
///
/// That shows the order. The sync is shown by the API's `hsm_is_not_asked_until_the_attempt_is_synced`.
async fn is_recorded_before(
    function: &str,
    operation: &str,
    call: impl AsyncFnOnce(&Site) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let site = Site::start().await?;
    let shims = [site.shim("a")?, site.shim("b")?];
    for shim in &shims {
        shim.set(&format!("{function} 1+ delay 600000"))?;
    }
    site.signal_agents("b", Signal::KILL).await?;
    site.until_agents(2, &site.signal_agents("a", Signal::KILL).await?).await?;
    until(async || {
        (site.agents("b").await?.len() == 2).then_some(()).context("zone b lacks an agent")
    })
    .await?;
    let before = records(&site, operation)?;
    let entered = until(async || {
        ensure!(shims.iter().any(|shim| shim.delays() > 0), "{function} was not entered");
        records(&site, operation)
    });
    let (ended, found) = tokio::join!(call(&site), entered);
    let found = found.with_context(|| format!("the call gave {ended:?}"))?;
    ensure!(found > before, "{function} was entered without a record of {operation}");
    Ok(())
}

/// The key that it is wrapped to is destroyed when it has failed.
async fn import_garbage(site: &Site) -> anyhow::Result<()> {
    Ok(site.app.import_key(begin_import(site).await?).await.map(drop)?)
}

#[tokio::test(flavor = "multi_thread")]
async fn making_a_key_is_recorded_first() -> anyhow::Result<()> {
    let create =
        async |site: &Site| Ok(site.app.create_key(site.cluster.new_key()?).await.map(drop)?);
    is_recorded_before("C_GenerateKey", "HsmGenerateKey", create).await
}

#[tokio::test(flavor = "multi_thread")]
async fn unwrapping_a_key_is_recorded_first() -> anyhow::Result<()> {
    is_recorded_before("C_UnwrapKey", "HsmUnwrapKey", import_garbage).await
}

#[tokio::test(flavor = "multi_thread")]
async fn destroying_a_key_is_recorded_first() -> anyhow::Result<()> {
    is_recorded_before("C_DestroyObject", "HsmDestroyObject", import_garbage).await
}

//! An operation that changes the HSM is audited first: the record exists before the token's
//! function starts.

use aho_corasick::AhoCorasick;

use super::lifecycle::begin_import;
use super::*;

/// A record names its object within this many bytes of its operation. The next record's object is
/// farther away.
const OBJECT_WITHIN_BYTES: usize = 128;

/// Counts the audit records of an operation on all nodes, for one object, or for any if the id is
/// empty.
fn records(site: &Site, operation: &str, object: &str) -> anyhow::Result<usize> {
    let (search, mut count) = (AhoCorasick::new([operation])?, 0);
    for node in site.cluster.data_nodes() {
        for entry in fs::read_dir(site.cluster.data(node).join("audit"))? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with("segment-") {
                let log = fs::read(entry.path())?;
                let rests = search
                    .find_iter(&log)
                    .filter_map(|found| log[found.end()..].chunks(OBJECT_WITHIN_BYTES).next());
                count +=
                    rests.filter(|rest| String::from_utf8_lossy(rest).contains(object)).count();
            }
        }
    }
    Ok(count)
}

/// Blocks a token function for longer than the test waits, makes a call that reaches it, and counts
/// the records once it is entered.
///
/// That shows the order. The sync is shown by the API's
/// `hsm_is_not_called_until_the_attempt_is_synced`.
async fn is_recorded_before(
    site: &Site,
    function: &str,
    records: impl Fn() -> anyhow::Result<usize>,
    call: impl Future<Output: std::fmt::Debug>,
) -> anyhow::Result<()> {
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
    let before = records()?;
    let entered = until(async || {
        ensure!(shims.iter().any(|shim| shim.delays() > 0), "{function} was not entered");
        records()
    });
    let (ended, found) = tokio::join!(call, entered);
    let found = found.with_context(|| format!("the call gave {ended:?}"))?;
    ensure!(found > before, "{function} was entered without its record");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn creating_a_key_is_recorded_first() -> anyhow::Result<()> {
    let site = Site::start().await?;
    let create = site.app.create_key(site.cluster.new_key()?);
    is_recorded_before(&site, "C_GenerateKey", || records(&site, "HsmGenerateKey", ""), create)
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn unwrapping_a_key_is_recorded_first() -> anyhow::Result<()> {
    let site = Site::start().await?;
    let import = site.app.import_key(begin_import(&site).await?);
    is_recorded_before(&site, "C_UnwrapKey", || records(&site, "HsmUnwrapKey", ""), import).await
}

/// A failed import destroys its wrapping key. It also discards the key that was never created,
/// whose record must not count.
#[tokio::test(flavor = "multi_thread")]
async fn destroying_a_key_is_recorded_first() -> anyhow::Result<()> {
    let site = Site::start().await?;
    let garbage = begin_import(&site).await?;
    let of_wrapping_key = || records(&site, "HsmDestroyObject", &garbage.import_id);
    is_recorded_before(
        &site,
        "C_DestroyObject",
        of_wrapping_key,
        site.app.import_key(garbage.clone()),
    )
    .await
}

/// A byte order mark that is sent as part of the password costs a login attempt.
#[tokio::test(flavor = "multi_thread")]
async fn password_file_with_a_byte_order_mark_connects() -> anyhow::Result<()> {
    let site = Site::start().await?;
    let password = std::fs::read_to_string(site.cluster.path("hsm/password"))?;
    std::fs::write(site.cluster.path("hsm/edited"), format!("\u{feff}{password}\r\n"))?;
    site.cli(&super::RECONNECT.replace("hsm/password", "hsm/edited")).map(drop)
}

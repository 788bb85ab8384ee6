//! What a reader of the bucket sees, and what a writer can do to it.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, ensure};
use twinkeep_tests::backup::{Backup, FIRST_BUNDLE, LOCAL_FOLDER, log_objects};
use twinkeep_tests::{Cluster, eventually};

use super::{check_secret, objects_with, start_restored};

const CALLER: &str = "payroll-service";
const ALIAS: &str = "quarterly-invoices";
const SECRET: &str = "ledger-password";
const VALUES: [&str; 3] = ["first-plain-value", "second-plain-value", "third-plain-value"];

#[derive(Clone, Copy, Debug)]
enum Damage {
    FlippedByte,
    Truncated,
    SwappedWithLast,
    Foreign,
    Deleted,
}

impl Damage {
    fn apply(self, object: &Path, last: &Path, foreign: &[u8]) -> anyhow::Result<()> {
        let mut bytes = fs::read(object)?;
        match self {
            Self::FlippedByte => *bytes.last_mut().context("the object is empty")? ^= 1,
            Self::Truncated => bytes.truncate(bytes.len() / 2),
            Self::SwappedWithLast => {
                let other = fs::read(last)?;
                fs::write(last, std::mem::replace(&mut bytes, other))?;
            }
            Self::Foreign => bytes = foreign.to_vec(),
            Self::Deleted => return Ok(fs::remove_file(object)?),
        }
        Ok(fs::write(object, bytes)?)
    }
}

async fn object_of_another_cluster() -> anyhow::Result<Vec<u8>> {
    let cluster = Cluster::small().await?;
    Backup::local(&cluster).enable()?;
    let object = log_objects(&cluster.path(LOCAL_FOLDER))?.pop().context("no log object")?;
    Ok(fs::read(object.path)?)
}

fn check_nothing_is_readable(cluster: &Cluster) -> anyhow::Result<()> {
    let names = cluster.succeeds(&format!("find {LOCAL_FOLDER}"))?;
    for text in [CALLER, ALIAS, SECRET, "operator-1"].into_iter().chain(VALUES) {
        let found = cluster.shell(&format!("grep -rlF {text} {LOCAL_FOLDER}"))?;
        ensure!(found.code == 1 && !names.contains(text), "the bucket shows {text}: {found:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_damaged_log_is_named_and_not_replayed() -> anyhow::Result<()> {
    let foreign = object_of_another_cluster().await?;
    let cluster = Cluster::small().await?;
    let backup = Backup::local(&cluster);
    let first = backup.enable()?;
    cluster.succeeds(&format!(
        "twinkeep --as admin access grant {CALLER} --role KEY_USER --cluster-wide
         twinkeep alias create alias/{ALIAS} --key $KEY
         printf {} | twinkeep secret create {SECRET}",
        VALUES[0]
    ))?;
    let good = backup.until_complete()?.last_index;
    for value in &VALUES[1..] {
        cluster.succeeds(&format!("printf {value} | twinkeep secret put {SECRET}"))?;
        backup.until_complete()?;
    }
    cluster.kill(cluster.nodes())?;
    check_nothing_is_readable(&cluster)?;
    backup.verify("--all")?;
    let stale = cluster.shell(&format!("sleep 1.1; {}", backup.verify_command("--max-age 1s")))?;
    ensure!(stale.code == 1, "an old backup passes: {stale:?}");

    let copy = Backup::in_folder(&cluster, "copy");
    let restore = copy.restore_on_a1(FIRST_BUNDLE);
    for damage in [
        Damage::FlippedByte,
        Damage::Truncated,
        Damage::SwappedWithLast,
        Damage::Foreign,
        Damage::Deleted,
    ] {
        cluster.succeeds(&format!("rm -rf copy; cp -r {LOCAL_FOLDER} copy"))?;
        let last = log_objects(&cluster.path("copy"))?.pop().context("no log object")?.path;
        let damaged = objects_with(&cluster, "copy", good + 1)?;
        damaged.iter().try_for_each(|object| damage.apply(object, &last, &foreign))?;
        let named = match damage {
            Damage::Deleted => format!("entries {} to ", good + 1),
            _ => damaged[0].file_name().context("no name")?.to_string_lossy().into_owned(),
        };

        let verified = cluster.shell(&copy.verify_command(""))?;
        ensure!(verified.code == 1 && verified.out.contains(&named), "{damage:?}: {verified:?}");
        cluster.fails(&restore, 1, &named).with_context(|| format!("{damage:?}"))?;
        ensure!(!cluster.path("a1/data/identity.toml").exists(), "{damage:?} was restored");
        let accepted = cluster.succeeds(&format!("{restore} --accept-loss"))?;
        ensure!(accepted.contains(&format!("up to log entry {good}\n")), "{damage:?}: {accepted}");
    }
    let twinkeep = start_restored(&cluster)?;
    check_secret(&cluster, &twinkeep, SECRET, VALUES[0])?;

    // The restored cluster resumes its backup beside the intact log, which only --name reaches now.
    eventually(|| cluster.succeeds(&format!("{twinkeep} backup schedule set")))?;
    eventually(|| {
        let resumed = backup.verify("")?;
        ensure!(resumed.snapshot.contains("incarnation-2"), "{resumed:?}");
        Ok(())
    })?;
    cluster.kill(cluster.nodes())?;
    let named = backup.restore_on_a1(&format!("{FIRST_BUNDLE} --name {}", first.snapshot));
    cluster.fails(&format!("{named} --incarnation 2"), 1, "pass --incarnation 3")?;
    let report = cluster.succeeds(&named)?;
    ensure!(report.contains("compared with incarnation 2"), "{report}");
    check_secret(&cluster, &start_restored(&cluster)?, SECRET, VALUES[2])
}

//! Restores and admin recovery shortly before and after the CAs expire.

use anyhow::{Context as _, ensure};
use twinkeep_pki::{Credential, Facts};
use twinkeep_tests::clocks::{DAY_S, restart_with_clocks, set_clocks};
use twinkeep_tests::{Cluster, eventually, faketime};

const RESTORE: &str = "twinkeep backup restore saved --config a1/twinkeepd.toml \
                       --bundle callers/recovery-bundle --identity operator-1.age --identity \
                       operator-2.age";
const ROTATE: &str = "twinkeep --as admin cluster rotate-ca";

/// Returns a cluster with CAs of 400 days, which ran `script`, saved a snapshot and lost its nodes.
async fn lost_after(script: &str) -> anyhow::Result<Option<Cluster>> {
    if faketime().is_none() {
        println!("skipped: wrong clocks need libfaketime");
        return Ok(None);
    }
    let cluster = Cluster::small_with(&["--ca-ttl", "400d"]).await?;
    let a1 = cluster.node("a1")?.client_address;
    cluster.succeeds(script)?;
    cluster.until_caught_up().await?;
    cluster.succeeds(&format!("twinkeep --endpoint {a1} backup save saved"))?;
    cluster.kill(cluster.nodes())?;
    cluster.succeeds("rm -r */data")?;
    Ok(Some(cluster))
}

/// Returns a script whose clock is ahead by `day` days.
fn on(day: u64, script: &str) -> String {
    let library = faketime().expect("checked when the cluster started");
    let library = library.display();
    format!("export LD_PRELOAD={library} FAKETIME=+{day}d FAKETIME_DONT_FAKE_MONOTONIC=1\n{script}")
}

/// Starts the restored node, and waits until it serves the admin.
fn start_on(cluster: &Cluster, day: u64) -> anyhow::Result<()> {
    let a1 = cluster.node("a1")?;
    set_clocks(cluster, [a1], day * DAY_S)?;
    restart_with_clocks(cluster, [a1])?;
    let write = on(day, "twinkeep --as admin access grant reader --role KEY_USER --cluster-wide");
    eventually(|| cluster.succeeds(&write)).map(drop).with_context(|| cluster.messages(a1))
}

fn facts(cluster: &Cluster, caller: &str) -> anyhow::Result<Facts> {
    let file = |ending| cluster.path(&format!("callers/{caller}.{ending}"));
    Ok(Credential::from_files_at_any_time(file("pem"), file("key"))?.facts())
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_without_an_admin_certificate_rotate_the_cas_in_their_last_week()
-> anyhow::Result<()> {
    let Some(cluster) = lost_after("").await? else { return Ok(()) };
    let restore = format!("{RESTORE} --admin-out rescue 2>&1; cp rescue/admin/* callers/");
    let printed = cluster.succeeds(&on(393, &restore))?;
    ensure!(printed.contains("warning: the backup's CAs expire at"), "{printed}");
    let end = facts(&cluster, "admin")?.not_after_unix;
    start_on(&cluster, 393)?;
    let recover = "twinkeep recover admin-order admin --socket a1/data/admin.sock --out new
        for n in 1 2; do
            twinkeep operator approve --key operator-$n.age --name operator-$n \
                   new/admin.order.toml >new/$n
        done
        twinkeep recover admin new/admin.order.toml --socket a1/data/admin.sock --approval new/1 \
                   --approval new/2
        cp new/admin.{pem,key} callers/
        twinkeep --as admin access revoke-certificate rescue/admin/admin.pem
        twinkeep --as admin access issue-certificate app --ttl 5d --renewable --out issued
        cp issued/app.{pem,key} callers/";
    cluster.succeeds(&on(393, recover))?;
    ensure!(facts(&cluster, "admin")?.not_after_unix == end);

    start_on(&cluster, 397)?;
    let run = |script: &str| cluster.succeeds(&on(397, script));
    run("twinkeep access renew-certificate")?;
    ensure!(facts(&cluster, "app")?.not_after_unix == end);
    run(&format!("{ROTATE} start --out callers/endpoint-root.pem; {ROTATE} switch"))?;
    run("twinkeep access renew-certificate; twinkeep --as admin access renew-certificate")?;
    let renewed = facts(&cluster, "app")?;
    let days = (renewed.not_after_unix - renewed.not_before_unix) / DAY_S;
    ensure!(days == 5, "the capped lifetime was inherited: {renewed:?}");
    run(&format!("{ROTATE} retire --out callers/endpoint-root.pem"))?;
    start_on(&cluster, 401)
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_cas_fail_the_rehearsal_and_new_cas_end_a_rotation() -> anyhow::Result<()> {
    let start = format!("{ROTATE} start --out both.pem; mkdir scratch; ln -s nowhere dangling");
    let Some(cluster) = lost_after(&start).await? else { return Ok(()) };
    let refuses = |mode: &str| {
        let restore = on(410, &format!("{RESTORE} {mode} --incarnation 1"));
        let ran = cluster.fails(&restore, 1, "nothing was restored")?;
        for flag in ["--new-cas", "--admin-out", "--incarnation 2"] {
            ensure!(ran.err.contains(&format!("pass {flag}")), "{ran:?}");
        }
        Ok(())
    };
    let files = || cluster.succeeds("find . | sort");
    let (before, complete) = (files()?, format!("{RESTORE} --new-cas --admin-out rescue"));
    for mode in ["--rehearsal --scratch scratch", "--dry-run --scratch scratch"] {
        refuses(mode)?;
        cluster.succeeds(&on(410, &format!("{complete} {mode}")))?;
        let too_high = format!("{complete} {mode} --incarnation 4000000000");
        cluster.fails(&too_high, 1, "too high")?;
        // Even root cannot create these directories.
        for out in ["both.pem/rescue", "both.pem/", "dangling/rescue", "dangling/"] {
            let unwritable = format!("{RESTORE} {mode} --admin-out {out}");
            cluster.fails(&unwritable, 1, &format!("{out} is not writable"))?;
        }
    }
    ensure!(files()? == before, "a rehearsal or dry run left files");
    refuses("")?;

    cluster.succeeds(&on(410, &format!("{complete}; cp rescue/admin/* callers/")))?;
    start_on(&cluster, 410)?;
    let status = cluster.succeeds(&on(410, &format!("{ROTATE} status")))?;
    ensure!(status.contains("IDLE") && status.contains("generation 2,"), "{status}");
    cluster.succeeds(&on(410, &format!("{ROTATE} start --out both.pem"))).map(drop)
}

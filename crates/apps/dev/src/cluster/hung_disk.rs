//! `twinkeep dev demo --fault hung-disk`: hangs the leader's disk under load, and measures the
//! impact on callers.
//!
//! The nodes are restarted under `twinkeep-sync-delay` for the demo, and without it afterwards.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use tokio::time::{sleep, sleep_until, timeout_at};
use twinkeep_cli_base::ui::output::{Format, show};
use twinkeep_client::v1::{self, Durability, ReplicationMode};
use twinkeep_core::timing::TimingProfile;
use twinkeep_report::{Report, Target};

use super::load::{self, Application, Call, Write, Writer};
use super::sync_fault::SyncFault;
use super::{hsm, loss, process, stop_all, up, verify};
use crate::layout::{DevNode, Layout, Settings};

/// Calls a second in each zone.
const RATE: u32 = 250;
/// The duration of the load before the fault.
const BEFORE: Duration = Duration::from_secs(3);
/// How long the disk hangs.
const HANG: Duration = Duration::from_secs(10);
/// The target for the write pause with the default timing profile, in milliseconds.
const PAUSE_MAX_MS: f64 = 3000.0;
/// The interval between two new keys.
const KEY_INTERVAL: Duration = Duration::from_millis(50);
/// The longest wait for all nodes to be in sync.
const IN_SYNC_MAX: Duration = Duration::from_secs(60);
/// The pause between two status requests.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The deadline of a status request.
const STATUS_MAX: Duration = Duration::from_secs(1);
/// The description that marks the demo's keys.
const DESCRIPTION: &str = "a demonstration of a hung disk";

/// The measurements of one demo.
struct Measured {
    /// When the disk started to hang, and when it worked again.
    hang: (Instant, Instant),
    held_syncs: u64,
    /// The time from the fault until a healthy node knew another leader.
    new_leader_after: Option<Duration>,
    /// The time from the end of the fault until all nodes were in sync.
    recovery: Duration,
    calls: Vec<Call>,
    writes: Vec<Write>,
    /// The acknowledged keys that do not work, each with the reason.
    lost: Vec<String>,
}

/// Runs the demo on the cluster in `home`, and starts the cluster if necessary.
pub(super) async fn demo(home: &Path, format: Format) -> anyhow::Result<()> {
    let program = process::twinkeepd()?.with_file_name(SyncFault::PROGRAM);
    ensure!(
        program.exists(),
        "{} is missing; packages do not include it, so run `make demo FAULT=hung-disk` in a \
         source checkout",
        program.display()
    );
    let mut layout = up::up(home, Settings::default()).await?;
    ensure!(
        layout.nodes().iter().any(|node| node.witness),
        "this demo needs two zones and a witness; create such a cluster with `twinkeep dev up \
         --topology 2+2+1` in an empty directory"
    );
    let _lock = process::lock(home)?;
    eprintln!("restarting the nodes under {}, which can hold their syncs", SyncFault::PROGRAM);
    layout.set_sync_delay(true);
    let shown = async {
        restart_all(&layout).await.context("cannot inject the fault")?;
        publish(&layout, &measure(&layout).await?, format)
    };
    let shown = Box::pin(shown).await;
    eprintln!("restarting the nodes without {}", SyncFault::PROGRAM);
    layout.set_sync_delay(false);
    let restored = async {
        restart_all(&layout).await?;
        let instance_id = std::fs::read_to_string(layout.path("first-instance"))?;
        let client = up::setup_client(&layout, up::CALLER)?;
        let count = load::clean_up(&client, &instance_id, DESCRIPTION).await;
        let count = count.context("the created keys remain enabled until the next demo")?;
        eprintln!("the {count} keys that were created are disabled again");
        Ok(())
    };
    shown.and(restored.await)
}

async fn restart_all(layout: &Layout) -> anyhow::Result<()> {
    stop_all(layout)?;
    layout.nodes().iter().try_for_each(|node| process::start(layout, node))?;
    up::wait_until_all_serve(layout).await?;
    until_in_sync(layout).await?;
    hsm::wait_until_served(layout, &up::setup_client(layout, up::ADMIN)?).await
}

async fn measure(layout: &Layout) -> anyhow::Result<Measured> {
    let key_id = std::fs::read_to_string(layout.path("first-key"))?;
    let instance_id = std::fs::read_to_string(layout.path("first-instance"))?;
    let client_in = |zone| up::client_in(layout, up::CALLER, zone);
    eprintln!("{RATE} calls a second in each zone, and a new key every {KEY_INTERVAL:?}");
    let in_a = Application::start(&client_in("a")?, &key_id, RATE).await?;
    let in_b = Application::start(&client_in("b")?, &key_id, RATE).await?;
    let other_zone = if loss::leader(layout).await?.zone == "a" { "b" } else { "a" };
    let request = load::new_key(&instance_id, DESCRIPTION);
    let writer = Writer::start(&client_in(other_zone)?, request, KEY_INTERVAL);
    sleep(BEFORE).await;

    let (leader, leader_id) = until_in_sync(layout).await?;
    let began = Instant::now();
    let fault = SyncFault::inject([layout.folder(leader)], SyncFault::HANG)?;
    eprintln!("the disk of the leader, node {}, hangs for {HANG:?}", leader.name);
    let successor = timeout_at((began + HANG).into(), successor_of(layout, leader, leader_id));
    let successor = successor.await.ok().transpose()?.map(|name| (name, began.elapsed()));
    if let Some((name, after)) = &successor {
        eprintln!("node {name} leads after {} ms", after.as_millis());
    }
    sleep_until((began + HANG).into()).await;
    let ended = Instant::now();
    let held_syncs = fault.lift();
    ensure!(
        held_syncs > 0,
        "the fault did not take effect: no sync of node {} was held; see {}",
        leader.name,
        process::log_location(layout, leader)
    );

    eprintln!("the disk works again; it held {held_syncs} syncs");
    until_in_sync(layout).await.context("the cluster did not recover after the fault")?;
    let recovery = ended.elapsed();
    eprintln!("node {} has caught up without a restart, and the mode is sync", leader.name);
    let writes = writer.stop().await?;
    let calls = [in_a.stop().await?, in_b.stop().await?].concat();
    let created: Vec<_> = writes.iter().filter_map(|write| write.created.as_ref().ok()).collect();
    let lost = verify::lost_keys(layout, &created).await?;
    let new_leader_after = successor.map(|(_, after)| after);
    Ok(Measured {
        hang: (began, ended),
        held_syncs,
        new_leader_after,
        recovery,
        calls,
        writes,
        lost,
    })
}

/// Waits until a healthy data node knows another leader, and returns that leader's name.
async fn successor_of(layout: &Layout, hung: &DevNode, hung_id: u64) -> anyhow::Result<String> {
    let healthy = layout.nodes().iter().filter(|node| !node.witness && node.name != hung.name);
    let admin = up::client_of(layout, up::ADMIN, healthy, &hung.zone)?;
    let admin = admin.any_state().with_deadline(STATUS_MAX);
    loop {
        if let Ok(status) = admin.get_status(v1::GetStatusRequest::default()).await
            && status.leader_node_id != hung_id
            && let Ok(address) = status.leader_address.parse()
            && let Some(node) = layout.nodes().iter().find(|node| node.client_address == address)
        {
            return Ok(node.name.clone());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits until [`check_in_sync`] passes, and returns the leader and its node id.
async fn until_in_sync(layout: &Layout) -> anyhow::Result<(&DevNode, u64)> {
    let began = Instant::now();
    loop {
        match check_in_sync(layout).await {
            Err(_) if began.elapsed() < IN_SYNC_MAX => sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}

/// Checks that a data node leads in sync mode, and that all data nodes follow it and have applied
/// its log.
async fn check_in_sync(layout: &Layout) -> anyhow::Result<(&DevNode, u64)> {
    let leader = loss::leader(layout).await?;
    ensure!(!leader.witness, "the witness leads");
    let status_of = async |node: &DevNode, applied| {
        let admin = up::client_of(layout, up::ADMIN, [node], &node.zone)?;
        admin.require_state_index(applied);
        let admin = admin.with_deadline(STATUS_MAX);
        let status = admin.get_status(v1::GetStatusRequest::default()).await;
        status.with_context(|| format!("node {} has not caught up", node.name))
    };
    let led = status_of(leader, 0).await?;
    let mode = led.replication.as_ref().map(v1::Replication::mode).unwrap_or_default();
    ensure!(mode == ReplicationMode::Sync, "the replication mode is {}", mode.as_str_name());
    for node in layout.nodes().iter().filter(|node| !node.witness) {
        let follows = status_of(node, led.committed_index).await?.leader_node_id == led.node_id;
        ensure!(follows, "node {} does not follow node {}", node.name, leader.name);
    }
    Ok((leader, led.node_id))
}

/// Prints and writes the report, and fails if callers saw more than a pause.
fn publish(layout: &Layout, measured: &Measured, format: Format) -> anyhow::Result<()> {
    let target = match layout.timing_profile().parse().unwrap_or_default() {
        TimingProfile::Default => Target::AtMost(PAUSE_MAX_MS),
        TimingProfile::WideArea => Target::None,
    };
    let report = measured.report(target);
    eprintln!();
    show(format, &report)?;
    if let Some(error) = measured.writes.iter().find_map(Write::failed) {
        eprintln!("  first failure, creating keys: {error}");
    }
    let written = report.write(Path::new("reports"), "demo-hung-disk");
    eprintln!("written to {}", written.context("cannot write the report")?.display());
    measured.check()?;
    if !report.holds() {
        eprintln!(
            "no crypto call failed and no key was lost, but a timing target was missed. All nodes \
             share this machine's cores and disk, so run the demo again when the machine is idle."
        );
    }
    Ok(())
}

impl Measured {
    fn pause(&self) -> Option<Duration> {
        let acknowledged = self.writes.iter().filter(|write| write.created.is_ok());
        load::write_pause(acknowledged.map(|write| write.ended), self.hang)
    }

    fn check(&self) -> anyhow::Result<()> {
        ensure!(self.lost.is_empty(), "acknowledged keys were lost: {}", self.lost.join("; "));
        ensure!(self.pause().is_some(), "writes did not resume while the leader's disk hung");
        ensure!(self.new_leader_after.is_some(), "no other node became leader");
        if let Some(error) = self.calls.iter().find_map(|call| call.failed.as_ref()) {
            bail!("a crypto call failed: {error}");
        }
        Ok(())
    }

    #[expect(clippy::cast_precision_loss, reason = "counts are far below 2^52")]
    fn report(&self, pause_target: Target) -> Report {
        let mut report = Report::new();
        let ms = |time: Option<Duration>| time.map_or(f64::NAN, load::ms);
        let (began, ended) = self.hang;
        report.add(
            "syncs held on the leader",
            self.held_syncs as f64,
            "syncs",
            Target::AtLeast(1.0),
        );
        report.add("write pause", ms(self.pause()), "ms", pause_target);
        report.add("another node leads, after", ms(self.new_leader_after), "ms", Target::None);
        let during = self.writes.iter().filter(|write| write.sent >= began && write.ended < ended);
        let labels: Vec<_> =
            during.filter_map(|write| Some(write.created.as_ref().ok()?.durability)).collect();
        for label in [Durability::EveryZone, Durability::SingleCopyOutside, Durability::SingleZone]
        {
            let count = labels.iter().filter(|other| **other == label).count();
            let label = label.as_str_name().trim_start_matches("DURABILITY_");
            let name = format!("keys created during the hang, {label}");
            report.add(name, count as f64, "keys", Target::None);
        }
        let failed = self.writes.iter().filter_map(Write::failed).count();
        report.add("failed writes", failed as f64, "keys", Target::None);
        report.add("acknowledged keys lost", self.lost.len() as f64, "keys", Target::AtMost(0.0));
        report.add("crypto calls", self.calls.len() as f64, "calls", Target::None);
        let failed = self.calls.iter().filter(|call| call.failed.is_some()).count();
        report.add("failed crypto calls", failed as f64, "calls", Target::AtMost(0.0));
        let p999 = load::percentile_ms(self.calls.iter().map(|call| Some(call.took)), 999);
        report.add("crypto calls, p99.9", p999, "ms", Target::None);
        let name = "all nodes in sync, after the disk recovered";
        report.add(name, load::ms(self.recovery), "ms", Target::None);
        report
    }
}

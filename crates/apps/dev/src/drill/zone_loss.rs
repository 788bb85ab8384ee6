//! `twinkeep drill zone-loss`: fails a zone under load. The zone is restored even if the drill
//! fails or is interrupted.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use tokio::time::{sleep, sleep_until};
use twinkeep_cli_base::service::status::from_leader;
use twinkeep_cli_base::system::interrupt::{Interrupts, Stop};
use twinkeep_cli_base::ui::duration;
use twinkeep_cli_base::ui::outcome::{Cause, Outcome};
use twinkeep_cli_base::ui::output::{Format, replace, show};
use twinkeep_client::Client;
use twinkeep_core::timing::TimingProfile;

use super::keys::{self, DESCRIPTION, Disabled};
use super::timeline::Timeline;
use super::watch::Watch;
use super::{HealthCheck, chart, check, figures};
use crate::cluster::load::{self, Application, CreatedKey, Writer};
use crate::cluster::loss::{self, LossMode, LostZone};
use crate::cluster::up::{self, progress};
use crate::cluster::{process, verify};
use crate::layout::{DevNode, Layout};

/// Load before the loss.
const BEFORE: Duration = Duration::from_secs(3);
/// How long the load continues after the zone is a required zone again.
const AFTER: Duration = Duration::from_secs(1);
/// Time from one new key to the next, where that comes in time.
const KEY_INTERVAL: Duration = Duration::from_millis(20);
/// Longest wait for the cluster to be healthy again.
const HEALTHY_MAX: Duration = Duration::from_secs(60);
/// The pause between two health checks during that wait.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Keys that are disabled one by one.
const DISABLES: usize = 100;

/// Fail a zone of the development cluster under load and measure the impact on callers.
///
/// An application in each zone encrypts and decrypts through the client library, and keys are
/// created one after another, while all processes of a zone are killed or stopped. Afterwards every
/// acknowledged key is checked on every data node, and some are disabled. Prints each target with
/// its measurement, writes them to reports/drill.json and draws a timeline. The zone is always
/// restored, even after Ctrl-C. Exits with 1 if a target is missed.
///
/// Requires a healthy cluster that `twinkeep dev up` started on this machine.
#[derive(Debug, clap::Args)]
pub struct ZoneLoss {
    /// The cluster's directory. Default: `.dev`, unless another is in use.
    #[arg(long, env = "TWINKEEP_HOME", value_name = "FOLDER")]
    pub(super) home: Option<PathBuf>,
    /// The zone to fail.
    #[arg(long, value_enum, default_value_t = ZoneChoice::Leader)]
    zone: ZoneChoice,
    /// The failure mode.
    #[arg(long, value_enum, default_value_t = LossMode::Kill)]
    how: LossMode,
    /// Outage duration, 2 to 600 seconds.
    #[arg(long = "duration", value_name = "DURATION")]
    #[arg(default_value = "5s", value_parser = duration::seconds_with_unit(2..=600_u64))]
    seconds: u64,
    /// Total calls per second from both applications, 10 to 20000.
    #[arg(
        long,
        value_name = "CALLS",
        default_value_t = 1000,
        value_parser = clap::value_parser!(u32).range(10..=20_000)
    )]
    rate: u32,
    /// Output file for the SVG timeline.
    #[arg(long, value_name = "FILE", default_value = "reports/drill.svg")]
    out: PathBuf,
}

/// The zone to fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum ZoneChoice {
    /// Zone a.
    A,
    /// Zone b.
    B,
    /// The zone with the leader.
    Leader,
    /// The zone without the leader.
    Other,
}

impl ZoneChoice {
    /// Returns the zone to lose and the one that stays.
    fn zones(self, led: &str) -> (&'static str, &'static str) {
        let is_a = match self {
            Self::A => true,
            Self::B => false,
            Self::Leader => led == "a",
            Self::Other => led != "a",
        };
        if is_a { ("a", "b") } else { ("b", "a") }
    }
}

impl ZoneLoss {
    /// Fails a zone and restores it.
    pub(super) async fn run(
        self,
        layout: Layout,
        problem: HealthCheck,
        format: Format,
    ) -> anyhow::Result<Outcome> {
        let _lock = process::lock(&layout.path(""))?;
        let leader = check::check_ready(&layout, problem).await?;
        make_folder(&self.out)?;
        let mut signals = Interrupts::listen();
        let mut loaded = LoadedCluster::open(&layout, &self, leader).await?;
        let lost = signals.unless(loaded.lose()).await;
        // Whatever happened, the zone comes back before anything else is done.
        let returned = loaded.restart_nodes(problem, &mut signals).await;
        let measured = match lost.and(returned) {
            Ok(()) => signals.unless(loaded.measure()).await,
            Err(stop) => Err(stop),
        };
        let closed = loaded.close().await;
        match measured {
            Ok(measured) => {
                closed?;
                self.publish(&measured, format)
            }
            Err(Stop::Signal(number)) => {
                closed?;
                progress("interrupted before the measurement finished; nothing was written");
                Ok(Outcome::Refused(Cause::Signal(number)))
            }
            // Report the first error.
            Err(Stop::Failed(error)) => Err(error),
        }
    }

    /// Prints, writes and draws what was measured.
    fn publish(&self, measured: &Measured, format: Format) -> anyhow::Result<Outcome> {
        let Measured { timeline, lost, disabled } = measured;
        let objectives = figures::objectives(timeline, lost.len(), disabled);
        let report = figures::report(timeline, &objectives, disabled);
        eprintln!("\n{} at {}:", report.machine(), report.commit());
        show(format, &report)?;
        let failed_call = timeline.first_failed().and_then(|call| call.failed.as_deref());
        let failed_write = timeline.writes.iter().find_map(load::Write::failed);
        let lost_key = lost.first().map(String::as_str);
        let firsts =
            [("failed call", failed_call), ("failed write", failed_write), ("lost key", lost_key)];
        for (what, why) in firsts {
            if let Some(why) = why {
                eprintln!("  first {what}: {why}");
            }
        }
        let written = report.write(Path::new("reports"), "drill");
        let written = written.context("cannot write the report")?;
        replace(&self.out, chart::draw(timeline, &objectives, &report).as_bytes(), 0o644)?;
        eprintln!("written to {} and {}", written.display(), self.out.display());
        ensure!(report.holds(), "a target was missed; see above");
        Ok(Outcome::Done)
    }
}

fn make_folder(out: &Path) -> anyhow::Result<()> {
    let folder = out.parent().filter(|folder| !folder.as_os_str().is_empty());
    let Some(folder) = folder else { return Ok(()) };
    std::fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))
}

/// The measurements of a drill.
struct Measured {
    timeline: Timeline,
    /// Keys that were acknowledged and do not work, each with the reason.
    lost: Vec<String>,
    disabled: Disabled,
}

/// A cluster under load, a zone of which may be lost at the moment.
struct LoadedCluster<'l> {
    layout: &'l Layout,
    plan: Plan,
    instance_id: String,
    client: Client,
    applications: Vec<Application>,
    writer: Option<Writer>,
    watch: Watch,
    began: Instant,
    lost: Option<LostZone<'l>>,
    moments: Option<(Instant, Instant)>,
    back: Option<Instant>,
}

/// The planned failure.
struct Plan {
    zone: &'static str,
    how: LossMode,
    lasts: Duration,
    rate: u32,
    leader: String,
    led_there: bool,
    timing_profile: TimingProfile,
}

impl<'l> LoadedCluster<'l> {
    /// Starts the load.
    async fn open(layout: &'l Layout, drill: &ZoneLoss, leader: &DevNode) -> anyhow::Result<Self> {
        let (zone, stays) = drill.zone.zones(&leader.zone);
        let admin = up::client(layout, up::ADMIN)?;
        let status = from_leader(&admin, false).await.context("cannot read the timing profile")?;
        let plan = Plan {
            zone,
            how: drill.how,
            lasts: Duration::from_secs(drill.seconds),
            rate: drill.rate,
            leader: leader.name.clone(),
            led_there: zone == leader.zone,
            timing_profile: status.timing_profile.parse().unwrap_or_default(),
        };
        let instance_id = std::fs::read_to_string(layout.path("first-instance"))
            .context("the cluster has no first instance")?;
        // A client with default settings. The writer is located in the surviving zone.
        let client = up::client_in(layout, up::CALLER, stays)?;
        let request = load::new_key(&instance_id, DESCRIPTION);
        let key = client.create_key(request.clone()).await.context("cannot create a key")?.key;
        let key_id = key.context("the response has no key")?.key_id;
        let mut applications = Vec::new();
        for (zone, rate) in [(stays, plan.rate / 2), (zone, plan.rate.div_ceil(2))] {
            let own = up::client_in(layout, up::CALLER, zone)?;
            own.require_state_index(client.state_index());
            applications.push(Application::start(&own, &key_id, rate).await?);
        }
        let writer = Some(Writer::start(&client, request, KEY_INTERVAL));
        let watch = Watch::start(layout)?;
        progress(&format!(
            "node {} in zone {} leads; {} calls a second and a new key every {} ms, for {} s",
            leader.name,
            leader.zone,
            plan.rate,
            KEY_INTERVAL.as_millis(),
            BEFORE.as_secs()
        ));
        Ok(Self {
            layout,
            plan,
            instance_id,
            client,
            applications,
            writer,
            watch,
            began: Instant::now(),
            lost: None,
            moments: None,
            back: None,
        })
    }

    /// Fails the zone for the planned time.
    async fn lose(&mut self) -> anyhow::Result<()> {
        sleep(BEFORE).await;
        let Plan { zone, how, lasts, ref leader, .. } = self.plan;
        let leads = &loss::leader(self.layout).await?.name;
        ensure!(
            leads == leader,
            "leadership moved unexpectedly from {leader} to {leads}; no zone was failed, try again"
        );
        let lost = self.lost.insert(LostZone::inject(self.layout, zone, how)?);
        let (begun, _) = *self.moments.insert(lost.moments());
        let until = begun + lasts;
        progress(&match how {
            LossMode::Kill => {
                format!("zone {zone} is lost for {} s: its processes are killed", lasts.as_secs())
            }
            LossMode::Silent => format!(
                "zone {zone} is silent for {} s: its processes are stopped (SIGSTOP), so they do \
                 not respond and connections stay open; `make bench-failover` drops packets \
                 instead",
                lasts.as_secs()
            ),
        });
        let writer = self.writer.as_mut().context("the writer is not running")?;
        match writer
            .until_acknowledged(begun, until.saturating_duration_since(Instant::now()))
            .await
        {
            true => {
                progress(&format!("key creation resumed after {} ms", begun.elapsed().as_millis()))
            }
            false => progress("no key was created during the outage"),
        }
        sleep_until(until.into()).await;
        Ok(())
    }

    /// Restores the zone if it has failed, and waits until the cluster is healthy.
    async fn restart_nodes(
        &mut self,
        problem: HealthCheck,
        signals: &mut Interrupts,
    ) -> Result<(), Stop> {
        let Some(lost) = self.lost.take() else { return Ok(()) };
        let zone = self.plan.zone;
        let back = lost.restore()?;
        self.back = Some(back);
        progress(match self.plan.how {
            LossMode::Kill => "restarting the zone's processes",
            LossMode::Silent => "resuming the zone's processes",
        });
        signals.unless(self.until_healthy(problem)).await?;
        progress(&format!(
            "zone {zone} is back in sync (mode Sync) and all nodes are healthy, {:.2} s later",
            back.elapsed().as_secs_f64()
        ));
        Ok(())
    }

    async fn until_healthy(&self, problem: HealthCheck) -> anyhow::Result<()> {
        let began = Instant::now();
        for node in self.layout.zone(self.plan.zone)? {
            up::wait_until_serving(self.layout, node).await?;
        }
        let admin = up::client(self.layout, up::ADMIN)?;
        // Without a restart, each further drill would keep the zone out of sync mode for longer.
        if self.plan.how == LossMode::Silent {
            loss::end_backoff(&admin).await?;
        }
        loop {
            match problem(&admin).await {
                Ok(None) => return Ok(()),
                Ok(Some(problem)) if began.elapsed() > HEALTHY_MAX => {
                    bail!(
                        "all processes are running again, but the cluster is not healthy: \
                         {problem}"
                    )
                }
                Err(error) if began.elapsed() > HEALTHY_MAX => {
                    return Err(error).context(
                        "all processes are running again, but no node reports the cluster status",
                    );
                }
                Ok(Some(_)) | Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Stops the load, verifies the created keys, and disables some of them.
    async fn measure(&mut self) -> anyhow::Result<Measured> {
        sleep(AFTER).await;
        let writes = self.writer.take().context("the writer is not running")?.stop().await?;
        let mut calls = Vec::new();
        for application in self.applications.drain(..) {
            calls.extend(application.stop().await?);
        }
        calls.sort_unstable_by_key(|call| call.due);
        let Plan { zone, how, rate, ref leader, led_there, .. } = self.plan;
        let timeline = Timeline {
            zone: zone.to_owned(),
            how,
            leader: leader.clone(),
            led_there,
            timing_profile: self.plan.timing_profile,
            rate,
            began: self.began,
            lost: self.moments.context("nothing was lost")?,
            back: self.back.context("nothing came back")?,
            ended: Instant::now(),
            calls,
            writes,
            observations: self.watch.observations(),
        };
        let created: Vec<&CreatedKey> =
            timeline.writes.iter().filter_map(|write| write.created.as_ref().ok()).collect();
        progress(&format!(
            "{} keys were acknowledged; testing each on every data node",
            created.len()
        ));
        let lost = verify::lost_keys(self.layout, &created).await?;
        let few = &created[..created.len().min(DISABLES)];
        progress(&format!("disabling {} of them, one at a time", few.len()));
        let disabled = keys::disable(self.layout, &self.client, few).await?;
        Ok(Measured { timeline, lost, disabled })
    }

    /// Stops the remaining load and disables the drill's keys.
    async fn close(mut self) -> anyhow::Result<()> {
        // The others end by themselves; this one may be making a key.
        if let Some(writer) = self.writer.take() {
            writer.stop().await?;
        }
        let left = load::clean_up(&self.client, &self.instance_id, DESCRIPTION).await;
        let left =
            left.context("cannot disable the drill's keys; the next drill will disable them")?;
        progress(&format!(
            "the last {left} keys of the drill are disabled; keys cannot be deleted yet, so all \
             of them stay"
        ));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zone_is_chosen_by_name_or_by_the_leader() {
        assert_eq!(ZoneChoice::A.zones("b"), ("a", "b"));
        assert_eq!(ZoneChoice::B.zones("b"), ("b", "a"));
        assert_eq!(ZoneChoice::Leader.zones("b"), ("b", "a"));
        assert_eq!(ZoneChoice::Other.zones("b"), ("a", "b"));
        assert_eq!(ZoneChoice::Other.zones("a"), ("b", "a"));
    }
}

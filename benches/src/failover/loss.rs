//! One run in which a zone is lost: under load, from a whole cluster to a whole one.

use std::time::Duration;

use anyhow::{bail, ensure};
use tokio::time::{Instant, sleep, sleep_until};
use twinkeep_tests::unix_ms;
use twinkeep_tests::writes::time_each;

use super::deployment::{Deployment, Injected, LossMode, other_than};
use super::load::writer::{Write, Writer};
use super::load::{self, EVENT, Load, ms};
use super::records::{Kind, LossRun};
use crate::system::disk::StallWatcher;
use crate::system::noise::{Noise, Reading};

/// Load before the fault: connections are open, and the client library knows how long calls take.
const WARM_UP: Duration = Duration::from_millis(500);
/// Longest wait for a control write.
const RECOVERY_MAX: Duration = Duration::from_secs(20);
/// A write that was under way when a zone was lost, and is answered within this time of the fault's
/// being in force, had reached the disks before.
const DECIDED_MAX: Duration = Duration::from_millis(100);
/// How long the leader's zone goes on with the witness alone.
const TRAP: Duration = Duration::from_millis(400);
/// Writes that it makes meanwhile, at least.
const TRAP_WRITES_MIN: usize = 10;

/// Loses a zone and gets it back.
pub(crate) async fn run(
    deployment: &Deployment<'_>,
    kind: Kind,
    number: u32,
) -> anyhow::Result<LossRun> {
    let leader = deployment.until_healthy().await?;
    let other = other_than(&leader.zone).to_owned();
    let (way, lost) = match kind {
        Kind::LeaderKilled | Kind::WitnessNewest => (LossMode::Killed, leader.zone.clone()),
        Kind::LeaderSilent => (LossMode::Silent, leader.zone.clone()),
        Kind::OtherKilled => (LossMode::Killed, other),
        Kind::OtherSilent => (LossMode::Silent, other),
        Kind::Rolling
        | Kind::Disable
        | Kind::EtcdDefault
        | Kind::EtcdTuned
        | Kind::Partial(_)
        | Kind::EtcdPartial(_) => {
            bail!("{kind} loses no zone")
        }
    };
    // An application in either zone may write; both are measured. One in the zone that is cut off
    // would hardly get a write through, and the witness has to be left with some.
    let is_lost_too = number % 2 == 1 || kind == Kind::WitnessNewest;
    let writer_zone = if is_lost_too { lost.clone() } else { other_than(&lost).to_owned() };
    let writers = deployment.writers_in(&writer_zone).await?;
    let (applications, mut writer) = Load::start(deployment, &writer_zone).await?.split();
    sleep(WARM_UP).await;
    let alone = match kind {
        Kind::WitnessNewest => Some(make_witness_newest(deployment, &mut writer).await?),
        _ => None,
    };
    let disk = StallWatcher::of(&deployment.folder())?;
    let fault_unix_ms = unix_ms();
    let injected = deployment.lose(&lost, way)?;
    let timing = tokio::spawn(time_each(writers, injected.began.into_std(), RECOVERY_MAX));
    let processes = deployment.processes_outside((way == LossMode::Killed).then_some(&*lost));
    let before = Reading::take(&processes)?;
    writer.until_acknowledged(injected.ended, RECOVERY_MAX).await;
    sleep_until(injected.began + EVENT).await;
    let noise = Noise::between(&before, &Reading::take(&processes)?);
    let disk_still_ms = disk.map(|disk| ms(disk.longest_stall()));
    let done = writer.stop().await?;
    // The zone stays lost until the revocation has waited out its lease.
    let resumed = timing.await?;
    let dropped_packets = deployment.restore(&lost, way)?;
    ensure!(way == LossMode::Killed || dropped_packets > 0, "the filters have dropped nothing");
    deployment.until_recovered().await?;
    let calls = load::calls(&load::stop(applications).await?, injected.began, EVENT);
    let mut writes = load::writes(&done, injected.began);
    writes.lost = deployment.lost(&done).await?;
    let made_alone = |since: Instant| {
        let between = |at: Instant| at >= since && at < injected.began;
        done.iter().filter(|w| w.key_id.is_ok() && between(w.sent) && between(w.ended)).count()
    };
    let with_the_witness_alone = alone.map_or(0, made_alone);
    ensure!(
        alone.is_none() || with_the_witness_alone >= TRAP_WRITES_MIN,
        "only {with_the_witness_alone} writes were made with the witness alone"
    );
    Ok(LossRun {
        leader: leader.name,
        lost_zone: lost,
        writer_zone,
        fault_unix_ms,
        injection_ms: ms(injected.ended - injected.began),
        writes_again_ms: first(&done, injected, DECIDED_MAX),
        sent_after_ms: first(&done, injected, Duration::MAX),
        resumed,
        dropped_packets,
        with_the_witness_alone,
        calls,
        writes,
        steal: noise.steal,
        foreign: noise.foreign,
        disk_still_ms,
    })
}

/// Returns the time to the first acknowledgement of a write that was sent after the fault, or was
/// under way then and answered later than `decided` after it was in force: setting a packet filter
/// may itself take that long.
fn first(done: &[Write], injected: Injected, decided: Duration) -> Option<f64> {
    let counts = |write: &&Write| {
        let after = write.ended.saturating_duration_since(injected.ended);
        write.key_id.is_ok() && (write.sent >= injected.ended || after > decided)
    };
    let first = done.iter().filter(counts).map(|write| write.ended).min()?;
    Some(ms(first - injected.began))
}

/// Cuts the zones from each other and waits until the leader's zone has written with the witness
/// alone, which then holds more than the other zone. Returns since when.
async fn make_witness_newest(
    deployment: &Deployment<'_>,
    writer: &mut Writer,
) -> anyhow::Result<Instant> {
    deployment.cut_zones()?;
    ensure!(
        writer.until_single_zone(RECOVERY_MAX).await,
        "nothing was written with the other zone cut off"
    );
    let since = Instant::now();
    sleep(TRAP).await;
    Ok(since)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_that_slips_past_a_slow_fault_is_no_recovery() {
        let began = Instant::now();
        let at = |ms| began + Duration::from_millis(ms);
        let write = |sent, ended| Write {
            sent: at(sent),
            ended: at(ended),
            key_id: Ok(String::new()),
            state_index: 1,
        };
        let injected = Injected { began, ended: at(95) };
        let done = [write(85, 101), write(101, 1_107)];
        assert_eq!(first(&done, injected, DECIDED_MAX), Some(ms(at(1_107) - began)));
    }
}

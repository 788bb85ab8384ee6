//! One run in which Twinkeep has a partial failure under load.

use std::time::Duration;

use anyhow::Context;
use tokio::task::JoinSet;
use tokio::time::sleep;
use twinkeep_client::v1;
use twinkeep_tests::unix_ms;

use super::deployment::{Deployment, other_than};
use super::faults::{Attempt, HOLD, LARGE_WRITE_BYTES, PartialFault};
use super::load::{self, Load, ms};
use super::records::PartialRun;

/// The duration of the load before the fault.
const WARM_UP: Duration = Duration::from_millis(500);

/// Holds a fault, lifts it, and waits until the cluster is healthy.
pub(crate) async fn run(
    deployment: &Deployment<'_>,
    fault: PartialFault,
    number: u32,
) -> anyhow::Result<PartialRun> {
    let leader = deployment.until_healthy().await?;
    let writer_zone = if number % 2 == 1 { &leader.zone } else { other_than(&leader.zone) };
    let client = deployment.client_in(&leader.zone)?.with_deadline(2 * HOLD);
    let secret = v1::CreateSecretRequest {
        name: format!("large-{}", unix_ms()),
        instance_id: deployment.new_key()?.instance_id,
        value: vec![0x5a; LARGE_WRITE_BYTES].into(),
        ..Default::default()
    };
    let (applications, writer) = Load::start(deployment, writer_zone).await?.split();
    sleep(WARM_UP).await;
    let mut large_write = JoinSet::new();
    let start_large_write = || {
        large_write.spawn(async move { client.create_secret(secret).await.map(drop) });
    };
    let held = fault.hold(deployment.targets(&leader), start_large_write).await?;
    let done = writer.stop().await?;
    let leader_after = deployment.until_recovered().await?.name;
    let calls = load::calls(&load::stop(applications).await?, held.began, HOLD);
    // Under the other faults, this write may be in flight when the leader resigns.
    if fault == PartialFault::BlackHole {
        for result in large_write.join_all().await {
            result
                .context("the large secret was not stored, so the black hole may have no effect")?;
        }
    }
    let mut writes = load::writes(&done, held.began);
    writes.lost = deployment.lost(&done).await?;
    let attempts = done.iter().map(|write| Attempt {
        sent: write.sent,
        acknowledged: write.key_id.is_ok().then_some(write.ended),
    });
    let attempts: Vec<_> = attempts.collect();
    Ok(PartialRun {
        leader: leader.name,
        leader_after,
        pause_ms: held.pause(&attempts).map(ms),
        late_write_ms: held.late_write(&attempts).map(ms),
        affected: held.affected,
        calls: Some(calls),
        writes: Some(writes),
    })
}

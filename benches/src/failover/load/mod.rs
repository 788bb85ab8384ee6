//! What is done to a cluster while it loses something: crypto calls and control writes, through the
//! client library.

pub(crate) mod kinds;
pub(crate) mod latencies;
pub(crate) mod writer;

use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use tokio::time::Instant;
use twinkeep_client::{Client, v1};
use twinkeep_dev::{Application, Call};

use latencies::Latencies;
use writer::{Write, Writer};

use super::deployment::Deployment;
use super::records::{Calls, Failure, Writes};

/// Calls that were sent within this time after a loss make up the event.
pub(crate) const EVENT: Duration = Duration::from_secs(2);
/// The zones that have an application.
const ZONES: [&str; 2] = ["a", "b"];
/// Calls per second of one application.
const RATE: u32 = 500;
/// Writes that took longer are told one by one.
const SLOW_WRITE: Duration = Duration::from_millis(50);

/// Everything that calls.
pub(crate) struct Load {
    applications: [Application; 2],
    pub(crate) writer: Writer,
}

impl Load {
    /// Begins to call: an application in each zone, and a writer in one.
    pub(crate) async fn start(
        deployment: &Deployment<'_>,
        writer_zone: &str,
    ) -> anyhow::Result<Self> {
        let application = |zone| async move {
            Application::start(&deployment.client_in(zone)?, &deployment.first_key()?, RATE)
                .await
                .with_context(|| format!("cannot start the load in zone {zone}"))
        };
        let (a, b) = tokio::try_join!(application(ZONES[0]), application(ZONES[1]))?;
        let writer = Writer::start(&deployment.client_in(writer_zone)?, deployment.new_key()?);
        Ok(Self { applications: [a, b], writer })
    }

    /// Splits it, since the writer ends first.
    pub(crate) fn split(self) -> ([Application; 2], Writer) {
        (self.applications, self.writer)
    }
}

/// Encrypts once, to find out whether a key is usable.
pub(crate) async fn encrypt(client: &Client, key_id: &str) -> anyhow::Result<Bytes> {
    let request = v1::EncryptRequest {
        key_id: key_id.to_owned(),
        plaintext: Bytes::from_static(&[0x5a; 1024]),
        ..Default::default()
    };
    Ok(client.encrypt(request).await?.ciphertext)
}

/// Stops the applications and returns all their calls, each with its zone.
pub(crate) async fn stop(
    applications: [Application; 2],
) -> anyhow::Result<Vec<(&'static str, Call)>> {
    let [a, b] = applications;
    let (a, b) = tokio::try_join!(a.stop(), b.stop())?;
    let zones = ZONES.into_iter().zip([a, b]);
    Ok(zones.flat_map(|(zone, calls)| calls.into_iter().map(move |call| (zone, call))).collect())
}

/// Sums up calls around an event that lasts for a while.
pub(crate) fn calls(sent: &[(&str, Call)], event: Instant, lasts: Duration) -> Calls {
    let mut during = Latencies::default();
    let period = event.into_std()..(event + lasts).into_std();
    for (_, call) in sent.iter().filter(|(_, call)| period.contains(&call.due)) {
        during.add(call.took);
    }
    let failures = sent.iter().filter_map(|(zone, call)| {
        Some(Failure {
            at_ms: since(event, call.due.into()),
            took_ms: ms(call.took),
            what: format!("a call in zone {zone}"),
            error: call.failed.clone()?,
        })
    });
    Calls { sent: sent.len(), failures: failures.collect(), during }
}

/// Sums up writes around an event.
pub(crate) fn writes(done: &[Write], event: Instant) -> Writes {
    let took = |write: &Write| write.ended - write.sent;
    let slow = done.iter().filter(|write| took(write) > SLOW_WRITE);
    let failures = done.iter().filter_map(|write| {
        Some(Failure {
            at_ms: since(event, write.sent),
            took_ms: ms(took(write)),
            what: "create key".to_owned(),
            error: write.key_id.as_ref().err()?.clone(),
        })
    });
    Writes {
        acknowledged: done.iter().filter(|write| write.key_id.is_ok()).count(),
        failures: failures.collect(),
        slow_ms: slow.map(|write| (since(event, write.sent), ms(took(write)))).collect(),
        lost: Vec::new(),
    }
}

/// Milliseconds, to a microsecond.
pub(crate) fn ms(time: Duration) -> f64 {
    (time.as_secs_f64() * 1e6).round() / 1e3
}

/// Milliseconds from an event to a moment, negative before it.
pub(crate) fn since(event: Instant, moment: Instant) -> f64 {
    ms(moment.saturating_duration_since(event)) - ms(event.saturating_duration_since(moment))
}

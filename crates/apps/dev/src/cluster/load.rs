//! Generates load on a development cluster through the client library: applications that use a key
//! at a fixed rate, and a writer that creates keys one at a time.
//!
//! The load is open-loop. Calls are scheduled at fixed times regardless of earlier calls, and
//! latency counts from the scheduled time, so a stall appears as slow calls and not as fewer calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{self, MissedTickBehavior, interval, sleep, timeout};
use twinkeep_client::{Client, v1};

/// The applications' payload.
const PLAINTEXT: [u8; 1024] = [0x5a; 1024];
/// The payload for a new key's first use.
const FIRST_USE: &[u8] = b"the first use of a key";
/// Time of one control write, from beginning to end.
const WRITE_MAX: Duration = Duration::from_secs(5);
/// Keys of one page of a list.
const PAGE: u32 = 1000;
/// Keys that are disabled together.
const CONCURRENCY: usize = 16;
/// Pause after a control write that failed.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// A write that was in flight at the zone loss and is acknowledged within this time was already on
/// disk before the loss.
const IN_FLIGHT_ACK_MAX: Duration = Duration::from_millis(100);
/// Writes have not resumed if their longest pause is this long and lasts until the fault ends.
const UNFINISHED_PAUSE_MIN: Duration = Duration::from_secs(1);

/// One use of a key.
#[derive(Debug, Clone)]
pub struct Call {
    /// When it was to be sent.
    pub due: Instant,
    /// Time from then to its end.
    pub took: Duration,
    /// The operation and its error, if the call failed.
    pub failed: Option<String>,
}

/// An application at work.
#[derive(Debug)]
pub struct Application {
    task: JoinHandle<Vec<Call>>,
    stop: StopOnDrop,
}

/// One control write: a key that was asked for.
#[derive(Debug, Clone)]
pub(crate) struct Write {
    pub(crate) sent: Instant,
    pub(crate) ended: Instant,
    /// The key, or why there is none.
    pub(crate) created: Result<CreatedKey, String>,
}

/// A key that was acknowledged.
#[derive(Debug, Clone)]
pub(crate) struct CreatedKey {
    pub(crate) key_id: String,
    /// The durability when it was acknowledged.
    pub(crate) durability: v1::Durability,
    /// The state that holds it.
    pub(crate) state_index: u64,
    /// The result of the first Encrypt call.
    pub(crate) ciphertext: Result<Bytes, String>,
}

/// A running writer.
#[derive(Debug)]
pub(crate) struct Writer {
    task: JoinHandle<Vec<Write>>,
    stop: StopOnDrop,
    /// When the last write was sent that was acknowledged.
    last: watch::Receiver<Option<Instant>>,
}

#[derive(Debug)]
struct StopOnDrop(Arc<AtomicBool>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Call {
    /// When it ended.
    pub(crate) fn ended(&self) -> Instant {
        self.due + self.took
    }
}

impl Write {
    /// Why there is no key, or none that can be used.
    pub(crate) fn failed(&self) -> Option<&str> {
        match &self.created {
            Err(why) => Some(why),
            Ok(created) => created.ciphertext.as_ref().err().map(String::as_str),
        }
    }
}

impl Application {
    /// Starts calling at a fixed rate per second, alternating Encrypt and Decrypt of 1 KiB.
    pub async fn start(client: &Client, key_id: &str, rate: u32) -> anyhow::Result<Self> {
        let ciphertext = encrypt(client, key_id, Bytes::from_static(&PLAINTEXT)).await;
        let ciphertext = ciphertext.context("the application cannot use its key")?;
        let work = Work { client: client.clone(), key_id: key_id.to_owned(), ciphertext };
        let stop = Arc::new(AtomicBool::new(false));
        let task = tokio::spawn(work.run(Duration::from_secs(1) / rate, Arc::clone(&stop)));
        Ok(Self { task, stop: StopOnDrop(stop) })
    }

    /// Stops the load, waits for all responses, and returns the calls in scheduled order.
    pub async fn stop(self) -> anyhow::Result<Vec<Call>> {
        drop(self.stop);
        let mut calls = self.task.await.context("an application exited unexpectedly")?;
        calls.sort_unstable_by_key(|call| call.due);
        Ok(calls)
    }
}

struct Work {
    client: Client,
    key_id: String,
    ciphertext: Bytes,
}

impl Work {
    async fn run(self, pace: Duration, stop: Arc<AtomicBool>) -> Vec<Call> {
        let work = Arc::new(self);
        let (done, mut responses) = mpsc::unbounded_channel();
        let mut pace = interval(pace);
        pace.set_missed_tick_behavior(MissedTickBehavior::Burst);
        let mut encrypts = false;
        while !stop.load(Ordering::Relaxed) {
            let due = pace.tick().await;
            encrypts = !encrypts;
            let (work, done) = (Arc::clone(&work), done.clone());
            tokio::spawn(async move {
                // The receiver is gone if the task was aborted.
                let _ = done.send(work.call(encrypts, due).await);
            });
        }
        drop(done);
        let mut calls = Vec::new();
        while let Some(call) = responses.recv().await {
            calls.push(call);
        }
        calls
    }

    async fn call(&self, encrypts: bool, due: time::Instant) -> Call {
        let (operation, result) = match encrypts {
            true => ("encrypt", self.encrypt().await),
            false => ("decrypt", self.decrypt().await),
        };
        let failed = result.err().map(|error| format!("{operation}: {error:#}"));
        Call { due: due.into_std(), took: due.elapsed(), failed }
    }

    async fn encrypt(&self) -> anyhow::Result<()> {
        let plaintext = Bytes::from_static(&PLAINTEXT);
        Ok(encrypt(&self.client, &self.key_id, plaintext).await.map(drop)?)
    }

    async fn decrypt(&self) -> anyhow::Result<()> {
        let plaintext = decrypt(&self.client, self.ciphertext.clone()).await?;
        ensure!(
            plaintext[..] == PLAINTEXT[..],
            "the decrypted plaintext differs from the original"
        );
        Ok(())
    }
}

impl Writer {
    /// Starts creating keys sequentially, and uses each once. A request is sent one interval after
    /// the previous one, or as soon as the previous one finishes if that is later.
    pub(crate) fn start(client: &Client, request: v1::CreateKeyRequest, pace: Duration) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let (tell, last) = watch::channel(None);
        let client = client.with_deadline(WRITE_MAX);
        let task = tokio::spawn(write(client, request, pace, Arc::clone(&stop), tell));
        Self { task, stop: StopOnDrop(stop), last }
    }

    /// Waits until a write that was sent after a moment is acknowledged; tells whether one was in
    /// time.
    pub(crate) async fn until_acknowledged(&mut self, after: Instant, within: Duration) -> bool {
        let is_after = |last: &Option<Instant>| last.is_some_and(|sent| sent >= after);
        matches!(timeout(within, self.last.wait_for(is_after)).await, Ok(Ok(_)))
    }

    /// Stops the writer after its current write.
    pub(crate) async fn stop(self) -> anyhow::Result<Vec<Write>> {
        drop(self.stop);
        self.task.await.context("the writer exited unexpectedly")
    }
}

async fn write(
    client: Client,
    request: v1::CreateKeyRequest,
    pace: Duration,
    stop: Arc<AtomicBool>,
    tell: watch::Sender<Option<Instant>>,
) -> Vec<Write> {
    let mut writes = Vec::new();
    let mut pace = interval(pace);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !stop.load(Ordering::Relaxed) {
        pace.tick().await;
        let sent = Instant::now();
        let response = client.create_key(request.clone()).await;
        let ended = Instant::now();
        let created = match response {
            Ok(response) => {
                tell.send_replace(Some(sent));
                used(&client, response).await
            }
            Err(error) => Err(format!("{error:#}")),
        };
        if created.is_err() {
            sleep(RETRY_PAUSE).await;
        }
        writes.push(Write { sent, ended, created });
    }
    writes
}

async fn used(client: &Client, response: v1::CreateKeyResponse) -> Result<CreatedKey, String> {
    let (durability, state_index) = (response.durability(), response.state_index);
    let key_id = response.key.ok_or("the response has no key")?.key_id;
    let ciphertext = encrypt(client, &key_id, Bytes::from_static(FIRST_USE)).await;
    let ciphertext = ciphertext.map_err(|error| format!("the new key cannot be used: {error:#}"));
    Ok(CreatedKey { key_id, durability, state_index, ciphertext })
}

/// Checks that a key decrypts the ciphertext from its creation or, if that first use failed, that
/// it works now.
pub(crate) async fn verify_key(client: &Client, created: &CreatedKey) -> anyhow::Result<()> {
    let ciphertext = match &created.ciphertext {
        Ok(ciphertext) => ciphertext.clone(),
        Err(_) => encrypt(client, &created.key_id, Bytes::from_static(FIRST_USE)).await?,
    };
    let plaintext = decrypt(client, ciphertext).await?;
    ensure!(plaintext == FIRST_USE, "the decrypted plaintext differs from the original");
    Ok(())
}

/// Encrypts with a key.
pub(crate) async fn encrypt(
    client: &Client,
    key_id: &str,
    plaintext: Bytes,
) -> Result<Bytes, twinkeep_client::Error> {
    let key_id = key_id.to_owned();
    let request = v1::EncryptRequest { key_id, plaintext, ..v1::EncryptRequest::default() };
    Ok(client.encrypt(request).await?.ciphertext)
}

/// Decrypts with the key that the ciphertext names.
pub(crate) async fn decrypt(
    client: &Client,
    ciphertext: Bytes,
) -> Result<Bytes, twinkeep_client::Error> {
    let request = v1::DecryptRequest { ciphertext, ..v1::DecryptRequest::default() };
    Ok(client.decrypt(request).await?.plaintext)
}

/// Returns a request for a new AES-256 key.
pub(crate) fn new_key(instance_id: &str, description: &str) -> v1::CreateKeyRequest {
    v1::CreateKeyRequest {
        instance_id: instance_id.to_owned(),
        spec: v1::KeySpec::Aes256.into(),
        usage: v1::KeyUsage::EncryptDecrypt.into(),
        description: description.to_owned(),
        ..v1::CreateKeyRequest::default()
    }
}

/// Disables all remaining keys with this description, and returns their number.
///
/// Such keys also come from writes whose response was lost, and from commands that were killed.
pub(crate) async fn clean_up(
    client: &Client,
    instance_id: &str,
    description: &str,
) -> anyhow::Result<usize> {
    let mut request = v1::ListKeysRequest {
        instance_id: instance_id.to_owned(),
        state: v1::KeyState::Enabled.into(),
        page_size: PAGE,
        ..Default::default()
    };
    let mut left = Vec::new();
    loop {
        let page = client.list_keys(request.clone()).await?;
        let ours = page.keys.into_iter().filter(|key| key.description == description);
        left.extend(ours.map(|key| key.key_id));
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    let count = left.len();
    let disabling = stream::iter(left).map(|key_id| {
        let request = v1::DisableKeyRequest { key_id, ..Default::default() };
        client.disable_key(request)
    });
    disabling.buffer_unordered(CONCURRENCY).try_for_each(|_| async { Ok(()) }).await?;
    Ok(count)
}

/// Returns when the first control write was acknowledged after a loss, given the times at which the
/// loss started and took effect. A write counts if it was sent after the loss, or was in flight and
/// cannot have been committed before it.
pub(crate) fn first_write_after(
    writes: &[Write],
    (initialized, in_force): (Instant, Instant),
) -> Option<Instant> {
    let counts = |write: &&Write| {
        let after = write.ended.saturating_duration_since(initialized);
        write.created.is_ok() && (write.sent >= in_force || after > IN_FLIGHT_ACK_MAX)
    };
    writes.iter().filter(counts).map(|write| write.ended).min()
}

/// Returns the longest time without an acknowledged write between the start and the end of a fault,
/// or `None` if writes did not resume.
///
/// A partial failure can let some writes through before it stops them, so the time to the first
/// acknowledgement would understate the pause.
pub fn write_pause(
    acknowledged: impl IntoIterator<Item = Instant>,
    (began, ended): (Instant, Instant),
) -> Option<Duration> {
    let during = acknowledged.into_iter().filter(|at| (began..ended).contains(at));
    let mut times: Vec<_> = during.chain([began, ended]).collect();
    times.sort_unstable();
    let pauses = times.windows(2).map(|pair| (pair[1] - pair[0], pair[1]));
    let (longest, until) = pauses.max()?;
    (until < ended || longest < UNFINISHED_PAUSE_MIN).then_some(longest)
}

/// Returns the smallest time, in milliseconds, that so many of a thousand do not exceed; no number
/// if there is none, or if it is one of those that never came.
pub(crate) fn percentile_ms(
    times: impl IntoIterator<Item = Option<Duration>>,
    per_mille: usize,
) -> f64 {
    let mut times: Vec<_> = times.into_iter().map(|time| time.unwrap_or(Duration::MAX)).collect();
    times.sort_unstable();
    let rank = (per_mille * times.len()).div_ceil(1000).max(1);
    times.get(rank - 1).filter(|time| **time < Duration::MAX).map_or(f64::NAN, |time| ms(*time))
}

/// Milliseconds, to a microsecond.
pub(crate) fn ms(time: Duration) -> f64 {
    (time.as_secs_f64() * 1e6).round() / 1e3
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn created() -> Result<CreatedKey, String> {
        let durability = v1::Durability::EveryZone;
        Ok(CreatedKey {
            key_id: String::new(),
            durability,
            state_index: 1,
            ciphertext: Ok(Bytes::new()),
        })
    }

    #[test]
    fn percentiles_use_nearest_rank_and_missing_samples_are_not_finite() {
        let times = || (1..=100_u32).rev().map(|n| Some(n * MS));
        assert_eq!(percentile_ms(times(), 500), 50.0);
        assert_eq!(percentile_ms(times(), 990), 99.0);
        assert_eq!(percentile_ms(times(), 999), 100.0);
        assert_eq!(percentile_ms([Some(MS), None], 500), 1.0);
        assert!(percentile_ms([Some(MS), None], 990).is_nan());
        assert!(percentile_ms([], 500).is_nan());
    }

    #[test]
    fn early_write_hides_neither_a_pause_nor_a_failure_to_resume() {
        let began = Instant::now();
        let pause = |times: &[u32]| {
            write_pause(times.iter().map(|ms| began + *ms * MS), (began, began + 4000 * MS))
        };
        assert_eq!(pause(&[2600, 100, 3900]), Some(2500 * MS));
        assert_eq!(pause(&[800, 1600, 2400, 3100]), Some(900 * MS));
        assert_eq!(pause(&[100, 4100]), None);
        assert_eq!(pause(&[]), None);
    }

    #[test]
    fn write_committed_before_the_loss_does_not_count_as_recovery() {
        let initialized = Instant::now();
        let in_force = initialized + MS;
        let write = |sent, ended, created| Write { sent, ended, created };
        let before = write(initialized - 5 * MS, initialized + 2 * MS, created());
        let failed = write(in_force, initialized + 200 * MS, Err("no leader".to_owned()));
        let waited = write(initialized - MS, initialized + 540 * MS, created());
        let after = write(initialized + 541 * MS, initialized + 545 * MS, created());
        let again = |writes: &[Write]| first_write_after(writes, (initialized, in_force));
        assert_eq!(again(&[before.clone(), failed.clone()]), None);
        let all = [before.clone(), failed.clone(), waited, after.clone()];
        assert_eq!(again(&all), Some(initialized + 540 * MS));
        assert_eq!(again(&[before, failed, after]), Some(initialized + 545 * MS));
    }
}

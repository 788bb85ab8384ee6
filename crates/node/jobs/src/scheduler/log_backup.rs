//! Continuous backup: the leader ships committed log entries to the snapshot bucket.
//!
//! Each object names the hash of the one before it. The leader replicates the chain's head only
//! every few seconds, so its successor uploads some entries again, on a branch of the chain. So
//! does a leader that got no response to an upload. Readers follow the branch that reaches
//! furthest.

mod stop;

use std::collections::BTreeSet;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use metrics::counter;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};
use twinkeep_api::maintenance::{current_head, folder, has_snapshot, newest_snapshot, propose};
use twinkeep_audit::signed::PublicKey;
use twinkeep_core::backup::{BackupLinks, LogBackup, LogGap, LogHead, LogReport, Plan, Schedule};
use twinkeep_core::clock::UnixMs;
use twinkeep_core::record::ClusterRecord;
use twinkeep_delivery::log::{self, Cause, Folder, Header, Link, Object};
use twinkeep_delivery::receipts::Reference;
use twinkeep_delivery::snapshots::{Name, Writer};
use twinkeep_pipeline::deadline;
use twinkeep_pipeline::error::{CallError, ClusterError};
use twinkeep_pipeline::limits::DEADLINE_DEFAULT;
use twinkeep_pipeline::metrics::{BACKUP_GAPS_TOTAL, BACKUP_LOG_OBJECTS_TOTAL};
use twinkeep_pipeline::ports::LogPart;

use super::{INTERVAL, Scheduler};

/// Pause between two rounds. It doubles with each failure in a row, up to the second limit.
const PAUSE: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// Longest time without an upload. An idle cluster then proves that nothing is missing.
const IDLE_MAX: Duration = Duration::from_secs(120);
/// Longest time of one upload.
const UPLOAD_MAX: Duration = Duration::from_secs(30);
/// Time between two reports to the replicated state.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Time between two checks that the newest snapshot is still in the bucket.
const CHECK_INTERVAL: Duration = Duration::from_secs(300);
/// Longest time for which that check delays shipping.
const CHECK_MAX: Duration = Duration::from_secs(10);

/// Longest time for which a new leader looks for its predecessor's last objects.
const SURVEY_MAX: Duration = Duration::from_secs(3);

/// This node's last upload, and the bucket's URL. It outlives a change of the plan or the root key.
type LastUpload = Option<(String, Reference)>;

impl Scheduler {
    pub(crate) async fn ship_log(&self) {
        // Registered at zero, so that an alert sees the first one as an increase.
        counter!(BACKUP_GAPS_TOTAL).increment(0);
        for outcome in ["done", "failed"] {
            counter!(BACKUP_LOG_OBJECTS_TOTAL, "outcome" => outcome).increment(0);
        }
        let mut last_upload = None;
        loop {
            sleep(INTERVAL).await;
            if let Some(shipper) = Shipper::start(self, &mut last_upload).await {
                let reason = Box::pin(shipper.run()).await;
                tracing::debug!(%reason, "this node stopped shipping the log");
            }
        }
    }
}

/// Why a round ended early.
#[derive(Debug, thiserror::Error)]
enum RoundError {
    #[error("the bucket did not respond within {} s", UPLOAD_MAX.as_secs())]
    Timeout,
    #[error(transparent)]
    Call(#[from] CallError),
}

/// Ships the log for as long as this node leads under one plan. Times are monotonic.
struct Shipper<'a> {
    scheduler: &'a Scheduler,
    plan: Plan,
    /// Ahead of the replicated record.
    backup: LogBackup,
    /// Whether the chain had its snapshot in the last round.
    has_snapshot: bool,
    /// The `complete_ms` of this leader's last object.
    signed_ms: UnixMs,
    uploaded_at: Option<Duration>,
    /// When the last successful report was proposed; `None` if there is news that must not wait.
    reported_at: Option<Duration>,
    checked_at: Option<Duration>,
    /// The chain's newest snapshot, from when it is found missing until the next chain begins.
    missing: Option<Name>,
    writer: Option<Writer>,
    last_upload: &'a mut LastUpload,
    /// The receipt that this leader's objects named last.
    named_receipt: Option<Reference>,
}

impl<'a> Shipper<'a> {
    async fn start(scheduler: &'a Scheduler, last_upload: &'a mut LastUpload) -> Option<Self> {
        if scheduler.load::<LogBackup>().is_none() || !scheduler.is_leader() {
            return None;
        }
        // A new leader may not have applied its predecessor's last report yet.
        scheduler.ports.control.catch_up(deadline::after(DEADLINE_DEFAULT)).await.ok()?;
        Self::load(scheduler, last_upload)
    }

    /// Continues from the replicated record.
    fn load(scheduler: &'a Scheduler, last_upload: &'a mut LastUpload) -> Option<Self> {
        // The plan first: if it changes in between, the first round notices.
        let plan = scheduler.schedule()?.plan;
        Some(Self {
            scheduler,
            plan,
            backup: scheduler.load()?,
            has_snapshot: false,
            signed_ms: 0,
            uploaded_at: None,
            reported_at: None,
            checked_at: None,
            missing: None,
            writer: None,
            last_upload,
            named_receipt: None,
        })
    }

    /// Returns why the replicated record must be read again.
    async fn run(mut self) -> CallError {
        let mut backoff = PAUSE;
        loop {
            let pause = match self.round().await {
                Ok(is_complete) => {
                    backoff = PAUSE;
                    self.set_failure(None);
                    if is_complete { PAUSE } else { Duration::ZERO }
                }
                Err(RoundError::Call(error @ CallError::ConcurrentChange)) => return error,
                // No quorum, or sealed: a report would fail too.
                Err(RoundError::Call(CallError::Cluster(ClusterError::Control(error)))) => {
                    tracing::debug!(%error, "the log cannot be read for the backup now");
                    PAUSE
                }
                Err(error) => {
                    self.set_failure(Some(error));
                    let next = PAUSE_MAX.min(2 * backoff);
                    std::mem::replace(&mut backoff, next)
                }
            };
            if let Err(error) = self.report().await {
                return error;
            }
            self.scheduler.wait_while_responsible(&self.plan, pause).await;
        }
    }

    fn now(&self) -> Duration {
        self.scheduler.ports.clock.elapsed()
    }

    fn is_older(&self, time: Option<Duration>, age: Duration) -> bool {
        time.is_none_or(|time| self.now().saturating_sub(time) >= age)
    }

    /// Reads the next entries, and uploads them if that is due. Returns whether none are left.
    async fn round(&mut self) -> Result<bool, RoundError> {
        let scheduler = self.scheduler;
        let schedule = scheduler.still_responsible(&self.plan)?.schedule;
        let (schedule, cluster) =
            schedule.zip(scheduler.load::<ClusterRecord>()).ok_or(CallError::ConcurrentChange)?;
        let head = current_head(&cluster, &self.backup).cloned();
        self.check_snapshot(&cluster, &schedule).await;
        let continues = self.missing.is_none();
        let part = self.read(&cluster, head.as_ref().filter(|_| continues)).await?;
        let complete_ms = part.complete_ms;
        match head {
            Some(head) if continues && head.last == part.after => {
                let links = self.scheduler.backup_links(&self.plan)?;
                // A restore needs the object that spans its snapshot's index.
                let is_due = part.has_changes
                    || complete_ms.is_none()
                    || self.unnamed_receipt(&links).is_some()
                    || self.is_older(self.uploaded_at, IDLE_MAX)
                    || newest_snapshot(&cluster, &schedule).is_some_and(|s| s.index > head.last);
                if is_due && part.last > part.after {
                    self.upload(&cluster, part, head.start, Link::Follows(head.sha256)).await?;
                }
            }
            head => self.begin_chain(&cluster, head, part).await?,
        }
        let has_snapshot = has_snapshot(&cluster, &schedule, &self.backup);
        if std::mem::replace(&mut self.has_snapshot, has_snapshot) != has_snapshot {
            self.reported_at = None;
        }
        if let Some(complete_ms) = complete_ms.filter(|_| has_snapshot) {
            self.backup.complete_ms = complete_ms;
        }
        Ok(complete_ms.is_some())
    }

    /// Looks for the chain's newest snapshot in the bucket, if that is due. A failed listing proves
    /// nothing: the credential may only be allowed to write.
    async fn check_snapshot(&mut self, cluster: &ClusterRecord, schedule: &Schedule) {
        if !self.is_older(self.checked_at, CHECK_INTERVAL)
            || !has_snapshot(cluster, schedule, &self.backup)
        {
            return;
        }
        let Some(newest) = newest_snapshot(cluster, schedule) else { return };
        self.checked_at = Some(self.now());
        let scheduler = self.scheduler;
        let list = async {
            let writer = scheduler.open_bucket(&schedule.plan).await?;
            writer.list(cluster.id).await.map_err(CallError::from)
        };
        let listed = match timeout(CHECK_MAX, list).await {
            Ok(Ok(listed)) => listed,
            failed => {
                tracing::debug!(?failed, "cannot check that the newest snapshot still exists");
                return;
            }
        };
        // Retention may have deleted it meanwhile, but only after a newer one was committed.
        let current = scheduler.schedule().and_then(|it| newest_snapshot(cluster, &it));
        if current == Some(newest) && listed.iter().all(|stored| stored.name != newest) {
            tracing::warn!(name = %newest, "the newest snapshot is missing from the bucket");
            self.missing = Some(newest);
        }
    }

    async fn read(
        &self,
        cluster: &ClusterRecord,
        head: Option<&LogHead>,
    ) -> Result<LogPart, CallError> {
        let (after, deadline) = (head.map(|head| head.last), deadline::after(DEADLINE_DEFAULT));
        let part = self.scheduler.ports.cluster.read_log(after, deadline).await?;
        self.scheduler.still_responsible(&self.plan)?;
        // A former leader's late report moves the head, and the backlog up to it is deleted.
        let last = |backup: &LogBackup| backup.head.as_ref().map(|head| head.last);
        let stored = self.scheduler.load::<LogBackup>();
        if part.epoch != cluster.epoch || stored.is_none_or(|it| last(&it) > last(&self.backup)) {
            return Err(CallError::ConcurrentChange);
        }
        Ok(part)
    }

    /// Uploads an empty part as the first object of a chain. `broken` is the head of a chain whose
    /// next entry or newest snapshot is gone.
    async fn begin_chain(
        &mut self,
        cluster: &ClusterRecord,
        broken: Option<LogHead>,
        part: LogPart,
    ) -> Result<(), RoundError> {
        let cause = match &self.backup.head {
            None => Cause::Enabled,
            Some(_) if broken.is_some() => Cause::Gap,
            Some(head) if head.incarnation != cluster.incarnation => Cause::Recovery,
            Some(_) => Cause::RootRotation,
        };
        let (scheduler, start) = (self.scheduler, part.after);
        self.upload(cluster, part, start, Link::Begins(cause)).await?;
        self.reported_at = None;
        tracing::info!(%cause, start, "the continuous backup started a new chain");
        let mut details = vec![("cause", cause.to_string()), ("index", start.to_string())];
        // The log since a missing snapshot may be gone too, or have no snapshot to be replayed on.
        let missing = self.missing.take().map(|name| (name.index, name.saved_ms()));
        let unshipped = broken.map(|head| (head.last, self.backup.complete_ms));
        if let Some((after, from_ms)) = missing.or(unshipped) {
            tracing::warn!(after, until = start, "log entries are missing from the backup");
            counter!(BACKUP_GAPS_TOTAL).increment(1);
            let until_ms = scheduler.ports.clock.unix_ms();
            self.backup.gap = Some(LogGap { after, until: start, from_ms, until_ms });
            details.push(("gap", format!("{}-{start}", after + 1)));
        }
        Ok(scheduler.record_backup("BackupChainStarted", &self.plan, details, "OK").await?)
    }

    /// Uploads a part of the chain that begins at `start`, and then moves the head.
    async fn upload(
        &mut self,
        cluster: &ClusterRecord,
        part: LogPart,
        start: u64,
        link: Link,
    ) -> Result<(), RoundError> {
        let LogPart { epoch, root, key, after, last, complete_ms, payload, .. } = part;
        let folder = folder(&*self.scheduler.ports.control.view(), cluster);
        let complete_ms = complete_ms.unwrap_or(self.signed_ms);
        let (folder, node) = (folder.map_err(CallError::from)?, self.scheduler.me.get());
        let header = Header { folder, root, node, after, last, link, complete_ms };
        let links = self.scheduler.backup_links(&self.plan)?;
        let receipt = self.unnamed_receipt(&links);
        let requires = self.requires(&header, &links, receipt).await;
        let object = self.sign(header, requires, payload, PublicKey(key)).await?;
        let stored = match timeout(UPLOAD_MAX, self.put(&object)).await {
            Ok(stored) => stored.map_err(RoundError::Call),
            Err(_) => Err(RoundError::Timeout),
        };
        let outcome = if stored.is_ok() { "done" } else { "failed" };
        counter!(BACKUP_LOG_OBJECTS_TOTAL, "outcome" => outcome).increment(1);
        stored?;
        let (incarnation, sha256) = (cluster.incarnation, object.sha256);
        self.backup.head = Some(LogHead { incarnation, epoch, start, last, sha256 });
        *self.last_upload =
            Some((self.plan.bucket.url.clone(), Reference::log(folder, last, &sha256)));
        self.named_receipt = receipt.or(self.named_receipt);
        (self.signed_ms, self.uploaded_at) = (complete_ms, Some(self.now()));
        Ok(())
    }

    /// Returns the newest receipt, unless one of this leader's objects names it.
    fn unnamed_receipt(&self, links: &BackupLinks) -> Option<Reference> {
        let newest = Reference::parse(links.objects.first()?);
        newest.filter(|_| newest != self.named_receipt)
    }

    /// Returns what an object names apart from its parent: a new receipt, where earlier chains
    /// ended, and the branches that it abandons.
    async fn requires(
        &self,
        header: &Header,
        links: &BackupLinks,
        receipt: Option<Reference>,
    ) -> Vec<Reference> {
        let mut named = BTreeSet::from_iter(receipt);
        let own = self.last_upload.as_ref().filter(|(url, _)| *url == links.url);
        named.extend(own.map(|(_, object)| *object));
        if self.uploaded_at.is_none() || self.backup.failure.is_some() {
            let reported =
                links.chains.last().filter(|end| end.head.incarnation == header.folder.incarnation);
            let from = reported.map_or(header.after, |end| end.head.last);
            named.extend(self.log_ends(header.folder, from).await.unwrap_or_default());
        }
        match header.link {
            Link::Begins(_) => named.extend(self.scheduler.chain_ends(links, header.folder)),
            Link::Follows(parent) => {
                named.remove(&Reference::log(header.folder, header.after, &parent));
            }
        }
        Vec::from_iter(named)
    }

    /// If this listing fails, the next receipt's listing finds the objects.
    async fn log_ends(&self, folder: Folder, from: u64) -> Option<Vec<Reference>> {
        let list = async {
            let writer = self.scheduler.open_bucket(&self.plan).await.ok()?;
            writer.log_ends(folder, from).await.ok()
        };
        timeout(SURVEY_MAX, list).await.ok()?
    }

    async fn sign(
        &self,
        header: Header,
        requires: Vec<Reference>,
        payload: Vec<u8>,
        key: PublicKey,
    ) -> Result<Object, CallError> {
        let custody = Arc::clone(&self.scheduler.ports.custody);
        // Hashes several megabytes.
        let signed =
            spawn_blocking(move || log::sign(&header, Some(requires), &payload, &*custody, key))
                .await;
        let signed = signed.map_err(|error| ClusterError::Failed(error.into()))?;
        // The node was sealed, or the root key was switched.
        signed.ok_or(CallError::ConcurrentChange)
    }

    async fn put(&mut self, object: &Object) -> Result<(), CallError> {
        let writer = match self.writer.take() {
            Some(writer) => writer,
            None => self.scheduler.open_bucket(&self.plan).await?,
        };
        writer.put_log(object).await?;
        // After a failure or a timeout, the next upload opens the bucket again.
        self.writer = Some(writer);
        Ok(())
    }

    fn set_failure(&mut self, error: Option<RoundError>) {
        if error.is_some() != self.backup.failure.is_some() {
            self.reported_at = None;
        }
        self.backup.failure = error.map(|error| {
            tracing::warn!(error = &error as &dyn Error, "shipping the log failed and is retried");
            self.scheduler.backup_failure("ship the log", &error)
        });
    }

    /// Replicates the progress if that is due. Fails if this copy of the record is outdated.
    async fn report(&mut self) -> Result<(), CallError> {
        if !self.is_older(self.reported_at, REPORT_INTERVAL) {
            return Ok(());
        }
        self.scheduler.still_responsible(&self.plan)?;
        let report = LogReport { credential: self.plan.credential, backup: self.backup.clone() };
        let proposed_at = self.now();
        match propose(&self.scheduler.ports, report).await {
            Ok(_) => self.reported_at = Some(proposed_at),
            Err(error @ CallError::Refused(_)) => return Err(error),
            Err(error) => tracing::debug!(%error, "cannot record the progress of the backup"),
        }
        Ok(())
    }
}

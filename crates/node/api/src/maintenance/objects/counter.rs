//! Counts the encryptions of AES keys in HSMs, and rotates a key before it reaches its limit.
//!
//! Each node counts alone and reports in steps, so the count is approximate: a node that crashes
//! loses less than one step plus one second of calls. [`UsageCounter`] leaves a margin of 2^31 for
//! that.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use twinkeep_core::hsm::{HsmChange, HsmRefusal};
use twinkeep_core::id::{KeyId, KeyVersionId, KeyVersionNumber, RequestId};
use twinkeep_core::key::KeyState;
use twinkeep_core::outcome::Refusal;
use twinkeep_core::record::{
    ClusterRecord, InstanceRecord, KeyRecord, KeyVersionRecord, Origin, Record, Reservation,
    UsageCounter,
};
use twinkeep_core::recovery::next_key_version;
use twinkeep_crypto::{Blocked, Error as BackendError, KeyTemplate};
use twinkeep_pipeline::error::{CallError, ControlError};
use twinkeep_pipeline::ports::{ControlPlane, Freshness, Ports};
use twinkeep_pipeline::state::open_keys::template;
use twinkeep_pipeline::{Actor, deadline};

use super::counts::{Count, Counts};
use super::factory::WORK_MAX;
use super::{ObjectFactory, propose};
use crate::maintenance::material::{random_id, seal_generated};

const REPORT_EVERY: Duration = Duration::from_secs(1);
/// After a rotation that failed: each attempt costs log entries and synced audit records, and a
/// full HSM stays full.
const ROTATION_BACKOFF: Duration = Duration::from_secs(30);
/// Reports over the lifetime of a version: one per 65,536 encryptions, unless the instance rotates
/// sooner.
const STEPS: u64 = 1 << 14;

/// The encryptions of this node.
pub struct EncryptionCounter {
    control: Arc<dyn ControlPlane>,
    counts: Counts,
    /// Keys that were used since the last rotation check.
    used: Mutex<BTreeSet<KeyId>>,
}

impl EncryptionCounter {
    pub(crate) fn new(control: Arc<dyn ControlPlane>) -> Self {
        Self { control, counts: Counts::new(), used: Mutex::default() }
    }

    /// Counts a finished encryption. Over the limit it fails, and the ciphertext must not be
    /// returned.
    pub fn count(&self, version: &KeyVersionRecord) -> Result<(), CallError> {
        self.counts.add((version.key, version.id), || self.recorded(version.id))
    }

    /// Adds this node's counts to the replicated ones.
    pub async fn report_periodically(&self, ports: &Ports) {
        loop {
            tokio::time::sleep(REPORT_EVERY).await;
            for (version, count) in self.counts.take_used() {
                match self.report(ports, version, count).await {
                    // Another node was first; these go with the next report.
                    Ok(()) | Err(CallError::Refused(Refusal::Hsm(HsmRefusal::Recounted))) => {}
                    Err(error) => {
                        tracing::warn!(
                            key = %count.key,
                            %error,
                            "a key's encryptions were not reported"
                        )
                    }
                }
                self.used.lock().insert(count.key);
            }
        }
    }

    /// Runs separately from the reports, on which the limit depends: an HSM may take minutes to
    /// generate a key.
    pub async fn rotate_periodically(&self, ports: &Ports) {
        let mut pause = REPORT_EVERY;
        loop {
            tokio::time::sleep(std::mem::replace(&mut pause, REPORT_EVERY)).await;
            let used = std::mem::take(&mut *self.used.lock());
            for key in used {
                match self.rotate_if_due(ports, key).await {
                    Ok(()) | Err(CallError::Refused(Refusal::RevisionMismatch { .. })) => {}
                    Err(error) => {
                        tracing::warn!(%key, %error, "a key was not rotated");
                        pause = ROTATION_BACKOFF;
                    }
                }
            }
        }
    }

    async fn report(
        &self,
        ports: &Ports,
        version: KeyVersionId,
        count: Count,
    ) -> Result<(), CallError> {
        let instance: InstanceRecord = self.load(&self.load::<KeyRecord>(&count.key)?.instance)?;
        if count.unreported > rotate_after(&instance) / STEPS {
            let more = UsageCounter { version, encryptions: count.unreported };
            propose(ports, HsmChange::AddUsage { more, expected: self.recorded(version)? }).await?;
            self.counts.subtract_reported(version, count.unreported);
        }
        Ok(())
    }

    async fn rotate_if_due(&self, ports: &Ports, key: KeyId) -> Result<(), CallError> {
        let key: KeyRecord = self.load(&key)?;
        let instance: InstanceRecord = self.load(&key.instance)?;
        let primary: KeyVersionRecord = self.load(&(key.id, key.primary))?;
        // An imported key is not rotated, because its owner wants exactly this material.
        if primary.origin == Some(Origin::Hsm)
            && key.spec.makes_envelopes()
            && key.state == KeyState::Enabled
            && self.recorded(primary.id)? >= rotate_after(&instance)
        {
            let next = next_key_version(&self.load::<ClusterRecord>(&())?, &primary);
            let next = next.ok_or(BackendError::from(Blocked::UsageExhausted))?;
            rotate(ports, &instance, &key, &primary, next).await?;
        }
        Ok(())
    }

    fn recorded(&self, version: KeyVersionId) -> Result<u64, CallError> {
        Ok(UsageCounter::load(&*self.control.view(), &version)?.map_or(0, |wear| wear.encryptions))
    }

    fn load<R: Record<Id: std::fmt::Debug>>(&self, id: &R::Id) -> Result<R, CallError> {
        R::load(&*self.control.view(), id)?.ok_or_else(|| CallError::Missing(format!("{id:?}")))
    }
}

/// Tells whether another node may have a version that this node has not found. [`next_version`]
/// adds no version until every node with fresh state knows of its reservation.
pub(crate) fn may_exist_elsewhere(
    control: &dyn ControlPlane,
    key: KeyId,
    version: KeyVersionNumber,
) -> Result<bool, CallError> {
    // In this order: a view that is taken later is no older.
    if control.freshness() != Freshness::Fresh {
        return Ok(true);
    }
    let view = control.view();
    let Some(KeyRecord { instance, primary, .. }) = KeyRecord::load(&*view, &key)? else {
        return Ok(false);
    };
    let (cluster, primary) =
        (ClusterRecord::load(&*view, &())?, KeyVersionRecord::load(&*view, &(key, primary))?);
    let next =
        cluster.zip(primary).and_then(|(cluster, primary)| next_key_version(&cluster, &primary));
    if next != Some(version) {
        return Ok(KeyVersionRecord::load(&*view, &(key, version))?.is_some());
    }
    let reserved = Reservation::of_instance(&*view, instance)?;
    Ok(reserved.iter().any(|reserved| reserved.key == key))
}

fn rotate_after(instance: &InstanceRecord) -> u64 {
    instance.hsm.as_ref().map_or(UsageCounter::ROTATE_AFTER_MAX, |hsm| hsm.access.rotate_after)
}

/// Of nodes that do this together one wins, by the key's revision.
async fn rotate(
    ports: &Ports,
    instance: &InstanceRecord,
    key: &KeyRecord,
    primary: &KeyVersionRecord,
    version: KeyVersionNumber,
) -> Result<(), CallError> {
    let next = KeyTemplate {
        version,
        version_id: KeyVersionId::from_random(random_id()?),
        ..template(key, primary)
    };
    let actor = Actor::cluster(RequestId::from_bytes(random_id()?));
    let factory = ObjectFactory::new(ports, instance, actor, deadline::after(WORK_MAX)).await?;
    let (change, pending) =
        next_version(ports, factory, instance, key, next, deadline::after(2 * WORK_MAX)).await?;
    propose(ports, change).await?;
    pending.keep();
    tracing::info!(key = %key.id, %version, "a key was rotated for the number of its encryptions");
    Ok(())
}

/// Generates a key's next version in the HSM, and returns the change that records it.
pub(crate) async fn next_version(
    ports: &Ports,
    factory: ObjectFactory,
    instance: &InstanceRecord,
    key: &KeyRecord,
    next: KeyTemplate,
    deadline: Instant,
) -> Result<(HsmChange, super::Pending), CallError> {
    let (generated, pending) = factory.generate(next).await?;
    let sealed = seal_generated(ports, instance, &next, generated.material)?;
    // `may_exist_elsewhere` depends on this barrier.
    let laggards = ports.control.everywhere(pending.reserved.index, deadline).await?;
    if laggards.iter().any(|laggard| laggard.lease_left_ms > 0) {
        return Err(ControlError::Unknown.into());
    }
    Ok((
        HsmChange::AddVersion { reserved: pending.reserved, expected: key.revision, sealed },
        pending,
    ))
}

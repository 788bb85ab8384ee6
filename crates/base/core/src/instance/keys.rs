//! An instance's keys as a whole: their number, and the next step of a release.

use super::Release;
use crate::clock::now_ms;
use crate::id::{InstanceId, KeyId};
use crate::key::KeyState;
use crate::lifecycle::{Hold, keys_of};
use crate::record::{InstanceRecord, InstanceStatus, KeyRecord, Record, impl_record};
use crate::state::{Fault, Read};

/// How many keys of an instance are not destroyed. Row of the cluster table: `key-count/`, instance
/// id.
///
/// An instance from before cluster version 10 gets this row with its first key quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq, minicbor::Encode, minicbor::Decode)]
pub struct KeyCount {
    /// The instance.
    #[n(0)]
    pub instance: InstanceId,
    /// The number.
    #[n(1)]
    pub keys: u64,
}

impl KeyCount {
    /// Prefix of these rows in the cluster table.
    pub const PREFIX: &'static [u8] = b"key-count/";

    /// Reads the row, or else all keys of the instance.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn of(state: &(impl Read + ?Sized), instance: InstanceId) -> Result<Self, Fault> {
        const PAGE: usize = 4096;
        if let Some(count) = Self::load(state, &instance)? {
            return Ok(count);
        }
        let (mut keys, mut after) = (0, None);
        loop {
            let page = keys_of(state, instance, after, PAGE)?;
            for id in &page {
                keys += u64::from(
                    KeyRecord::load(state, id)?.is_some_and(|key| key.state != KeyState::Destroyed),
                );
            }
            if page.len() < PAGE {
                return Ok(Self { instance, keys });
            }
            after = page.last().copied();
        }
    }
}

impl_record!(KeyCount in Cluster, instance: InstanceId => [Self::PREFIX, instance.as_bytes()]);

impl InstanceRecord {
    /// Tells whether the release can take a step now. It waits for its time, for a hold, and for
    /// the HSM to destroy its objects.
    ///
    /// # Errors
    /// [`Fault`] when the store fails.
    pub fn is_release_due(&self, state: &(impl Read + ?Sized)) -> Result<bool, Fault> {
        let after: Option<KeyId> = match self.settings.release {
            Some(Release::Pending(at_ms)) => {
                return Ok(at_ms <= now_ms(state)? && Hold::load(state, &())?.is_none());
            }
            Some(Release::Running(after)) => after,
            Some(Release::Done(_)) | None => return Ok(false),
        };
        let Some(next) = keys_of(state, self.id, after, 1)?.pop() else { return Ok(true) };
        let waits_for_hsm =
            KeyRecord::load(state, &next)?.is_some_and(|key| key.lifecycle.hsm_objects_left);
        Ok(!waits_for_hsm || self.status == InstanceStatus::Disconnected)
    }
}

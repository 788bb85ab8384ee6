//! Keys: `twinkeep.v1.KeyService`.

mod aliases;
mod change;
mod create;
mod default_key;
mod import;
mod lifecycle;
mod list;
mod rotate;

use std::time::Instant;

use tokio::time::timeout_at;
use twinkeep_core::clock::UnixMs;
use twinkeep_core::id::KeyId;
use twinkeep_core::lifecycle::LastUsed;
use twinkeep_core::record::{KeyRecord, Record as _};
use twinkeep_proto::v1;

pub(crate) use self::create::{Source, Wanted};
pub(crate) use self::rotate::prepare_rotation;
use crate::handlers::convert;
use crate::pipeline::change::Changes;
use crate::pipeline::operation::{self as op, Operation};
use crate::pipeline::{Entered, Handle};
use crate::ports::Ports;
use crate::ports::error::CallError;
use crate::ports::field;
use crate::state::keyed_locks::{KeyedGuard, KeyedLocks};

/// A key and an RPC name, so that DisableKey never queues behind slow rotations.
type RetryQueue = (KeyId, String);

/// `twinkeep.v1.KeyService`.
pub(crate) struct Keys {
    changes: Changes,
    ports: Ports,
    retries: KeyedLocks<RetryQueue>,
}

impl Keys {
    pub(crate) fn new(ports: &Ports) -> Self {
        Self { changes: Changes::new(ports), ports: ports.clone(), retries: KeyedLocks::default() }
    }

    /// Waits until a call may retry after a conflict; returns `false` at its deadline. Calls retry one at a time: otherwise n
    /// parallel calls make n²/2 proposals and, for rotations, as many HSM objects.
    async fn may_retry<'a, O: Operation>(
        &'a self,
        call: &Entered<O>,
        key: KeyId,
        guard: &mut Option<KeyedGuard<'a, RetryQueue>>,
    ) -> bool {
        if guard.is_none() {
            let lock = self.retries.take((key, O::METHOD.name.to_owned()));
            *guard = timeout_at(call.deadline().into(), lock).await.ok();
        }
        guard.is_some() && Instant::now() < call.deadline()
    }

    fn last_used_ms(&self, key: KeyId) -> Result<UnixMs, CallError> {
        Ok(LastUsed::load(&*self.ports.control.view(), &key)?.map_or(0, |used| used.at_ms))
    }
}

impl Handle<op::DescribeKey> for Keys {
    async fn handle(
        &self,
        call: &Entered<op::DescribeKey>,
        request: &v1::DescribeKeyRequest,
    ) -> Result<v1::DescribeKeyResponse, CallError> {
        let authorized = call.on_key(field::key("key_id", &request.key_id)?)?;
        let key = authorized.resource();
        let versions = call.records().versions(key.id)?;
        Ok(v1::DescribeKeyResponse {
            key: Some(shown(call, key)?),
            versions: versions.iter().map(convert::key_version).collect(),
            last_used_unix_ms: self.last_used_ms(key.id)?,
            state_index: 0,
        })
    }
}

/// Returns a key that this node has applied, as callers see it.
fn shown<O: Operation>(call: &Entered<O>, key: &KeyRecord) -> Result<v1::Key, CallError> {
    Ok(convert::key(key, &*call.records().primary(key)?))
}

//! Reads signed bodies. A signature can be checked only afterwards, so the number of large bodies
//! in progress is limited.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use axum::body::{Body, HttpBody as _};
use bytes::Bytes;
use http::Extensions;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use twinkeep_net::ConnectInfo;
use twinkeep_net::budget::{BodyLimits, read_body};
use twinkeep_pipeline::Peer;

use crate::http::BodyError;
use crate::limits::{BODY_TIMEOUT, SIGNED_BODY_BYTES_MAX};

const SMALL_BODY_BYTES: usize = 32 << 10;
/// Source addresses are hashed into groups, so that one client cannot take all permits.
const GROUPS: usize = 32;
const LARGE_BODIES_PER_GROUP: usize = 4;

pub(crate) struct BodyReader {
    hasher: RandomState,
    /// Of each group: for strangers, and for connections that have named an existing AccessKey.
    permits: [[Semaphore; 2]; GROUPS],
}

impl BodyReader {
    pub(crate) fn new() -> Self {
        Self {
            hasher: RandomState::new(),
            permits: std::array::from_fn(|_| [LARGE_BODIES_PER_GROUP; 2].map(Semaphore::new)),
        }
    }

    pub(crate) async fn read(
        &self,
        mut body: Body,
        request: &Extensions,
    ) -> Result<Bytes, BodyError> {
        if body.is_end_stream() {
            return Ok(Bytes::new());
        }
        let limits = BodyLimits {
            bytes_max: SIGNED_BODY_BYTES_MAX,
            small_bytes: SMALL_BODY_BYTES,
            timeout: BODY_TIMEOUT,
        };
        // The sender is unknown, so its time includes the wait. The permit ends with the reading.
        let mut permit = None;
        let held = &mut permit;
        let reserve = move |_| async move {
            let source = request.get::<Arc<Peer>>().and_then(|peer| Some(peer.remote?.ip()));
            let is_known = request.get().is_some_and(ConnectInfo::has_named_signer);
            let group = &self.permits[self.hasher.hash_one(source) as usize % GROUPS];
            *held = group[usize::from(is_known)].acquire().await.ok();
        };
        let reading = read_body(&mut body, limits, reserve);
        timeout(BODY_TIMEOUT, reading).await.unwrap_or(Err(BodyError::TimedOut))
    }
}

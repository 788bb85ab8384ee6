//! Reads signed bodies. A signature can be checked only afterwards, so the number of large bodies
//! in progress is limited.

use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;

use axum::body::{Body, HttpBody as _};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::http::BodyError;
use crate::limits::{BODY_TIMEOUT, SIGNED_BODY_BYTES_MAX};

const SMALL_BODY_BYTES: usize = 32 << 10;
/// Source addresses are hashed into groups, so that one client cannot take all permits.
const GROUPS: usize = 32;
const LARGE_BODIES_PER_GROUP: usize = 4;

pub(crate) struct BodyReader {
    hasher: RandomState,
    permits: [Semaphore; GROUPS],
}

impl BodyReader {
    pub(crate) fn new() -> Self {
        Self {
            hasher: RandomState::new(),
            permits: std::array::from_fn(|_| Semaphore::new(LARGE_BODIES_PER_GROUP)),
        }
    }

    pub(crate) async fn read(
        &self,
        body: Body,
        source: Option<IpAddr>,
    ) -> Result<Bytes, BodyError> {
        if body.is_end_stream() {
            return Ok(Bytes::new());
        }
        let permits = &self.permits[self.hasher.hash_one(source) as usize % GROUPS];
        let reading = async {
            let (mut limited, mut whole, mut permit) =
                (Limited::new(body, SIGNED_BODY_BYTES_MAX), Vec::new(), None);
            while let Some(frame) = limited.frame().await.transpose().map_err(BodyError::of)? {
                whole.extend_from_slice(&frame.into_data().unwrap_or_default());
                if whole.len() > SMALL_BODY_BYTES && permit.is_none() {
                    permit = permits.acquire().await.ok();
                }
            }
            Ok(whole.into())
        };
        timeout(BODY_TIMEOUT, reading).await.unwrap_or(Err(BodyError::TimedOut))
    }
}

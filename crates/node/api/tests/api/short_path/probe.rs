//! The node's crypto handler, with or without its short path, and counts of which path ran.

use std::sync::Arc;

use parking_lot::Mutex;
use twinkeep_api::Crypto;
use twinkeep_pipeline::operation::Operation;
use twinkeep_pipeline::{AdmittedCall, CallError, Followers, Handle};

#[derive(Default)]
pub(super) struct Seen {
    /// Results of the short path, without followers.
    pub(super) short: usize,
    pub(super) general: usize,
    /// Runs once, between the next computation and its recheck.
    pub(super) interruption: Option<Box<dyn FnOnce() + Send>>,
}

pub(super) struct Probe<const IS_SHORT: bool> {
    crypto: Crypto,
    pub(super) seen: Mutex<Seen>,
}

impl<const IS_SHORT: bool> Probe<IS_SHORT> {
    pub(super) fn new(crypto: &Crypto) -> Arc<Self> {
        Arc::new(Self { crypto: crypto.clone(), seen: Mutex::default() })
    }

    fn computed(&self, count: fn(&mut Seen)) {
        let mut seen = self.seen.lock();
        count(&mut seen);
        if let Some(interruption) = seen.interruption.take() {
            interruption();
        }
    }
}

impl<O: Operation, const IS_SHORT: bool> Handle<O> for Probe<IS_SHORT>
where
    Crypto: Handle<O>,
{
    const HAS_SHORT_PATH: bool = IS_SHORT && <Crypto as Handle<O>>::HAS_SHORT_PATH;

    fn handle_now(
        &self,
        call: &AdmittedCall,
        request: &O::Request,
        followers: &mut Followers<'_, O>,
    ) -> Result<Option<O::Response>, CallError> {
        if !IS_SHORT {
            return Ok(None);
        }
        let response = Handle::<O>::handle_now(&self.crypto, call, request, followers)?;
        Ok(response.inspect(|_| self.computed(|seen| seen.short += 1)))
    }

    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &O::Request,
    ) -> Result<O::Response, CallError> {
        let response = Handle::<O>::handle(&self.crypto, call, request).await?;
        self.computed(|seen| seen.general += 1);
        Ok(response)
    }
}

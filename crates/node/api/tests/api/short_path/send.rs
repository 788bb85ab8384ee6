//! Sends the same requests as unary calls, as a batch or on a stream.

use std::sync::Arc;
use std::time::Duration;

use twinkeep_core::id::RequestId;
use twinkeep_pipeline::error::failure::item_error;
use twinkeep_pipeline::operation::{Batched, CryptoStream, Declared as _};
use twinkeep_pipeline::{
    CallOptions, Follower, FrontEnd, Gate, Handle, Peer, RequestContext, Session, StreamCall,
    operation as op,
};
use twinkeep_proto::v1;
use v1::crypto_stream_response::Result as CallResult;

use crate::node::LONG_TIMEOUT;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Form {
    Unary,
    Batch,
    Stream,
}

/// Converts an operation's messages between the forms.
pub(super) trait Forms: Batched<Request: Clone> {
    const WRAP: fn(Self::Response) -> CallResult;

    fn batch(items: Vec<Self::Request>) -> Self::Batch;

    fn split(results: Self::Results) -> Vec<CallResult>;
}

macro_rules! forms {
    ($($name:ident $batch:ident $result:ident;)+) => {$(
        impl Forms for op::$name {
            const WRAP: fn(Self::Response) -> CallResult = CallResult::$name;

            fn batch(items: Vec<Self::Request>) -> Self::Batch {
                v1::$batch { items, min_state_index: 0 }
            }

            fn split(batch: Self::Results) -> Vec<CallResult> {
                let results = batch.results.into_iter().map(|one| match one.result.unwrap() {
                    v1::$result::Result::Ok(response) => CallResult::$name(response),
                    v1::$result::Result::Error(error) => failed(error),
                });
                results.collect()
            }
        }
    )+};
}

forms! {
    Encrypt EncryptBatchRequest encrypt_result;
    Decrypt DecryptBatchRequest decrypt_result;
    GenerateDataKey GenerateDataKeyBatchRequest generate_data_key_result;
    Sign SignBatchRequest sign_result;
    Verify VerifyBatchRequest verify_result;
    GenerateMac GenerateMacBatchRequest generate_mac_result;
    VerifyMac VerifyMacBatchRequest verify_mac_result;
}

fn failed(v1::ItemError { code, message, retry_after_ms, reason }: v1::ItemError) -> CallResult {
    CallResult::Error(v1::CallError { code, message, retry_after_ms, reason })
}

fn context(peer: &Arc<Peer>) -> RequestContext {
    RequestContext::new(Arc::clone(peer), FrontEnd::Grpc, Some(LONG_TIMEOUT), Duration::ZERO)
}

pub(super) struct Sender {
    gate: Arc<Gate>,
    peer: Arc<Peer>,
    session: Session,
}

impl Sender {
    pub(super) async fn connect(gate: &Arc<Gate>, peer: Peer) -> Self {
        let peer = Arc::new(peer);
        let (_, session) = gate.open(CryptoStream::SPEC, context(&peer)).await.unwrap();
        Self { gate: Arc::clone(gate), peer, session }
    }

    /// Returns the results in order. A batch that is refused as a whole has one, without an id.
    pub(super) async fn send<O: Forms, H: Handle<O> + 'static>(
        &self,
        handler: &Arc<H>,
        form: Form,
        requests: Vec<O::Request>,
    ) -> Vec<(Option<RequestId>, CallResult)> {
        let mut results = Vec::new();
        match form {
            Form::Unary => {
                for request in requests {
                    let (id, result) = self
                        .gate
                        .call::<O, H>(O::SPEC, handler, context(&self.peer), request)
                        .await;
                    let result = result.map_err(|error| item_error(&error, id, O::SPEC.method));
                    results.push((Some(id), result.map_or_else(failed, O::WRAP)));
                }
            }
            Form::Batch => {
                match self
                    .gate
                    .batch::<O, H>(handler, context(&self.peer), O::batch(requests))
                    .await
                {
                    Ok((id, all)) => {
                        results.extend(O::split(all).into_iter().map(|one| (Some(id), one)))
                    }
                    Err(failure) => {
                        let error =
                            v1::ItemError { message: failure.message, ..Default::default() };
                        results.push((None, failed(error)));
                    }
                }
            }
            Form::Stream => {
                let trace = |at: usize| ["", "first", "second"][at % 3];
                while let Some(request) = requests.get(results.len()) {
                    let (at, mut calls) = (results.len(), Vec::new());
                    let options = CallOptions {
                        timeout_ms: 60_000,
                        trace: trace(at).to_owned(),
                        may_shed: false,
                    };
                    let following = |behind: usize| {
                        let at = at + 1 + behind;
                        requests.get(at).map(|request| Follower { request, trace: trace(at) })
                    };
                    let first = (options, request.clone());
                    self.session.start::<O, H>(handler, first, following, O::WRAP, &mut calls);
                    for (id, call) in calls {
                        let result = match call {
                            StreamCall::Done(result) => result,
                            StreamCall::Waiting(waiting) => waiting.await,
                        };
                        results.push((Some(id), result));
                    }
                }
            }
        }
        results
    }
}

//! Management calls with their message types erased, so that the gate is compiled once for all of
//! them. This boxes the request, the handler's future and the response. `CryptoService` keeps its
//! types and avoids these allocations. Both kinds of call run the same `Gate::call`.

use futures::future::BoxFuture;
use prost::Message;
use twinkeep_pipeline::error::CallError;
use twinkeep_pipeline::message::{AuditFields, RequestMessage, ResponseMessage};
use twinkeep_pipeline::operation::{Operation, OperationSpec};
use twinkeep_pipeline::{AdmittedCall, Handle, RequestContext, may_scan};
use zeroize::Zeroizing;

use super::Operations;
use super::rpc::{Encoded, Outcome, Routed};

/// Any unary operation.
enum Erased {}

impl Operation for Erased {
    type Request = ErasedRequest;
    type Response = ErasedResponse;
}

impl Handle<Erased> for Operations {
    async fn handle(
        &self,
        call: &AdmittedCall,
        request: &ErasedRequest,
    ) -> Result<ErasedResponse, CallError> {
        request.0.handle(self, call).await
    }
}

/// The request of any unary operation.
pub(super) struct ErasedRequest(Box<dyn AnyRequest>);

impl ErasedRequest {
    pub(super) fn new<O: Routed<Handler: Handle<O>>>(request: O::Request) -> Self {
        Self(Box::new(RequestOf::<O>(request)))
    }

    /// Passes the request through the gate, and encodes the response.
    pub(super) fn call<'a>(
        self,
        operation: &'static OperationSpec,
        operations: &'a Operations,
        context: RequestContext,
    ) -> BoxFuture<'a, Outcome<Encoded>> {
        match may_scan(operation.method).then(|| operations.this.upgrade()).flatten() {
            Some(owned) => operations.gate.movable(Box::pin(async move {
                self.call_in_place(operation, &owned, context).await
            })),
            None => self.call_in_place(operation, operations, context),
        }
    }

    fn call_in_place<'a>(
        self,
        operation: &'static OperationSpec,
        operations: &'a Operations,
        context: RequestContext,
    ) -> BoxFuture<'a, Outcome<Encoded>> {
        Box::pin(async move {
            let gate = &operations.gate;
            match gate.call::<Erased, _>(operation, operations, context, self).await {
                (id, Ok(response)) => Ok((id, response.0.encoded())),
                (id, Err(error)) => Err(gate.failure(&error, id, operation.method)),
            }
        })
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default would hide the inner message")]
impl RequestMessage for ErasedRequest {
    fn min_state_index(&self) -> u64 {
        self.0.message().min_state_index()
    }

    fn annotate(&self, fields: &mut AuditFields) {
        self.0.message().annotate(fields);
    }

    fn login(&self) -> Option<&twinkeep_proto::v1::LoginRequest> {
        self.0.message().login()
    }

    fn encoded(&self) -> Option<Vec<u8>> {
        self.0.message().encoded()
    }

    fn wipe(&mut self) {
        self.0.message_mut().wipe();
    }
}

trait AnyRequest: Send + Sync {
    fn message(&self) -> &dyn RequestMessage;

    fn message_mut(&mut self) -> &mut dyn RequestMessage;

    fn handle<'a>(
        &'a self,
        operations: &'a Operations,
        call: &'a AdmittedCall,
    ) -> BoxFuture<'a, Result<ErasedResponse, CallError>>;
}

struct RequestOf<O: Operation>(O::Request);

impl<O: Routed<Handler: Handle<O>>> AnyRequest for RequestOf<O> {
    fn message(&self) -> &dyn RequestMessage {
        &self.0
    }

    fn message_mut(&mut self) -> &mut dyn RequestMessage {
        &mut self.0
    }

    fn handle<'a>(
        &'a self,
        operations: &'a Operations,
        call: &'a AdmittedCall,
    ) -> BoxFuture<'a, Result<ErasedResponse, CallError>> {
        Box::pin(async move {
            let response = O::handler(operations).handle(call, &self.0).await?;
            Ok(ErasedResponse(Box::new(response)))
        })
    }
}

/// The response of any unary operation.
struct ErasedResponse(Box<dyn AnyResponse>);

#[deny(clippy::missing_trait_methods, reason = "a default would hide the inner message")]
impl ResponseMessage for ErasedResponse {
    fn state_index(&mut self) -> &mut u64 {
        self.0.state_index()
    }

    fn state_age_ms(&mut self) -> Option<&mut u64> {
        self.0.state_age_ms()
    }

    fn annotate(&self, fields: &mut AuditFields) {
        self.0.annotate(fields);
    }

    fn output_bytes(&self) -> usize {
        self.0.output_bytes()
    }
}

trait AnyResponse: ResponseMessage {
    fn encoded(&self) -> Encoded;
}

impl<T: ResponseMessage + Message> AnyResponse for T {
    fn encoded(&self) -> Encoded {
        Zeroizing::new(self.encode_to_vec())
    }
}

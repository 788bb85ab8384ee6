//! The traits that handlers implement.

use std::future::Future;
use std::pin::Pin;

use futures::Stream;
use futures::stream::BoxStream;

use super::call::AdmittedCall;
use super::group::Followers;
use super::operation::Operation;
use crate::error::CallError;
use crate::error::failure::Failure;

/// Runs one operation. The gate may call it again with the same request if state that it depends on
/// changed meanwhile ([`CallError::ConcurrentChange`]).
pub trait Handle<O: Operation>: Send + Sync {
    /// Whether [`Self::handle_now`] is implemented. Logins and calls that may need an approval
    /// cannot have a short path.
    const HAS_SHORT_PATH: bool = false;

    /// As [`Self::handle`], without waiting, and also for the followers that can share the work.
    /// Returns `None` if the call has to wait.
    fn handle_now(
        &self,
        _call: &AdmittedCall,
        _request: &O::Request,
        _followers: &mut Followers<'_, O>,
    ) -> Result<Option<O::Response>, CallError> {
        Ok(None)
    }

    /// Handles an admitted call.
    fn handle(
        &self,
        call: &AdmittedCall,
        request: &O::Request,
    ) -> impl Future<Output = Result<O::Response, CallError>> + Send;
}

/// Opens the stream of one operation.
pub trait HandleStream<O: Operation>: Send + Sync {
    /// Handles an admitted call by opening a stream. Before each message, the gate checks that the
    /// caller is still authorized.
    fn open(
        &self,
        call: &AdmittedCall,
        request: &O::Request,
    ) -> impl Future<Output = Result<ResponseStream<O>, CallError>> + Send;
}

/// The messages of a stream.
pub type ResponseStream<O> =
    Pin<Box<dyn Stream<Item = Result<<O as Operation>::Response, CallError>> + Send>>;

/// The messages of a stream as a front end receives them.
pub type Responses<T> = BoxStream<'static, Result<T, Failure>>;

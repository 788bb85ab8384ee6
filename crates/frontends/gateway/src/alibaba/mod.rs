//! The APIs of Alibaba Cloud KMS, which share the path `/`.

mod arn;
pub mod instance;
pub mod openapi;
mod secret;
mod timestamp;

use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use twinkeep_api::Operations;

/// Both APIs of one node.
pub(crate) struct Alibaba {
    operations: Arc<Operations>,
    openapi: Arc<openapi::OpenApi>,
}

impl Alibaba {
    pub(crate) fn new(operations: &Arc<Operations>) -> Self {
        Self { operations: Arc::clone(operations), openapi: Arc::new(openapi::OpenApi::new()) }
    }

    pub(crate) async fn serve(&self, request: Request) -> Response {
        match instance::is_call(request.headers()) {
            true => Box::pin(instance::serve(&self.operations, request)).await,
            false => Arc::clone(&self.openapi).serve(&self.operations, request).await,
        }
    }
}

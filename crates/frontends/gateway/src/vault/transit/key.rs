//! The key that a request names.

use http::StatusCode;
use twinkeep_api::{GroupedRpc, Rpc};
use twinkeep_core::lifecycle::AliasName;
use twinkeep_proto::v1::ErrorReason;

use crate::vault::call::Call;
use crate::vault::error::Error;

pub(super) struct Key<'a> {
    pub(super) call: &'a Call<'a>,
    pub(super) name: &'a str,
    pub(super) alias: AliasName,
}

impl<'a> Key<'a> {
    /// Reads the key's name from an argument of the path.
    pub(super) fn of(call: &'a Call<'a>, argument: usize) -> Result<Self, Error> {
        let name = call.arg(argument);
        Ok(Self { call, name, alias: call.mount().alias(name).map_err(Error::invalid)? })
    }

    /// Returns the alias with its instance, as RPCs take it.
    pub(super) fn id(&self) -> String {
        format!("{}/{}", self.call.namespace().id(), self.alias)
    }

    pub(super) async fn fast<R: Rpc>(&self, request: R) -> Result<R::Response, Error> {
        self.call.fast(request).await.map_err(|error| self.explain(error))
    }

    pub(super) async fn each<R: GroupedRpc>(
        &self,
        requests: Vec<R>,
    ) -> Vec<Result<R::Response, Error>> {
        let results = self.call.each(requests).await;
        results.into_iter().map(|result| result.map_err(|error| self.explain(error))).collect()
    }

    pub(super) async fn rpc<R: Rpc<Response: Default>>(
        &self,
        request: R,
    ) -> Result<R::Response, Error> {
        self.call.rpc(request).await.map_err(|error| self.explain(error))
    }

    /// Reports a missing key as Vault does on every path but a read.
    fn explain(&self, error: Error) -> Error {
        let (operations, namespace) = (self.call.client.operations(), self.call.namespace());
        let is_missing = error.is(ErrorReason::NotFound)
            || error.is(ErrorReason::PermissionDenied)
                && operations.directory().is_known_missing(namespace, &self.alias);
        if !is_missing {
            return error;
        }
        Error {
            status: StatusCode::BAD_REQUEST,
            message: format!("encryption key not found: the instance has no {}", self.alias),
            reason: Some(ErrorReason::NotFound),
            ..error
        }
    }
}

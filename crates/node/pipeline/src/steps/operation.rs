//! The operations: one marker type for each call, tied to its method, messages and audit class.
//!
//! They are generated from the proto files, which declare each one's permission and audit class.

use twinkeep_core::access::Permission;
use twinkeep_proto::v1;
use twinkeep_proto::v1::method::{self, Method};

use crate::parse::wire;
use crate::steps::message::{RequestMessage, ResponseMessage, Tokened};

/// How far a call's audit record must be written before the response is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuditClass {
    /// When the record is in the log's queue.
    Queued,
    /// When the record is synced.
    Synced,
    /// When the write has been attempted: calls that repair a node must work while its audit log is
    /// failing.
    BestEffort,
}

/// An operation's declaration in the proto files. The pipeline takes it as a value, so that the
/// pipeline's code is not compiled again for each RPC.
#[derive(Debug)]
pub struct OperationSpec {
    /// The method in the proto files.
    pub method: Method,
    /// The permission that the caller needs.
    pub permission: Permission,
    /// How far the audit record must be written before the response is sent.
    pub audit: AuditClass,
}

impl OperationSpec {
    const fn new(method: Method, audit: AuditClass) -> Self {
        Self { method, permission: wire::permission(method.permission), audit }
    }
}

/// Tells whether a method is a cryptographic call or a batch of them. Such calls change nothing,
/// and any data node serves them.
pub(super) fn is_cryptographic(method: Method) -> bool {
    method == method::GET_SECRET_VALUE
        || (matches!(method.service, "CryptoService" | "DataKeyService")
            && !method.client_streaming)
}

/// An operation that the proto files declare.
pub trait Declared {
    /// Its declaration.
    const SPEC: &'static OperationSpec;
}

/// The message types of an operation.
pub trait Operation: Send + Sync + 'static {
    /// The request.
    type Request: RequestMessage;
    /// The response; for a stream, one message.
    type Response: ResponseMessage;
}

/// An operation that has a batch form.
pub trait Batched: Operation<Request: prost::Message> + Declared {
    /// The method of the batch form. It declares the same permission.
    const BATCH: Method;
    /// The batch that comes in.
    type Batch: Send + 'static;
    /// The batch's response.
    type Results: Send + 'static;

    /// Splits a batch into its items and its `min_state_index`.
    fn items(batch: Self::Batch) -> (Vec<Self::Request>, u64);

    /// Puts results together, in the order of the items.
    fn results(
        results: Vec<Result<Self::Response, v1::ItemError>>,
        state_index: u64,
    ) -> Self::Results;
}

macro_rules! operations {
    ($($name:ident, $method:ident, $request:ident => $response:ident, $audit:ident;)*) => {$(
        #[doc = concat!("`", stringify!($name), "`.")]
        #[derive(Debug)]
        pub enum $name {}

        impl Declared for $name {
            const SPEC: &'static OperationSpec =
                &OperationSpec::new(method::$method, AuditClass::$audit);
        }

        impl Operation for $name {
            type Request = v1::$request;
            type Response = v1::$response;
        }
    )*};
}

macro_rules! batched {
    ($(
        $name:ident, $method:ident, $batch:ident => $results:ident, $result:ident, $module:ident;
    )*) => {$(
        impl Batched for $name {
            const BATCH: Method = method::$method;
            type Batch = v1::$batch;
            type Results = v1::$results;

            fn items(batch: v1::$batch) -> (Vec<Self::Request>, u64) {
                (batch.items, batch.min_state_index)
            }

            fn results(
                results: Vec<Result<Self::Response, v1::ItemError>>,
                state_index: u64,
            ) -> v1::$results {
                use v1::$module::Result as Outcome;
                let one = |result| v1::$result {
                    result: Some(match result {
                        Ok(response) => Outcome::Ok(response),
                        Err(error) => Outcome::Error(error),
                    }),
                };
                v1::$results { results: results.into_iter().map(one).collect(), state_index }
            }
        }
    )*};
}

/// Declares the operations of one service.
macro_rules! service {
    (
        {}
        unary { $(
            $(#[$doc:meta])*
            $call:ident $name:ident $method:ident
            $request:ident $response:ident $audit:ident $retry:ident;
        )* }
        batch { $(
            $(#[$b_doc:meta])*
            $b_call:ident $b_name:ident $b_method:ident
            $b_request:ident $b_response:ident $result:ident $module:ident;
        )* }
        stream { $(
            $(#[$s_doc:meta])*
            $s_call:ident $s_name:ident $s_method:ident
            $s_request:ident $s_response:ident $s_audit:ident $s_type:ident;
        )* }
    ) => {
        operations! {
            $($name, $method, $request => $response, $audit;)*
            $($s_name, $s_method, $s_request => $s_response, $s_audit;)*
        }
        batched! { $($b_name, $b_method, $b_request => $b_response, $result, $module;)* }
        $(tokened!($retry $request);)*
    };
}

macro_rules! tokened {
    (WithToken $request:ident) => {
        impl Tokened for v1::$request {
            fn take_token(&mut self) -> bytes::Bytes {
                self.min_state_index = 0;
                std::mem::take(&mut self.idempotency_token)
            }
        }
    };
    ($other:ident $request:ident) => {};
}

twinkeep_proto::access_service_rpcs!(service {});
twinkeep_proto::audit_service_rpcs!(service {});
twinkeep_proto::cluster_service_rpcs!(service {});
twinkeep_proto::crypto_service_rpcs!(service {});
twinkeep_proto::data_key_service_rpcs!(service {});
twinkeep_proto::hsm_service_rpcs!(service {});
twinkeep_proto::instance_service_rpcs!(service {});
twinkeep_proto::key_service_rpcs!(service {});
twinkeep_proto::network_service_rpcs!(service {});
twinkeep_proto::external_service_rpcs!(service {});
twinkeep_proto::secret_service_rpcs!(service {});
twinkeep_proto::database_service_rpcs!(service {});
twinkeep_proto::policy_service_rpcs!(service {});
twinkeep_proto::credential_service_rpcs!(service {});
twinkeep_proto::login_service_rpcs!(service {});
twinkeep_proto::approval_service_rpcs!(service {});
twinkeep_proto::access_point_service_rpcs!(service {});

/// `CryptoStream`: the opening. Each call on the stream is an operation of its own.
#[derive(Debug)]
pub enum CryptoStream {}

impl Declared for CryptoStream {
    const SPEC: &'static OperationSpec =
        &OperationSpec::new(method::CRYPTO_STREAM, AuditClass::Queued);
}

//! Traits that all requests and responses implement.

use ring::rand::{SecureRandom, SystemRandom};
use tonic::{Code, Status};
use twinkeep_proto::v1;

/// Names a field whose checksum failed, either here or on the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ChecksumMismatch(pub(crate) &'static str);

/// Items of a batch that a node did not serve, but another node might.
#[derive(Debug)]
pub(crate) struct Unserved {
    pub(crate) items: usize,
    /// Whether the node served other items.
    pub(crate) partly: bool,
    /// The status that the first unserved item would have had as a single call.
    pub(crate) status: Status,
}

impl Unserved {
    /// Finds the item errors, in a batch of `all` items, that would be retried in a single call.
    pub(crate) fn of<'a>(
        all: usize,
        errors: impl Iterator<Item = &'a v1::ItemError>,
    ) -> Option<Self> {
        let is_retryable = |error: &&v1::ItemError| {
            use Code::{Aborted, DataLoss, Internal, Unavailable};
            matches!(Code::from(error.code), Unavailable | Aborted | Internal | DataLoss)
        };
        let mut errors = errors.filter(is_retryable);
        let first = errors.next()?;
        let status = crate::reason::status(Code::from(first.code), first.reason(), &first.message);
        let status = crate::error::with_retry_after(status, first.retry_after_ms);
        let items = 1 + errors.count();
        Some(Self { items, partly: items < all, status })
    }
}

/// The response of any RPC.
pub(crate) trait ResponseMessage: Send + 'static {
    /// Returns the Raft log index that this response reflects.
    fn state_index(&self) -> u64;

    /// Returns how stale the node's state may be: 0 if it is fresh, `None` if the response does not
    /// say.
    fn state_age_ms(&self) -> Option<u64> {
        None
    }

    /// Tells whether this acknowledges a write that only one zone has stored.
    fn is_single_zone(&self) -> bool {
        false
    }

    /// Returns the batch items that should be retried on another node.
    fn unserved(&self) -> Option<Unserved> {
        None
    }
}

/// Gives every response a `durability`. The generated method of a response that has this field
/// takes precedence.
pub(crate) trait WithoutDurability {
    fn durability(&self) -> v1::Durability {
        v1::Durability::Unspecified
    }
}

impl<T: ResponseMessage> WithoutDurability for T {}

/// The request of any RPC.
pub(crate) trait RequestMessage: Clone + Send + Sync + 'static {
    type Response: ResponseMessage;

    /// Returns the field with the Raft log index that the node must have applied.
    fn min_state_index(&mut self) -> &mut u64;

    /// Adds checksums or an idempotency token.
    fn prepare(&mut self) {}

    /// Verifies the response's checksums, and that the service verified those of the request.
    fn check(&self, _: &Self::Response) -> Result<(), ChecksumMismatch> {
        Ok(())
    }
}

/// Generates a 16-byte idempotency token, unless the caller has set one.
pub(crate) fn generate_token(token: &mut bytes::Bytes) {
    let mut random = [0; 16];
    // If the generator fails, the request has no token. The service would then treat each attempt
    // as a new request, so the client must not retry it (see `Safety::Once`).
    if token.is_empty() && SystemRandom::new().fill(&mut random).is_ok() {
        *token = bytes::Bytes::copy_from_slice(&random);
    }
}

macro_rules! common {
    ($(
        $request:ident => $response:ident $([ $($response_items:tt)* ])? $({ $($extra:tt)* })?;
    )*) => {$(
        impl ResponseMessage for v1::$response {
            fn state_index(&self) -> u64 {
                self.state_index
            }

            fn is_single_zone(&self) -> bool {
                #[allow(unused_imports, reason = "only responses without the field use it")]
                use $crate::message::WithoutDurability as _;
                self.durability() == v1::Durability::SingleZone
            }

            $($($response_items)*)?
        }

        impl RequestMessage for v1::$request {
            type Response = v1::$response;

            fn min_state_index(&mut self) -> &mut u64 {
                &mut self.min_state_index
            }

            $($($extra)*)?
        }
    )*};
}
pub(crate) use common;

/// Implements both traits for one RPC according to its `retry` option. A request that takes an
/// idempotency token gets one, so that a retry is recognized.
macro_rules! by_retry {
    (WithToken $request:ident $response:ident) => {
        common! {
            $request => $response {
                fn prepare(&mut self) {
                    generate_token(&mut self.idempotency_token);
                }
            };
        }
    };
    ($other:ident $request:ident $response:ident) => {
        common! { $request => $response; }
    };
}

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
        $(by_retry!($retry $request $response);)*
        common! { $($s_request => $s_response;)* }
    };
}

// Messages of `CryptoService` have checksums; see `checksums`.
twinkeep_proto::access_service_rpcs!(service {});
twinkeep_proto::audit_service_rpcs!(service {});
twinkeep_proto::cluster_service_rpcs!(service {});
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

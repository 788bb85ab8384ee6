//! One method of [`Client`] for each RPC, generated from the protos.

use twinkeep_proto::v1;
use twinkeep_proto::v1::audit_service_client::AuditServiceClient;
use twinkeep_proto::v1::cluster_service_client::ClusterServiceClient;
use twinkeep_proto::v1::crypto_service_client::CryptoServiceClient;
use twinkeep_proto::v1::data_key_service_client::DataKeyServiceClient;
use twinkeep_proto::v1::method::{ApprovalMode, Method};

use crate::client::Client;
use crate::error::Error;
use crate::exchange::Answers;
use crate::safety::Safety;

/// The most items that a node accepts in one batch.
const BATCH_ITEMS_MAX: usize = 256;
/// A node accepts 1 MiB of items. The rest is for the checksums and the instance, which come later.
const BATCH_BYTES_MAX: usize = (1 << 20) - 256 * BATCH_ITEMS_MAX;

/// Counts the first items that fit in one batch.
fn fitting(items: &[impl prost::Message]) -> usize {
    let mut bytes = 0;
    let fits = |item: &&_| {
        bytes += prost::Message::encoded_len(*item);
        bytes <= BATCH_BYTES_MAX
    };
    items.iter().take(BATCH_ITEMS_MAX).take_while(fits).count()
}

/// The result of an item that fits in no batch.
fn too_large() -> v1::ItemError {
    v1::ItemError {
        code: tonic::Code::ResourceExhausted.into(),
        reason: v1::ErrorReason::RequestTooLarge.into(),
        message: "the item is too large; use a file or a data key".to_owned(),
        ..Default::default()
    }
}

/// A write may be retried only if it has an idempotency token, by which the service detects a
/// repeat.
fn with_token(token: &[u8]) -> Safety {
    if token.is_empty() { Safety::Once } else { Safety::Repeatable }
}

/// As [`with_token`], for a write that should not be duplicated by an early hedge.
fn slow_with_token(token: &[u8]) -> Safety {
    if token.is_empty() { Safety::Once } else { Safety::Laborious }
}

/// The safety of a write that needs no token. Under an approval rule, an early hedge would find the
/// approval spent by the first attempt, and open another request.
fn idempotent(method: Method) -> Safety {
    if method.approval == ApprovalMode::Exempt { Safety::Repeatable } else { Safety::Laborious }
}

/// The safety of `CreateKey`. RSA key generation takes up to seconds, and should not be duplicated
/// by an early hedge.
fn create_key_safety(request: &v1::CreateKeyRequest) -> Safety {
    match with_token(&request.idempotency_token) {
        Safety::Repeatable if is_rsa(request.spec()) => Safety::Laborious,
        safety => safety,
    }
}

/// The safety of `ImportKey`. A new key may be in an HSM, where a hedge would find the import used
/// up, and its error would hide that of the first attempt.
fn import_key_safety(request: &v1::ImportKeyRequest) -> Safety {
    if request.key_id.is_empty() {
        Safety::Once
    } else {
        slow_with_token(&request.idempotency_token)
    }
}

/// The safety of generating a data key pair, which for RSA is just as slow.
fn key_pair_safety(spec: v1::KeySpec) -> Safety {
    if is_rsa(spec) { Safety::Laborious } else { Safety::Crypto }
}

const fn is_rsa(spec: v1::KeySpec) -> bool {
    matches!(spec, v1::KeySpec::Rsa2048 | v1::KeySpec::Rsa3072 | v1::KeySpec::Rsa4096)
}

/// Turns an RPC's `retry` option into a function from its request to its [`Safety`].
macro_rules! safety {
    (CREATE_KEY WithToken) => {
        create_key_safety
    };
    (IMPORT_KEY WithToken) => {
        import_key_safety
    };
    // These wait for a database.
    (ROTATE_SECRET WithToken) => {
        |request| slow_with_token(&request.idempotency_token)
    };
    (PUT_DATABASE_CONNECTION WithToken) => {
        |request| slow_with_token(&request.idempotency_token)
    };
    // Each attempt with a wrong password brings the HSM's user closer to a lockout.
    (ENABLE_INSTANCE Idempotent) => {
        |request| if request.password.is_empty() { Safety::Laborious } else { Safety::Once }
    };
    (GENERATE_DATA_KEY_PAIR Crypto) => {
        |request| key_pair_safety(request.key_pair_spec())
    };
    (GENERATE_DATA_KEY_PAIR_WITHOUT_PLAINTEXT Crypto) => {
        |request| key_pair_safety(request.key_pair_spec())
    };
    ($method:ident WithToken) => {
        |request| with_token(&request.idempotency_token)
    };
    ($method:ident Read) => {
        |_| Safety::Read
    };
    ($method:ident Crypto) => {
        |_| Safety::Crypto
    };
    ($method:ident Idempotent) => {
        |_| idempotent(v1::method::$method)
    };
    ($method:ident Never) => {
        |_| Safety::Once
    };
}

/// Starts a unary call.
macro_rules! unary {
    (
        control, $client:ident, $safety:expr, $request:ident,
        $stub:ident $call:ident $method:ident
    ) => {
        $client.control($safety, $request, v1::method::$method.path)
    };
    (
        $way:ident, $client:ident, $safety:expr, $request:ident,
        $stub:ident $call:ident $method:ident
    ) => {
        $client.$way($safety, $request, |channel, request| async move {
            $stub::new(channel).$call(request).await
        })
    };
}

/// Generates the methods of one service. `$way` is the method that sends its unary calls.
macro_rules! methods {
    (
        { $stub:ident by $way:ident }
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
        impl Client {
            $(
                $(#[$doc])*
                ///
                /// # Errors
                /// Returns an [`Error`], which says whether to retry and whether the call may have
                /// taken effect.
                pub async fn $call(&self, request: v1::$request) -> Result<v1::$response, Error> {
                    unary!($way, self, safety!($method $retry), request, $stub $call $method).await
                }
            )*
            $(
                $(#[$b_doc])*
                ///
                /// Takes any number of items, and sends them in calls of up to 256 items and 1 MiB.
                /// Each call has its own deadline.
                ///
                /// # Errors
                /// [`Error`] when a call fails as a whole. Each item has a result of its own.
                pub async fn $b_call(
                    &self,
                    mut request: v1::$b_request,
                ) -> Result<v1::$b_response, Error> {
                    let mut items = std::mem::take(&mut request.items).into_iter();
                    let mut all = v1::$b_response::default();
                    while items.len() > 0 {
                        let count = fitting(items.as_slice());
                        if count == 0 {
                            items.next();
                            let result = Some(v1::$module::Result::Error(too_large()));
                            all.results.push(v1::$result { result });
                            continue;
                        }
                        let items = items.by_ref().take(count).collect();
                        let part = v1::$b_request { items, ..request };
                        let part = self
                            .exchange(|_| Safety::Batch, part, |channel, request| async move {
                                $stub::new(channel).$b_call(request).await
                            })
                            .await?;
                        all.results.extend(part.results);
                        all.state_index = all.state_index.max(part.state_index);
                    }
                    Ok(all)
                }
            )*
            $(
                $(#[$s_doc])*
                ///
                /// One node serves the stream; [`Self::at`] chooses it.
                ///
                /// # Errors
                /// [`Error`] when no node opens the stream.
                pub async fn $s_call(
                    &self,
                    request: v1::$s_request,
                ) -> Result<Answers<v1::$s_response>, Error> {
                    self.stream(request, |channel, request| async move {
                        $stub::new(channel).$s_call(request).await
                    })
                    .await
                }
            )*
        }
    };
}

twinkeep_proto::access_service_rpcs!(methods { AccessServiceClient by control });
twinkeep_proto::audit_service_rpcs!(methods { AuditServiceClient by control });
twinkeep_proto::cluster_service_rpcs!(methods { ClusterServiceClient by control });
twinkeep_proto::crypto_service_rpcs!(methods { CryptoServiceClient by streamed });
twinkeep_proto::data_key_service_rpcs!(methods { DataKeyServiceClient by exchange });
twinkeep_proto::hsm_service_rpcs!(methods { HsmServiceClient by control });
twinkeep_proto::instance_service_rpcs!(methods { InstanceServiceClient by control });
twinkeep_proto::key_service_rpcs!(methods { KeyServiceClient by control });
twinkeep_proto::network_service_rpcs!(methods { NetworkServiceClient by control });
twinkeep_proto::external_service_rpcs!(methods { ExternalServiceClient by control });
twinkeep_proto::secret_service_rpcs!(methods { SecretServiceClient by control });
twinkeep_proto::database_service_rpcs!(methods { DatabaseServiceClient by control });
twinkeep_proto::policy_service_rpcs!(methods { PolicyServiceClient by control });
twinkeep_proto::credential_service_rpcs!(methods { CredentialServiceClient by control });
twinkeep_proto::login_service_rpcs!(methods { LoginServiceClient by control });
twinkeep_proto::approval_service_rpcs!(methods { ApprovalServiceClient by control });
twinkeep_proto::access_point_service_rpcs!(methods { AccessPointServiceClient by control });

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_that_can_spend_an_approval_is_hedged_late() {
        assert_eq!(idempotent(v1::method::ISSUE_CALLER_CERTIFICATE), Safety::Laborious);
        assert_eq!(idempotent(v1::method::REVOKE_CERTIFICATE), Safety::Repeatable);
    }
}

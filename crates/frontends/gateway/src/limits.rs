//! Limits of the HTTPS listener. Those of the RPCs apply as well.

use std::time::Duration;

/// Largest request body: the largest batch in base64, with room for its field names.
pub const BODY_BYTES_MAX: usize = 2 << 20;
/// Largest JSON body that is read with a revoked or expired token, to name the key in the audit
/// record.
pub const REVOKED_BODY_BYTES_MAX: usize = 128 << 10;
/// Deepest nesting of JSON objects and arrays.
pub const NESTING_MAX: usize = 16;
/// Most JSON values in one request. Each takes far more memory than its text.
pub const VALUES_MAX: usize = 100_000;
/// Largest request header section. Alibaba's SDKs send plaintexts and policies in the URL.
pub const HEADER_BYTES_MAX: usize = 64 << 10;
/// Longest wait for the headers of an HTTP/1.1 request, and so the longest idle time of such a
/// connection.
pub const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// Longest wait for a request body.
pub const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest wait for a log index, as in `x-twinkeep-min-state-index`: long enough for an election.
pub const STATE_WAIT_MAX: Duration = Duration::from_secs(4);
/// Most bytes of a refused request's body that are read and discarded, so that the client gets the
/// response.
pub const DRAIN_BYTES_MAX: usize = 32 << 20;
/// Most concurrent requests on one HTTP/2 connection.
pub const STREAMS_MAX: u32 = 128;
/// Unread bytes of one HTTP/2 request.
pub const WINDOW_BYTES: u32 = 128 << 10;
/// How long a connection stays open without a new request, and then how long its requests have to
/// finish.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a signed request extends the time limit of a connection that has no client certificate.
pub const KEEP_SIGNED_CONNECTION: Duration = IDLE_TIMEOUT.saturating_mul(2);
/// Largest body of an AWS or Alibaba OpenAPI request. It fits the largest secret in base64 with
/// every character escaped.
pub const SIGNED_BODY_BYTES_MAX: usize = 320 << 10;
/// Largest body under the Vault API's `auth/`, which is read before the sender is known.
pub const VAULT_AUTH_BODY_BYTES_MAX: usize = 32 << 10;
/// Most items of a transit `batch_input`. Each is a call of its own.
pub const VAULT_BATCH_ITEMS_MAX: usize = 10_000;
/// For how long such a batch waits for its instance's QPS quota. hvac gives up after 30 s.
pub const VAULT_BATCH_WAIT_MAX: Duration = Duration::from_secs(25);
/// Most pages of 1,000 aliases that are read for a list of transit keys.
pub const VAULT_ALIAS_PAGES_MAX: usize = 200;
/// Most paths of one request to `sys/capabilities-self`.
pub const VAULT_CAPABILITY_PATHS_MAX: usize = 64;
/// Largest body of an XKS request.
pub const XKS_BODY_BYTES_MAX: usize = 32 << 10;

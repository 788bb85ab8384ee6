//! Names of metadata that both ends of a call have to know.

/// The leader's address, `address:port`, on answers with `UNAVAILABLE`.
pub const LEADER: &str = "x-twinkeep-leader";
/// `1` on a cryptographic call whose client can use another node. The node then fails the call with
/// the reason `NODE_SLOW` instead of waiting for its own disk or for newer state.
pub const MAY_SHED: &str = "x-twinkeep-may-shed";
/// On an `UNAVAILABLE` that was decided before anything was proposed: nothing was changed, and even
/// a call that must happen once may be sent again.
pub const NOT_DONE: &str = "x-twinkeep-not-done";
/// Milliseconds after which a refused call may be sent again (gRFC A6); clients with gRPC's own
/// retries heed it.
pub const PUSHBACK_MS: &str = "grpc-retry-pushback-ms";
/// The request's id, on every answer.
pub const REQUEST_ID: &str = "x-twinkeep-request-id";
/// An encoded `JwtIssuer` at which people can sign in, on the refusal of a `GetCallerIdentity`
/// without a credential. It can be repeated.
pub const SIGN_IN: &str = "x-twinkeep-sign-in-bin";

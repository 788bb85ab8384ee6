//! The longer deadline of calls that an HSM may take long to serve.

pub(crate) use twinkeep_cli_base::service::SLOW_CALL;
use twinkeep_client::Client;

use crate::context::Context;

/// Returns a client whose deadline is [`SLOW_CALL`], unless the user passed `--timeout`.
pub(crate) fn slow_client(context: &Context, client: &Client) -> Client {
    if context.has_timeout() { client.clone() } else { client.with_deadline(SLOW_CALL) }
}

//! The `sys/` paths that need no token. They reveal no more than `/readyz`.

use axum::response::Response;
use http::StatusCode;
use serde_json::json;
use twinkeep_api::Operations;

use super::error::Error;
use super::params::Params;
use super::target::{Target, Verb};
use crate::http::json_response;

/// The Vault release whose behaviour the API follows. Clients choose features by it.
const VERSION: &str = "2.0.1+twinkeep";

/// Returns the response, if the request is for one of these paths. Every node that serves keys is
/// active, and any other is sealed.
pub(super) fn respond(
    operations: &Operations,
    target: &Target,
    is_ready: bool,
) -> Option<Result<Response, Error>> {
    let mut status = Ok(StatusCode::OK);
    let body = match target.path.strip_prefix("sys/").filter(|_| target.verb == Verb::Read)? {
        "health" => {
            status = match is_ready {
                true => Params(&target.params).status("activecode", StatusCode::OK),
                false => {
                    Params(&target.params).status("sealedcode", StatusCode::SERVICE_UNAVAILABLE)
                }
            };
            json!({
                "initialized": true, "sealed": !is_ready, "standby": false,
                "performance_standby": false, "replication_performance_mode": "disabled",
                "replication_dr_mode": "disabled",
                "server_time_utc": operations.directory().unix_ms() / 1000,
                "version": VERSION, "enterprise": false,
            })
        }
        "seal-status" => json!({
            "type": "twinkeep", "initialized": true, "sealed": !is_ready, "t": 0, "n": 0,
            "progress": 0, "nonce": "", "version": VERSION, "build_date": "", "migration": false,
            "recovery_seal": false, "storage_type": "twinkeep",
        }),
        "leader" => json!({
            "ha_enabled": false, "is_self": false, "leader_address": "",
            "leader_cluster_address": "", "performance_standby": false,
        }),
        "init" => json!({ "initialized": true }),
        _ => return None,
    };
    Some(status.map(|status| json_response(status, format!("{body}\n"))))
}

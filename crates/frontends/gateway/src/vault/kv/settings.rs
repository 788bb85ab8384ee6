//! `config`, and the same three settings in a secret's metadata.

use serde_json::{Value, json};
use twinkeep_proto::v1;

use crate::vault::call::Call;
use crate::vault::error::Error;
use crate::vault::reply::{Outcome, Reply};

/// Returns the settings that a request changes. `null` resets one.
pub(super) fn given(call: &Call<'_>) -> Result<v1::SecretSettings, Error> {
    let params = &call.params;
    // Even 0 is a condition: the secret must not exist.
    if params.get("metadata_cas").is_some() {
        return Err(Error::invalid("metadata_cas is not supported: metadata has no version"));
    }
    let too_long = |_| Error::invalid("delete_version_after: give at most 136 years");
    let seconds =
        params.seconds("delete_version_after")?.map(u32::try_from).transpose().map_err(too_long)?;
    Ok(v1::SecretSettings {
        max_versions: params
            .number("max_versions")?
            .or(params.is_null("max_versions").then_some(0)),
        cas_required: params
            .flag("cas_required")?
            .or(params.is_null("cas_required").then_some(false)),
        delete_versions_after_seconds: seconds
            .or(params.is_null("delete_version_after").then_some(0)),
    })
}

pub(super) fn shown(settings: Option<v1::SecretSettings>) -> Value {
    let settings = settings.unwrap_or_default();
    json!({
        "cas_required": settings.cas_required(),
        "delete_version_after": duration(settings.delete_versions_after_seconds()),
        "max_versions": settings.max_versions(),
    })
}

/// Formats a duration as Go does.
fn duration(seconds: u32) -> String {
    match (seconds / 3600, seconds / 60 % 60, seconds % 60) {
        (0, 0, seconds) => format!("{seconds}s"),
        (0, minutes, seconds) => format!("{minutes}m{seconds}s"),
        (hours, minutes, seconds) => format!("{hours}h{minutes}m{seconds}s"),
    }
}

pub(super) async fn read(call: &Call<'_>) -> Outcome {
    let described = rpc!(call, DescribeInstanceRequest { instance_id: call.instance_id() })?;
    let all = described.instance.unwrap_or_default().secret_defaults;
    let own = all.into_iter().find(|defaults| defaults.mount == call.mount().as_str());
    Ok(Reply::data(&shown(own.and_then(|defaults| defaults.settings))))
}

pub(super) async fn write(call: &Call<'_>) -> Outcome {
    let secret_defaults =
        Some(v1::SecretDefaults { mount: call.mount().to_string(), settings: Some(given(call)?) });
    rpc!(call, UpdateInstanceRequest { instance_id: call.instance_id(), secret_defaults })?;
    Ok(Reply::empty())
}

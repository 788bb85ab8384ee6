//! Deletes, undeletes and destroys versions.

use serde_json::Value;
use twinkeep_proto::v1;

use super::{done, integer, target};
use crate::vault::call::Call;
use crate::vault::error::Error;
use crate::vault::reply::Outcome;

/// Reads `versions`: a list, one number, or numbers with commas between them.
fn numbers(call: &Call<'_>) -> Result<Vec<u64>, Error> {
    let text = |item: &Value| item.as_str().map_or_else(|| item.to_string(), str::to_owned);
    let texts: Vec<_> = match call.params.get("versions") {
        Some(Value::Array(items)) => items.iter().map(text).collect(),
        Some(other) => text(other).split_terminator(',').map(str::to_owned).collect(),
        None => Vec::new(),
    };
    if texts.is_empty() {
        return Err(Error::invalid("no version number provided: give a list in `versions`"));
    }
    // No version has the number 0.
    texts.iter().map(|text| Ok(u64::try_from(integer("versions", text)?).unwrap_or(0))).collect()
}

pub(super) async fn delete_current(call: &Call<'_>) -> Outcome {
    let (instance_id, name) = target(call)?;
    done(rpc!(call, DeleteSecretVersionsRequest { instance_id, name, current: true }))
}

pub(super) async fn delete(call: &Call<'_>) -> Outcome {
    let ((instance_id, name), numbers) = (target(call)?, numbers(call)?);
    done(rpc!(call, DeleteSecretVersionsRequest { instance_id, name, numbers }))
}

pub(super) async fn undelete(call: &Call<'_>) -> Outcome {
    let ((instance_id, name), numbers) = (target(call)?, numbers(call)?);
    done(rpc!(call, UndeleteSecretVersionsRequest { instance_id, name, numbers }))
}

pub(super) async fn destroy(call: &Call<'_>) -> Outcome {
    let ((instance_id, name), numbers) = (target(call)?, numbers(call)?);
    done(rpc!(call, DestroySecretVersionsRequest { instance_id, name, numbers }))
}

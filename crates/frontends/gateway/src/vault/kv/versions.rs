//! Deletes, undeletes and destroys versions.

use serde_json::Value;
use twinkeep_proto::v1::{self, ErrorReason};

use super::{done, integer, target};
use crate::vault::call::Call;
use crate::vault::error::Error;
use crate::vault::reply::{Outcome, Reply};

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
    let deleted = rpc!(call, DeleteSecretVersionsRequest { instance_id, name, current: true });
    done(deleted)
}

pub(super) async fn delete(call: &Call<'_>) -> Outcome {
    let ((instance_id, name), numbers) = (target(call)?, numbers(call)?);
    let deleted = rpc!(call, DeleteSecretVersionsRequest { instance_id, name, numbers });
    done(deleted)
}

pub(super) async fn undelete(call: &Call<'_>) -> Outcome {
    let ((instance_id, name), numbers) = (target(call)?, numbers(call)?);
    match rpc!(call, UndeleteSecretVersionsRequest { instance_id, name, numbers }) {
        Err(error) if error.is(ErrorReason::NotFound) => {
            let message = "the secret does not exist, so its versions were not undeleted";
            Err(Error { message: message.to_owned(), ..error })
        }
        undeleted => match undeleted?.warnings.pop() {
            Some(skipped) => Err(Error::invalid(format!("{skipped}. Any others are undeleted"))),
            None => Ok(Reply::empty()),
        },
    }
}

pub(super) async fn destroy(call: &Call<'_>) -> Outcome {
    let ((instance_id, name), numbers) = (target(call)?, numbers(call)?);
    let deleted = rpc!(call, DestroySecretVersionsRequest { instance_id, name, numbers });
    done(deleted)
}

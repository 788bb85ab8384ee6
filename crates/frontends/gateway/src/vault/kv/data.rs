//! `data/` and `subkeys/`: reads and writes of values.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use http::StatusCode;
use serde::Serialize;
use serde_json::json;
use serde_json::value::RawValue;
use twinkeep_proto::v1::{self, ErrorReason};

use super::{VersionView, custom_metadata, document, integer, source, target, upsert};
use crate::vault::call::Call;
use crate::vault::error::Error;
use crate::vault::reply::{Outcome, Reply};

// Clients match this text.
const CAS_MISMATCH: &str = "check-and-set parameter did not match the current version";

/// The version that a request read or wrote.
#[derive(Serialize)]
struct Metadata {
    #[serde(flatten)]
    view: VersionView,
    custom_metadata: Option<BTreeMap<String, String>>,
    version: u64,
}

impl Metadata {
    fn of(version: Option<v1::SecretVersion>, custom: Vec<v1::Tag>) -> Self {
        let version = version.unwrap_or_default();
        Self {
            view: VersionView::of(&version),
            custom_metadata: custom_metadata(custom),
            version: version.number,
        }
    }
}

/// A version as it was read.
pub(super) struct Stored {
    /// Empty if the version is deleted or destroyed.
    value: Bytes,
    is_binary: bool,
    metadata: Metadata,
}

impl Stored {
    fn of(read: v1::GetSecretValueResponse) -> Self {
        Self {
            value: read.value,
            is_binary: read.version.as_ref().is_some_and(|version| version.binary),
            metadata: Metadata::of(read.version, read.custom_metadata),
        }
    }

    async fn read(call: &Call<'_>) -> Result<Self, Error> {
        let version = integer("version", &call.params.text("version")?.unwrap_or_default())?;
        Self::read_version(call, u64::try_from(version).unwrap_or(0)).await
    }

    /// Reads a version; 0 is the current one.
    pub(super) async fn read_version(call: &Call<'_>, number: u64) -> Result<Self, Error> {
        let (instance_id, name) = source(call)?;
        let request = v1::GetSecretValueRequest {
            instance_id,
            name,
            number,
            allow_deleted: true,
            ..Default::default()
        };
        match call.fast(request).await {
            Err(error) if error.is(ErrorReason::SecretPendingDeletion) => Err(Error::not_found()),
            read => read.map(Self::of),
        }
    }

    pub(super) fn data(&self) -> Result<Option<Cow<'_, RawValue>>, Error> {
        (!self.value.is_empty())
            .then(|| document::of_value(&self.value, self.is_binary))
            .transpose()
    }

    fn reply(&self, body: &impl Serialize) -> Reply {
        let status = if self.value.is_empty() { StatusCode::NOT_FOUND } else { StatusCode::OK };
        Reply::data(body).with_status(status)
    }
}

pub(super) async fn read(call: &Call<'_>) -> Outcome {
    #[derive(Serialize)]
    struct Body<'a> {
        data: Option<&'a RawValue>,
        metadata: &'a Metadata,
    }
    let stored = Stored::read(call).await?;
    Ok(stored.reply(&Body { data: stored.data()?.as_deref(), metadata: &stored.metadata }))
}

pub(super) async fn subkeys(call: &Call<'_>) -> Outcome {
    let depth = call.params.number("depth")?.filter(|depth| *depth > 0).unwrap_or(u32::MAX);
    let stored = Stored::read(call).await?;
    let subkeys = stored.data()?.map(|data| document::subkeys(&data, depth)).transpose()?;
    Ok(stored.reply(&json!({ "subkeys": subkeys, "metadata": stored.metadata })))
}

/// Returns the version that must be current. As in Vault, `null` means 0.
fn cas(call: &Call<'_>) -> Result<Option<u64>, Error> {
    let Some(options) = call.params.object("options")? else { return Ok(None) };
    options.refuse_unknown("options: ", "cas")?;
    if !options.0.contains_key("cas") {
        return Ok(None);
    }
    let number = integer("options.cas", &options.text("cas")?.unwrap_or_default())?;
    u64::try_from(number).map(Some).map_err(|_| Error::invalid(CAS_MISMATCH))
}

fn written(secret: Option<v1::Secret>, version: Option<v1::SecretVersion>) -> Outcome {
    Ok(Reply::data(&Metadata::of(version, secret.unwrap_or_default().custom_metadata)))
}

/// Terraform's provider sends `cas` outside `options`, where Vault ignores it with a warning.
pub(super) async fn write(call: &Call<'_>) -> Outcome {
    let warning = call.params.get("cas").map(|_| "Endpoint ignored cas; send it in options");
    Ok(warning.into_iter().fold(store(call).await?, Reply::with_warning))
}

async fn store(call: &Call<'_>) -> Outcome {
    let (expected_number, value) =
        (cas(call)?, &document::to_value(document::of_request(call.body)?));
    let put = || async move {
        let (instance_id, name) = target(call)?;
        match rpc!(
            call,
            PutSecretValueRequest { instance_id, name, value: value.clone(), expected_number }
        ) {
            Err(error) if expected_number.is_some() && error.is(ErrorReason::RevisionMismatch) => {
                Err(Error::invalid(CAS_MISMATCH))
            }
            put => put.and_then(|put| written(put.secret, put.version)),
        }
    };
    if expected_number.is_some_and(|number| number > 0) {
        return put().await.map_err(|error| {
            if error.is(ErrorReason::NotFound) { Error::invalid(CAS_MISMATCH) } else { error }
        });
    }
    let create = || async move {
        let (instance_id, name) = target(call)?;
        let created = rpc!(call, CreateSecretRequest { instance_id, name, value: value.clone() })?;
        written(created.secret, created.version)
    };
    upsert(put, create).await
}

pub(super) async fn patch(call: &Call<'_>) -> Outcome {
    let (expected_number, patch) =
        (cas(call)?, document::to_value(document::of_request(call.body)?));
    let (instance_id, name) = target(call)?;
    match rpc!(call, PatchSecretValueRequest { instance_id, name, patch, expected_number }) {
        Ok(patched) => written(patched.secret, patched.version),
        Err(error) if error.is(ErrorReason::RevisionMismatch) && expected_number.is_some() => {
            Err(Error::invalid(CAS_MISMATCH))
        }
        // Vault describes a deleted version. Here, that takes the right to read it.
        Err(error) if error.is(ErrorReason::NotFound) => match Stored::read(call).await {
            Ok(stored) if stored.value.is_empty() => Ok(stored.reply(&stored.metadata)),
            _ => Err(error),
        },
        Err(error) => Err(error),
    }
}

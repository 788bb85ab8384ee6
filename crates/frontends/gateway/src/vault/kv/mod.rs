//! KV, over secrets (ADR 73). Version 1 is in [`unversioned`].

mod data;
pub(super) mod document;
mod metadata;
mod settings;
pub(super) mod unversioned;
mod versions;

use std::collections::BTreeMap;

use serde::Serialize;
use twinkeep_proto::v1::{self, ErrorReason};

use super::call::{Call, Refused, Route};
use super::error::Error;
use super::reply::{Outcome, Reply, time};

/// How often a request of several RPCs starts again after a concurrent change.
const ATTEMPTS_MAX: usize = 32;

#[rustfmt::skip]
pub(super) const ROUTES: &[Route] = &[
    route!(Read "data/*path", Use, data::read, ["GetSecretValue"], "version"),
    route!(Write "data/*path", Write, data::write, ["PutSecretValue", "CreateSecret"],
        "data options cas"),
    route!(Patch "data/*path", Write, data::patch, ["PatchSecretValue", "GetSecretValue"],
        "data options"),
    route!(Delete "data/*path", Write, versions::delete_current, ["DeleteSecretVersions"], ""),
    route!(Read "subkeys/*path", Use, data::subkeys, ["GetSecretValue"], "version depth"),
    route!(Write "delete/*path", Write, versions::delete, ["DeleteSecretVersions"], "versions"),
    route!(Write "undelete/*path", Write, versions::undelete, ["UndeleteSecretVersions"],
        "versions"),
    route!(Write "destroy/*path", Write, versions::destroy, ["DestroySecretVersions"], "versions"),
    route!(List "metadata/*path", Read, metadata::list, ["ListSecrets"], "after limit scan"),
    route!(Read "metadata/*path", Read, metadata::read, ["DescribeSecret"], ""),
    route!(Write "metadata/*path", Write, metadata::write, ["UpdateSecret", "CreateSecret"],
        "max_versions cas_required delete_version_after custom_metadata"),
    route!(Patch "metadata/*path", Write, metadata::patch, ["UpdateSecret"],
        "max_versions cas_required delete_version_after custom_metadata"),
    route!(Delete "metadata/*path", Write, metadata::delete, ["DeleteSecret"], ""),
    route!(Read "config", Read, settings::read, ["DescribeInstance"], ""),
    route!(Write "config", Write, settings::write, ["UpdateInstance"],
        "max_versions cas_required delete_version_after"),
];

/// OpenBao's client takes the 404 of an unknown path for an empty list.
pub(super) const REFUSED: &[Refused] = &[Refused {
    path: "detailed-metadata/*path",
    reason: "list `metadata`, and then read the metadata of each secret",
}];

/// Returns the instance and the name of the secret that a request changes.
fn target(call: &Call<'_>) -> Result<(String, String), Error> {
    check_segments(call.arg(0))?;
    let name = call.mount().secret_name(call.arg(0));
    Ok((call.instance_id(), name.map_err(|error| Error::invalid(error.to_string()))?.to_string()))
}

/// Clients could not tell such a secret from a folder, or would normalize its path.
fn check_segments(path: &str) -> Result<(), Error> {
    if path.split('/').any(|segment| matches!(segment, "" | "." | "..")) {
        return Err(Error::invalid(
            "a secret's path cannot end in `/`, or have an empty, `.` or `..` segment",
        ));
    }
    Ok(())
}

/// As [`target`], for a read. Clients probe folders and optional paths, so those are only missing.
fn source(call: &Call<'_>) -> Result<(String, String), Error> {
    target(call).map_err(|_| Error::not_found())
}

/// Vault acknowledges the deletion of a secret that does not exist.
fn done<T>(result: Result<T, Error>) -> Outcome {
    match result {
        Err(error) if !error.is(ErrorReason::NotFound) => Err(error),
        _ => Ok(Reply::empty()),
    }
}

/// Changes a secret, or creates it if it is missing. Like Vault's `create` and `update`, either
/// permission works without the other.
async fn upsert<U, C>(update: impl Fn() -> U, create: impl Fn() -> C) -> Outcome
where
    U: Future<Output = Outcome>,
    C: Future<Output = Outcome>,
{
    for _ in 0..ATTEMPTS_MAX {
        let denial = match update().await {
            Err(error) if error.is(ErrorReason::NotFound) => None,
            Err(error) if error.is(ErrorReason::PermissionDenied) => Some(error),
            Err(error) if error.is(ErrorReason::RevisionMismatch) => continue,
            outcome => return outcome,
        };
        match create().await {
            Err(error) if error.is(ErrorReason::AlreadyExists) => denial.map_or(Ok(()), Err)?,
            Err(error) if error.is(ErrorReason::PermissionDenied) => {
                return Err(denial.unwrap_or(error));
            }
            Err(error) if error.is(ErrorReason::RevisionMismatch) => {}
            outcome => return outcome,
        }
    }
    Err(contended())
}

fn contended() -> Error {
    let message = "other requests keep changing the secret; nothing was written, try again";
    Error::new(http::StatusCode::SERVICE_UNAVAILABLE, message)
}

/// Reads a version number. After several restores, it needs more than 32 bits.
fn integer(field: &str, text: &str) -> Result<i64, Error> {
    match text.trim() {
        "" => Ok(0),
        text => text.parse().map_err(|_| Error::invalid(format!("{field}: give a whole number"))),
    }
}

/// A version, as a secret's metadata lists it.
#[derive(Serialize)]
struct VersionView {
    created_time: String,
    deletion_time: String,
    destroyed: bool,
}

impl VersionView {
    fn of(version: &v1::SecretVersion) -> Self {
        let deletion = Some(version.deletion_unix_ms).filter(|ms| *ms != 0);
        Self {
            created_time: time(version.created_unix_ms),
            deletion_time: deletion.map(time).unwrap_or_default(),
            destroyed: version.state() == v1::SecretVersionState::Destroyed,
        }
    }
}

fn custom_metadata(entries: Vec<v1::Tag>) -> Option<BTreeMap<String, String>> {
    (!entries.is_empty()).then(|| entries.into_iter().map(|one| (one.key, one.value)).collect())
}

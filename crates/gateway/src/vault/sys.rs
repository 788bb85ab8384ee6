//! The mounts under `sys/`. Any caller with access to an instance may read them, because clients
//! look up a mount's KV version before they use it.

use http::StatusCode;
use serde_json::{Value, json};
use twinkeep_core::mount::{MountEngine, MountPath, Mounts};
use twinkeep_proto::v1;

use super::call::{Call, Refused, Route};
use super::error::Error;
use super::reply::{Outcome, Reply};

pub(super) const ROUTES: &[Route] = &[
    route!(Read "mounts", Read, list, ["GetCallerIdentity"], ""),
    route!(Read "mounts/*path/tune", Read, tuning, ["GetCallerIdentity"], ""),
    route!(Read "mounts/*path", Read, read, ["GetCallerIdentity"], ""),
    route!(Write "mounts/*path", Write, mount, ["UpdateInstance"], "type options seal_wrap external_entropy_access"),
    route!(Delete "mounts/*path", Write, unmount, ["UpdateInstance"], ""),
    route!(Read "internal/ui/mounts", Read, list_for_ui, ["GetCallerIdentity"], ""),
    route!(Read "internal/ui/mounts/*path", Use, containing, ["GetCallerIdentity"], ""),
];

pub(super) const REFUSED: &[Refused] = &[
    Refused { path: "policy/*name", reason: "use `twinkeep access put-policy`" },
    Refused { path: "policies/*name", reason: "use `twinkeep access put-policy`" },
    Refused { path: "auth/*path", reason: "use `twinkeep access put-jwt-issuer`" },
    Refused {
        path: "namespaces/*path",
        reason: "a namespace is an instance; use `twinkeep instance`",
    },
    Refused { path: "remount", reason: "a mount's path is part of its keys' and secrets' names" },
    Refused { path: "wrapping/*action", reason: "Twinkeep has no response wrapping" },
];

/// Returns the instance's mounts, after a call that leaves the audit record.
async fn mounts<'a>(call: &Call<'a>) -> Result<&'a Mounts, Error> {
    call.rpc(v1::GetCallerIdentityRequest::default()).await?;
    Ok(call.namespace().mounts())
}

fn options(engine: MountEngine) -> Value {
    match engine {
        MountEngine::Transit => json!({}),
        MountEngine::Kv => json!({ "version": "2" }),
    }
}

fn leases() -> Value {
    json!({ "default_lease_ttl": 0, "max_lease_ttl": 0, "force_no_cache": false })
}

fn described(path: &MountPath, engine: MountEngine) -> Value {
    json!({
        "type": engine.as_str(), "options": options(engine), "config": leases(),
        "accessor": format!("{engine}_{path}"), "description": "", "local": false,
        "seal_wrap": false, "external_entropy_access": false,
    })
}

fn table(mounts: &Mounts) -> Value {
    mounts.iter().map(|(path, engine)| (format!("{path}/"), described(path, engine))).collect()
}

async fn list(call: &Call<'_>) -> Outcome {
    Ok(Reply::data_twice(&table(mounts(call).await?)))
}

async fn list_for_ui(call: &Call<'_>) -> Outcome {
    Ok(Reply::data(&json!({ "auth": {}, "secret": table(mounts(call).await?) })))
}

async fn named<'a>(call: &Call<'a>) -> Result<(&'a MountPath, MountEngine), Error> {
    let found = mounts(call).await?.find(call.arg(0));
    found.map(|(path, engine, _)| (path, engine)).ok_or_else(|| {
        Error::invalid("No secret engine mount at this path; add it with `twinkeep instance mount`")
    })
}

async fn read(call: &Call<'_>) -> Outcome {
    let (path, engine) = named(call).await?;
    Ok(Reply::data_twice(&described(path, engine)))
}

async fn tuning(call: &Call<'_>) -> Outcome {
    let (_, engine) = named(call).await?;
    let mut data = leases();
    data["description"] = "".into();
    data["options"] = options(engine);
    Ok(Reply::data_twice(&data))
}

/// Precedes each `vault kv` command, so it must not wait for a leader.
async fn containing(call: &Call<'_>) -> Outcome {
    mounts(call).await?;
    // A second attempt, after catching up, must see a mount that was just added.
    let (client, instance) = (&call.client, call.instance_id());
    let current =
        client.operations().directory().namespace(client.peer(), Some(&instance)).await.ok();
    let Some((path, engine, _)) = current.as_ref().and_then(|now| now.mounts().find(call.arg(0)))
    else {
        // Not 404, after which clients assume KV version 1.
        let message = "permission denied: the instance has no mount at this path";
        return Err(Error::new(StatusCode::FORBIDDEN, message));
    };
    let mut data = described(path, engine);
    data["path"] = format!("{path}/").into();
    Ok(Reply::data(&data))
}

async fn mount(call: &Call<'_>) -> Outcome {
    if call.arg(0).ends_with("/tune") {
        return Err(Error::invalid("a mount has no settings to tune"));
    }
    for name in ["seal_wrap", "external_entropy_access"] {
        call.params.refuse(name, "use a hardware instance to keep keys in an HSM")?;
    }
    let options = call.params.object("options")?;
    let version = options.map(|options| options.number("version")).transpose()?.flatten();
    let engine = match (&*call.params.text("type")?.unwrap_or_default(), version) {
        ("transit", _) => v1::MountEngine::Transit,
        ("kv-v2", _) | ("kv", Some(2)) => v1::MountEngine::Kv,
        _ => return Err(Error::invalid("type must be `transit` or `kv-v2`")),
    };
    let add_mounts = vec![v1::Mount { path: call.arg(0).to_owned(), engine: engine.into() }];
    rpc!(call, UpdateInstanceRequest { instance_id: call.instance_id(), add_mounts })?;
    Ok(Reply::empty())
}

async fn unmount(call: &Call<'_>) -> Outcome {
    let remove_mounts = vec![call.arg(0).to_owned()];
    rpc!(call, UpdateInstanceRequest { instance_id: call.instance_id(), remove_mounts })?;
    Ok(Reply::empty())
}

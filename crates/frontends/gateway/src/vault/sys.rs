//! The mounts under `sys/`. Any caller with access to an instance may read them, because clients
//! look up a mount's KV version before they use it.

use http::StatusCode;
use serde_json::{Value, json};
use twinkeep_api::Namespace;
use twinkeep_core::mount::{MountEngine, MountPath};
use twinkeep_core::secret::VERSIONS_DEFAULT;
use twinkeep_proto::v1;

use super::call::{Call, Refused, Route};
use super::error::Error;
use super::params::Params;
use super::reply::{Outcome, Reply};
use super::tools;

const LEASE: &str = "default_lease_ttl";

pub(super) const ROUTES: &[Route] = &[
    route!(Read "mounts", Read, list, ["GetCallerIdentity"], ""),
    route!(Read "mounts/*path/tune", Read, tuning, ["GetCallerIdentity"], ""),
    route!(Read "mounts/*path", Read, read, ["GetCallerIdentity"], ""),
    route!(Write "mounts/*path/tune", Write, tune, ["UpdateInstance", "GetCallerIdentity"],
        "description options default_lease_ttl"),
    route!(Write "mounts/*path", Write, mount, ["UpdateInstance"],
        "type description options config seal_wrap external_entropy_access"),
    route!(Delete "mounts/*path", Write, unmount, ["UpdateInstance"], ""),
    route!(Read "internal/ui/mounts", Read, list_for_ui, ["GetCallerIdentity"], ""),
    route!(Read "internal/ui/mounts/*path", Use, containing, ["GetCallerIdentity"], ""),
    route!(Write "capabilities-self", Read, tools::capabilities, ["GetCallerIdentity"],
        "path paths token"),
    route!(Write "tools/hash/:algorithm?", Use, tools::hash, ["GetCallerIdentity"],
        "input algorithm format"),
];

pub(super) const REFUSED: &[Refused] = &[
    Refused { path: "policy/*name", reason: "use `twinkeep access put-policy`" },
    Refused { path: "capabilities", reason: "use `twinkeep access explain` for another token" },
    Refused { path: "policies/*name", reason: "use `twinkeep access put-policy`" },
    Refused {
        path: "auth/*path",
        reason: "a login mount needs no enabling; create a login role on its path",
    },
    Refused {
        path: "namespaces/*path",
        reason: "a namespace is an instance; use `twinkeep instance`",
    },
    Refused { path: "remount", reason: "a mount's path is part of its keys' and secrets' names" },
    Refused {
        path: "wrapping/*action",
        reason: "Twinkeep has no response wrapping; hand over a secret id with num_uses=1 and a \
                 short ttl",
    },
];

/// Returns the instance, after a call that leaves the audit record.
pub(super) async fn instance<'a>(call: &Call<'a>) -> Result<&'a Namespace, Error> {
    call.rpc(v1::GetCallerIdentityRequest::default()).await?;
    Ok(call.namespace())
}

fn options(engine: MountEngine) -> Value {
    match engine {
        MountEngine::Transit => json!({}),
        MountEngine::Kv => json!({ "version": "2" }),
        MountEngine::Kv1 => json!({ "version": "1" }),
    }
}

fn leases(instance: &Namespace, path: &MountPath) -> Value {
    let lease_s = instance.lease_s(path).unwrap_or(0);
    json!({ "default_lease_ttl": lease_s, "max_lease_ttl": 0, "force_no_cache": false })
}

fn described(instance: &Namespace, path: &MountPath, engine: MountEngine) -> Value {
    let kind = if engine == MountEngine::Transit { "transit" } else { "kv" };
    json!({
        "type": kind, "options": options(engine), "config": leases(instance, path),
        "accessor": format!("{kind}_{path}"), "description": instance.description(path),
        "local": false, "seal_wrap": false, "external_entropy_access": false,
    })
}

fn table(instance: &Namespace) -> Value {
    let mounts = instance.mounts().iter();
    mounts.map(|(path, engine)| (format!("{path}/"), described(instance, path, engine))).collect()
}

async fn list(call: &Call<'_>) -> Outcome {
    Ok(Reply::data_twice(&table(instance(call).await?)))
}

async fn list_for_ui(call: &Call<'_>) -> Outcome {
    Ok(Reply::data(&json!({ "auth": {}, "secret": table(instance(call).await?) })))
}

async fn named<'a>(call: &Call<'a>) -> Result<(&'a MountPath, MountEngine), Error> {
    let found = instance(call).await?.mounts().find(call.arg(0));
    found.map(|(path, engine, _)| (path, engine)).ok_or_else(|| {
        Error::invalid("No secret engine mount at this path; add it with `twinkeep instance mount`")
    })
}

async fn read(call: &Call<'_>) -> Outcome {
    let (path, engine) = named(call).await?;
    Ok(Reply::data_twice(&described(call.namespace(), path, engine)))
}

async fn tuning(call: &Call<'_>) -> Outcome {
    let (path, engine) = named(call).await?;
    let mut data = leases(call.namespace(), path);
    data["description"] = call.namespace().description(path).into();
    data["options"] = options(engine);
    Ok(Reply::data_twice(&data))
}

/// Precedes each `vault kv` command, so it must not wait for a leader.
async fn containing(call: &Call<'_>) -> Outcome {
    instance(call).await?;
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
    let mut data = described(call.namespace(), path, engine);
    data["path"] = format!("{path}/").into();
    Ok(Reply::data(&data))
}

fn kv_version(call: &Call<'_>) -> Result<Option<u32>, Error> {
    let Some(options) = call.params.object("options")? else { return Ok(None) };
    options.refuse_unknown("options: ", "version type")?;
    options.number("version")
}

/// Accepts an `options.type` that repeats the mount's type, as Terraform's examples have it.
fn check_type_option(call: &Call<'_>, engine: MountEngine) -> Result<(), Error> {
    let Some(options) = call.params.object("options")? else { return Ok(()) };
    match (&*options.text("type")?.unwrap_or_default(), engine) {
        ("", _)
        | ("transit", MountEngine::Transit)
        | ("kv" | "kv-v2", MountEngine::Kv)
        | ("kv" | "kv-v1" | "generic", MountEngine::Kv1) => Ok(()),
        _ => Err(Error::invalid("options.type differs from the mount's type and version; omit it")),
    }
}

/// Reads `default_lease_ttl`: `None` keeps the mount's lease, and 0 resets it.
fn lease_s(params: Params<'_>) -> Result<Option<u32>, Error> {
    let seconds = match params.0.get(LEASE).and_then(Value::as_str) {
        Some("") => None,
        Some("system") => Some(0),
        _ => params.seconds(LEASE)?,
    };
    let too_long = |_| Error::invalid("default_lease_ttl must be less than 136 years");
    seconds.map(|seconds| u32::try_from(seconds).map_err(too_long)).transpose()
}

async fn mount(call: &Call<'_>) -> Outcome {
    for name in ["seal_wrap", "external_entropy_access"] {
        call.params.refuse(name, "use a hardware instance to keep keys in an HSM")?;
    }
    let engine = match (&*call.params.text("type")?.unwrap_or_default(), kv_version(call)?) {
        ("transit", _) => MountEngine::Transit,
        ("kv-v2", _) | ("kv", Some(2)) => MountEngine::Kv,
        ("kv-v1", _) | ("kv" | "generic", None | Some(0 | 1)) => MountEngine::Kv1,
        _ => return Err(Error::invalid("type must be `transit`, or `kv` with version 1 or 2")),
    };
    let description = call.params.text("description")?.filter(|text| !text.is_empty());
    // The other engines return no leases.
    let (config, has_lease) = (call.params.object("config")?, engine == MountEngine::Kv1);
    let lease_s = config.filter(|_| has_lease).map_or(Ok(None), lease_s)?;
    let known = if has_lease { LEASE } else { "" };
    config.map_or(Ok(()), |config| config.refuse_unknown("config: ", known))?;
    put(call, engine, description.map(String::from), lease_s, Vec::new()).await
}

/// Sets a mount's description or lease, or upgrades it to KV version 2.
async fn tune(call: &Call<'_>) -> Outcome {
    let (engine, replaced) = match (named(call).await?.1, kv_version(call)?) {
        (MountEngine::Kv1, Some(2)) => (MountEngine::Kv, vec![call.arg(0).to_owned()]),
        (same, None) | (same @ MountEngine::Kv1, Some(1)) | (same @ MountEngine::Kv, Some(2)) => {
            (same, Vec::new())
        }
        _ => {
            return Err(Error::invalid(
                "options.version can only go from 1 to 2; use `twinkeep instance mount --replace`",
            ));
        }
    };
    put(
        call,
        engine,
        call.params.text("description")?.map(String::from),
        lease_s(call.params)?,
        replaced,
    )
    .await
}

async fn put(
    call: &Call<'_>,
    engine: MountEngine,
    description: Option<String>,
    lease_s: Option<u32>,
    remove_mounts: Vec<String>,
) -> Outcome {
    check_type_option(call, engine)?;
    let (instance_id, path) = (call.instance_id(), call.arg(0).to_owned());
    // The secrets of KV version 1 keep one version, and the mount's larger setting overrides that.
    let secret_defaults = (!remove_mounts.is_empty()).then(|| v1::SecretDefaults {
        mount: path.clone(),
        settings: Some(v1::SecretSettings {
            max_versions: Some(VERSIONS_DEFAULT as u32),
            ..Default::default()
        }),
    });
    let add_mounts = vec![v1::Mount { path, engine: engine as i32, description, lease_s }];
    rpc!(call, UpdateInstanceRequest { instance_id, add_mounts, remove_mounts, secret_defaults })?;
    Ok(Reply::empty())
}

async fn unmount(call: &Call<'_>) -> Outcome {
    let remove_mounts = vec![call.arg(0).to_owned()];
    rpc!(call, UpdateInstanceRequest { instance_id: call.instance_id(), remove_mounts })?;
    Ok(Reply::empty())
}

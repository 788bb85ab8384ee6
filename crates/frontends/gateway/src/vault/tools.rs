//! `sys/tools/hash` and `sys/capabilities-self`. Any caller with access to the instance may use
//! them, as with Vault's `default` policy.

use aws_lc_rs::digest;
use base64::Engine as _;
use http::StatusCode;
use serde_json::{Map, Value, json};

use super::call::Call;
use super::error::Error;
use super::reply::{Outcome, Reply};
use super::sys::instance;
use crate::encoding::BASE64;
use crate::limits::VAULT_CAPABILITY_PATHS_MAX;

pub(super) async fn hash(call: &Call<'_>) -> Outcome {
    instance(call).await?;
    let in_body = call.params.text("algorithm")?.unwrap_or_default();
    let algorithm = match if call.arg(0).is_empty() { &*in_body } else { call.arg(0) } {
        "sha2-224" => &digest::SHA224,
        "" | "sha2-256" => &digest::SHA256,
        "sha2-384" => &digest::SHA384,
        "sha2-512" => &digest::SHA512,
        "sha3-256" => &digest::SHA3_256,
        "sha3-384" => &digest::SHA3_384,
        "sha3-512" => &digest::SHA3_512,
        _ => {
            return Err(Error::invalid(
                "algorithm must be sha2-224, -256, -384 or -512, or sha3-256, -384 or -512",
            ));
        }
    };
    let input = call.params.base64("input")?.ok_or_else(|| Error::invalid("missing input"))?;
    let sum = digest::digest(algorithm, &input);
    let sum = match call.params.text("format")?.as_deref() {
        None | Some("hex") => hex::encode(sum),
        Some("base64") => BASE64.encode(sum),
        Some(_) => return Err(Error::invalid("format must be `hex` or `base64`")),
    };
    Ok(Reply::data(&json!({ "sum": sum })))
}

pub(super) async fn capabilities(call: &Call<'_>) -> Outcome {
    let namespace = instance(call).await?;
    let paths = [call.params.list("paths")?, call.params.list("path")?].concat();
    if !(1..=VAULT_CAPABILITY_PATHS_MAX).contains(&paths.len()) {
        let message = format!("paths must have 1 to {VAULT_CAPABILITY_PATHS_MAX} items");
        return Err(Error::invalid(message));
    }
    let (directory, mut data) = (call.client.operations().directory(), Map::new());
    for (index, path) in paths.iter().enumerate() {
        let found =
            directory.capabilities(namespace, path.trim_start_matches('/')).map_err(|_| {
                let message = "this node cannot read its state; call another node";
                Error::new(StatusCode::SERVICE_UNAVAILABLE, message)
            })?;
        let granted = found.ok_or_else(|| {
            Error::invalid(format!(
                "paths[{index}] must be a request on keys or secrets, such as secret/data/NAME; \
                 for other paths, use `twinkeep access explain`"
            ))
        })?;
        let mut names: Vec<_> = granted.iter().map(|capability| capability.as_str()).collect();
        names.sort_unstable();
        names.extend(granted.is_empty().then_some("deny"));
        if paths.len() == 1 {
            data.insert("capabilities".to_owned(), json!(names));
        }
        data.insert(path.clone(), json!(names));
    }
    Ok(Reply::data_twice(&Value::Object(data)))
}

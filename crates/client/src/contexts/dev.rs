//! The context of a development cluster, which `twinkeep dev up` describes in its directory.

use std::path::Path;

use serde::Deserialize;
use twinkeep_files::input;
use twinkeep_files::text::from_toml;

use super::{Config, ContextError, Endpoint, parse_instance};

const LAYOUT_FILE: &str = "layout.toml";
/// The development cluster is not in the context file, so its directory holds its instance.
pub const DEV_INSTANCE_FILE: &str = "default-instance";

#[derive(Deserialize)]
struct Layout {
    node: Vec<Node>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Node {
    zone: String,
    witness: bool,
    client_address: String,
}

pub(super) fn exists(home: &Path) -> bool {
    home.join(LAYOUT_FILE).exists()
}

/// Returns the context of the caller `app`.
pub(super) fn read(home: &Path) -> Result<Config, ContextError> {
    let path = home.join(LAYOUT_FILE);
    let text = input::text(&path).map_err(|error| ContextError::of_file("read", &path, error))?;
    let layout: Layout =
        from_toml(&text).map_err(|error| ContextError::of_file("parse", &path, error))?;
    let nodes = layout.node.into_iter().filter(|node| !node.witness);
    let endpoint = |node: Node| Endpoint { zone: Some(node.zone), address: node.client_address };
    Ok(Config {
        endpoints: nodes.map(endpoint).collect(),
        root: Some(home.join("callers/endpoint-root.pem")),
        certificate: Some(home.join("callers/app.pem")),
        private_key: Some(home.join("callers/app.key")),
        instance: instance(&home.join(DEV_INSTANCE_FILE))?,
        ..Config::default()
    })
}

fn instance(path: &Path) -> Result<Option<String>, ContextError> {
    if !path.exists() {
        return Ok(None);
    }
    let text = input::text(path).map_err(|error| ContextError::of_file("read", path, error))?;
    let name = Some(text.trim()).filter(|name| !name.is_empty());
    name.map(parse_instance).transpose().map_err(|why| ContextError::of_file("use", path, why))
}

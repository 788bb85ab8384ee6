//! A context's default instance.

use anyhow::{Context as _, anyhow};
use twinkeep_core::id::InstanceId;
use twinkeep_core::name::InstanceName;
use twinkeep_dev::Layout;
use twinkeep_files::input;

use crate::ui::output::{replace, shown};

/// The development cluster is not in the context file, so its directory holds its default.
const DEV_FILE: &str = "default-instance";

/// Reads an instance's name or id.
pub(crate) fn parse(text: &str) -> Result<String, &'static str> {
    if text == "alias" {
        // `alias/alias/NAME` would be read as an alias without an instance.
        return Err("give this instance's id instead of its name");
    }
    let is_valid = text.parse::<InstanceId>().is_ok() || text.parse::<InstanceName>().is_ok();
    is_valid.then(|| text.to_owned()).ok_or("give a name or id from `twinkeep instance list`")
}

/// Returns the default instance of a development cluster.
pub(super) fn of_dev(layout: &Layout) -> anyhow::Result<Option<String>> {
    let path = layout.path(DEV_FILE);
    if !path.exists() {
        return Ok(None);
    }
    let text = input::text(&path).with_context(|| format!("cannot read {}", shown(&path)))?;
    let name = Some(text.trim()).filter(|name| !name.is_empty());
    name.map(parse).transpose().map_err(|remedy| anyhow!("{}: {remedy}", shown(&path)))
}

/// Sets or removes the default instance of a development cluster.
pub(crate) fn set_dev(layout: &Layout, instance: Option<&str>) -> anyhow::Result<()> {
    replace(&layout.path(DEV_FILE), instance.unwrap_or_default().as_bytes(), 0o600)
}

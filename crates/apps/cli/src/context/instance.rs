//! A context's default instance.

use twinkeep_client::contexts::DEV_INSTANCE_FILE;
pub(crate) use twinkeep_client::contexts::parse_instance as parse;
use twinkeep_dev::Layout;

use crate::ui::output::replace;

/// Sets or removes the default instance of a development cluster.
pub(crate) fn set_dev(layout: &Layout, instance: Option<&str>) -> anyhow::Result<()> {
    replace(&layout.path(DEV_INSTANCE_FILE), instance.unwrap_or_default().as_bytes(), 0o600)
}

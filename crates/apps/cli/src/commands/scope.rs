//! The arguments that say whether a command applies to an instance or to the cluster.

use crate::ui::parse::not_empty;

/// An instance or the whole cluster.
#[derive(Debug, clap::Args)]
pub(crate) struct Scope {
    /// The instance, by id or name. Default: the context's instance.
    #[arg(long, value_parser = not_empty)]
    instance: Option<String>,
    /// The whole cluster, with all of its instances.
    #[arg(long, conflicts_with = "instance")]
    cluster_wide: bool,
}

impl Scope {
    /// Returns the instance's id or name; empty for the whole cluster.
    pub(crate) fn instance(&self) -> &str {
        self.instance.as_deref().unwrap_or_default()
    }

    pub(crate) const fn is_cluster_wide(&self) -> bool {
        self.cluster_wide
    }
}

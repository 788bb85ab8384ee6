//! The `[doctor]` section.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What `twinkeep doctor` checks on this host.
#[derive(Debug, Clone, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct DoctorConfig {
    /// Operator keys that were created on this host. Doctor warns until the node sees that they are
    /// gone; for keys in `setup/recovery/`, until that whole directory is gone. The node never
    /// reads them, and checks the first 16. Default: none.
    pub(crate) operator_key_files: Vec<PathBuf>,
    /// Set this if you copy a backup directory on a local disk to another machine yourself. Doctor
    /// then does not warn about that directory. Default `false`.
    pub(crate) backup_copied_off_host: bool,
}

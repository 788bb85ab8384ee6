//! The `[unseal]` section.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Role;

/// Shorter than a credential's value, so that a pasted value is refused and never logged as a name.
const NAME_BYTES_MAX: usize = 48;

/// Automatic unsealing. If not configured, operators unseal the node with their shares.
#[derive(Debug, Clone, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct UnsealConfig {
    /// A file with the passphrase of a dev cluster, mode 0600.
    pub(crate) passphrase_file: Option<PathBuf>,
    /// After a restart, request the root key from an unsealed data node, and serve such requests
    /// from other data nodes. Default `false`.
    pub(crate) from_peers: bool,
    /// The name of a systemd credential (a file in `$CREDENTIALS_DIRECTORY`) with 64 random
    /// hexadecimal digits. The node stores the root key encrypted under it. Default: none.
    pub(crate) credential: Option<String>,
}

impl UnsealConfig {
    pub(super) fn problems(&self, role: Role) -> Vec<String> {
        let settings = [
            ("passphrase-file", self.passphrase_file.is_some()),
            ("from-peers", self.from_peers),
            ("credential", self.credential.is_some()),
        ];
        let mut problems = Vec::new();
        for (key, is_set) in settings {
            if is_set && role == Role::Witness {
                problems.push(format!(
                    "unseal.{key}: a witness holds no key and is never unsealed; remove it"
                ));
            }
        }
        if !self.credential.as_deref().is_none_or(is_name) {
            problems.push(format!(
                "unseal.credential must be a name such as `twinkeep-unseal`, not a path or a \
                 value: up to {NAME_BYTES_MAX} letters, digits, `.`, `_` and `-`, starting with a \
                 letter or digit"
            ));
        }
        problems
    }
}

fn is_name(name: &str) -> bool {
    name.len() <= NAME_BYTES_MAX
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(name: &str) -> UnsealConfig {
        UnsealConfig { passphrase_file: None, from_peers: true, credential: Some(name.to_owned()) }
    }

    #[test]
    fn witness_cannot_enable_auto_unseal() {
        assert!(config("twinkeep-unseal").problems(Role::Data).is_empty());
        assert_eq!(config("twinkeep-unseal").problems(Role::Witness).len(), 2);
    }

    #[test]
    fn credential_is_a_name_and_a_pasted_value_is_not_repeated() {
        let value = "5a".repeat(32);
        for name in ["", "..", "/etc/key", "a/b", &value] {
            let problems = config(name).problems(Role::Data).concat();
            assert!(problems.contains("must be a name") && !problems.contains(&value), "{name}");
        }
    }
}
